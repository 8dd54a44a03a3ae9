//! `XREAD` and `XREADGROUP`. The commands themselves never wait. For `BLOCK`, the server asks
//! [`Read`] when to carry one out, which changes nothing.

use super::{
    array, change_group, check_repeats, last_id, no_key_or_group, or_all, or_nil, require, unsigned,
};
use crate::commands::{Args, Outcome, is_word};
use crate::cow::Blob;
use crate::error::CommandError;
use crate::memory::afford_reply;
use crate::reply::{ITEM_BYTES, Reply};
use crate::store::{Store, View};
use crate::stream::{Delivery, Group, Id, Log, Stream};

/// Most entries for a client that has waited and gave no `COUNT`, as in Redis.
const WOKEN_COUNT: usize = 1000;
/// Stands for `>`: the entries that the group has not delivered. Redis reads this id so, too.
const UNDELIVERED: Id = Id::MAX;

pub(super) fn xread(view: View<'_>, args: Args<'_>) -> Outcome {
    let read = Read::parse_args(args, false)?;
    let mut found = Vec::new();
    for (key, stream, after) in read.ready(view)? {
        let entries = stream.log.entries.after(after).take(or_all(read.count));
        let entries = view.room.array(entries.map(Reply::from))?;
        found.push(view.room.array([Reply::bulk(key), entries])?);
    }
    match found.is_empty() {
        true => Ok(Reply::NilArray),
        false => view.room.array(found),
    }
}

pub(super) fn xreadgroup(store: &mut Store, args: Args<'_>) -> Outcome {
    let (read, now_ms) = (Read::parse_args(args, true)?, store.now_ms());
    let [name, consumer] = read.member.as_ref().ok_or(CommandError::Syntax)?;
    let ready = read.ready(store.view())?;
    afford_reply((ready.iter()).flat_map(|(_, stream, after)| read.lengths(stream, consumer, *after)))?;
    let ready: Vec<_> = ready.into_iter().map(|(key, _, after)| (key, after)).collect();
    let mut found = Vec::new();
    for (key, after) in ready {
        let (log, group) = change_group(store, key, name)?.ok_or(CommandError::NoSuchKey)?;
        let entries = match after.next() {
            Some(start) => read.deliver_again(log, group, consumer, start, now_ms),
            // The key is named twice, and its entries are already delivered.
            None if log.entries.last_id() <= group.last_id => continue,
            None => read.deliver(log, group, consumer, now_ms),
        };
        found.push(array([Reply::bulk(key), entries]));
    }
    Ok(or_nil(found))
}

/// The reply to `XREADGROUP`, if it has nothing to deliver.
pub(super) fn idle_reply(view: View<'_>, args: Args<'_>) -> Result<Option<Reply>, CommandError> {
    let is_ready = Read::parse_args(args, true)?.is_ready(view)?;
    Ok((!is_ready).then_some(Reply::NilArray))
}

pub(super) fn keys(args: Args<'_>, in_group: bool) -> Vec<&[u8]> {
    let streams = Read::parse_args(args, in_group).map_or(0, |read| read.streams.len());
    args[args.len() - 2 * streams..][..streams].to_vec()
}

/// The arguments of either command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Read {
    /// The group and the consumer.
    member: Option<[Blob; 2]>,
    /// For each stream; 0 for no limit.
    count: usize,
    block_ms: Option<u64>,
    no_ack: bool,
    /// Each key, and its id as the client wrote it.
    streams: Vec<[Blob; 2]>,
}

/// A key with something to return, its stream, and the id to read after.
type Ready<'k, 's> = (&'k [u8], &'s Stream, Id);

impl Read {
    /// Parses a command with its name. The ids are checked later, each after its key.
    pub(crate) fn parse(words: Args<'_>) -> Result<Self, CommandError> {
        let (name, args) = words.split_first().ok_or(CommandError::NotACommand)?;
        Self::parse_args(args, is_word(name, "xreadgroup"))
    }

    /// How long to wait, if at all. 0 is for ever.
    pub(crate) fn block_ms(&self) -> Option<u64> {
        self.block_ms
    }

