//! Layout of a checkpoint region's data, and the mapping from logical journal offsets to places.

use std::ops::Range;

use thiserror::Error;

use crate::set::SET_HEADER_BYTES;

/// Alignment of blocks, slots and metadata: a page, which is also the unit in which media fail.
pub const BLOCK_BYTES: u64 = 4096;
/// Offsets of the two copies of the control block.
pub const CONTROL_OFFSETS: [u64; 2] = [0, BLOCK_BYTES];
/// Offset of the heartbeat block: heartbeat word and floor record.
pub const HEARTBEAT_OFFSET: u64 = 2 * BLOCK_BYTES;
/// Offset of the first slot's seal block. Each slot has one block.
pub const SEALS_OFFSET: u64 = 3 * BLOCK_BYTES;
/// Fewest snapshot slots. With only one, no valid snapshot would exist during an overwrite.
pub const MIN_SLOTS: u32 = 2;
/// Most snapshot slots. Bounds the region's head, which readers fetch in one read: (3 + 64) blocks
/// are 268 KiB.
pub const MAX_SLOTS: u32 = 64;
/// The default number of slots.
pub const DEFAULT_SLOTS: u32 = 2;
/// Fewest slots for spreading snapshots over a time. With fewer, no slot is left between the newest
/// and the oldest snapshot.
pub const MIN_SPREAD_SLOTS: u32 = 3;
/// Shortest journal ring. A shorter one would hold only a handful of sets.
pub const MIN_RING_BYTES: u64 = 16 * 1024;
/// Least and most bytes of the ring that are reserved for control sets (takeover, clear and the
/// wrap before them). The reserve lets a full journal still be taken over and cleared. It holds at
/// least 9 control sets, at most about 580.
pub const CONTROL_RESERVE_BYTES: (u64, u64) = (1024, 64 * 1024);
/// Upper limit of a region's size, so that no sum of offsets overflows.
pub const MAX_REGION_BYTES: u64 = 1 << 56;

/// The layout of one checkpoint region. All offsets count from the start of the region's data.
/// Those behind the head are addresses, which its [`ExtentMap`](crate::ExtentMap) translates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Geometry {
    /// Raised at each resize. The valid control block copy with the highest sequence wins.
    pub sequence: u64,
    /// Bytes of the region's data that the layout uses, or used before it moved into the raw part.
    pub size: u64,
    /// Number of snapshot slots.
    pub slots: u32,
    /// Largest snapshot payload, in bytes.
    pub max_snapshot: u64,
    /// Offset of the journal ring.
    pub ring_start: u64,
    /// Length of the journal ring in bytes, a multiple of 8.
    pub ring_len: u64,
    /// Logical journal offset at `ring_start`. A resize changes it.
    pub ring_base: u64,
    /// The slots keep snapshots spread over this many past seconds, with larger gaps between older
    /// ones. With 0 they keep the newest.
    pub keep_for_s: u32,
    /// The region's bytes behind `size` are plain memory of its owner, and so is its growth.
    pub has_raw_part: bool,
}

/// Why a region cannot be laid out, or why a stored geometry is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum GeometryError {
    /// Too few or too many slots.
    #[error("{slots} slots: a region has {MIN_SLOTS} to {MAX_SLOTS}")]
    Slots {
        /// Requested number of slots.
        slots: u32,
    },
    /// The region is too small for the slots and a journal.
    #[error(
        "a region of {size} bytes is too small: {slots} slots of {max_snapshot} bytes and a journal need {needed}"
    )]
    TooSmall {
        /// Requested size.
        size: u64,
        /// Requested number of slots.
        slots: u32,
        /// Requested size of a slot.
        max_snapshot: u64,
        /// Smallest size that is enough.
        needed: u64,
    },
    /// Too few slots to spread snapshots over a time.
    #[error(
        "with {slots} slots a region keeps its newest snapshots only; to keep some for a time it needs {MIN_SPREAD_SLOTS}"
    )]
    Spread {
        /// The region's number of slots.
        slots: u32,
    },
    /// Larger than [`MAX_REGION_BYTES`].
    #[error("a region of {size} bytes is beyond the limit of {MAX_REGION_BYTES}")]
    TooLarge {
        /// Requested size.
        size: u64,
    },
    /// A stored geometry contradicts itself or the region's length.
    #[error("the stored geometry contradicts itself: {what}")]
    Inconsistent {
        /// The inconsistent part.
        what: &'static str,
    },
}

