//! The records of a backup. `postcard` encodes them, so the order of fields and variants is part of
//! the format. Times are in milliseconds since 1970.

pub(crate) mod cipher;
pub(crate) mod commit;
mod first_commits;
pub(crate) mod frame;
pub mod fuzzing;
mod history;
pub(crate) mod key;
pub(crate) mod layer;
pub(crate) mod pack;
pub(crate) mod pauses;
mod presence;
pub(crate) mod purpose;
mod schedule;

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize};

pub(crate) use self::history::History;
use self::presence::Presence;

/// Objects in one folder of the store.
const FOLDER_OBJECTS: u64 = 4096;
/// Stretches of time in doubt that a head tells apart.
const MOST_DOUBTS: usize = 256;

/// Names an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id {
    /// The number of its writer's first head. 0 for a head itself.
    pub(crate) epoch: u64,
    pub(crate) number: u64,
}

/// The root of all that is stored under one name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) name: String,
    /// Format 1 keeps these two fields of the [root](commit::Root) here.
    pub(crate) writer: u64,
    pub(crate) is_closed: bool,
    /// Spans that end before this time have expired.
    pub(crate) kept_from_ms: u64,
    /// The spans before the current one, or the descriptions of a site, by time.
    pub(crate) earlier: Vec<Entry>,
    pub(crate) current: Option<Span>,
    pub(crate) tracks: Vec<Track>,
    /// First and last times of states that a region gave up before they were copied, in order.
    #[serde(deserialize_with = "optional")]
    pub(crate) lost: Vec<(u64, u64)>,
    #[serde(deserialize_with = "optional")]
    pub(crate) checked: Checked,
    /// First and last times that may restore another state than the region had, in order.
    #[serde(deserialize_with = "optional")]
    pub(crate) doubts: Vec<(u64, u64, Doubt)>,
    #[serde(deserialize_with = "optional")]
    pub(crate) history: History,
    #[serde(deserialize_with = "optional")]
    pub(crate) presence: Presence,
}

/// Why a backup cannot vouch that a moment restores exactly what was committed by then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Doubt {
    /// The unit restarted, or another mirror took its place, before the backup had seen the moment.
    /// An older medium or a promoted mirror keeps no trace of the commits that it lacks.
    Restart,
    /// An owner's clock was wrong.
    Clock,
}

/// Heads of earlier builds end before these fields.
#[expect(clippy::unnecessary_wraps, reason = "serde prescribes the signature")]
pub(crate) fn optional<'a, T: Deserialize<'a> + Default, D: Deserializer<'a>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(from).unwrap_or_default())
}

/// What the last check of the stored objects has found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checked {
    pub(crate) at_ms: u64,
    /// In a folder, the next check rereads the objects below this one. In a bucket, all of those
    /// were stored before this check.
    pub(crate) reread: Option<Id>,
    /// Some of the damaged objects that kept times need, each with what is wrong.
    pub(crate) damaged: Vec<(Id, String)>,
}

/// An entry of an [index](crate::store::index), for a range of times or sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) object: Id,
    /// 0 for a span or a segment. Otherwise the object is a list of entries one level lower.
    pub(crate) level: u8,
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// What a segment's sets take in a journal.
    pub(crate) bytes: u64,
}

/// A stretch of time that is restored from the same snapshots.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) content: Content,
    /// The named region first, and then those of its ranks.
    pub(crate) parts: Vec<Part>,
}

/// What the named region holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Content {
    Sets,
    Pair,
    Directory,
    Group,
}

/// One region in a span.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Part {
    /// What follows the backup's name in the region's name.
    pub(crate) suffix: String,
    pub(crate) chain: Chain,
    pub(crate) shape: Shape,
    /// Oldest first. The last one is the *base*, which the journal follows.
    pub(crate) snapshots: Vec<Snapshot>,
    /// Segments, by sequence.
    pub(crate) journal: Vec<Entry>,
    /// Sets up to this sequence are restored whatever their time.
    pub(crate) needed: u64,
    /// The last set that is known to apply to the base.
    pub(crate) reach: Mark,
    pub(crate) until_ms: u64,
}

/// One unbroken reading of a region's journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chain {
    pub(crate) region: [u8; 16],
    pub(crate) random: u64,
    /// When the region was created, or was found to have lost sets or replaced another one.
    pub(crate) since_ms: u64,
}

/// How a region is divided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(crate) slots: u32,
    pub(crate) keep_for_s: u32,
    pub(crate) max_snapshot: u64,
    pub(crate) journal_bytes: u64,
    pub(crate) raw_bytes: u64,
}

/// Identifies a set or a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) generation: u64,
    pub(crate) sequence: u64,
    pub(crate) time_ns: u64,
    /// It is an update that its owner has made, and not copied from elsewhere.
    pub(crate) is_own_update: bool,
    /// For a takeover, the last sequence before it. Otherwise 0.
    pub(crate) continues: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) mark: Mark,
    pub(crate) label: String,
    pub(crate) is_pinned: bool,
    /// Of payload and chunks.
    pub(crate) bytes: u64,
    /// The object with its [`Image`].
    pub(crate) image: Id,
}