    pub(crate) fn group_name(&self) -> Option<&Blob> {
        self.member.as_ref().map(|[name, _]| name)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.streams.iter().map(|[key, _]| &key[..])
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &[u8]> {
        self.streams.iter().map(|[_, id]| &id[..])
    }

    pub(crate) fn set_ids(&mut self, ids: &[Vec<u8>]) {
        for ([_, id], other) in self.streams.iter_mut().zip(ids) {
            *id = other[..].into();
        }
    }

    /// Whether the command would return anything. If not, it would also change nothing.
    pub(crate) fn is_ready(&self, view: View<'_>) -> Result<bool, CommandError> {
        Ok(!self.ready(view)?.is_empty())
    }

    /// Replaces each `$` by the id that it stands for now.
    pub(crate) fn pin(&mut self, view: View<'_>) {
        for [key, id] in self.streams.iter_mut().filter(|[_, id]| &id[..] == b"$") {
            *id = last_id(stream_at(view, key)).text()[..].into();
        }
    }

    /// The command that serves a waiting client from this key, if the key has something for it.
    ///
    /// # Errors
    /// The reply to a consumer whose stream or group is gone.
    pub(crate) fn wake(&self, view: View<'_>, key: &[u8]) -> Result<Option<Vec<Vec<u8>>>, CommandError> {
        let Some([_, id]) = self.streams.iter().find(|[named, _]| &named[..] == key) else {
            return Ok(None);
        };
        let Some(stream) = stream_at(view, key) else {
            require(self.member.is_none(), "UNBLOCKED the stream key no longer exists")?;
            return Ok(None);
        };
        require(
            self.member.is_none() || self.group(stream).is_some(),
            "NOGROUP the consumer group this client was blocked on no longer exists",
        )?;
        if self.position(key, Some(stream), id)?.is_none() {
            return Ok(None);
        }
        let count = if self.count == 0 { WOKEN_COUNT } else { self.count }.to_string();
        let mut words: Vec<&[u8]> = match &self.member {
            Some([group, consumer]) => vec![b"xreadgroup", b"group", group, consumer],
            None => vec![b"xread"],
        };
        words.extend(self.no_ack.then_some(&b"noack"[..]));
        words.extend_from_slice(&[b"count", count.as_bytes(), b"streams", key, id]);
        Ok(Some(words.into_iter().map(Vec::from).collect()))
    }

    fn parse_args(mut rest: Args<'_>, in_group: bool) -> Result<Self, CommandError> {
        let mut read = Self::default();
        let only_in_group = |option: &str| match in_group {
            true => Ok(()),
            false => Err(CommandError::formatted(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            ))),
        };
        let (keys, ids) = loop {
            rest = match rest {
                [name, value, after @ ..] if is_word(name, "block") => {
                    let invalid = CommandError::text("ERR timeout is not an integer or out of range");
                    read.block_ms = unsigned(value).or(Err(invalid))?;
                    require(read.block_ms.is_some(), "ERR timeout is negative")?;
                    after
                }
                [name, value, after @ ..] if is_word(name, "count") => {
                    read.count = unsigned(value)?.unwrap_or(0);
                    after
                }
                [name, group, consumer, after @ ..] if is_word(name, "group") => {
                    only_in_group("GROUP")?;
                    read.member = Some([*group, *consumer].map(Blob::from));
                    after
                }
                [name, after @ ..] if is_word(name, "noack") => {
                    only_in_group("NOACK")?;
                    read.no_ack = true;
                    after
                }
                [name, _, ..] if is_word(name, "streams") => break rest[1..].split_at(rest.len() / 2),
                _ => return Err(CommandError::Syntax),
            };
        };
        require(
            keys.len() == ids.len(),
            "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
        )?;
        require(
            read.member.is_some() == in_group,
            "ERR Missing GROUP option for XREADGROUP",
        )?;
        let streams = keys.iter().zip(ids);
        read.streams = streams.map(|(key, id)| [*key, *id].map(Blob::from)).collect();
        Ok(read)
    }

