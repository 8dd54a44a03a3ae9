//! Gives a region in use larger slots and a larger ring, without moving a byte.
//!
//! The new space at the region's end is cut into extents. Each slot gets one at its end, and the
//! ring gets one at the journal's head, where it separates no two sets that are in use. The
//! [map](ExtentMap) records that order, and is sealed together with the new geometry.
//!
//! ```text
//! offsets     head│0  │1  │ring A│ring B│new ring│new 0│new 1│
//! addresses   head│0  │new 0│1  │new 1│ring A│new ring│ring B│
//! ```

use std::ops::Range;

use crate::control::MAX_EXTENTS;
use crate::geometry::{BLOCK_BYTES, MAX_REGION_BYTES, ring_start, slot_stride};
use crate::set::SET_ALIGN;
use crate::{ExtentMap, Geometry, ResizeError, Wanted};

/// Most extents that one expansion adds besides those of the slots.
const OTHER_EXTENTS: usize = 10;

/// Whether a control block has room for the map after any further expansion.
pub(crate) fn is_possible(geometry: &Geometry, map: &ExtentMap) -> bool {
    map.starts().len() + 2 * geometry.slots as usize + OTHER_EXTENTS <= MAX_EXTENTS
}

/// The geometry and the map after an expansion. `head` is the logical offset of the next set.
pub(crate) fn plan(
    old: &Geometry,
    map: &ExtentMap,
    head: u64,
    wanted: &Wanted,
) -> Result<(Geometry, ExtentMap), ResizeError> {
    let (size, max_snapshot) = (wanted.size, wanted.max_snapshot.max(old.max_snapshot));
    let largest = size.max(max_snapshot).max(wanted.ring_len);
    if largest > MAX_REGION_BYTES {
        return Err(ResizeError::TooLarge { size: largest });
    }
    if old.has_raw_part && max_snapshot == old.max_snapshot && wanted.ring_len <= old.ring_len {
        return Ok((old.clone(), map.clone()));
    }
    if !is_possible(old, map) {
        return Err(ResizeError::TooManyExtents);
    }
    let new = expanded(old, head, max_snapshot, wanted);
    let order = order(old, &new, old.ring_position(head), wanted).filter(|_| size >= map.end());
    let order = order.ok_or(ResizeError::NoRoomToExpand { size, max_snapshot })?;
    new.check(size)?;
    let offsets = order.into_iter().flat_map(|addresses| map.ranges(addresses));
    Ok((new, ExtentMap::of(offsets)))
}

/// The head keeps its position in the ring, and so does each earlier set of its lap.
fn expanded(old: &Geometry, head: u64, max_snapshot: u64, wanted: &Wanted) -> Geometry {
    let ring_start = ring_start(old.slots, max_snapshot);
    let ring_len = match old.has_raw_part {
        true => wanted.ring_len.max(old.ring_len).next_multiple_of(BLOCK_BYTES),
        false => (wanted.size.saturating_sub(ring_start) / SET_ALIGN * SET_ALIGN).max(old.ring_len),
    };
    let position = old.ring_position(head);
    Geometry {
        size: ring_start + ring_len,
        max_snapshot,
        ring_start,
        ring_len,
        // After an accepted loss of everything, this lap may begin before logical offset 0.
        ring_base: head.checked_sub(position).unwrap_or(head + (ring_len - position)),
        ..old.clone()
    }
}

/// All old addresses of the larger region, in their new order. `None` if they are too few.
fn order(old: &Geometry, new: &Geometry, head_position: u64, wanted: &Wanted) -> Option<Vec<Range<u64>>> {
    let used_end = old
        .raw_part()
        .map_or(0, |start| start.max(wanted.unused_from))
        .max(old.ring_end());
    // An earlier move has left its former place unused.
    let vacated = match old.raw_part() {
        None => ring_start(old.slots, old.max_snapshot)..old.ring_start,
        Some(start) if old.has_moved() => old.head_len()..start,
        Some(start) => old.ring_end()..start,
    };
    let mut unused = Unused([vacated, used_end..used_end + wanted.size.checked_sub(used_end)?]);
    let for_ring = unused.take(new.ring_len - old.ring_len)?;
    let stride = slot_stride(old.max_snapshot);

    let mut order = Vec::from_iter(Some(0..old.head_len()));
    for start in (0..old.slots).map(|slot| old.slot_offset(slot)) {
        order.push(start..start + stride);
        order.extend(unused.take(slot_stride(new.max_snapshot) - stride)?);
    }
    order.push(old.ring_start..old.ring_start + head_position);
    order.extend(for_ring);
    order.push(old.ring_start + head_position..old.ring_end());
    if let Some(start) = old.raw_part() {
        // Offsets in the raw part stay, so new space replaces what a move had taken of it.
        let taken = old.taken_of_raw_part();
        order.push(start..start + taken.start);
        order.extend(unused.take(taken.end - taken.start)?);
        order.push(start + taken.end..used_end);
    }
    order.extend(unused.0);
    Some(order)
}

/// Addresses that hold nothing.
struct Unused([Range<u64>; 2]);

