//! The data commands: a table from name to arity, kind and handler. Each data type has its own
//! file. To add a command, add a line to that file's table.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use hashbrown::HashTable;

use crate::error::CommandError;
use crate::journal_versions;
use crate::number::count;
use crate::reply::Reply;
use crate::sessions;
use crate::step::Step;
use crate::store::{Entry, Store, View};
use crate::value::Kind;
use crate::watches;

mod algebra;
mod bitfield;
mod bitmaps;
mod bits;
pub(crate) mod blocking;
mod call;
mod hashes;
mod hyperloglogs;
mod keys;
mod lists;
mod mpop;
mod packed;
mod pubsub;
mod sampling;
mod scan;
mod server;
mod sets;
mod sort;
pub(crate) mod streams;
pub(crate) mod strings;
pub(crate) mod subcommand;
mod zalgebra;
mod zrange;
mod zsets;

pub(crate) use call::{Call, DATABASES, address};
pub(crate) use packed::{PackedKeys, each_named_key};

/// A command's arguments, without its name.
pub(crate) type Args<'a> = &'a [&'a [u8]];
/// The result of a handler.
pub(crate) type Outcome = Result<Reply, CommandError>;

/// Finds keys among a command's arguments, which may be malformed.
pub(crate) type FindKeys = for<'a> fn(Args<'a>) -> Vec<&'a [u8]>;

/// The reply to a write, if that would change nothing.
pub(crate) type IdleReply = fn(View<'_>, Args<'_>) -> Result<Option<Reply>, CommandError>;