    /// Checks every key and id, and returns the keys that have something to return.
    fn ready<'s>(&self, view: View<'s>) -> Result<Vec<Ready<'_, 's>>, CommandError> {
        let mut ready = Vec::new();
        for [key, id] in &self.streams {
            let stream = view.read::<Stream>(key)?;
            if let Some((stream, after)) = stream.zip(self.position(key, stream, id)?) {
                ready.push((&key[..], stream, after));
            }
        }
        let sizes = ready.iter().map(|(key, stream, _)| {
            let pending = self.group(stream).map_or(0, |group| group.owners().len());
            (*key, stream.log.entries.size() + pending * ITEM_BYTES)
        });
        check_repeats(sizes.collect(), |(_, size)| *size)?;
        Ok(ready)
    }

    /// The id to read after, if the stream has something to return. A consumer's history is
    /// returned even if it is empty.
    fn position(&self, key: &[u8], stream: Option<&Stream>, id: &[u8]) -> Result<Option<Id>, CommandError> {
        let newest = stream.map_or(Id::ZERO, |stream| stream.log.entries.last_id());
        let Some([name, _]) = &self.member else {
            require(
                id != b">",
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                 <consumer> option.",
            )?;
            let after = if id == b"$" { newest } else { Id::parse(id)? };
            return Ok((newest > after).then_some(after));
        };
        let group = stream.and_then(|stream| self.group(stream));
        let group = group.ok_or_else(|| no_key_or_group(key, name, " in XREADGROUP with GROUP option"))?;
        require(
            id != b"$",
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of \
             this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would \
             just return an empty result set.",
        )?;
        let after = if id == b">" { UNDELIVERED } else { Id::parse(id)? };
        Ok((after != UNDELIVERED || newest > group.last_id).then_some(after))
    }

    fn group<'s>(&self, stream: &'s Stream) -> Option<&'s Group> {
        stream.groups.get(self.group_name()?).map(|group| &**group)
    }

    /// The lengths of the strings that the stream would deliver.
    fn lengths<'s>(
        &self,
        stream: &'s Stream,
        consumer: &[u8],
        after: Id,
    ) -> impl Iterator<Item = usize> + use<'s> {
        let (log, group, count) = (&stream.log, self.group(stream), or_all(self.count));
        let new = group.filter(|_| after == UNDELIVERED).into_iter();
        let new = new.flat_map(move |group| log.entries.after(group.last_id).take(count));
        let own = group
            .and_then(|group| group.consumers().get(consumer))
            .zip(after.next());
        let pending = own
            .into_iter()
            .flat_map(move |(own, start)| own.pending.from(start).take(count));
        (new.flat_map(|entry| entry.lengths())).chain(log.lengths(pending.map(|(id, _)| *id)))
    }

    fn deliver(&self, log: &Log, group: &mut Group, consumer: &[u8], now_ms: u64) -> Reply {
        group.touch(consumer, now_ms);
        let entries = log.entries.after(group.last_id).take(or_all(self.count));
        array(entries.inspect(|entry| {
            log.advance(group, entry.id);
            if !self.no_ack {
                group.assign(entry.id, consumer, Delivery::first(now_ms), now_ms);
            }
        }))
    }

    fn deliver_again(&self, log: &Log, group: &mut Group, consumer: &[u8], start: Id, now_ms: u64) -> Reply {
        let pending = group.touch(consumer, now_ms).pending.from(start);
        let pending: Vec<_> = pending.take(or_all(self.count)).copied().collect();
        array(pending.into_iter().map(|(id, before)| {
            let Some(entry) = log.entries.get(id) else {
                return array([id.into(), Reply::NilArray]);
            };
            let count = before.count.wrapping_add(1);
            group.assign(id, consumer, Delivery { at_ms: now_ms, count }, now_ms);
            entry.into()
        }))
    }
}

/// The key's value, if it is a stream.
fn stream_at<'s>(view: View<'s>, key: &[u8]) -> Option<&'s Stream> {
    view.read::<Stream>(key).ok().flatten()
}
