//! The control block: id, geometry and extent map of a region, stored in two copies.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::checksum::Checksum;
use crate::codec::NewerRelease;
use crate::geometry::CONTROL_OFFSETS;
use crate::set::FORMAT_VERSION;
use crate::{ExtentMap, Geometry, RegionId, RegionWrite};

/// First bytes of a control block copy.
pub const CONTROL_MAGIC: [u8; 8] = *b"OutlvCTL";
/// Version of a control block whose region has a raw part. Earlier builds refuse it: their resize
/// would give the raw part to the journal.
const RAW_PART_VERSION: u16 = 2;
/// Version of a control block whose ring has moved. Earlier builds refuse it.
const MOVED_VERSION: u16 = 3;
/// Version of a control block that an extent map follows. Earlier builds refuse it.
const MAPPED_VERSION: u16 = 4;
/// In the flags of these two versions: the region has a raw part.
const HAS_RAW_PART: u16 = 1;
/// Length of a control block copy without an extent map. These bytes change with every resize.
pub const CONTROL_BYTES: usize = size_of::<RawControl>();
/// Length of a copy with a map. A view follows it in its block.
pub(crate) const MAPPED_BYTES: usize = CONTROL_BYTES + size_of::<RawMap>();
/// Most extents of a map.
pub(crate) const MAX_EXTENTS: usize = 243;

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

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawMap {
    end: U64,
    starts: [U64; MAX_EXTENTS],
    count: U32,
    crc: U32,
}

const _: () = assert!(CONTROL_BYTES == 88 && MAPPED_BYTES == 2048);

impl ControlBlock {
    /// Encodes one copy for a region without an extent map. The rest of its block is zero.
    pub fn encode(region: RegionId, geometry: &Geometry) -> [u8; CONTROL_BYTES] {
        let version = match (geometry.has_moved(), geometry.has_raw_part) {
            (false, false) => FORMAT_VERSION,
            (false, true) => RAW_PART_VERSION,
            (true, _) => MOVED_VERSION,
        };
        zerocopy::transmute!(raw_control(region, geometry, version))
    }

    /// Length of the copy at the beginning of `block`, if that copy is valid.
    pub fn stored_len(block: &[u8]) -> usize {
        match RawControl::ref_from_prefix(block) {
            Ok((raw, _)) if raw.version.get() == MAPPED_VERSION => MAPPED_BYTES,
            _ => CONTROL_BYTES,
        }
    }

    /// The version of a copy that a newer release has written. Such a copy must not be repaired
    /// from the other one. Later versions keep magic, region, sequence and checksum in place.
    pub(crate) fn newer_version(region: RegionId, head: &[u8]) -> Option<NewerRelease> {
        CONTROL_OFFSETS.into_iter().find_map(|at| {
            let version = verified(region, head, at)?.version.get();
            (version > MAPPED_VERSION).then_some(NewerRelease(version))
        })
    }

    /// Selects the newest valid copy from the region's first two blocks.
    pub fn decode(region: RegionId, data_len: u64, head: &[u8]) -> Option<Self> {
        newest(region, data_len, head).map(|(block, _)| block)
    }
}

impl ExtentMap {
    /// The map of the copy that [`ControlBlock::decode`] selects from the same bytes.
    pub fn decode(region: RegionId, data_len: u64, head: &[u8]) -> Self {
        newest(region, data_len, head).map_or_else(Self::default, |(_, map)| map)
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

/// Encodes one copy, in the lowest version that can hold it.
pub(crate) fn encode_copy(region: RegionId, geometry: &Geometry, map: &ExtentMap) -> Vec<u8> {
    if *map == ExtentMap::default() {
        return ControlBlock::encode(region, geometry).to_vec();
    }
    let control = raw_control(region, geometry, MAPPED_VERSION);
    let mut raw = RawMap::new_zeroed();
    for (index, start) in map.starts().enumerate() {
        raw.starts[index] = start.into();
        raw.count += 1;
    }
    raw.end = map.end().into();
    raw.crc = map_crc(&control, &raw, region).into();
    [control.as_bytes(), raw.as_bytes()].concat()
}

fn raw_control(region: RegionId, geometry: &Geometry, version: u16) -> RawControl {
    let flags = if version >= MOVED_VERSION && geometry.has_raw_part {
        HAS_RAW_PART
    } else {
        0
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
    raw
}

/// The newest valid copy, and its map.
pub(crate) fn newest(region: RegionId, data_len: u64, head: &[u8]) -> Option<(ControlBlock, ExtentMap)> {
    let copies = CONTROL_OFFSETS.map(|at| copy(region, data_len, head, at));
    let damaged_copy = copies.iter().position(Option::is_none);
    let outdated_copy = damaged_copy.is_none() && copies[0] != copies[1];
    let (newest_copy, (geometry, map)) = copies
        .into_iter()
        .enumerate()
        .filter_map(|(index, copy)| Some((index, copy?)))
        .max_by_key(|(_, (geometry, _))| geometry.sequence)?;
    let block = ControlBlock {
        geometry,
        newest_copy,
        damaged_copy,
        outdated_copy,
    };
    Some((block, map))
}

fn verified(region: RegionId, head: &[u8], at: u64) -> Option<&RawControl> {
    let bytes = head.get(usize::try_from(at).ok()?..)?;
    let (raw, _) = RawControl::ref_from_prefix(bytes).ok()?;
    let ours = raw.magic == CONTROL_MAGIC && raw.region == region.0 && raw.crc.get() == crc(raw, region);
    ours.then_some(raw)
}

fn copy(region: RegionId, data_len: u64, head: &[u8], at: u64) -> Option<(Geometry, ExtentMap)> {
    let raw = verified(region, head, at)?;
    let has_raw_part = match raw.version.get() {
        FORMAT_VERSION => false,
        RAW_PART_VERSION => true,
        MOVED_VERSION | MAPPED_VERSION => raw.flags.get() & HAS_RAW_PART != 0,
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
    if raw.version.get() != MAPPED_VERSION {
        let is_consistent = geometry.has_moved() == (raw.version.get() == MOVED_VERSION);
        return is_consistent.then(|| (geometry, ExtentMap::default()));
    }
    let map = map_behind(raw, region, crate::head::at(head, at + CONTROL_BYTES as u64))?;
    let keeps_head = map.locate(0, geometry.head_len()).1 == geometry.head_len();
    (keeps_head && map.end() <= data_len).then_some((geometry, map))
}

fn map_behind(control: &RawControl, region: RegionId, bytes: &[u8]) -> Option<ExtentMap> {
    let (raw, _) = RawMap::ref_from_prefix(bytes).ok()?;
    if raw.crc.get() != map_crc(control, raw, region) {
        return None;
    }
    let starts = raw.starts.get(..raw.count.get() as usize)?;
    let starts: Vec<_> = starts.iter().map(|start| start.get()).collect();
    ExtentMap::from_starts(&starts, raw.end.get())
}

/// The seed ties a map to its geometry, so that a torn write cannot join it to another one.
fn map_crc(control: &RawControl, raw: &RawMap, region: RegionId) -> u32 {
    let bytes = raw.as_bytes();
    Checksum::seeded(region, control.crc.get().into(), control.sequence.get())
        .with(&bytes[..bytes.len() - 4])
        .value()
}

fn crc(raw: &RawControl, region: RegionId) -> u32 {
    let bytes = raw.as_bytes();
    Checksum::seeded(region, 0, raw.sequence.get())
        .with(&bytes[..bytes.len() - 4])
        .value()
}
