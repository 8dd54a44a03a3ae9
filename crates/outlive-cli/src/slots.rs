//! How many snapshots a region keeps.
//!
//! A save overwrites a slot before it is committed, so a save that is killed destroys what that
//! slot held. A region therefore needs one slot more than the snapshots that it is sure to keep.

use clap::{Args, value_parser};
use outlive_layout::Geometry;
use outlive_layout::geometry::{MAX_SLOTS, MIN_SLOTS};

/// Snapshots that a new region keeps.
const KEEP: u32 = 2;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Slots {
    /// Snapshots that are kept, even if a save is killed; the region gets one slot more, for the
    /// save under way. Default for a new region: 2
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..i64::from(MAX_SLOTS)))]
    keep: Option<u32>,
    /// In place of --keep: the number of slots, each of which holds one snapshot. A pair or a heap
    /// needs only 2
    #[arg(long, conflicts_with = "keep", value_parser = value_parser!(u32).range(i64::from(MIN_SLOTS)..=i64::from(MAX_SLOTS)))]
    slots: Option<u32>,
}

impl Slots {
    /// The number of slots, if an option names it.
    pub(crate) fn wanted(self) -> Option<u32> {
        self.slots.or(self.keep.map(|keep| keep + 1))
    }

    /// The slots of a new region, and its largest snapshot by default. The kept snapshots share
    /// half of the region, and the spare slot takes its room from the journal. Where that leaves no
    /// journal, the result is 0, which lets all slots share that half.
    pub(crate) fn of_new_region(self, size: u64) -> (u32, u64) {
        let slots = self.wanted().unwrap_or(KEEP + 1);
        let sharing = Geometry::new(size, self.slots.unwrap_or(slots - 1), 0);
        let fitting = sharing.and_then(|it| Geometry::new(size, slots, it.max_snapshot));
        (slots, fitting.map_or(0, |it| it.max_snapshot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spare_slot_makes_no_snapshot_smaller_unless_the_region_is_tiny() {
        let new = |keep, slots, size| Slots { keep, slots }.of_new_region(size);
        assert_eq!(new(None, None, 64 << 20), (3, 16 << 20));
        assert_eq!(new(Some(4), None, 64 << 20), (5, 8 << 20));
        assert_eq!(new(None, Some(4), 64 << 20), (4, 8 << 20));
        assert_eq!(new(Some(1), None, 64 << 20), (2, 0));
        assert_eq!(new(None, None, 64 << 10), (3, 0));
    }
}