/// How a command uses the state.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Only reads the state. Not journalled.
    Read(fn(View<'_>, Args<'_>) -> Outcome),
    /// May change the state. The result depends only on the state, the arguments and the store's
    /// time.
    Write(fn(&mut Store, Args<'_>) -> Outcome),
    /// As `Write`, but makes the state smaller, now or later. A full pair still executes it.
    Shrink(fn(&mut Store, Args<'_>) -> Outcome),
    /// As `Shrink`, but for all databases. It adds nothing to their total.
    ShrinkAll(fn(&mut [Store], Args<'_>) -> Outcome),
    /// Only the primary carries it out, and journals its effects: see [`Step`].
    Step(fn(&mut Step<'_>, Call<'_>) -> Outcome),
    /// The effects of a numbered request, with its reply.
    Replied,
    /// Several commands in one step: see [`Transaction`](crate::transaction::Transaction).
    Transaction,
    /// A transaction of a client that watches keys, before the primary has decided on it.
    Guarded,
    /// Reports it when keys change: see [`Watches`](crate::watches::Watches).
    Watch,
    /// A command whose reply a [session](crate::sessions) keeps.
    Once,
    /// A [change](crate::sessions::Change) of the sessions.
    Sessions,
    /// Reads the replies that a session keeps.
    Kept,
}

/// What steps, transactions and a full pair must know of a command, beyond its [`Handler`].
#[derive(Clone, Copy)]
pub(crate) enum Manner {
    Usual,
    /// It moves an item from its first key to its second, so it adds next to nothing.
    Moves,
    /// It takes items out of a collection, as a worker takes a job: see [`crate::credit`].
    Takes,
    /// It makes a copy of its first key, which shares its memory until a snapshot is loaded.
    Copies,
    /// It deletes each key that it names.
    Deletes,
    /// It is a write of a stream's consumer. Unlike a pop, it leaves the entries in the store.
    Consumes,
    /// It is a pop that may wait.
    Blocks,
    /// It is a write, but these subcommands only remove data.
    FreesBy(&'static [&'static str]),
    /// It is a step that neither writes nor sends anything.
    Inspects,
}

/// A command and its properties.
#[derive(Clone, Copy)]
pub(crate) struct Command {
    /// In lower case.
    pub name: &'static str,
    /// Number of words, including the name. A negative value means at least that many (Redis's
    /// convention).
    pub arity: i8,
    /// Positions of the keys: first, last (negative from the end), step. All are 0 if there are
    /// none.
    pub keys: (i8, i8, i8),
    /// Finds further keys, whose positions depend on the arguments.
    pub movable_keys: Option<FindKeys>,
    /// Clients poll with this command, so a step records it only if it has an effect.
    pub idle_reply: Option<IdleReply>,
    pub manner: Manner,
    /// The first version of the journal whose readers know it: see [`versions`].
    pub version: u8,
    pub is_for_scripts: bool,
    is_internal: bool,
    /// Whether the reply depends on chance. The connection then draws a seed for it.
    is_random: bool,
    /// The function that executes it.
    pub handler: Handler,
}

/// No keys; one key, as the first argument; every argument; every second argument.
pub(crate) const NO_KEYS: (i8, i8, i8) = (0, 0, 0);
pub(crate) const ONE_KEY: (i8, i8, i8) = (1, 1, 1);
pub(crate) const ALL_KEYS: (i8, i8, i8) = (1, -1, 1);
const EVERY_SECOND: (i8, i8, i8) = (1, -1, 2);

const FAMILIES: &[&[Command]] = &[
    keys::COMMANDS,
    packed::COMMANDS,
    strings::COMMANDS,
    bits::COMMANDS,
    lists::COMMANDS,
    blocking::COMMANDS,
    pubsub::COMMANDS,
    hashes::COMMANDS,
    sets::COMMANDS,
    zsets::COMMANDS,
    zalgebra::COMMANDS,
    mpop::COMMANDS,
    sampling::COMMANDS,
    sort::COMMANDS,
    bitfield::COMMANDS,
    bitmaps::COMMANDS,
    hyperloglogs::COMMANDS,
    streams::COMMANDS,
    server::COMMANDS,
    crate::script::COMMANDS,
    TRANSACTIONS,
    SESSIONS,
];

/// The forms of a transaction, and the commands that begin to watch its keys.
const TRANSACTIONS: &[Command] = &[
    Command::new("outlive.exec", -2, NO_KEYS, Handler::Transaction),
    Command::new("outlive.guarded", -2, NO_KEYS, Handler::Guarded).internal(),
    Command::new("outlive.replied", -2, NO_KEYS, Handler::Replied).internal(),
    Command::new("outlive.watch", -3, NO_KEYS, Handler::Watch).internal(),
    Command::new(watches::RENEW, 3, NO_KEYS, Handler::Watch).internal(),
];

const SESSIONS: &[Command] = &[
    Command::new(sessions::ONCE, -2, NO_KEYS, Handler::Once).internal(),
    Command::new(sessions::CHANGE, 2, NO_KEYS, Handler::Sessions).internal(),
    Command::new(sessions::KEPT, 2, NO_KEYS, Handler::Kept).internal(),
];

pub(crate) const fn read(
    name: &'static str,
    arity: i8,
    keys: (i8, i8, i8),
    handler: fn(View<'_>, Args<'_>) -> Outcome,
) -> Command {
    Command::new(name, arity, keys, Handler::Read(handler))
}

const fn write(
    name: &'static str,
    arity: i8,
    keys: (i8, i8, i8),
    handler: fn(&mut Store, Args<'_>) -> Outcome,
) -> Command {
    Command::new(name, arity, keys, Handler::Write(handler))
}

const fn shrink(
    name: &'static str,
    arity: i8,
    keys: (i8, i8, i8),
    handler: fn(&mut Store, Args<'_>) -> Outcome,
) -> Command {
    Command::new(name, arity, keys, Handler::Shrink(handler))
}

pub(crate) const fn step(
    name: &'static str,
    arity: i8,
    keys: (i8, i8, i8),
    handler: fn(&mut Step<'_>, Call<'_>) -> Outcome,
) -> Command {
    Command::new(name, arity, keys, Handler::Step(handler))
}

impl Command {
    const fn new(name: &'static str, arity: i8, keys: (i8, i8, i8), handler: Handler) -> Self {
        Self {
            name,
            arity,
            keys,
            movable_keys: None,
            idle_reply: None,
            manner: Manner::Usual,
            version: journal_versions::NEWEST,
            is_for_scripts: true,
            is_internal: false,
            is_random: false,
            handler,
        }
    }

    const fn random(self) -> Self {
        Self {
            is_random: true,
            ..self
        }
    }

    pub(crate) const fn internal(self) -> Self {
        Self {
            is_internal: true,
            ..self
        }
    }

    pub(crate) const fn keys_by(self, find: FindKeys) -> Self {
        Self {
            movable_keys: Some(find),
            ..self
        }
    }

    const fn that(self, manner: Manner) -> Self {
        Self { manner, ..self }
    }

    /// Redis 7.0 refuses it in scripts.
    pub(crate) const fn not_for_scripts(self) -> Self {
        Self {
            is_for_scripts: false,
            ..self
        }
    }

    const fn polled(self, reply: IdleReply) -> Self {
        Self {
            idle_reply: Some(reply),
            ..self
        }
    }

    /// The keys among `words`, which begin with the command's name.
    pub(crate) fn keys_of<'a>(&self, words: &'a [&[u8]]) -> impl Iterator<Item = &'a [u8]> {
        let (first, last, step) = self.keys;
        let from = usize::try_from(first).unwrap_or(0);
        let to = match usize::try_from(last) {
            Ok(last) => last + 1,
            Err(_) => (words.len() + 1).saturating_sub(usize::from(last.unsigned_abs())),
        };
        let named = words.get(from..to.min(words.len())).unwrap_or_default();
        let step = usize::try_from(step).unwrap_or(0);
        // A command without keys has a step of 0.
        let named = if step == 0 { &[] } else { named };
        let movable = self.movable_keys.map_or(vec![], |find| find(&words[1..]));
        named.iter().copied().step_by(step.max(1)).chain(movable)
    }

    /// Finds a command, ignoring case.
    pub(crate) fn find(name: &[u8]) -> Option<&'static Self> {
        static TABLE: LazyLock<HashTable<&'static Command>> = LazyLock::new(|| {
            let hash_of = |command: &&Command| name_hash(command.name.as_bytes());
            let mut table = HashTable::new();
            for command in Command::all() {
                table.insert_unique(hash_of(&command), command, hash_of);
            }
            table
        });
        TABLE
            .find(name_hash(name), |command| is_word(name, command.name))
            .copied()
    }

    /// Every data command.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        static ALL: LazyLock<Vec<Command>> = LazyLock::new(|| {
            let mut all = FAMILIES.concat();
            for command in &mut all {
                command.version = journal_versions::version_of(command.name);
            }
            all
        });
        ALL.iter()
    }

    /// A seed for the command, if its reply depends on chance.
    pub(crate) fn seed(&self) -> Option<u64> {
        // Each `RandomState` has other keys, from the operating system's random numbers. The lower
        // bits suffice, and fit the integers of the protocol.
        self.is_random.then(|| RandomState::new().hash_one(0) >> 1)
    }

    /// Whether it only reads, and needs no seed.
    pub(crate) fn is_plain_read(&self) -> bool {
        matches!(self.handler, Handler::Read(_)) && !self.is_random
    }

    /// Whether a read-only script may call it.
    pub(crate) fn only_reads(&self) -> bool {
        matches!(self.handler, Handler::Read(_)) || matches!(self.manner, Manner::Inspects)
    }

    /// Whether a transaction may contain it.
    pub(crate) fn is_ordinary(&self) -> bool {
        !self.is_internal && !matches!(self.handler, Handler::Transaction)
    }

    /// Whether only the server makes it, and clients may not.
    pub(crate) fn is_internal(&self) -> bool {
        self.is_internal
    }

    /// Finds a command and checks its number of arguments. `words` begins with the name.
    ///
    /// # Errors
    /// [`CommandError::Unknown`], [`CommandError::Arity`]; [`CommandError::NotACommand`] if `words`
    /// is empty.
    pub(crate) fn resolve(words: &[&[u8]]) -> Result<&'static Self, CommandError> {
        let (name, args) = words.split_first().ok_or(CommandError::NotACommand)?;
        let command = Self::find(name).ok_or_else(|| unknown(name, args))?;
        check_arity(command.name, command.arity, words.len())?;
        Ok(command)
    }
}

