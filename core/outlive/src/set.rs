//! Sets as a reader gets them.

use std::fmt;

/// The kind of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SetKind {
    /// A full set. It replaces everything before it.
    Snapshot,
    /// An appended set. It changes the state before it.
    Update,
    /// Clears all sets before it. Has no payload.
    Clear,
    /// Marks that a new primary continues here. Has no payload; only
    /// [`Backup::log`](crate::Backup::log) shows it.
    Takeover,
}

impl fmt::Display for SetKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Snapshot => "snapshot",
            Self::Update => "update",
            Self::Clear => "clear",
            Self::Takeover => "takeover",
        })
    }
}

/// A verified set: its seal and its checksums were checked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Set {
    /// The kind of set.
    pub kind: SetKind,
    /// Generation of the primary that wrote it.
    pub generation: u64,
    /// Position in the order of sets. Sequences strictly increase, but may have gaps.
    pub sequence: u64,
    /// The writer's clock at the time of writing, in milliseconds since 1970. For people: nothing
    /// depends on it.
    pub unix_ms: u64,
    /// The payload, as the primary passed it.
    pub bytes: Vec<u8>,
}

/// A state: the newest full set and the updates after it, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sets {
    /// The newest full set, if there is one.
    pub snapshot: Option<Set>,
    /// The updates after it, in order of sequence.
    pub updates: Vec<Set>,
}

impl Sets {
    /// Whether there are no sets.
    pub fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.updates.is_empty()
    }

    /// Highest sequence among the sets; 0 if there are none.
    pub fn last_sequence(&self) -> u64 {
        self.updates
            .last()
            .or(self.snapshot.as_ref())
            .map_or(0, |set| set.sequence)
    }

    /// All sets, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Set> {
        self.snapshot.iter().chain(&self.updates)
    }
}

/// A line of the log: one set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetInfo {
    /// The kind of set.
    pub kind: SetKind,
    /// Generation of the primary that wrote it.
    pub generation: u64,
    /// Position in the order of sets.
    pub sequence: u64,
    /// The writer's clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Payload bytes.
    pub bytes: u64,
    /// Result of the check.
    pub finding: Finding,
}

/// A snapshot that a region keeps, as its seal describes it. The snapshot itself was not read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotInfo {
    /// Generation of the primary that wrote it.
    pub generation: u64,
    /// Position in the order of sets. [`LoadOptions::sequence`](crate::LoadOptions::sequence) loads
    /// it.
    pub sequence: u64,
    /// The writer's clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Payload bytes.
    pub bytes: u64,
    /// The [label](crate::writing::SaveOptions::label) that it was saved with; empty if it has
    /// none.
    pub label: String,
    /// Whether it is [pinned](crate::Primary::pin).
    pub pinned: bool,
}

/// A state without the bytes of its snapshot; see [`Backup::outline`](crate::Backup::outline).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outline {
    /// The snapshot that the state begins with, if there is one.
    pub snapshot: Option<SnapshotInfo>,
    /// The updates after it, in order of sequence.
    pub updates: Vec<Set>,
}

/// The result of checking a set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// Seal and checksums verify.
    Verified,
    /// The set was committed, but its bytes no longer verify.
    Corrupt {
        /// Position in bytes from the start of the region's data.
        offset: u64,
    },
    /// The set was begun but never committed.
    Torn,
}

/// Nanoseconds to milliseconds.
const NS_PER_MS: u64 = 1_000_000;

impl SnapshotInfo {
    pub(crate) fn of((seal, annex): &(outlive_layout::Seal, outlive_layout::Annex), pinned: &[u64]) -> Self {
        Self {
            generation: seal.generation,
            sequence: seal.sequence,
            unix_ms: seal.time_ns / NS_PER_MS,
            bytes: seal.length,
            label: annex.label().to_owned(),
            pinned: pinned.contains(&seal.sequence),
        }
    }
}

impl Set {
    /// The set of the journal that has this header.
    #[inline]
    pub(crate) fn of(header: &outlive_layout::SetHeader, bytes: Vec<u8>) -> Self {
        Self {
            kind: SetKind::from(header.kind),
            generation: header.generation,
            sequence: header.sequence,
            unix_ms: header.time_ns / NS_PER_MS,
            bytes,
        }
    }
}

impl From<outlive_layout::Set> for Set {
    fn from(set: outlive_layout::Set) -> Self {
        Self {
            kind: SetKind::from(set.kind),
            generation: set.generation,
            sequence: set.sequence,
            unix_ms: set.time_ns / NS_PER_MS,
            bytes: set.payload,
        }
    }
}

impl From<outlive_layout::SetKind> for SetKind {
    fn from(kind: outlive_layout::SetKind) -> Self {
        match kind {
            outlive_layout::SetKind::Snapshot => Self::Snapshot,
            outlive_layout::SetKind::Clear => Self::Clear,
            outlive_layout::SetKind::Takeover => Self::Takeover,
            // Readers never return wraps.
            outlive_layout::SetKind::Update | outlive_layout::SetKind::Wrap => Self::Update,
        }
    }
}

impl SetInfo {
    pub(crate) fn verified(set: outlive_layout::Set) -> Self {
        Self {
            kind: SetKind::from(set.kind),
            generation: set.generation,
            sequence: set.sequence,
            unix_ms: set.time_ns / NS_PER_MS,
            bytes: set.length,
            finding: Finding::Verified,
        }
    }
}

/// Converts a reader's finding to a line of the log. `None` for harmless remains of earlier laps
/// and resizes.
pub(crate) fn findings(found: &outlive_layout::Finding) -> Option<SetInfo> {
    use outlive_layout::Finding as Found;
    let corrupt = |&offset: &u64| Finding::Corrupt { offset };
    let (kind, generation, sequence, finding) = match found {
        Found::Corrupt { offset, after, .. } => (SetKind::Update, 0, after + 1, corrupt(offset)),
        Found::SnapshotCorrupt {
            offset,
            generation,
            sequence,
            ..
        } => (SetKind::Snapshot, *generation, *sequence, corrupt(offset)),
        Found::SnapshotLost { sequence, offset, .. } => (SetKind::Snapshot, 0, *sequence, corrupt(offset)),
        Found::SealLost { newest, offset, .. } => (SetKind::Snapshot, 0, newest + 1, corrupt(offset)),
        Found::Torn { after, .. } => (SetKind::Update, 0, after + 1, Finding::Torn),
        Found::SealBroken { .. } => (SetKind::Snapshot, 0, 0, Finding::Torn),
        _ => return None,
    };
    Some(SetInfo {
        kind,
        generation,
        sequence,
        unix_ms: 0,
        bytes: 0,
        finding,
    })
}
