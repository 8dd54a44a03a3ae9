//! Changes a checkpoint region's geometry. Growth makes the journal ring longer, or the raw part.
//! All live data stays readable during the change.
//!
//! The live part of the ring is one range of logical offsets. If it wraps, its second part is at
//! the ring's start. In the longer ring that part belongs behind the old end. The resize copies it
//! there (to space that the old geometry does not use) and makes the copy persistent. Only then
//! does it seal the new geometry into the control block, beginning with the older copy. At every
//! moment one valid geometry exists under which all live data verifies.

use thiserror::Error;

use crate::control::encode_copy;
use crate::geometry::{CONTROL_OFFSETS, MAX_REGION_BYTES};
use crate::moving::Step;
use crate::set::SET_HEADER_BYTES;
use crate::{ExtentMap, Geometry, GeometryError, RegionId, RegionWrite, Seal};

/// A resize in three phases: [`copies`](Self::copies), [`first_control`](Self::first_control),
/// [`second_control`](Self::second_control). The driver awaits the commit of each phase, at the
/// region's level, before the next, and then calls [`Writer::resized`](crate::Writer::resized).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResizePlan {
    geometry: Geometry,
    map: ExtentMap,
    copies: Vec<CopyRange>,
    copied: Vec<Copied>,
    controls: [RegionWrite; 2],
}

/// A copy of bytes inside the region. Source and destination do not overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyRange {
    /// Offset to read from.
    pub from: u64,
    /// Offset to write to.
    pub to: u64,
    /// Length in bytes.
    pub len: u64,
}

/// What a copy holds. The driver verifies it, because afterwards only the copy counts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Copied {
    /// Whole sets of the journal, from this logical offset on.
    Sets(u64),
    /// The payload of this snapshot.
    Snapshot(Seal),
}

/// Why a region cannot be resized. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ResizeError {
    /// A region cannot shrink, because slots and journal would have to move over each other.
    #[error("a checkpoint region cannot shrink (it has {size} bytes, {asked} were asked for)")]
    Shrink {
        /// Current size.
        size: u64,
        /// Requested size.
        asked: u64,
    },
    /// The wrapped part of the journal does not fit behind the ring's old end.
    #[error(
        "growing by {growth} bytes is too little while the journal is wrapped; grow by {needed} bytes, or save a snapshot first"
    )]
    TooLittle {
        /// Requested growth.
        growth: u64,
        /// Smallest growth that is possible now.
        needed: u64,
    },
    /// Slots or ring would have to move onto bytes that are in use.
    #[error("{size} bytes are too few to move to snapshots of {max_snapshot} bytes")]
    NoRoomToMove {
        /// The region's size.
        size: u64,
        /// Requested size of a slot.
        max_snapshot: u64,
    },
    /// The new space does not suffice for the larger slots and ring.
    #[error("{size} bytes are too few for snapshots of {max_snapshot} bytes beside the rest of the region")]
    NoRoomToExpand {
        /// The region's size.
        size: u64,
        /// Requested size of a slot.
        max_snapshot: u64,
    },
    /// The control block has no room for a longer extent map.
    #[error("the region has too many extents for another expansion: grow it by moving its contents")]
    TooManyExtents,
    /// Larger than the largest region.
    #[error("a region of {size} bytes is beyond the limit of {MAX_REGION_BYTES}")]
    TooLarge {
        /// Requested size.
        size: u64,
    },
    /// A snapshot is under way, and it uses the old geometry.
    #[error("a snapshot is under way")]
    SnapshotUnderWay,
    /// The new size or options have no valid layout.
    #[error(transparent)]
    Geometry(#[from] GeometryError),
}

impl ResizePlan {
    /// Phase 1: copies of the data that moves.
    pub fn copies(&self) -> &[CopyRange] {
        &self.copies
    }

    /// What each of the [copies](Self::copies) holds.
    pub fn copied(&self) -> &[Copied] {
        &self.copied
    }

    /// Phase 2: the first control block copy. Once it is committed, clients that open the region
    /// use the new geometry.
    pub fn first_control(&self) -> &RegionWrite {
        &self.controls[0]
    }

    /// Phase 3: the other control block copy.
    pub fn second_control(&self) -> &RegionWrite {
        &self.controls[1]
    }

