//! Transactions: commands that are carried out in one step, or not at all.
//!
//! A connection queues the commands between `MULTI` and `EXEC` and sends them as one request, so
//! they are journalled as one:
//!
//! ```text
//! outlive.exec WATCHED (DATABASE KEY STAMP)… (LENGTH COMMAND ARGUMENT…)…
//! ```
//!
//! `LENGTH` is the number of words of the command after it. A connection that watches keys sends
//! this instead:
//!
//! ```text
//! outlive.guarded WATCHER (LENGTH COMMAND ARGUMENT…)…
//! ```
//!
//! Only the primary knows whether these keys have changed ([`crate::watches`]). It journals
//! `outlive.exec 0 …` if they have not, and else nothing.
//!
//! The effects of a [step](crate::step) are journalled as `outlive.exec 0 …`, too. Those of a
//! numbered request come with its reply, which a backup must remember but cannot work out:
//!
//! ```text
//! outlive.replied REPLY (LENGTH COMMAND ARGUMENT…)…
//! ```
//!
//! That form, with an empty reply if need be, also holds effects on [sessions](crate::sessions).
//!
//! `WATCHED` is above 0 only in [`ABORTED`], and in the journals of earlier releases, which have
//! [stamps](crate::stamps).

use bytes::Bytes;

use crate::commands::{Args, Call, Handler, PackedKeys, address};
use crate::error::CommandError;
use crate::number::count;
use crate::reply::write_bulk;
use crate::request::prefixed;

/// The entry of a transaction whose watched keys have changed, if backups must know its reply. No
/// key has this stamp.
pub(crate) const ABORTED: [&[u8]; 5] = [b"outlive.exec", b"1", b"0", b"", b"-"];

/// The arguments of `outlive.exec`, `outlive.guarded` or `outlive.replied`.
pub(crate) struct Transaction<'a> {
    /// Database, key and stamp.
    pub(crate) watched: &'a [[&'a [u8]; 3]],
    pub(crate) calls: Vec<Call<'a>>,
}

impl<'a> Transaction<'a> {
    /// Reads the transaction that the request contains, and checks that each command exists. Its
    /// commands use the database of the whole, unless they name another.
    ///
    /// # Errors
    /// [`CommandError::Syntax`], [`CommandError::NotInTransaction`], and the errors of
    /// [`Call::resolve`].
    pub(crate) fn parse(whole: &Call<'a>) -> Result<Self, CommandError> {
        let (watched, mut rest) = match whole.command.handler {
            Handler::Guarded | Handler::Replied => (&[][..], &whole.args()[1..]),
            _ => split_counted(whole.args(), 3)?,
        };
        let mut calls = Vec::new();
        while !rest.is_empty() {
            let words;
            (words, rest) = split_counted(rest, 1)?;
            let call = Call::resolve_in(whole.database, words)?;
            let is_effect = matches!(
                (whole.command.handler, call.command.handler),
                (Handler::Replied, Handler::Once | Handler::Sessions)
            );
            if !call.command.is_ordinary() && !is_effect {
                return Err(CommandError::NotInTransaction);
            }
            calls.push(call);
        }
        Ok(Self {
            watched: watched.as_chunks().0,
            calls,
        })
    }
}

/// The commands of a transaction, as they follow its first two words.
#[derive(Default)]
pub(crate) struct Encoded {
    bytes: Vec<u8>,
    words: usize,
    /// A last command that can still take more keys, and its database.
    deletion: Option<(usize, PackedKeys)>,
}

/// Where [`Encoded`] ended at some time.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct End {
    bytes: usize,
    words: usize,
}

impl Encoded {
    /// Upper bound on the bytes of an entry beside its commands and its reply.
    pub(crate) const HEAD_BYTES: usize = 64;

    /// Initial capacity, enough for the effects of most scripts.
    const USUAL_BYTES: usize = 1000;

    /// Adds a command behind its `address`.
    pub(crate) fn push(&mut self, address: &[Bytes], words: Args<'_>) {
        self.close_deletion();
        if self.is_empty() {
            self.bytes.reserve(Self::USUAL_BYTES);
        }
        self.push_word((address.len() + words.len()).to_string().as_bytes());
        address.iter().for_each(|word| self.push_word(word));
        words.iter().for_each(|word| self.push_word(word));
    }

    /// Adds the deletion of these keys. Those that follow each other become one `outlive.del`.
    pub(crate) fn push_deletion(&mut self, database: usize, keys: Args<'_>) {
        if self.deletion.as_ref().is_some_and(|(open, _)| *open != database) {
            self.close_deletion();
        }
        let (_, packed) = self
            .deletion
            .get_or_insert_with(|| (database, PackedKeys::default()));
        keys.iter().for_each(|key| packed.push(key));
    }

    fn close_deletion(&mut self) {
        if let Some((database, packed)) = self.deletion.take() {
            self.push(&address(database, None), &packed.words());
        }
    }

    pub(crate) fn end(&mut self) -> End {
        self.close_deletion();
        End {
            bytes: self.len(),
            words: self.words,
        }
    }

    /// Takes back the commands after `end`.
    pub(crate) fn truncate(&mut self, end: End) {
        self.bytes.truncate(end.bytes);
        self.words = end.words;
    }

    /// Size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
            + self
                .deletion
                .as_ref()
                .map_or(0, |(_, packed)| packed.bound_bytes())
    }

    /// About how much memory a member takes to replay the commands: the set, and their list.
    pub(crate) fn replay_bytes(&self) -> usize {
        2 * (self.len() + self.words * size_of::<&[u8]>())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The request that repeats the commands, and gives `reply`. `None` if there are neither.
    pub(crate) fn into_entry(mut self, reply: Option<&[u8]>) -> Option<Vec<u8>> {
        self.close_deletion();
        let head: [&[u8]; 2] = match reply {
            Some(reply) => [b"outlive.replied", reply],
            None if self.is_empty() => return None,
            None => [b"outlive.exec", b"0"],
        };
        Some(self.request(head))
    }

    pub(crate) fn request(&self, head: [&[u8]; 2]) -> Vec<u8> {
        prefixed(&head, self.words, &self.bytes)
    }

    fn push_word(&mut self, word: &[u8]) {
        write_bulk(&mut self.bytes, word.len(), [word]);
        self.words += 1;
    }
}

/// Splits off the words that a leading number counts, in groups of this size.
fn split_counted<'a>(words: Args<'a>, group: usize) -> Result<(Args<'a>, Args<'a>), CommandError> {
    let (number, rest) = words.split_first().ok_or(CommandError::Syntax)?;
    let length = count(number)?.checked_mul(group);
    length
        .and_then(|length| rest.split_at_checked(length))
        .ok_or(CommandError::Syntax)
}
