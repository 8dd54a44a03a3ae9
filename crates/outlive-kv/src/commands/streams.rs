//! Streams: the table of their commands, and what those have in common.
//!
//! A full pair still lets consumers read and claim, because they must do so before they can trim.

mod claims;
mod entries;
mod groups;
mod info;
mod reads;

pub(crate) use reads::Read;

use super::{Args, Call, Command, NO_KEYS, ONE_KEY, check_arity, is_word, read, shrink, write};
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
        .keys_by(|args| reads::keys(args, true))
        .polled(reads::idle_reply),
    write("xgroup", -2, SUBCOMMAND_KEY, groups::xgroup),
    shrink("xack", -4, ONE_KEY, groups::xack),
    read("xpending", -3, ONE_KEY, groups::xpending),
    shrink("xclaim", -6, ONE_KEY, claims::xclaim),
    shrink("xautoclaim", -6, ONE_KEY, claims::xautoclaim).polled(claims::idle_reply),
    read("xinfo", -2, SUBCOMMAND_KEY, info::xinfo),
];

const SUBCOMMAND_KEY: (i8, i8, i8) = (2, 2, 1);

/// Most bytes that a command may ask for again by repeating a key or an id. Without this limit, a
/// short request could make a reply far larger than the store.
const MAX_REPEATED_BYTES: usize = 1 << 20;

/// Whether the call removes a group or a consumer, which a full pair allows.
pub(crate) fn frees(call: &Call<'_>) -> bool {
    call.command.name == "xgroup"
        && ["destroy", "delconsumer"]
            .iter()
            .any(|name| is_word(call.words[1], name))
}

/// Whether the call is a consumer's write. Unlike a pop, it leaves the entries in the store.
pub(crate) fn consumes(call: &Call<'_>) -> bool {
    matches!(call.command.name, "xreadgroup" | "xack" | "xclaim" | "xautoclaim")
}

/// Names in lower case, each with its arity and its line in the reply to `HELP`.
type Subcommands = &'static [(&'static str, i8, &'static str)];

/// Finds the subcommand's name, and checks its number of arguments.
fn subcommand(command: &'static str, all: Subcommands, args: Args<'_>) -> Result<&'static str, CommandError> {
    let Some((name, arity, _)) = all.iter().find(|(name, ..)| is_word(args[0], name)) else {
        let subcommand = lossy(&args[0][..args[0].len().min(128)]);
        return Err(CommandError::UnknownSubcommand { command, subcommand });
    };
    check_arity(
        &format!("{command}|{name}").to_lowercase(),
        *arity,
        args.len() + 1,
    )?;
    Ok(name)
}

fn help(all: Subcommands) -> Reply {
    array(all.iter().map(|(.., usage)| Reply::Status(usage)))
}

fn subcommand_syntax(command: &str, args: Args<'_>) -> CommandError {
    let name = lossy(args[0]);
    CommandError::formatted(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP."
    ))
}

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