impl Geometry {
    /// Lays out `size` bytes with `slots` snapshot slots of `max_snapshot` bytes each. 0 selects
    /// the default: [`DEFAULT_SLOTS`] slots, and a quarter of the size per slot, or less if a small
    /// region would have no room left for a journal.
    ///
    /// # Errors
    /// [`GeometryError`] if the region is too small or a value is out of range.
    pub fn new(size: u64, slots: u32, max_snapshot: u64) -> Result<Self, GeometryError> {
        if size > MAX_REGION_BYTES || max_snapshot > MAX_REGION_BYTES {
            return Err(GeometryError::TooLarge {
                size: size.max(max_snapshot),
            });
        }
        let slots = if slots == 0 { DEFAULT_SLOTS } else { slots };
        if !(MIN_SLOTS..=MAX_SLOTS).contains(&slots) {
            return Err(GeometryError::Slots { slots });
        }
        let max_snapshot = if max_snapshot == 0 {
            default_max_snapshot(size, slots)
        } else {
            max_snapshot
        };
        let ring_start = ring_start(slots, max_snapshot);
        let needed = ring_start + MIN_RING_BYTES;
        if size < needed {
            return Err(GeometryError::TooSmall {
                size,
                slots,
                max_snapshot,
                needed,
            });
        }
        Ok(Self {
            sequence: 1,
            size,
            slots,
            max_snapshot,
            ring_start,
            ring_len: (size - ring_start) / 8 * 8,
            ring_base: 0,
            keep_for_s: 0,
            has_raw_part: false,
        })
    }

    /// Lays out a region of `size` bytes, of which the last `raw_part` are plain memory of its
    /// owner. The other values are those of [`new`](Self::new).
    ///
    /// # Errors
    /// As for [`new`](Self::new), for what is left beside the plain memory.
    pub fn with_raw_part(
        size: u64,
        raw_part: u64,
        slots: u32,
        max_snapshot: u64,
    ) -> Result<Self, GeometryError> {
        let sets = size.saturating_sub(raw_part.next_multiple_of(BLOCK_BYTES));
        let geometry = Self::new(sets, slots, max_snapshot)?;
        Ok(Self {
            has_raw_part: raw_part > 0,
            ..geometry
        })
    }

    /// Where the owner's plain memory begins, if the region has any.
    pub fn raw_part(&self) -> Option<u64> {
        self.has_raw_part.then(|| self.size.next_multiple_of(BLOCK_BYTES))
    }

    /// The same layout with snapshots spread over `keep_for_s` seconds; 0 keeps the newest.
    ///
    /// # Errors
    /// [`GeometryError::Spread`] if there are too few slots.
    pub fn keeping_for(self, keep_for_s: u32) -> Result<Self, GeometryError> {
        if keep_for_s > 0 && self.slots < MIN_SPREAD_SLOTS {
            return Err(GeometryError::Spread { slots: self.slots });
        }
        Ok(Self { keep_for_s, ..self })
    }

    /// Size of a region with other slots and the same journal length; `None` if it is above
    /// [`MAX_REGION_BYTES`].
    pub fn size_with(&self, slots: u32, max_snapshot: u64) -> Option<u64> {
        if slots > MAX_SLOTS || max_snapshot > MAX_REGION_BYTES {
            return None;
        }
        let size = ring_start(slots, max_snapshot) + self.ring_len;
        (size <= MAX_REGION_BYTES).then_some(size)
    }

    /// Validates a stored geometry: whether [`new`](Self::new) or a resize can have produced it,
    /// for `data_len` bytes of data.
    ///
    /// # Errors
    /// The first inconsistency.
    pub fn check(&self, data_len: u64) -> Result<(), GeometryError> {
        let wrong = |what| Err(GeometryError::Inconsistent { what });
        if self.size > data_len || self.size > MAX_REGION_BYTES {
            return wrong("it is longer than the region");
        }
        if !(MIN_SLOTS..=MAX_SLOTS).contains(&self.slots) || self.max_snapshot > MAX_REGION_BYTES {
            return wrong("slots");
        }
        if self.ring_start < ring_start(self.slots, self.max_snapshot)
            || !self.ring_start.is_multiple_of(BLOCK_BYTES)
        {
            return wrong("the journal does not begin behind the slots");
        }
        if self.ring_len < MIN_RING_BYTES
            || !self.ring_len.is_multiple_of(8)
            || !self.ring_base.is_multiple_of(8)
        {
            return wrong("the journal's length or base");
        }
        let is_in_raw_part = self.raw_part().is_some_and(|start| self.slot_offset(0) >= start);
        let most = if is_in_raw_part { data_len } else { self.size };
        match self.ring_start.checked_add(self.ring_len) {
            Some(end) if end <= most => Ok(()),
            _ => wrong("the journal ends behind the region"),
        }
    }

    /// Length of the region's head: control blocks, heartbeat, seals. Readers fetch it in one read.
    pub fn head_len(&self) -> u64 {
        SEALS_OFFSET + u64::from(self.slots) * BLOCK_BYTES
    }

    /// Offset of a slot's seal block.
    pub fn seal_offset(&self, slot: u32) -> u64 {
        SEALS_OFFSET + u64::from(slot) * BLOCK_BYTES
    }

    /// Offset of a slot's payload. The slots follow the head. In a region with a raw part they lie
    /// right before the ring instead, which is the same place until they move there together.
    pub fn slot_offset(&self, slot: u32) -> u64 {
        let stride = slot_stride(self.max_snapshot);
        let first = match self.has_raw_part {
            true => self.ring_start - u64::from(self.slots) * stride,
            false => self.head_len(),
        };
        first + u64::from(slot) * stride
    }

