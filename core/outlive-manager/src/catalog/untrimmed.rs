//! The free space that a unit may not have given back to its file system yet.

use outlive_layout::catalog::{Allocator, Extent};

/// Above this number of extents, all free space is visited again instead.
const MOST_EXTENTS: usize = 4096;
/// Bytes that a unit gives back in one call. Reservations and an attaching manager wait for it.
const TRIMMED_AT_ONCE: u64 = 128 << 20;
const EVERYTHING: Extent = Extent {
    start: 0,
    len: u64::MAX,
};

#[derive(Debug)]
pub(super) struct Untrimmed {
    /// Regions may have taken parts of these again.
    extents: Vec<Extent>,
    /// Set while the catalog on the medium may name space that is free in memory.
    pub(super) is_paused: bool,
}

impl Untrimmed {
    /// Covers all free space, because the unit or the previous manager may have ended early.
    pub(super) fn new() -> Self {
        Self {
            extents: vec![EVERYTHING],
            is_paused: false,
        }
    }

    pub(super) fn add(&mut self, freed: &[Extent]) {
        self.extents.extend(freed);
        if self.extents.len() > MOST_EXTENTS {
            self.extents = vec![EVERYTHING];
        }
    }

    pub(super) fn is_due(&self) -> bool {
        !self.is_paused && !self.extents.is_empty()
    }

    /// Removes and returns the next piece that is still free.
    pub(super) fn take(&mut self, allocator: &Allocator) -> Option<Extent> {
        while self.is_due() {
            let freed = self.extents.pop()?;
            let end = freed.start + freed.len;
            if let Some(free) = allocator.free_from(freed.start).filter(|free| free.start < end) {
                let len = free.len.min(end - free.start).min(TRIMMED_AT_ONCE);
                let start = free.start + len;
                self.extents.push(Extent {
                    start,
                    len: end - start,
                });
                return Some(Extent { len, ..free });
            }
        }
        None
    }
}