/// Where the bytes of a snapshot are.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Image {
    pub(crate) payload_bytes: u64,
    pub(crate) payload: Vec<Stripe>,
    /// 0 unless it is a directory.
    pub(crate) chunk_bytes: u64,
    pub(crate) raw: Vec<Stripe>,
}

/// Neighbouring blocks of a payload or a raw part.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stripe {
    /// The [digest](layer::digest) of the blocks in use.
    pub(crate) digest: u64,
    /// A block counts from the last layer that has it.
    pub(crate) layers: Vec<Layer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    pub(crate) object: Id,
    pub(crate) blocks: u16,
}

/// One set. A *segment* is a row of them.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Set<'a> {
    pub(crate) sequence: u64,
    pub(crate) time_ms: u64,
    /// `None` for a clear.
    #[serde(borrow, with = "serde_bytes")]
    pub(crate) update: Option<&'a [u8]>,
}

/// Where the next writer goes on reading a region. A restore does not need it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Track {
    pub(crate) suffix: String,
    pub(crate) chain: Chain,
    /// An encoded [`outlive_layout::Position`]. In place of a snapshot's generation it has the id
    /// of its epoch, or 0.
    pub(crate) position: Vec<u8>,
    /// The set before that position.
    pub(crate) last: Mark,
    /// The region's newest snapshot.
    pub(crate) newest: Mark,
    /// `journal` has all sets after this sequence.
    pub(crate) start: u64,
    pub(crate) journal: Vec<Entry>,
    /// Bytes of sets since the current span began.
    pub(crate) bytes: u64,
    /// What the first update suggests, if there was one.
    pub(crate) began: Option<Content>,
}

impl Id {
    /// For what is not stored yet. No head has this number.
    pub(crate) const NONE: Self = Self { epoch: 0, number: 0 };

    /// Holds a number below which a listing need not look for commits.
    pub(crate) const FIRST_HEAD: Self = Self {
        epoch: 0,
        number: u64::MAX,
    };

    pub(crate) fn of_head(number: u64) -> Self {
        Self { epoch: 0, number }
    }

    /// The object at this path in the store. `None` for any other file.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (epoch, number) = match path.split('/').collect::<Vec<_>>()[..] {
            ["heads", number] => ("0", number),
            ["data", epoch, _, number] => (epoch, number),
            _ => return None,
        };
        let id = Self {
            epoch: epoch.parse().ok()?,
            number: number.parse().ok()?,
        };
        (id.to_string() == path).then_some(id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.stored() {
            Self::FIRST_HEAD => f.write_str("first-head"),
            Self { epoch: 0, number } => write!(f, "heads/{number:012}"),
            Self { epoch, number } => write!(f, "data/{epoch}/{}/{number}", number / FOLDER_OBJECTS),
        }
    }
}

impl Head {
    pub(crate) fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    /// Whether anything can be restored.
    pub(crate) fn has_times(&self) -> bool {
        self.current.is_some() || !self.earlier.is_empty()
    }

    /// The last time that can be restored.
    pub(crate) fn until_ms(&self) -> Option<u64> {
        self.current.as_ref().map(|span| span.until_ms)
    }

    /// The last time that can be restored, or at which there was nothing to store.
    pub(crate) fn known_ms(&self) -> u64 {
        self.until_ms().unwrap_or(0).max(self.presence.seen_ms)
    }

    /// Forgets the spans that end before this time.
    pub(crate) fn expire_before(&mut self, kept_from_ms: u64) {
        self.earlier.retain(|entry| entry.last >= kept_from_ms);
        self.lost.retain(|(_, last)| *last >= kept_from_ms);
        self.doubts.retain(|(_, last, _)| *last >= kept_from_ms);
        self.history.forget_loss_before(kept_from_ms);
        self.kept_from_ms = kept_from_ms;
    }

    /// Adds times that end now. Once the list is full, they widen the last entry of their kind.
    pub(crate) fn doubt(&mut self, first: u64, last: u64, doubt: Doubt) {
        let is_full = self.doubts.len() >= MOST_DOUBTS;
        match self.doubts.iter_mut().rfind(|(.., kind)| *kind == doubt) {
            Some((from, until, _)) if is_full || first <= until.saturating_add(1) => {
                (*from, *until) = (first.min(*from), last.max(*until));
            }
            _ => self.doubts.push((first, last, doubt)),
        }
    }
}

impl Part {
    pub(crate) fn base(&self) -> Mark {
        self.snapshots.last().map(|base| base.mark).unwrap_or_default()
    }

    /// The sequences of its journal.
    pub(crate) fn sequences(&self) -> RangeInclusive<u64> {
        self.base().sequence.saturating_add(1)..=self.reach.sequence
    }
}

pub(crate) const NS_PER_MS: u64 = 1_000_000;

impl Mark {
    pub(crate) fn time_ms(self) -> u64 {
        self.time_ns / NS_PER_MS
    }
}
