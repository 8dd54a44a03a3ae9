//! A command with the circumstances under which it is carried out.
//!
//! The connection writes them before the command, where they differ from the usual ones:
//!
//! - `outlive.in DATABASE`: the client has selected a database other than 0.
//! - `outlive.seed SEED`: the command makes random choices. The seed is part of the request, so
//!   every member makes the same ones.
//! - `outlive.resp3`: the client speaks RESP3, so a script may reply in its types. Earlier builds
//!   do not know this word, so it is refused before a command that could be journalled.

use bytes::Bytes;

use super::{Args, Command, Handler, Manner, is_word};
use crate::error::CommandError;
use crate::number::count;
use crate::reply::Room;

/// Number of databases, as in Redis by default.
pub(crate) const DATABASES: usize = 16;

const IN: &[u8] = b"outlive.in";
const SEED: &[u8] = b"outlive.seed";
const RESP3: &[u8] = b"outlive.resp3";

/// One command of a request.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub command: &'static Command,
    /// The command's name and its arguments.
    pub words: Args<'a>,
    pub database: usize,
    pub seed: Option<u64>,
    pub resp3: bool,
    pub room: Room,
}

impl<'a> Call<'a> {
    /// A call that a script makes. The number of its words must be checked.
    pub(crate) fn new(command: &'static Command, database: usize, words: Args<'a>) -> Self {
        Self {
            command,
            words,
            database,
            seed: command.seed(),
            resp3: false,
            room: Room::ForScript,
        }
    }

    /// Finds the command and checks its number of arguments.
    ///
    /// # Errors
    /// [`CommandError::DatabaseIndex`], and the errors of [`Command::resolve`].
    pub(crate) fn resolve(words: Args<'a>) -> Result<Self, CommandError> {
        Self::resolve_in(0, words)
    }

    /// As [`resolve`](Self::resolve), for a command that uses this database unless it names
    /// another.
    ///
    /// # Errors
    /// As [`resolve`](Self::resolve).
    pub(crate) fn resolve_in(mut database: usize, mut words: Args<'a>) -> Result<Self, CommandError> {
        let (mut seed, mut resp3) = (None, false);
        loop {
            match words {
                [name, number, command @ ..] if *name == IN => {
                    database = count(number)?;
                    words = command;
                }
                [name, number, command @ ..] if *name == SEED => {
                    seed = Some(count(number)? as u64);
                    words = command;
                }
                [RESP3, name, ..] if Command::find(name).is_some_and(is_step) => {
                    (resp3, words) = (true, &words[1..]);
                }
                _ => break,
            }
        }
        if database >= DATABASES {
            return Err(CommandError::DatabaseIndex);
        }
        Ok(Self {
            command: Command::resolve(words)?,
            words,
            database,
            seed,
            resp3,
            room: Room::ANY,
        })
    }

    pub(crate) fn args(&self) -> Args<'a> {
        &self.words[1..]
    }

    /// Whether it is a plain command that may make the state larger.
    pub(crate) fn adds(&self) -> bool {
        match self.command.manner {
            Manner::FreesBy(names) => !names.iter().any(|name| is_word(self.words[1], name)),
            _ => matches!(self.command.handler, Handler::Write(_)),
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a [u8]> {
        self.command.keys_of(self.words)
    }
}

impl Command {
    /// The words that a connection writes before the command.
    pub(crate) fn address(&self, database: usize, resp3: bool) -> Vec<Bytes> {
        let mut words = address(database, self.seed());
        if resp3 && is_step(self) {
            words.push(Bytes::from_static(RESP3));
        }
        words
    }
}

fn is_step(command: &Command) -> bool {
    matches!(command.handler, Handler::Step(_))
}

/// The words before a command that uses this database, in a request or among effects.
pub(crate) fn address(database: usize, seed: Option<u64>) -> Vec<Bytes> {
    let mut words = Vec::new();
    if database != 0 {
        words.extend([Bytes::from_static(IN), database.to_string().into()]);
    }
    if let Some(seed) = seed {
        words.extend([Bytes::from_static(SEED), seed.to_string().into()]);
    }
    words
}
