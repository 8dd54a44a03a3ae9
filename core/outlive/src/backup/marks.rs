//! Recent positions of a backup's cursor.
//!
//! The region says up to which sequence sets are committed, but not where in the journal that is. A
//! takeover of a mirrored region compares the mirrors from there on, and a takeover at a restarted
//! unit checks the journal from there on.

use std::collections::VecDeque;

use outlive_layout::Cursor;

/// Maximum number of marks, one for each heartbeat in which sets arrived. Commits rarely lag
/// further.
const MOST: usize = 32;

/// Sequences of sets, each with the logical offset behind it, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks(VecDeque<(u64, u64)>);

impl Marks {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn note(&mut self, cursor: &Cursor) {
        let mark = (cursor.sequence(), cursor.logical());
        if self.0.back() != Some(&mark) {
            if self.0.len() == MOST {
                self.0.pop_front();
            }
            self.0.push_back(mark);
        }
    }

    /// The offset after the last marked set that is committed, given this floor.
    pub(crate) fn committed(&self, floor: u64) -> Option<u64> {
        let mut marks = self.0.iter().rev();
        marks.find_map(|(sequence, logical)| (*sequence <= floor).then_some(*logical))
    }
}
