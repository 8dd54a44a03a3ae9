//! A command with the circumstances under which it is carried out.
//!
//! The connection writes them before the command, where they differ from the usual ones:
//!
//! - `outlive.in DATABASE`: the client has selected a database other than 0.
//! - `outlive.seed SEED`: the command makes random choices. The seed is part of the request, so
//!   every member makes the same ones.

use bytes::Bytes;

use super::{Args, Command};
use crate::error::CommandError;
use crate::number::count;

/// Number of databases, as in Redis by default.
pub(crate) const DATABASES: usize = 16;

const IN: &[u8] = b"outlive.in";
const SEED: &[u8] = b"outlive.seed";

/// One command of a request.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub command: &'static Command,
    /// The command's name and its arguments.
    pub words: Args<'a>,
    pub database: usize,
    pub seed: Option<u64>,
}

impl<'a> Call<'a> {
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
        let mut seed = None;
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
        })
    }

    pub(crate) fn args(&self) -> Args<'a> {
        &self.words[1..]
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a [u8]> {
        self.command.keys_of(self.words)
    }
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