    /// The new geometry.
    pub fn geometry(&self) -> &Geometry {
        &self.geometry
    }

    /// The map for its addresses, and for those of the copies.
    pub fn map(&self) -> &ExtentMap {
        &self.map
    }
}

pub(crate) fn plan(old: &Geometry, size: u64, tail: u64, head: u64) -> Result<Step, ResizeError> {
    if size < old.size {
        return Err(ResizeError::Shrink {
            size: old.size,
            asked: size,
        });
    }
    if size > MAX_REGION_BYTES {
        return Err(ResizeError::TooLarge { size });
    }
    if old.has_raw_part {
        // The sets stay where they are. Sealing the geometry again changes nothing else.
        return Ok((old.clone(), Vec::new()));
    }
    let growth = (size - old.ring_start) / 8 * 8 - old.ring_len;
    // The lap in which the live part begins stays in place. The wrapped part goes behind it.
    let position = old.ring_position(tail);
    let live_end = position + (head - tail);
    let wrapped = live_end.saturating_sub(old.ring_len);
    if wrapped > growth {
        return Err(ResizeError::TooLittle {
            growth,
            needed: wrapped,
        });
    }
    let mut ring_len = old.ring_len + growth;
    // Invariant: no gap at the ring's end is too small for a header.
    if ring_len - live_end < SET_HEADER_BYTES as u64 {
        ring_len = live_end;
    }
    // Logical offset at the ring's start: the beginning of this lap, or of the next one if this lap
    // began before logical offset 0. (That is possible after an accepted loss of everything,
    // because logical offsets then restart at 0 at any place in the ring.)
    let ring_base = tail
        .checked_sub(position)
        .unwrap_or_else(|| tail + (ring_len - position));
    let geometry = Geometry {
        size,
        ring_len,
        ring_base,
        ..old.clone()
    };
    let copy = CopyRange {
        from: old.ring_start,
        to: old.ring_end(),
        len: wrapped,
    };
    let copies = (wrapped > 0).then_some((copy, Copied::Sets(head - wrapped)));
    Ok((geometry, copies.into_iter().collect()))
}

/// Completes the plan that seals this changed geometry.
pub(crate) fn sealed(
    region: RegionId,
    (mut geometry, copies): Step,
    map: ExtentMap,
    older_copy: usize,
) -> ResizePlan {
    let (copies, copied) = copies.into_iter().unzip();
    geometry.sequence += 1;
    let control = |copy: usize| (CONTROL_OFFSETS[copy], encode_copy(region, &geometry, &map));
    ResizePlan {
        controls: [control(older_copy), control(1 - older_copy)],
        copies,
        copied,
        geometry,
        map,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RING_LEN: u64 = 16 << 10;

    fn grown(ring_base: u64, tail: u64, live: u64) -> (Geometry, Result<Step, ResizeError>) {
        let mut old = Geometry::new(64 << 10, 2, 8 << 10).expect("a geometry");
        old.ring_len = RING_LEN;
        old.size = old.ring_start + old.ring_len;
        old.ring_base = ring_base;
        let planned = plan(&old, old.size + (12 << 10), tail, tail + live);
        (old, planned)
    }

    #[test]
    fn every_live_byte_is_found_where_it_was_or_where_it_was_copied_to() {
        let bases = [0, 8, RING_LEN - 8, RING_LEN, 5 * RING_LEN + 4096];
        for (ring_base, tail) in bases
            .into_iter()
            .flat_map(|base| [0, 8, 4096, 3 * RING_LEN].map(|tail| (base, tail)))
        {
            for live in [0, 8, 4096, RING_LEN - 4096] {
                let (old, planned) = grown(ring_base, tail, live);
                let new = planned.expect("there is room").0;
                assert_eq!(
                    new.check(new.size),
                    Ok(()),
                    "base {ring_base}, tail {tail}, {live} bytes"
                );
                let begin = old.ring_position(tail);
                for logical in (tail..tail + live).step_by(8) {
                    let before = old.ring_position(logical);
                    let wrapped = if before < begin { old.ring_len } else { 0 };
                    assert_eq!(
                        new.ring_position(logical),
                        before + wrapped,
                        "base {ring_base}, tail {tail}, byte {logical}"
                    );
                }
            }
        }
    }
}
