//! A region's id and kind.

use std::fmt;

/// A region's id: 16 random bytes, never reused. Part of the seed of every checksum in the region.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RegionId(pub [u8; 16]);

/// What a region's bytes mean. Fixed when the region is created, so that a raw write cannot damage
/// sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RegionKind {
    /// Sealed sets: snapshot slots and a journal.
    Checkpoint,
    /// Any bytes that the owner writes.
    Raw,
}

impl RegionKind {
    /// The kind's code on media.
    pub fn code(self) -> u8 {
        match self {
            Self::Checkpoint => 1,
            Self::Raw => 2,
        }
    }

    /// The kind with this code; `None` if the code is unknown.
    pub fn from_code(code: u8) -> Option<Self> {
        match code {
            1 => Some(Self::Checkpoint),
            2 => Some(Self::Raw),
            _ => None,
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

impl fmt::Display for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
