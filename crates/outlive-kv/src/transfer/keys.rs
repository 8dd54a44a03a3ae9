//! Reads a batch of keys page by page. Each round trip brings the next page of every key.

use std::time::{Duration, Instant};

use redis::{Cmd, Value, cmd};

use super::error::{Result, TransferError};
use super::link::{Link, PAGE, Words, parse};
use super::sink::{PIECE_BYTES, Sink};
use super::streams;
use crate::number::{float, float_text};

/// What is known about a key on one server.
#[derive(Default)]
pub(super) struct Key {
    pub(super) name: Vec<u8>,
    /// The reply to `TYPE`.
    pub(super) kind: String,
    /// When it expires, counted from the start of the transfer. No server's time of day is used.
    pub(super) deadline: Option<Duration>,
    /// How many parts of its value were read.
    pub(super) parts: u64,
    pub(super) digest: u128,
    /// Why it cannot be copied.
    pub(super) obstacle: Option<String>,
}

/// What a request asks about a key.
#[derive(Clone, Copy)]
enum Step {
    /// The page with this number, or at this cursor.
    Page(u64),
    FieldExpiry,
}

/// Reads types and expiry times.
pub(super) fn describe(link: &mut Link, names: Words, began: Instant) -> Result<Vec<Key>> {
    let ask = |name: &Vec<u8>| ["TYPE", "PTTL"].map(|command| cmd(command).arg(name).clone());
    let replies: Vec<Value> = link.ask_all(&names.iter().flat_map(ask).collect::<Vec<_>>())?;
    let now = began.elapsed();
    let key = |(name, [kind, left_ms]): (_, &[Value; 2])| {
        let left_ms: i64 = parse(left_ms.clone())?;
        // A missing key, with -2, counts as one that has just expired.
        let left = Duration::from_millis(left_ms.try_into().unwrap_or(0));
        Ok(Key {
            name,
            kind: parse(kind.clone())?,
            deadline: (left_ms != -1).then_some(now + left),
            ..Key::default()
        })
    };
    names.into_iter().zip(replies.as_chunks().0).map(key).collect()
}

/// Reads the values into `sink`. A key that changes meanwhile may stay incomplete, which the
/// comparison finds.
pub(super) fn read(link: &mut Link, keys: &mut [Key], sink: &mut Sink<'_>) -> Result<()> {
    let unless_changed = |error: TransferError| if error.is_change() { Ok(()) } else { Err(error) };
    let mut round = Vec::new();
    for (index, key) in keys.iter_mut().enumerate().filter(|(_, key)| key.kind != "none") {
        if key.kind != "string" {
            sink.command(key, &mut cmd("UNLINK").arg(&key.name).clone())?;
        }
        if key.kind == "stream" {
            streams::read(link, key, sink).or_else(unless_changed)?;
        } else if let Some(request) = page_request(key, 0) {
            round.push(((index, Step::Page(0)), request));
        } else {
            key.obstacle = Some(format!("its type {} belongs to a module or is unknown", key.kind));
        }
    }
    let has_field_expiry = link.has_field_expiry;
    while !round.is_empty() {
        let (steps, requests): (Vec<_>, Vec<_>) = std::mem::take(&mut round).into_iter().unzip();
        link.pipeline(&requests, |request, reply| {
            let (index, step) = steps[request];
            let key = &mut keys[index];
            match (step, reply) {
                (_, Err(error)) => unless_changed(error)?,
                (Step::FieldExpiry, Ok(reply)) => {
                    if parse::<Vec<i64>>(reply)?.iter().any(|left_ms| *left_ms >= 0) {
                        key.obstacle = Some("some of its fields have expiry times".into());
                    }
                }
                (Step::Page(at), Ok(reply)) => {
                    let (next, items) = take_page(key, at, reply, sink)?;
                    if has_field_expiry && key.kind == "hash" && !items.is_empty() {
                        let fields: Words = items.into_iter().step_by(2).collect();
                        let mut request = cmd("HPTTL");
                        request.arg(&key.name).arg("FIELDS").arg(fields.len()).arg(fields);
                        round.push(((index, Step::FieldExpiry), request));
                    }
                    if next != 0 && key.obstacle.is_none() {
                        round.extend(page_request(key, next).map(|it| ((index, Step::Page(next)), it)));
                    }
                }
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// `None` for an unknown type.
fn page_request(key: &Key, at: u64) -> Option<Cmd> {
    let range = |len: usize| (at * len as u64, (at + 1) * len as u64 - 1);
    let (mut request, name) = (Cmd::new(), &key.name);
    match &key.kind[..] {
        "string" => request.arg("GETRANGE").arg(name).arg(range(PIECE_BYTES)),
        "list" => request.arg("LRANGE").arg(name).arg(range(PAGE)),
        "zset" => request.arg("ZRANGE").arg(name).arg(range(PAGE)).arg("WITHSCORES"),
        "set" => request.arg("SSCAN").arg(name).arg((at, "COUNT", PAGE)),
        "hash" => request.arg("HSCAN").arg(name).arg((at, "COUNT", PAGE)),
        _ => return None,
    };
    Some(request)
}

/// Passes a page to `sink`. Returns the next page, which is 0 after the last, and this one's words.
fn take_page(key: &mut Key, at: u64, reply: Value, sink: &mut Sink<'_>) -> Result<(u64, Words)> {
    let next_if = |is_full: bool| if is_full { at + 1 } else { 0 };
    let (command, width, (next, items)) = match &key.kind[..] {
        "set" => ("SADD", 1, parse(reply)?),
        "hash" => ("HSET", 2, parse(reply)?),
        "list" => {
            let items: Words = parse(reply)?;
            ("RPUSH", 1, (next_if(items.len() == PAGE), items))
        }
        "zset" => {
            let mut items: Words = parse(reply)?;
            for [first, second] in items.as_chunks_mut().0 {
                // Servers write the same score with different digits, and some turn -0 into 0.
                let score = float(second).map_err(|_| TransferError::Reply)? + 0.0;
                *second = std::mem::replace(first, float_text(score).into_bytes());
            }
            ("ZADD", 2, (next_if(items.len() == 2 * PAGE), items))
        }
        _ => {
            let piece: Vec<u8> = parse(reply)?;
            let command = if at == 0 { "SET" } else { "APPEND" };
            (command, 1, (next_if(piece.len() == PIECE_BYTES), vec![piece]))
        }
    };
    sink.items(key, command, width, &items)?;
    Ok((next, items))
}
