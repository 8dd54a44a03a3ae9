//! Specification of a region to create.

use std::fmt;
use std::time::Duration;

use outlive_proto::v1;

/// How a region's bytes are used. Fixed when the region is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RegionKind {
    /// Sealed sets: snapshot slots and a journal.
    Checkpoint,
    /// Plain memory. Only the owner knows its meaning.
    Raw,
}

/// How durable a commit is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Visible in the unit's memory. Survives the clients and, on file media, the unit's process.
    Placed,
    /// Survives a loss of power.
    Persistent,
}

/// A region to create.
///
/// ```
/// use outlive::RegionSpec;
/// let spec = RegionSpec::checkpoint(64 << 20).slots(3).max_snapshot(16 << 20).owner("orders").reader("standby");
/// assert_eq!(spec.size, 64 << 20);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegionSpec {
    /// How its bytes are used.
    pub kind: RegionKind,
    /// Bytes, rounded up to 4 KiB.
    pub size: u64,
    /// Snapshot slots, at least two. One always holds a verified snapshot, the others keep earlier
    /// ones. 0: the default, 2.
    pub slots: u32,
    /// Largest snapshot in bytes. 0: the default, a quarter of the size.
    pub max_snapshot: u64,
    /// Identities that may become primary. Empty: the identity that creates the region.
    pub owners: Vec<String>,
    /// Identities that may become backup. Owners may do so, too.
    pub readers: Vec<String>,
    /// The time span over which the kept snapshots are spread. Zero: the slots hold the newest
    /// snapshots.
    pub keep_for: Duration,
    /// Of the bytes of a checkpoint region, so many are plain memory beside the sets; see
    /// [`Saving::write_raw`](crate::writing::Saving::write_raw).
    pub raw_part: u64,
    /// Full copies, on different hosts: 1, 2 or 3. 0: the default, which is 2 for a checkpoint
    /// region if the manager has units on three hosts, else 1.
    pub copies: u32,
    /// The copies that must have a commit before it is acknowledged. 0: the default, which is 2 of
    /// three copies, else 1.
    pub min_copies: u32,
    /// The region that this one is to replace, and whose units it should get.
    pub(crate) beside: Option<crate::status::RegionId>,
}

impl RegionSpec {
    /// A checkpoint region of `size` bytes with the default layout.
    pub fn checkpoint(size: u64) -> Self {
        Self {
            kind: RegionKind::Checkpoint,
            size,
            slots: 0,
            max_snapshot: 0,
            owners: Vec::new(),
            readers: Vec::new(),
            keep_for: Duration::ZERO,
            raw_part: 0,
            copies: 0,
            min_copies: 0,
            beside: None,
        }
    }

    /// A raw region of `size` bytes.
    pub fn raw(size: u64) -> Self {
        Self {
            kind: RegionKind::Raw,
            ..Self::checkpoint(size)
        }
    }

    /// Keeps this many full copies of a checkpoint region, on different hosts. With 2 or 3, the
    /// region survives the loss of any one host. Two copies need a third host, which votes. See
    /// [`Receipt::copies`](crate::Receipt::copies).
    #[must_use]
    pub fn copies(mut self, copies: u32) -> Self {
        self.copies = copies;
        self
    }

    /// Lets commits wait while fewer copies than this are in sync.
    #[must_use]
    pub fn min_copies(mut self, copies: u32) -> Self {
        self.min_copies = copies;
        self
    }

    /// Keeps this many snapshots (two or more).
    #[must_use]
    pub fn slots(mut self, slots: u32) -> Self {
        self.slots = slots;
        self
    }

    /// Spreads the kept snapshots over this time span: new ones close together, older ones further
    /// apart. Needs at least three [`slots`](Self::slots). See
    /// [`Primary::keep_for`](crate::Primary::keep_for).
    #[must_use]
    pub fn keep_for(mut self, time: Duration) -> Self {
        self.keep_for = time;
        self
    }

    /// Makes the last `bytes` of a checkpoint region plain memory beside the sets. Snapshots can
    /// refer to it; see [`Saving::write_raw`](crate::writing::Saving::write_raw). When the region
    /// grows, this part gets the new space.
    #[must_use]
    pub fn raw_part(mut self, bytes: u64) -> Self {
        self.raw_part = bytes;
        self
    }

    /// Allows one more identity to become primary. If owners are listed, the creator is one of them
    /// only if it is named, too.
    #[must_use]
    pub fn owner(mut self, identity: impl Into<String>) -> Self {
        self.owners.push(identity.into());
        self
    }

    /// Allows one more identity to become backup.
    #[must_use]
    pub fn reader(mut self, identity: impl Into<String>) -> Self {
        self.readers.push(identity.into());
        self
    }

    /// Allows snapshots up to this many bytes.
    #[must_use]
    pub fn max_snapshot(mut self, bytes: u64) -> Self {
        self.max_snapshot = bytes;
        self
    }
}

impl RegionKind {
    pub(crate) fn from_proto(kind: v1::RegionKind) -> Self {
        match kind {
            v1::RegionKind::Raw => Self::Raw,
            v1::RegionKind::Checkpoint | v1::RegionKind::Unspecified => Self::Checkpoint,
        }
    }

    pub(crate) fn from_layout(kind: outlive_layout::RegionKind) -> Self {
        match kind {
            outlive_layout::RegionKind::Raw => Self::Raw,
            outlive_layout::RegionKind::Checkpoint => Self::Checkpoint,
        }
    }

    pub(crate) fn to_proto(self) -> v1::RegionKind {
        match self {
            Self::Checkpoint => v1::RegionKind::Checkpoint,
            Self::Raw => v1::RegionKind::Raw,
        }
    }
}

impl Level {
    pub(crate) fn from_proto(level: v1::Level) -> Self {
        match level {
            v1::Level::Persistent => Self::Persistent,
            v1::Level::Placed | v1::Level::Unspecified => Self::Placed,
        }
    }
}

impl fmt::Display for RegionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Checkpoint => "checkpoint",
            Self::Raw => "raw",
        })
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Placed => "placed",
            Self::Persistent => "persistent",
        })
    }
}