    /// Offset of the first byte behind the ring.
    pub fn ring_end(&self) -> u64 {
        self.ring_start + self.ring_len
    }

    /// Whether growth has moved the ring from its initial position.
    pub(crate) fn has_moved(&self) -> bool {
        self.ring_start != ring_start(self.slots, self.max_snapshot)
    }

    /// The bytes of the raw part, counted from its start, that slots and ring have taken.
    pub fn taken_of_raw_part(&self) -> Range<u64> {
        match self.raw_part().filter(|_| self.has_moved()) {
            Some(start) => self.slot_offset(0).saturating_sub(start)..self.ring_end().saturating_sub(start),
            None => 0..0,
        }
    }

    /// Position of a logical journal offset inside the ring, from 0 to below `ring_len`. Offsets
    /// below `ring_base`, from before a resize, wrap backwards.
    #[inline]
    pub fn ring_position(&self, logical: u64) -> u64 {
        if logical >= self.ring_base {
            (logical - self.ring_base) % self.ring_len
        } else {
            (self.ring_len - (self.ring_base - logical) % self.ring_len) % self.ring_len
        }
    }

    /// Offset of a logical journal offset in the region's data.
    pub fn journal_offset(&self, logical: u64) -> u64 {
        self.ring_start + self.ring_position(logical)
    }

    /// Contiguous bytes from a logical offset to the ring's end.
    #[inline]
    pub fn ring_room(&self, logical: u64) -> u64 {
        self.ring_len - self.ring_position(logical)
    }

    /// Bytes of the ring that are reserved for control sets.
    pub fn control_reserve(&self) -> u64 {
        let (least, most) = CONTROL_RESERVE_BYTES;
        (self.ring_len / 16).clamp(least, most) / 8 * 8
    }

    /// Bytes of the ring that updates may use.
    pub fn journal_capacity(&self) -> u64 {
        self.ring_len - self.control_reserve()
    }

    /// Largest payload of one update. A set is never split, so in the worst position of the head
    /// only half of the capacity is contiguous. A payload up to this limit fits into an empty
    /// journal at any position.
    pub fn max_update(&self) -> u64 {
        (self.journal_capacity() / 2 - 2 * SET_HEADER_BYTES as u64) / 8 * 8
    }
}

/// Default size of a slot. With two slots it is a quarter of the region, so that half is left for
/// the journal. In a small region the slots share what the smallest journal leaves. The result is
/// at least one block, so that an error for a region that is too small names the smallest size that
/// works.
fn default_max_snapshot(size: u64, slots: u32) -> u64 {
    let half = size / 2;
    let beside_least_journal = size.saturating_sub(ring_start(slots, 0) + MIN_RING_BYTES);
    let each = half.min(beside_least_journal) / u64::from(slots);
    (each / BLOCK_BYTES * BLOCK_BYTES).max(BLOCK_BYTES)
}

pub(crate) fn slot_stride(max_snapshot: u64) -> u64 {
    max_snapshot.next_multiple_of(BLOCK_BYTES)
}

/// Where so many slots end, and so the journal of a region without a raw part can begin.
pub fn ring_start(slots: u32, max_snapshot: u64) -> u64 {
    SEALS_OFFSET + u64::from(slots) * (BLOCK_BYTES + slot_stride(max_snapshot))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_that_a_refusal_names_works_and_so_does_every_larger_one() {
        for slots in [MIN_SLOTS, 3, 17, MAX_SLOTS] {
            for size in [0, 4096, 28 * 1024] {
                let Err(GeometryError::TooSmall { needed, .. }) = Geometry::new(size, slots, 0) else {
                    panic!("{size} bytes are enough for {slots} slots");
                };
                Geometry::new(needed - 1, slots, 0).expect_err("it is the least");
                for size in (needed..needed + (4 << 20)).step_by(4096) {
                    let geometry = Geometry::new(size, slots, 0).expect("it fits");
                    assert!(geometry.max_snapshot >= BLOCK_BYTES);
                    geometry.check(size).expect("it holds together");
                }
            }
        }
    }

    #[test]
    fn a_raw_part_is_behind_the_sets() {
        let geometry = Geometry::with_raw_part(64 << 20, 48 << 20, 0, 0).expect("it fits");
        assert_eq!((geometry.size, geometry.raw_part()), (16 << 20, Some(16 << 20)));
        geometry.check(64 << 20).expect("it holds together");
        assert_eq!(Geometry::new(64 << 20, 0, 0).expect("it fits").raw_part(), None);
        Geometry::with_raw_part(1 << 20, 1 << 20, 0, 0).expect_err("no room for sets");
        Geometry::with_raw_part(1 << 20, u64::MAX >> 1, 0, 0).expect_err("no room for sets");
    }

    #[test]
    fn by_default_two_slots_leave_half_to_the_journal() {
        for size in [128 << 10, 1 << 20, 64 << 20, 1 << 40] {
            let geometry = Geometry::new(size, 0, 0).expect("it fits");
            assert_eq!((geometry.slots, geometry.max_snapshot), (2, size / 4));
        }
    }
}
