//! Gives a region in use larger slots, or a larger ring beside a raw part. Both have to move.
//!
//! Each step is a [resize](crate::resize): it copies what is live to bytes that the present
//! geometry does not use, and then seals a geometry that points there.
//!
//! ```text
//! without a raw part                        with one
//! head│0│1│ring│                            head│0│1│ring│raw │
//! head│0│1│       │ring    │   the ring     head│        │raw │0  │1  │ring    │raw …
//! head│0  │1  │   │ring    │   the slots
//! ```

use std::ops::Range;

use crate::geometry::{BLOCK_BYTES, MAX_REGION_BYTES, ring_start, slot_stride};
use crate::resize::{Copied, CopyRange, ResizeError};
use crate::set::{SET_ALIGN, SET_HEADER_BYTES};
use crate::{Geometry, SlotState};

/// The target sizes for a region's growth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wanted {
    /// The region's size.
    pub size: u64,
    /// Largest snapshot.
    pub max_snapshot: u64,
    /// With a raw part: length of the ring. Other regions give it what is left.
    pub ring_len: u64,
    /// With a raw part: the offset beyond which its owner has stored nothing.
    pub unused_from: u64,
}

impl Wanted {
    /// For a region without a raw part. With one, set the other fields, too.
    pub fn new(size: u64, max_snapshot: u64) -> Self {
        Self {
            size,
            max_snapshot,
            ring_len: 0,
            unused_from: 0,
        }
    }
}

/// A geometry, and the copies after which it describes the region.
pub(crate) type Step = (Geometry, Vec<(CopyRange, Copied)>);

/// The next step; `None` if nothing has to move. `live` are the journal's offsets in use.
pub(crate) fn next(
    old: &Geometry,
    slots: &[SlotState],
    live: Range<u64>,
    wanted: &Wanted,
) -> Result<Option<Step>, ResizeError> {
    let (size, max_snapshot) = (wanted.size, wanted.max_snapshot.max(old.max_snapshot));
    let largest = size.max(max_snapshot).max(wanted.ring_len);
    if largest > MAX_REGION_BYTES {
        return Err(ResizeError::TooLarge { size: largest });
    }
    let no_room = || ResizeError::NoRoomToMove { size, max_snapshot };
    let ring_at = |ring_start, ring_len| Geometry {
        ring_start,
        ring_len,
        ring_base: live.start,
        ..old.clone()
    };
    let slots_end = ring_start(old.slots, max_snapshot);
    let new = if old.has_raw_part {
        if max_snapshot == old.max_snapshot && wanted.ring_len <= old.ring_len {
            return Ok(None);
        }
        let ring_len = wanted.ring_len.max(old.ring_len).next_multiple_of(BLOCK_BYTES);
        let start = size.saturating_sub(ring_len) / BLOCK_BYTES * BLOCK_BYTES;
        let first = start.checked_sub(u64::from(old.slots) * slot_stride(max_snapshot));
        first
            .filter(|first| *first >= wanted.unused_from.max(old.ring_end()))
            .ok_or_else(no_room)?;
        Geometry {
            max_snapshot,
            ..ring_at(start, ring_len)
        }
    } else if old.ring_start < slots_end {
        let start = slots_end.max(old.ring_end().next_multiple_of(BLOCK_BYTES));
        let ring_len = size.saturating_sub(start) / SET_ALIGN * SET_ALIGN;
        if ring_len < old.ring_len {
            return Err(no_room());
        }
        Geometry {
            size,
            ..ring_at(start, ring_len)
        }
    } else if max_snapshot > old.max_snapshot {
        Geometry {
            max_snapshot,
            ..old.clone()
        }
    } else {
        return Ok(None);
    };
    // No gap at the ring's end may be too small for a header.
    let gap = new.ring_len - (live.end - live.start);
    if new.ring_start != old.ring_start && (1..SET_HEADER_BYTES as u64).contains(&gap) {
        return Err(no_room());
    }
    new.check(size)?;
    let copies = copies(old, &new, slots, live).ok_or_else(no_room)?;
    Ok(Some((new, copies)))
}