impl Unused {
    fn take(&mut self, mut len: u64) -> Option<[Range<u64>; 2]> {
        let taken = self.0.each_mut().map(|range| {
            let part = len.min(range.end.saturating_sub(range.start));
            (range.start, len) = (range.start + part, len - part);
            range.start - part..range.start
        });
        (len == 0).then_some(taken)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::RegionId;
    use crate::control::{encode_copy, newest};

    const SIZE: u64 = 128 << 10;
    const REGION: RegionId = RegionId([7; 16]);

    /// The offsets under `now` of what `old` could hold: its slots, the last lap and its raw part.
    fn offsets(old: &Geometry, len: u64, head: u64, (now, map): (&Geometry, &ExtentMap)) -> Vec<u64> {
        let slot = |slot| {
            (0..old.max_snapshot)
                .step_by(512)
                .map(move |at| now.slot_offset(slot) + at)
        };
        let lap = (head.saturating_sub(old.ring_len)..head).step_by(8);
        let raw = (0..old.raw_part().map_or(0, |start| len - start)).step_by(512);
        let raw = raw.filter(|at| !old.taken_of_raw_part().contains(at));
        (0..old.slots)
            .flat_map(slot)
            .chain(lap.map(|logical| now.journal_offset(logical)))
            .chain(raw.map(|at| now.raw_part().unwrap() + at))
            .map(|address| map.offset(address))
            .collect()
    }

    fn stored(geometry: &Geometry, map: &ExtentMap, len: u64) -> Option<(Geometry, ExtentMap)> {
        let (block, map) = newest(REGION, len, &encode_copy(REGION, geometry, map))?;
        Some((block.geometry, map))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn nothing_moves_and_every_byte_has_one_address(
            is_raw: bool,
            slots in 2..5_u32,
            steps in prop::collection::vec((0..1_u64 << 16, 0..9000_u64, 0..5_u64, prop::bool::weighted(0.2)), 1..5),
        ) {
            let mut geometry = Geometry::with_raw_part(SIZE, u64::from(is_raw) * SIZE / 2, slots, 0).unwrap();
            let (mut map, mut len) = (ExtentMap::default(), SIZE);
            for (words, more_snapshot, more_blocks, moves_first) in steps {
                let head = 8 * words;
                if moves_first {
                    let wanted = Wanted { unused_from: len, ..Wanted::new(3 * len, 2 * geometry.max_snapshot) };
                    while let Some((moved, _)) = crate::moving::next(&geometry, &[], head..head, &wanted).unwrap() {
                        (geometry, len) = (moved, wanted.size);
                    }
                }
                let more = (more_blocks + 3 * u64::from(slots)) * BLOCK_BYTES;
                let wanted = Wanted {
                    size: len + more + geometry.taken_of_raw_part().count() as u64,
                    max_snapshot: geometry.max_snapshot + more_snapshot,
                    ring_len: geometry.ring_len + more_blocks * BLOCK_BYTES,
                    unused_from: len,
                };
                let (new, new_map) = plan(&geometry, &map, head, &wanted).unwrap();
                prop_assert!(offsets(&geometry, len, head, (&geometry, &map)) == offsets(&geometry, len, head, (&new, &new_map)));
                prop_assert!(new.max_snapshot == wanted.max_snapshot && new.ring_len >= wanted.ring_len);
                prop_assert!(new_map.starts().len() <= map.starts().len() + 2 * slots as usize + OTHER_EXTENTS);
                (geometry, map, len) = (new, new_map, wanted.size);
                // Only a map without overlaps and holes can be decoded.
                prop_assert_eq!(stored(&geometry, &map, len), Some((geometry.clone(), map.clone())));
                prop_assert!(stored(&geometry, &map, map.end().saturating_sub(1)).is_none());
            }
        }
    }

    #[test]
    fn a_control_block_has_room_for_57_expansions_and_notices_any_damage_to_them() {
        let (mut geometry, mut map) = (Geometry::new(SIZE, 2, 0).unwrap(), ExtentMap::default());
        let mut count = 0;
        let refusal = loop {
            let wanted = Wanted::new(
                geometry.size + 3 * BLOCK_BYTES,
                geometry.max_snapshot + BLOCK_BYTES,
            );
            match plan(&geometry, &map, 8 + count * 1000, &wanted) {
                Ok(next) => ((geometry, map), count) = (next, count + 1),
                Err(refusal) => break refusal,
            }
        };
        assert_eq!((count, refusal), (57, ResizeError::TooManyExtents));
        let block = encode_copy(REGION, &geometry, &map);
        assert!(newest(REGION, geometry.size, &block).is_some());
        for at in 0..block.len() {
            let mut damaged = block.clone();
            damaged[at] ^= 8;
            assert!(newest(REGION, geometry.size, &damaged).is_none(), "{at}");
        }
    }

    #[test]
    fn neither_the_ring_nor_the_raw_part_gives_up_a_byte() {
        for raw_part in [0, SIZE / 2] {
            let old = Geometry::with_raw_part(SIZE, raw_part, 2, 0).unwrap();
            let fits = |blocks| {
                let wanted = Wanted::new(SIZE + blocks * BLOCK_BYTES, old.max_snapshot + 1);
                plan(
                    &old,
                    &ExtentMap::default(),
                    0,
                    &Wanted {
                        unused_from: SIZE,
                        ..wanted
                    },
                )
                .is_ok()
            };
            assert_eq!([1, 2].map(fits), [false, true]);
        }
    }
}
