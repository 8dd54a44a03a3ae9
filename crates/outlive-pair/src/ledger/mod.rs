//! The *ledger* of a typed state: its keys, timers and events, for Rust and for Python.
//!
//! `Hosted` is a [`Service`] around the user's [`Program`]. It keeps the ledger as a part of the
//! replicated state, so journal, snapshots, deploys and copies need to know nothing of it. A
//! [`Handle`] sends it the requests that concern the ledger, and fires the timers.
//!
//! While the ledger is empty, all requests and snapshots are the program's own. Otherwise a
//! snapshot is:
//!
//! ```text
//! 1 byte   FORMAT
//! 8 bytes  the length of the next part, little-endian
//! …        postcard: Saved
//! …        the program's snapshot
//! ```

mod events;
mod handle;
mod hosted;
mod keys;
mod oversight;
mod request;
#[cfg(test)]
mod tests;
mod timers;

use std::io::{self, BufRead, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Moment, RestoreError, Service};

use self::events::{Events, SavedEvents};
use self::keys::{Key, Keys};
use self::timers::{Timer, Timers};

pub use self::handle::{Handle, Page};
pub(crate) use self::oversight::{inactive_warning, warning};

/// The first byte of the ledger's requests and snapshots. Those of a program begin otherwise.
const FORMAT: u8 = 2;
const HEAD_BYTES: usize = 9;

/// A service whose commands can have effects on the ledger.
pub trait Program: Service + Sized {
    /// What the last command has asked for, in order.
    fn take_effects(&mut self) -> Vec<Effect>;

    /// Carries out the command of a timer. It must panic if that has failed, because no caller gets
    /// the reply.
    fn fire(&mut self, command: &[u8], at: Moment) -> Vec<u8> {
        self.apply(command, at)
    }

    /// Whether this code can carry out a command that other code may have scheduled.
    fn can_read(&self, command: &[u8]) -> bool;

    /// In place of [`Service::spare`].
    fn blank(&self) -> Option<Self>;

    /// The part of an event that must be the same in every member.
    fn compared_event<'a>(&self, event: &'a [u8]) -> &'a [u8] {
        event
    }

    /// The command as an earlier release has encoded it, whose keys may still be valid.
    fn earlier_encoding(&self, command: &[u8]) -> Option<Vec<u8>> {
        let _ = command;
        None
    }
}

/// A change of the ledger that a command asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Effect {
    /// Adds an event.
    Emit(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Sets a timer, in place of any with this name.
    Schedule {
        /// The timer's name.
        name: String,
        /// How long after the present command it is due.
        after_ms: u64,
        /// A request of the program.
        #[serde(with = "serde_bytes")]
        command: Vec<u8>,
    },
    /// Removes the timer with this name, if there is one.
    Cancel(String),
}

/// How much the ledger keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// See [`State::KEYS_KEPT_FOR`](crate::State::KEYS_KEPT_FOR).
    pub keys_kept_for: Duration,
    /// See [`State::KEY_BYTES`](crate::State::KEY_BYTES).
    pub key_bytes: usize,
    /// See [`State::EVENT_BYTES`](crate::State::EVENT_BYTES).
    pub event_bytes: usize,
}

impl Retention {
    /// What a state has unless it says otherwise.
    pub const DEFAULT: Self = Self {
        keys_kept_for: Duration::from_secs(3600),
        key_bytes: 256 << 20,
        event_bytes: 16 << 20,
    };

    /// How much of the newest events is kept although no consumer needs it. It is well below the
    /// lag that stops commands, because a new consumer begins so far behind. The default also
    /// leaves most of a default region's snapshot to the state.
    fn history_bytes(self) -> u64 {
        self.event_bytes as u64 / 4
    }
}

#[derive(Default)]
struct Ledger {
    keys: Keys,
    timers: Timers,
    events: Events,
}

/// A ledger without its indexes. It shares the entries with the ledger from which it was frozen.
#[derive(Serialize, Deserialize)]
struct Saved {
    keys: Vec<Arc<Key>>,
    timers: Vec<Arc<Timer>>,
    events: SavedEvents,
}

impl Ledger {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.timers.is_empty() && self.events.is_unused()
    }

    /// `None` if there is nothing to store.
    fn freeze(&self) -> Option<Saved> {
        (!self.is_empty()).then(|| Saved {
            keys: self.keys.freeze(),
            timers: self.timers.freeze(),
            events: self.events.freeze(),
        })
    }

    /// Reads up to the program's snapshot. Returns the number of bytes that the ledger has taken.
    fn read(snapshot: &mut dyn BufRead) -> Result<(Self, u64), RestoreError> {
        if snapshot.fill_buf().map_err(RestoreError::new)?.first() != Some(&FORMAT) {
            return Ok((Self::default(), 0));
        }
        let unreadable =
            |why: String| RestoreError(format!("its keys, timers and events are damaged: {why}"));
        let (mut head, mut bytes) = ([0; HEAD_BYTES], Vec::new());
        snapshot.read_exact(&mut head).map_err(RestoreError::new)?;
        let [_, length @ ..] = head;
        let mut part = snapshot.take(u64::from_le_bytes(length));
        part.read_to_end(&mut bytes).map_err(RestoreError::new)?;
        let saved: Saved = postcard::from_bytes(&bytes).map_err(|error| unreadable(error.to_string()))?;
        let events = Events::restore(saved.events);
        let ledger = Self {
            keys: Keys::restore(saved.keys),
            timers: Timers::restore(saved.timers),
            events: events.ok_or_else(|| unreadable("an id is too large".into()))?,
        };
        Ok((ledger, (HEAD_BYTES + bytes.len()) as u64))
    }
}

impl Saved {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        let bytes = postcard::to_stdvec(self).map_err(io::Error::other)?;
        to.write_all(&[FORMAT])?;
        to.write_all(&(bytes.len() as u64).to_le_bytes())?;
        to.write_all(&bytes)
    }
}

/// The program's part of a snapshot. `None` if there is no ledger before it.
fn behind_ledger(snapshot: &[u8]) -> Option<&[u8]> {
    let (&[FORMAT, length @ ..], rest) = snapshot.split_first_chunk::<HEAD_BYTES>()? else {
        return None;
    };
    rest.get(usize::try_from(u64::from_le_bytes(length)).ok()?..)
}

/// Rounds up, so that nothing ends early.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
