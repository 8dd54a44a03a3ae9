//! Access information: which ranges a connection may reach, and with which rights.

use std::fmt;
use std::ops::Range;

use crate::Refusal;

/// Identity of a region: 16 random bytes, never reused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RegionId(pub [u8; 16]);

/// Names one exposed range in the table of one connection. It is meaningless on any other
/// connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RemoteKey(pub u64);

/// Identifies a single-use ticket: 16 random bytes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TicketId(pub [u8; 16]);

/// The operations that are allowed on an exposed range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// Reads only: the rights of a backup.
    Read,
    /// Reads, writes and persists: the rights of a primary.
    ReadWrite,
}

impl Rights {
    /// Whether writes and persists are allowed.
    pub fn allows_write(self) -> bool {
        self == Self::ReadWrite
    }
}

/// Which part of a region a key exposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExposedPart {
    /// The region's data, from its offset 0.
    Data,
    /// The region's metadata page, always read-only.
    Metadata,
}

/// Describes one range that a client may use. The target sends it over the connection that it is
/// valid for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessInfo {
    /// The region that contains the range.
    pub region: RegionId,
    /// The part of the region.
    pub part: ExposedPart,
    /// The key to name in operations.
    pub key: RemoteKey,
    /// Length in bytes; offsets run from 0 to `len`.
    pub len: u64,
    /// The rights of this connection.
    pub rights: Rights,
    /// The generation of ownership under which access was granted.
    pub generation: u64,
}

/// How persistence was reached. Every receipt contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PersistMethod {
    /// On request, the target flushed its medium to the device and confirmed.
    TargetFlush,
    /// On request, the target wrote back the cache lines that hold the bytes, issued a fence, and
    /// confirmed. Where the platform reports that its caches survive loss of power, the fence alone
    /// is enough.
    CacheWriteBack,
    /// The initiator sent an RDMA FLUSH with persistent placement after its writes, and the
    /// target's adapter answered it.
    RemoteFlush,
    /// The initiator read back after its writes. The target declares that writes of its adapter
    /// reach the persistence domain directly.
    ReadBack,
    /// The target's operator declared that the medium survives loss of power (battery-backed
    /// memory, caches flushed on failure, CXL memory with a domain of its own). Outlive has no way
    /// to verify this.
    Declared,
}

impl PersistMethod {
    /// All methods.
    pub const ALL: [Self; 5] = [
        Self::TargetFlush,
        Self::CacheWriteBack,
        Self::RemoteFlush,
        Self::ReadBack,
        Self::Declared,
    ];
}

impl fmt::Display for PersistMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TargetFlush => "flushed by the unit",
            Self::CacheWriteBack => "written back from the unit's caches",
            Self::RemoteFlush => "flushed by the unit's adapter",
            Self::ReadBack => "read back from the unit's persistence domain",
            Self::Declared => "declared by the unit's operator",
        })
    }
}

/// What the target sends to an initiator after admission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionInfo {
    /// The unit's incarnation. The unit raises it at every start and makes it persistent before it
    /// serves.
    pub incarnation: u64,
    /// Ranges this connection may use.
    pub access: Vec<AccessInfo>,
    /// How this target persists, or `None` where its medium cannot promise persistence.
    pub persist: Option<PersistMethod>,
}

/// Turns an offset and a length from the wire into a range that is bounded by what a key exposes.
/// This is the only such check: nothing else may index memory with values from the wire. A length
/// of 0 is in range up to and including `limit`.
///
/// ```
/// use outlive_fabric::{Refusal, access::check_range};
/// assert_eq!(check_range(4090, 6, 4096), Ok(4090..4096));
/// assert!(matches!(check_range(u64::MAX, 2, 4096), Err(Refusal::OutOfRange { .. })));
/// ```
///
/// # Errors
/// [`Refusal::OutOfRange`], also where offset and length overflow.
pub fn check_range(offset: u64, len: u64, limit: u64) -> Result<Range<u64>, Refusal> {
    match offset.checked_add(len) {
        Some(end) if end <= limit => Ok(offset..end),
        _ => Err(Refusal::OutOfRange { offset, len, limit }),
    }
}

/// Checks one access completely: rights first, then [`check_range`]. Writes and persists set
/// `write`.
///
/// # Errors
/// [`Refusal::ReadOnly`] or [`Refusal::OutOfRange`].
pub fn check_access(
    rights: Rights,
    write: bool,
    offset: u64,
    len: u64,
    limit: u64,
) -> Result<Range<u64>, Refusal> {
    if write && !rights.allows_write() {
        return Err(Refusal::ReadOnly);
    }
    check_range(offset, len, limit)
}

fn hex(bytes: &[u8; 16], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    write!(f, "{:032x}", u128::from_be_bytes(*bytes))
}

impl fmt::Display for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex(&self.0, f)
    }
}

impl fmt::Debug for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        hex(&self.0, f)
    }
}

impl fmt::Debug for TicketId {
    /// Never prints the whole id: a client that knows it may try to connect with it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ticket {:02x}{:02x}…", self.0[0], self.0[1])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn hostile() -> impl Strategy<Value = u64> {
        prop_oneof![0..=64u64, any::<u64>(), (u64::MAX - 64)..=u64::MAX]
    }

    proptest! {
        #[test]
        fn a_range_lies_inside_or_is_refused(offset in hostile(), len in hostile(), limit in hostile()) {
            let inside = u128::from(offset) + u128::from(len) <= u128::from(limit);
            match check_range(offset, len, limit) {
                Ok(range) => {
                    prop_assert!(inside);
                    prop_assert_eq!(range, offset..offset + len);
                }
                Err(refusal) => {
                    prop_assert!(!inside);
                    prop_assert_eq!(refusal, Refusal::OutOfRange { offset, len, limit });
                }
            }
        }
    }

    #[test]
    fn only_writers_write() {
        assert_eq!(check_access(Rights::Read, true, 0, 1, 8), Err(Refusal::ReadOnly));
        assert_eq!(check_access(Rights::Read, false, 0, 1, 8), Ok(0..1));
        assert_eq!(check_access(Rights::ReadWrite, true, 7, 1, 8), Ok(7..8));
    }
}