/// The ranges that have other offsets in `new`. `None` if a snapshot would be overwritten by
/// another one.
fn copies(
    old: &Geometry,
    new: &Geometry,
    slots: &[SlotState],
    mut live: Range<u64>,
) -> Option<Vec<(CopyRange, Copied)>> {
    let kept = slots.iter().filter(|slot| !slot.is_free());
    let seals: Vec<_> = kept.filter_map(|slot| slot.seal.as_ref()).collect();
    let mut copies = Vec::new();
    for seal in &seals {
        let (from, to, len) = (
            old.slot_offset(seal.slot),
            new.slot_offset(seal.slot),
            seal.length,
        );
        if from == to {
            continue;
        }
        let mut in_use = seals.iter().map(|seal| (old.slot_offset(seal.slot), seal.length));
        if in_use.any(|(start, length)| to < start + length && start < to + len) {
            return None;
        }
        copies.push((CopyRange { from, to, len }, Copied::Snapshot((*seal).clone())));
    }
    while new.ring_start != old.ring_start && !live.is_empty() {
        let len = old.ring_room(live.start).min(live.end - live.start);
        let (from, to) = (old.journal_offset(live.start), new.journal_offset(live.start));
        copies.push((CopyRange { from, to, len }, Copied::Sets(live.start)));
        live.start += len;
    }
    Some(copies)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::control::ControlBlock;
    use crate::{RegionId, Seal, SlotCheck};

    const SIZE: u64 = 256 << 10;

    fn full(geometry: &Geometry) -> Vec<SlotState> {
        let slot = |slot| SlotState {
            slot,
            check: SlotCheck::Verified,
            seal: Some(Seal {
                slot,
                generation: 1,
                sequence: 1,
                time_ns: 0,
                length: geometry.max_snapshot,
                journal_start: 0,
                floor: 0,
                payload_crc: 0,
            }),
        };
        (0..geometry.slots).map(slot).collect()
    }

    /// The offset of every eighth live byte.
    fn places(geometry: &Geometry, slots: &[SlotState], live: &Range<u64>) -> Vec<u64> {
        let seals = slots.iter().filter_map(|slot| slot.seal.as_ref());
        let payloads = seals.flat_map(|seal| {
            (0..seal.length)
                .step_by(8)
                .map(|at| geometry.slot_offset(seal.slot) + at)
        });
        let sets = live.clone().step_by(8).map(|at| geometry.journal_offset(at));
        payloads.chain(sets).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn every_step_keeps_what_is_live_under_both_geometries(is_raw: bool, tail in 0..1_u64 << 20, used in 0..4000_u64, times in 2..4_u64) {
            let mut geometry = Geometry::with_raw_part(SIZE, if is_raw { SIZE / 2 } else { 0 }, 2, 0).unwrap();
            let (slots, live) = (full(&geometry), tail * 8..(tail + used) * 8);
            let mut size = SIZE;
            for _ in 0..2 {
                let wanted = Wanted {
                    size: size * (times + 1),
                    max_snapshot: geometry.max_snapshot * times,
                    ring_len: geometry.ring_len * times,
                    unused_from: size,
                };
                size = wanted.size;
                while let Some((new, copies)) = next(&geometry, &slots, live.clone(), &wanted).unwrap() {
                    let written = |at: u64| copies.iter().map(|(copy, _)| copy).find(|copy| (copy.to..copy.to + copy.len).contains(&at));
                    for (before, after) in places(&geometry, &slots, &live).into_iter().zip(places(&new, &slots, &live)) {
                        prop_assert!(written(before).is_none());
                        prop_assert_eq!(written(after).map_or(after, |copy| copy.from + after - copy.to), before);
                    }
                    let region = RegionId([7; 16]);
                    let head = new.format(region).remove(0).1;
                    prop_assert_eq!(&ControlBlock::decode(region, size, &head).unwrap().geometry, &new);
                    prop_assert_eq!(new.raw_part(), geometry.raw_part());
                    geometry = new;
                }
                prop_assert_eq!(geometry.max_snapshot, wanted.max_snapshot);
            }
        }
    }

    #[test]
    fn nothing_moves_onto_what_is_in_use() {
        let refuses = |geometry: &Geometry, size, max_snapshot| {
            let wanted = Wanted {
                size,
                max_snapshot,
                ring_len: 0,
                unused_from: SIZE,
            };
            let (slots, mut geometry) = (full(geometry), geometry.clone());
            loop {
                match next(&geometry, &slots, 0..0, &wanted) {
                    Ok(Some((new, _))) => geometry = new,
                    Ok(None) => return false,
                    Err(error) => return matches!(error, ResizeError::NoRoomToMove { .. }),
                }
            }
        };
        let (plain, raw) = (
            Geometry::new(SIZE, 2, 0).unwrap(),
            Geometry::with_raw_part(SIZE, SIZE / 2, 2, 0).unwrap(),
        );
        assert!(!refuses(&plain, 2 * SIZE, 2 * plain.max_snapshot));
        assert!(refuses(&plain, 2 * SIZE, plain.max_snapshot + BLOCK_BYTES));
        assert!(refuses(&plain, SIZE + BLOCK_BYTES, 2 * plain.max_snapshot));
        assert!(refuses(&raw, SIZE + BLOCK_BYTES, 2 * raw.max_snapshot));
    }
}
