//! The *ledger* of a typed state: its keys, timers and events, for Rust and for Python.
//!
//! `Hosted` is a [`Service`] around the user's [`Program`]. It keeps the ledger as a part of the
//! replicated state, so journal, snapshots, deploys and copies need to know nothing of it. A
//! [`Handle`] sends it the requests that concern the ledger, and fires the timers.
//!
//! A request without a key is the program's own, and so is a snapshot while the ledger is empty.
//! Otherwise a snapshot is:
//!
//! ```text
//! 1 byte   FORMAT
//! 8 bytes  the length of the next part, little-endian
//! …        postcard: Saved, and an Annex unless that is empty
//! …        the program's snapshot
//! ```

mod codes;
mod events;
mod handle;
mod hosted;
mod ids;
mod keys;
mod oversight;
mod request;
#[cfg(test)]
mod tests;
mod timers;

use std::io::{self, BufRead, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use outlive::status::RegionId;
use serde::{Deserialize, Serialize};

use crate::deploy::fields::Declared;
use crate::guard::guard;
use crate::{Moment, RestoreError, Service};

use self::codes::Codes;
use self::events::{Events, SavedEvents};
use self::ids::Ids;
use self::keys::{Keys, SavedKeys};
use self::timers::{Timer, Timers};

pub use self::handle::{Handle, Page};
pub(crate) use self::oversight::{inactive_warning, warning};
#[cfg(test)]
pub(crate) use self::tests::replica_of;
pub use crate::deploy::fit::Fit;

/// The first byte of the ledger's requests and snapshots. Those of a program begin otherwise.
const FORMAT: u8 = 2;
const HEAD_BYTES: usize = 9;
/// A full pair journals its time only every 10 s, so no shorter silence counts as an outage.
const SHORTEST_OUTAGE_MS: u64 = 30_000;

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

    /// As [`restore`](Service::restore), and tells how the types fit the snapshot. Unless that
    /// `is_foreign`, this [edition](Service::edition) has written it.
    ///
    /// # Errors
    /// As for `restore`.
    fn load(&mut self, snapshot: &[u8], is_foreign: bool) -> Result<Fit, RestoreError> {
        let _ = is_foreign;
        self.restore(snapshot).map(|()| Fit::default())
    }

    /// A timer's command as this code writes it, if reading it adds or drops something.
    fn refit(&self, command: &[u8], is_foreign: bool) -> Option<(Vec<u8>, Fit)> {
        let _ = (command, is_foreign);
        None
    }

    /// A checksum of the names of the state's fields. It is asked for in the initial state.
    fn shape(&self) -> u32 {
        guard(|| Declared::by(self.payload(&self.snapshot())).checksum()).unwrap_or(0)
    }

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

/// The region in which a typed state is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    pub(crate) region: RegionId,
    /// The regions whose whole state it has taken, as in a resize.
    pub(crate) predecessors: Vec<RegionId>,
    /// It is known to have been restored or copied.
    pub(crate) is_copy: bool,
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

    /// While it has keys, a primary commits its time this often. So other members can tell an idle
    /// time from an outage.
    fn tick_ms(self) -> u64 {
        (whole_ms(self.keys_kept_for) / 60).max(1000)
    }

    /// A longer step of the pair's time shows that its primary has stood still.
    fn longest_step_ms(self) -> u64 {
        (2 * self.tick_ms()).max(SHORTEST_OUTAGE_MS)
    }
}

#[derive(Default)]
struct Ledger {
    keys: Keys,
    timers: Timers,
    events: Events,
    /// The region in which the events have got their ids.
    region: Option<[u8; 16]>,
    codes: Codes,
}

/// A ledger without its indexes. It shares the entries with the ledger from which it was frozen.
#[derive(Serialize, Deserialize)]
struct Saved {
    keys: SavedKeys,
    timers: Vec<Arc<Timer>>,
    events: SavedEvents,
    #[serde(skip)]
    annex: Annex,
}

/// Release 0.5.0 reads no further than the events, and those parts are valid without this.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct Annex {
    region: Option<[u8; 16]>,
    codes: Codes,
    ids: Ids,
}

impl Ledger {
    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.timers.is_empty() && self.events.is_unused()
    }

    /// `None` if there is nothing to store.
    fn freeze(&self) -> Option<Saved> {
        let annex = Annex {
            region: self.region,
            codes: self.codes.clone(),
            ids: self.events.ids.clone(),
        };
        (!self.is_empty() || annex != Annex::default()).then(|| Saved {
            keys: self.keys.freeze(),
            timers: self.timers.freeze(),
            events: self.events.freeze(),
            annex,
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
        let saved = Saved::decode(&bytes).map_err(|error| unreadable(error.to_string()))?;
        let Annex { region, codes, ids } = saved.annex;
        let events = Events::restore(saved.events, ids);
        let ledger = Self {
            keys: Keys::restore(saved.keys),
            timers: Timers::restore(saved.timers),
            events: events.ok_or_else(|| unreadable("an id is too large".into()))?,
            region,
            codes,
        };
        Ok((ledger, (HEAD_BYTES + bytes.len()) as u64))
    }
}

impl Saved {
    fn decode(bytes: &[u8]) -> postcard::Result<Self> {
        let (mut saved, rest): (Self, _) = postcard::take_from_bytes(bytes)?;
        if !rest.is_empty() {
            saved.annex = postcard::from_bytes(rest)?;
        }
        Ok(saved)
    }

    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut bytes = postcard::to_stdvec(self).map_err(io::Error::other)?;
        if self.annex != Annex::default() {
            bytes = postcard::to_extend(&self.annex, bytes).map_err(io::Error::other)?;
        }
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
