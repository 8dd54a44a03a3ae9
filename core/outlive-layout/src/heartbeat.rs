//! The heartbeat block: a word that the primary keeps changing, and a floor record.
//!
//! The word has no checksum: it decides only when a standby suspects. The floor record is sealed
//! and advisory. Readers use the highest floor of all records that verify, so a torn floor record
//! costs only recent information, never data.

use std::ops::Range;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::RegionId;
use crate::checksum::Checksum;
use crate::geometry::{CONTROL_OFFSETS, HEARTBEAT_OFFSET};
use crate::view::MemberRole;

/// Offset of the heartbeat word (u64) in the region's data.
pub const WORD_OFFSET: u64 = HEARTBEAT_OFFSET;
/// Set in the heartbeat word while the owner's network is lossy. Standbys then wait longer.
pub const LOSSY_BIT: u64 = 1 << 63;
/// Set in the heartbeat word while the owner may replace its connection. No heartbeat can arrive
/// between the two connections, so standbys then wait longer.
pub const PAUSE_BIT: u64 = 1 << 62;
/// Offset of the floor record, in a cache line of its own.
pub const FLOOR_OFFSET: u64 = HEARTBEAT_OFFSET + 64;
/// Length of the floor record.
pub const FLOOR_BYTES: usize = size_of::<RawFloor>();
/// The bytes of a region's data that one heartbeat writes.
pub const HEARTBEAT: Range<u64> = WORD_OFFSET..FLOOR_OFFSET + FLOOR_BYTES as u64;
/// First bytes of a floor record.
pub const FLOOR_MAGIC: [u8; 8] = *b"OutlvFLR";

/// Two records that were written further apart than this were not merely read at
/// different moments.
pub const FAR_APART_NS: u64 = 1_000_000_000;

/// Offset of the floor record on a member of a mirrored region. A witness has no heartbeat block,
/// and keeps the record between its two views, where one read finds all three.
pub fn floor_offset(role: MemberRole) -> u64 {
    match role {
        MemberRole::Mirror => FLOOR_OFFSET,
        MemberRole::Witness => CONTROL_OFFSETS[1],
    }
}

/// What the primary knows to be committed. Written with heartbeats and when the primary is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FloorRecord {
    /// Generation of the primary that wrote it.
    pub generation: u64,
    /// Highest journal sequence known to be committed.
    pub floor: u64,
    /// Sequence of the newest verified snapshot, or 0. A reader that does not find its seal knows
    /// that a snapshot was lost.
    pub snapshot: u64,
    /// Time of writing by the primary's clock: nanoseconds since the Unix epoch.
    pub time_ns: u64,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawFloor {
    magic: [u8; 8],
    generation: U64,
    floor: U64,
    snapshot: U64,
    time_ns: U64,
    reserved: U32,
    crc: U32,
}

const _: () = assert!(size_of::<RawFloor>() == 48);

impl FloorRecord {
    /// Whether `other` names a commit that this record does not, or a later owner.
    pub fn is_behind(&self, other: &Self) -> bool {
        (self.generation, self.floor, self.snapshot) < (other.generation, other.floor, other.snapshot)
    }

    /// Whether it [is behind](Self::is_behind) by more than a heartbeat that was on its way.
    pub fn is_far_behind(&self, other: &Self) -> bool {
        self.is_behind(other) && other.time_ns.abs_diff(self.time_ns) > FAR_APART_NS
    }

    /// Encodes and seals the record, for [`FLOOR_OFFSET`].
    pub fn encode(&self, region: RegionId) -> [u8; FLOOR_BYTES] {
        let mut raw = RawFloor {
            magic: FLOOR_MAGIC,
            generation: self.generation.into(),
            floor: self.floor.into(),
            snapshot: self.snapshot.into(),
            time_ns: self.time_ns.into(),
            reserved: 0.into(),
            crc: 0.into(),
        };
        raw.crc = crc(&raw, region).into();
        let mut bytes = [0; FLOOR_BYTES];
        bytes.copy_from_slice(raw.as_bytes());
        bytes
    }

    /// Decodes a record; `None` if it does not verify (never written, or torn).
    pub fn decode(region: RegionId, bytes: &[u8]) -> Option<Self> {
        let (raw, _) = RawFloor::ref_from_prefix(bytes).ok()?;
        (raw.magic == FLOOR_MAGIC && raw.crc.get() == crc(raw, region)).then(|| Self {
            generation: raw.generation.get(),
            floor: raw.floor.get(),
            snapshot: raw.snapshot.get(),
            time_ns: raw.time_ns.get(),
        })
    }
}

fn crc(raw: &RawFloor, region: RegionId) -> u32 {
    let bytes = raw.as_bytes();
    Checksum::seeded(region, raw.generation.get(), FLOOR_OFFSET)
        .with(&bytes[..bytes.len() - 4])
        .value()
}
