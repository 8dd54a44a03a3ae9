//! Reads a stream as the commands that rebuild it, with its groups, consumers and pending entries.

use std::collections::{BTreeMap, HashMap};

use redis::{Cmd, FromRedisValue, Value, cmd};

use super::error::{Result, TransferError};
use super::keys::Key;
use super::link::{Link, PAGE, Words, parse};
use super::sink::Sink;

/// A reply of `XINFO`.
type Fields = HashMap<String, Value>;

/// All that a stream holds about one id.
#[derive(Default)]
struct Entry {
    /// `None` if the entry was deleted while it was pending.
    fields: Option<Words>,
    /// For each group in which it is pending: the command that makes it so, and its idle time.
    claims: Vec<(Cmd, i64)>,
}

pub(super) fn read(link: &mut Link, key: &mut Key, sink: &mut Sink<'_>) -> Result<()> {
    let name = &key.name.clone();
    let stream: Fields = link.ask(cmd("XINFO").arg(("STREAM", name)))?;
    let groups: Vec<Fields> = link.ask(cmd("XINFO").arg(("GROUPS", name)))?;
    let group_names = groups
        .iter()
        .map(|group| field(group, "name"))
        .collect::<Result<Words>>()?;
    // Only a group can create a stream without using up an id.
    sink.command(key, cmd("XGROUP").arg(("CREATE", name, "new", 0, "MKSTREAM")))?;
    sink.command(key, cmd("XGROUP").arg(("DESTROY", name, "new")))?;
    for group in &group_names {
        sink.command(key, cmd("XGROUP").arg(("CREATE", name, group, 0)))?;
        for consumer in link.ask::<Vec<Fields>>(cmd("XINFO").arg(("CONSUMERS", name, group)))? {
            let pending: u64 = field(&consumer, "pending")?;
            sink.count(key, [&pending.to_le_bytes()[..]].into_iter());
            // `XCLAIM` creates the others, also on Redis 6.0, which lacks this command.
            if pending == 0 {
                let consumer: Vec<u8> = field(&consumer, "name")?;
                sink.command(key, cmd("XGROUP").arg(("CREATECONSUMER", name, group, consumer)))?;
            }
        }
    }
    let last: String = field(&stream, "last-generated-id")?;
    read_entries(link, key, &group_names, parse_id(&last)?, sink)?;
    let mut request = cmd("XSETID");
    request.arg((name, last));
    if sink.limits.has_stream_counters {
        request.arg(("ENTRIESADDED", field::<u64>(&stream, "entries-added")?));
        request.arg(("MAXDELETEDID", field::<String>(&stream, "max-deleted-entry-id")?));
    }
    sink.command(key, &mut request)?;
    for (group, group_name) in groups.iter().zip(group_names) {
        let mut request = cmd("XGROUP");
        request.arg((
            "SETID",
            name,
            group_name,
            field::<String>(group, "last-delivered-id")?,
        ));
        if sink.limits.has_stream_counters {
            request.arg((
                "ENTRIESREAD",
                field::<Option<i64>>(group, "entries-read")?.unwrap_or(-1),
            ));
        }
        sink.command(key, &mut request)?;
    }
    Ok(())
}

/// Only an entry that exists can be claimed. So one that is pending but deleted is added as a
/// placeholder, claimed, and deleted again.
fn read_entries(
    link: &mut Link,
    key: &mut Key,
    groups: &Words,
    last: u128,
    sink: &mut Sink<'_>,
) -> Result<()> {
    let name = &key.name.clone();
    let (mut first, mut is_empty) = (0, true);
    loop {
        let (page, end) = read_page(link, name, groups, first, last)?;
        for (id, entry) in page.into_iter().take_while(|(id, _)| *id <= end) {
            let (id, is_deleted) = (&id_text(id), entry.fields.is_none());
            let fields = entry.fields.unwrap_or_else(|| vec![Vec::new(); 2]);
            sink.command(key, cmd("XADD").arg((name, id, fields)))?;
            for (mut claim, idle_ms) in entry.claims {
                sink.command_with(key, &mut claim, &["IDLE", &idle_ms.to_string()])?;
            }
            is_empty &= is_deleted;
            if is_empty {
                // `XDEL` would set the greatest deleted id, which `XSETID` cannot reset to 0.
                sink.command(key, cmd("XTRIM").arg((name, "MAXLEN", 0)))?;
            } else if is_deleted {
                sink.command(key, cmd("XDEL").arg((name, id)))?;
            }
        }
        if end == last || key.obstacle.is_some() {
            return Ok(());
        }
        first = end + 1;
    }
}

/// Merges a page of entries with a page of each group's pending entries. Also returns the id up to
/// which the result is complete.
fn read_page(
    link: &mut Link,
    name: &[u8],
    groups: &Words,
    first: u128,
    last: u128,
) -> Result<(BTreeMap<u128, Entry>, u128)> {
    let range = &(id_text(first), id_text(last));
    let mut requests: Vec<Cmd> = groups
        .iter()
        .map(|group| cmd("XPENDING").arg((name, group, range, PAGE)).clone())
        .collect();
    requests.push(cmd("XRANGE").arg((name, range, "COUNT", PAGE)).clone());
    let (mut page, mut end) = (BTreeMap::<u128, Entry>::new(), last);
    for (index, rows) in link.ask_all::<Vec<Value>>(&requests)?.into_iter().enumerate() {
        let (is_full, mut reached) = (rows.len() >= PAGE, last);
        for row in rows {
            if let Some(group) = groups.get(index) {
                let (id, consumer, idle_ms, deliveries): (String, Vec<u8>, i64, i64) = parse(row)?;
                reached = parse_id(&id)?;
                let mut claim = cmd("XCLAIM");
                claim.arg((
                    name,
                    group,
                    consumer,
                    0,
                    id,
                    "RETRYCOUNT",
                    deliveries,
                    "FORCE",
                    "JUSTID",
                ));
                page.entry(reached).or_default().claims.push((claim, idle_ms));
            } else {
                let (id, fields): (String, Words) = parse(row)?;
                reached = parse_id(&id)?;
                page.entry(reached).or_default().fields = Some(fields);
            }
        }
        if is_full {
            end = end.min(reached);
        }
    }
    Ok((page, end))
}

fn field<T: FromRedisValue>(fields: &Fields, name: &str) -> Result<T> {
    parse(fields.get(name).ok_or(TransferError::Reply)?.clone())
}

/// An id as one number, so that adding 1 gives the next. Redis 6.0 has no exclusive ranges.
fn parse_id(text: &str) -> Result<u128> {
    let half = |text: &str| text.parse::<u64>().ok().map(u128::from);
    let id = text
        .split_once('-')
        .and_then(|(ms, sequence)| Some((half(ms)? << 64) | half(sequence)?));
    id.ok_or(TransferError::Reply)
}

fn id_text(id: u128) -> String {
    format!("{}-{}", id >> 64, id & u128::from(u64::MAX))
}
