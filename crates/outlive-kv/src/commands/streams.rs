//! Streams: the table of their commands, and what those have in common.
//!
//! A full pair still lets consumers read and claim, because they must do so before they can trim.

mod claims;
mod entries;
mod groups;
mod info;
mod reads;

pub(crate) use entries::{next_id, place_of_star};
pub(crate) use reads::Read;

use super::{Args, Command, Manner, NO_KEYS, ONE_KEY, read, shrink, write};
use crate::error::CommandError;
use crate::number::integer;
use crate::reply::Reply;
use crate::store::{Store, View};
use crate::stream::{Group, Id, Log, Stream};

pub(super) const COMMANDS: &[Command] = &[
    write("xadd", -5, ONE_KEY, entries::xadd),
    write("xsetid", -3, ONE_KEY, entries::xsetid),
    shrink("xdel", -3, ONE_KEY, entries::xdel),
    shrink("xtrim", -4, ONE_KEY, entries::xtrim),
    read("xlen", 2, ONE_KEY, entries::xlen),
    read("xrange", -4, ONE_KEY, |view, args| {
        entries::range(view, args, false)
    }),
    read("xrevrange", -4, ONE_KEY, |view, args| {
        entries::range(view, args, true)
    }),
    read("xread", -4, NO_KEYS, reads::xread).keys_by(|args| reads::keys(args, false)),
    shrink("xreadgroup", -7, NO_KEYS, reads::xreadgroup)
        .that(Manner::Consumes)
        .keys_by(|args| reads::keys(args, true))
        .polled(reads::idle_reply),
    write("xgroup", -2, SUBCOMMAND_KEY, groups::xgroup).that(Manner::FreesBy(&["destroy", "delconsumer"])),
    shrink("xack", -4, ONE_KEY, groups::xack).that(Manner::Consumes),
    read("xpending", -3, ONE_KEY, groups::xpending),
    shrink("xclaim", -6, ONE_KEY, claims::xclaim).that(Manner::Consumes),
    shrink("xautoclaim", -6, ONE_KEY, claims::xautoclaim)
        .that(Manner::Consumes)
        .polled(claims::idle_reply),
    read("xinfo", -2, SUBCOMMAND_KEY, info::xinfo),
];

const SUBCOMMAND_KEY: (i8, i8, i8) = (2, 2, 1);

/// Most bytes that a command may ask for again by repeating a key or an id. Without this limit, a
/// short request could make a reply far larger than the store.
const MAX_REPEATED_BYTES: usize = 1 << 20;

/// The group that the first two arguments name, with its stream's log.
fn read_group<'a>(view: View<'a>, args: Args<'_>) -> Result<(&'a Log, &'a Group), CommandError> {
    let stream = view.read::<Stream>(args[0])?;
    let found = stream.and_then(|stream| Some((&stream.log, &**stream.groups.get(args[1])?)));
    found.ok_or_else(|| no_key_or_group(args[0], args[1], ""))
}

/// A group for a change, with its stream's log, if both exist.
fn change_group<'a>(
    store: &'a mut Store,
    key: &[u8],
    group: &[u8],
) -> Result<Option<(&'a Log, &'a mut Group)>, CommandError> {
    Ok(store
        .change::<Stream>(key)?
        .and_then(|stream| stream.group_mut(group)))
}

fn no_group(key: &[u8], group: &[u8]) -> CommandError {
    let (key, group) = (lossy(key), lossy(group));
    CommandError::formatted(format!(
        "NOGROUP No such consumer group '{group}' for key name '{key}'"
    ))
}

fn no_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> CommandError {
    let (key, group) = (lossy(key), lossy(group));
    CommandError::formatted(format!(
        "NOGROUP No such key '{key}' or consumer group '{group}'{suffix}"
    ))
}

fn check_repeats<T: Ord>(mut named: Vec<T>, size: impl Fn(&T) -> usize) -> Result<(), CommandError> {
    named.sort_unstable();
    let repeated = named.windows(2).filter(|pair| pair[0] == pair[1]);
    let fits = repeated.map(|pair| size(&pair[0])).sum::<usize>() <= MAX_REPEATED_BYTES;
    require(
        fits,
        "TOOLARGE the reply would repeat too much; name each key and ID once",
    )
}

fn require(holds: bool, error: &'static str) -> Result<(), CommandError> {
    holds.then_some(()).ok_or(CommandError::text(error))
}

fn ids(args: Args<'_>) -> Result<Vec<Id>, CommandError> {
    args.iter().map(|id| Id::parse(id)).collect()
}

/// Parses an integer. Returns `None` for a negative one.
fn unsigned<T: TryFrom<i64>>(text: &[u8]) -> Result<Option<T>, CommandError> {
    Ok(T::try_from(integer(text)?).ok())
}

/// A count of 0 stands for no limit.
fn or_all(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

fn lossy(word: &[u8]) -> String {
    String::from_utf8_lossy(word).into_owned()
}

/// Counters that a client has set may wrap around, and are then negative, as in Redis.
fn number(n: u64) -> Reply {
    Reply::Int(n.cast_signed())
}

fn array(items: impl IntoIterator<Item = impl Into<Reply>>) -> Reply {
    Reply::Array(items.into_iter().map(Into::into).collect())
}

fn or_nil(items: Vec<Reply>) -> Reply {
    match items.is_empty() {
        true => Reply::NilArray,
        false => Reply::Array(items),
    }
}

/// The id that `$` stands for.
fn last_id(stream: Option<&Stream>) -> Id {
    stream.map_or(Id::ZERO, |stream| stream.log.last_id)
}
