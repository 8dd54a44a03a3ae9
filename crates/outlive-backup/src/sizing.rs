//! Which slots and which journal a content needs. Copies, shrinks and restores all ask here.

use outlive_layout::geometry::MIN_RING_BYTES;
use outlive_layout::set::SET_HEADER_BYTES;

/// A pair accepts requests of up to an eighth of its journal, so a shorter one is of little use.
const LEAST_PAIR_JOURNAL_BYTES: u64 = 1 << 20;
/// Sets begin at multiples of this in a journal.
const SET_ALIGN_BYTES: u64 = 8;

/// The sizes of what a region is to hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holdings {
    /// The largest snapshot that must be kept.
    pub snapshot_bytes: u64,
    /// What the updates after the newest snapshot take in a journal.
    pub update_bytes: u64,
    /// The same for the longest of them.
    pub longest_update_bytes: u64,
}

/// The least room for some [`Holdings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Need {
    /// Bytes of each slot.
    pub max_snapshot: u64,
    /// Bytes of the journal.
    pub journal_bytes: u64,
}

impl Holdings {
    /// Counts a snapshot that must be kept.
    pub fn add_snapshot(&mut self, bytes: u64) {
        self.snapshot_bytes = self.snapshot_bytes.max(bytes);
    }

    /// Counts an update or a clear with a payload of so many bytes.
    pub fn add_update(&mut self, bytes: u64) {
        let stored = (SET_HEADER_BYTES as u64 + bytes).next_multiple_of(SET_ALIGN_BYTES);
        self.update_bytes = self.update_bytes.saturating_add(stored);
        self.longest_update_bytes = self.longest_update_bytes.max(stored);
    }

    /// The room that stores these sets. A pair must also be able to save the state that they make,
    /// or it refuses writes.
    #[must_use]
    pub fn need(self, is_pair: bool) -> Need {
        // One update may take half of a journal. Marks, and the reserves of a pair, take a fifth.
        let updates = self.update_bytes.max(self.longest_update_bytes.saturating_mul(2));
        let journal_bytes = with_quarter(updates).saturating_add(MIN_RING_BYTES);
        match is_pair {
            true => Need {
                // Each update may have added its bytes to the state.
                max_snapshot: with_quarter(self.snapshot_bytes.saturating_add(self.update_bytes)),
                journal_bytes: journal_bytes.max(LEAST_PAIR_JOURNAL_BYTES),
            },
            false => Need {
                max_snapshot: self.snapshot_bytes,
                journal_bytes,
            },
        }
    }
}

fn with_quarter(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pair_needs_slots_for_its_updates() {
        let mut held = Holdings::default();
        held.add_snapshot(4 << 20);
        held.add_snapshot(1 << 20);
        (0..20).for_each(|_| held.add_update((1 << 20) - SET_HEADER_BYTES as u64));
        let mib = |need: Need| (need.max_snapshot >> 20, need.journal_bytes >> 20);
        assert_eq!([mib(held.need(false)), mib(held.need(true))], [(4, 25), (30, 25)]);
    }

    #[test]
    fn a_journal_has_twice_the_room_of_its_longest_update() {
        let mut held = Holdings::default();
        held.add_update(8 << 20);
        assert_eq!(held.need(false).journal_bytes >> 20, 20);
    }
}