/// FNV-1a without the bit that tells the case. The names are fixed, so it needs no key.
pub(crate) fn name_hash(name: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(byte | 0x20)).wrapping_mul(0x100_0000_01b3);
    name.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// Checks a number of words, including the command's name, against an arity.
///
/// # Errors
/// [`CommandError::Arity`].
pub(crate) fn check_arity(name: &str, arity: i8, words: usize) -> Result<(), CommandError> {
    if !fits_arity(arity, words) {
        return Err(CommandError::Arity(name.to_owned()));
    }
    Ok(())
}

fn fits_arity(arity: i8, words: usize) -> bool {
    let limit = usize::from(arity.unsigned_abs());
    words == limit || arity < 0 && words > limit
}

/// Redis's error for an unknown command. Name and arguments are cut at 128 bytes.
pub(crate) fn unknown(name: &[u8], args: &[&[u8]]) -> CommandError {
    let cut =
        |bytes: &[u8], limit: usize| String::from_utf8_lossy(&bytes[..bytes.len().min(limit)]).into_owned();
    let mut shown = String::new();
    for arg in args {
        if shown.len() >= 128 {
            break;
        }
        shown += &format!("'{}' ", cut(arg, 128 - shown.len()));
    }
    CommandError::Unknown {
        name: cut(name, 128),
        args: shown,
    }
}

/// The keys among arguments that begin with their number.
pub(crate) fn counted_keys(args: Args<'_>) -> Vec<&[u8]> {
    let number = args.first().and_then(|number| count(number).ok());
    args.iter().skip(1).take(number.unwrap_or(0)).copied().collect()
}

/// Replaces a key by a collection with `len` items, or removes the key if there are none.
fn put_result(store: &mut Store, key: &[u8], len: usize, result: impl Kind) -> Reply {
    match len {
        0 => _ = store.delete(key),
        _ => store.put(key, Entry::lasting(result)),
    }
    Reply::count(len)
}

/// Whether an argument is this option, ignoring case.
pub(crate) fn is_word(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sound() {
        let mut names = std::collections::BTreeSet::new();
        for command in Command::all() {
            assert!(names.insert(command.name), "{} stands twice", command.name);
            assert_eq!(command.name, command.name.to_ascii_lowercase());
            assert!(
                Command::find(command.name.to_ascii_uppercase().as_bytes()).is_some(),
                "{}",
                command.name
            );
            assert_ne!(command.arity, 0);
        }
        assert!(Command::find(b"a name that is longer than any command").is_none());
        assert!(Command::find(b"").is_none());
    }

    #[test]
    fn an_unknown_command_is_quoted_and_cut() {
        let long = [b'x'; 300];
        let text = unknown(b"fo\xff", &[b"a", &long, b"never shown"]).to_string();
        assert!(text.starts_with("ERR unknown command 'fo\u{fffd}', with args beginning with: 'a' 'xxx"));
        assert!(text.len() < 250 && !text.contains("never"));
    }
}
