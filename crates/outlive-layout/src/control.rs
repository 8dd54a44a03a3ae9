//! The control block: id and geometry of a region, stored in two copies.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::checksum::Checksum;
use crate::codec::NewerRelease;
use crate::geometry::CONTROL_OFFSETS;
use crate::set::FORMAT_VERSION;
use crate::{Geometry, RegionId, RegionWrite};

/// First bytes of a control block copy.
pub const CONTROL_MAGIC: [u8; 8] = *b"OutlvCTL";
/// Version of a control block whose region has a raw part. Earlier builds refuse it: their resize
/// would give the raw part to the journal.
const RAW_PART_VERSION: u16 = 2;
/// Version of a control block whose ring has moved. Earlier builds refuse it.
const MOVED_VERSION: u16 = 3;
/// In the flags of that version: the region has a raw part.
const HAS_RAW_PART: u16 = 1;
/// Length of the meaningful part of a control block copy.
pub const CONTROL_BYTES: usize = size_of::<RawControl>();

/// The result of reading both copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlBlock {
    /// The newest valid geometry.
    pub geometry: Geometry,
    /// Index of the copy that holds it. A resize overwrites the other copy first.
    pub newest_copy: usize,
    /// A copy that does not verify, if there is one.
    pub damaged_copy: Option<usize>,
    /// Whether the other copy is older, because a resize was interrupted.
    pub outdated_copy: bool,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawControl {
    magic: [u8; 8],
    version: U16,
    flags: U16,
    slots: U32,
    region: [u8; 16],
    sequence: U64,
    size: U64,
    max_snapshot: U64,
    ring_start: U64,
    ring_len: U64,
    ring_base: U64,
    keep_for_s: U32,
    crc: U32,
}

const _: () = assert!(size_of::<RawControl>() == 88);

impl ControlBlock {
    /// Encodes one copy. The rest of its block is zero.
    pub fn encode(region: RegionId, geometry: &Geometry) -> [u8; CONTROL_BYTES] {
        let (version, flags) = match (geometry.has_moved(), geometry.has_raw_part) {
            (false, false) => (FORMAT_VERSION, 0),
            (false, true) => (RAW_PART_VERSION, 0),
            (true, false) => (MOVED_VERSION, 0),
            (true, true) => (MOVED_VERSION, HAS_RAW_PART),
        };
        let mut raw = RawControl {
            magic: CONTROL_MAGIC,
            version: version.into(),
            flags: flags.into(),
            slots: geometry.slots.into(),
            region: region.0,
            sequence: geometry.sequence.into(),
            size: geometry.size.into(),
            max_snapshot: geometry.max_snapshot.into(),
            ring_start: geometry.ring_start.into(),
            ring_len: geometry.ring_len.into(),
            ring_base: geometry.ring_base.into(),
            keep_for_s: geometry.keep_for_s.into(),
            crc: 0.into(),
        };
        raw.crc = crc(&raw, region).into();
        let mut bytes = [0; CONTROL_BYTES];
        bytes.copy_from_slice(raw.as_bytes());
        bytes
    }

    /// The version of a copy that a newer release has written. Such a copy must not be repaired
    /// from the other one. Later versions keep magic, region, sequence and checksum in place.
    pub(crate) fn newer_version(region: RegionId, head: &[u8]) -> Option<NewerRelease> {
        CONTROL_OFFSETS.into_iter().find_map(|at| {
            let version = verified(region, head, at)?.version.get();
            (version > MOVED_VERSION).then_some(NewerRelease(version))
        })
    }

    /// Selects the newest valid copy from the region's first two blocks.
    pub fn decode(region: RegionId, data_len: u64, head: &[u8]) -> Option<Self> {
        let copies = CONTROL_OFFSETS.map(|at| copy(region, data_len, head, at));
        let damaged_copy = copies.iter().position(Option::is_none);
        let outdated_copy = damaged_copy.is_none() && copies[0] != copies[1];
        let (newest_copy, geometry) = copies
            .into_iter()
            .enumerate()
            .filter_map(|(index, copy)| Some((index, copy?)))
            .max_by_key(|(_, geometry)| geometry.sequence)?;
        Some(Self {
            geometry,
            newest_copy,
            damaged_copy,
            outdated_copy,
        })
    }
}

impl Geometry {
    /// Initial content of a new region, to be written before any client connects: the control block
    /// copies, and zeroes in the heartbeat and seal blocks. The rest may hold any bytes, except
    /// sets written under the same region id.
    pub fn format(&self, region: RegionId) -> Vec<RegionWrite> {
        let mut head = vec![0; usize::try_from(self.head_len()).expect("at most 67 blocks")];
        for copy in CONTROL_OFFSETS {
            let block = ControlBlock::encode(region, self);
            let at = usize::try_from(copy).expect("a block or two");
            head[at..at + block.len()].copy_from_slice(&block);
        }
        vec![(0, head)]
    }
}

fn verified(region: RegionId, head: &[u8], at: u64) -> Option<&RawControl> {
    let bytes = head.get(usize::try_from(at).ok()?..)?;
    let (raw, _) = RawControl::ref_from_prefix(bytes).ok()?;
    let ours = raw.magic == CONTROL_MAGIC && raw.region == region.0 && raw.crc.get() == crc(raw, region);
    ours.then_some(raw)
}

fn copy(region: RegionId, data_len: u64, head: &[u8], at: u64) -> Option<Geometry> {
    let raw = verified(region, head, at)?;
    let has_raw_part = match raw.version.get() {
        FORMAT_VERSION => false,
        RAW_PART_VERSION => true,
        MOVED_VERSION => raw.flags.get() & HAS_RAW_PART != 0,
        _ => return None,
    };
    let geometry = Geometry {
        sequence: raw.sequence.get(),
        size: raw.size.get(),
        slots: raw.slots.get(),
        max_snapshot: raw.max_snapshot.get(),
        ring_start: raw.ring_start.get(),
        ring_len: raw.ring_len.get(),
        ring_base: raw.ring_base.get(),
        keep_for_s: raw.keep_for_s.get(),
        has_raw_part,
    };
    geometry.check(data_len).ok()?;
    (geometry.has_moved() == (raw.version.get() == MOVED_VERSION)).then_some(geometry)
}

fn crc(raw: &RawControl, region: RegionId) -> u32 {
    let bytes = raw.as_bytes();
    Checksum::seeded(region, 0, raw.sequence.get())
        .with(&bytes[..bytes.len() - 4])
        .value()
}
