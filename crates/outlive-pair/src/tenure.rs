//! What the journal says about the primaries: the last one, and how often one was replaced although
//! it had not ended.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// How many unclean takeovers are remembered. The crash-loop limit can count no more than this.
pub const MAX_BEGINNINGS: usize = 256;

/// The primaries, as the journal knows them. It is a part of every snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenure {
    /// Generation of the last primary; 0 before the first.
    generation: u64,
    /// Whether that primary handed over.
    ended: bool,
    /// When members began to serve although the previous primary had not ended, in milliseconds
    /// since 1970.
    unclean_ms: VecDeque<u64>,
}

impl Tenure {
    /// A member begins to serve as primary.
    pub(crate) fn begin(&mut self, at_ms: u64, generation: u64) {
        if self.is_open() {
            self.unclean_ms.push_back(at_ms);
            if self.unclean_ms.len() > MAX_BEGINNINGS {
                self.unclean_ms.pop_front();
            }
        }
        self.generation = generation;
        self.ended = false;
    }

    /// The primary hands over.
    pub(crate) fn end(&mut self) {
        self.ended = true;
    }

    /// Whether there was a primary that has not ended.
    pub(crate) fn is_open(&self) -> bool {
        self.generation != 0 && !self.ended
    }

    /// The time of the oldest among the last `count` unclean takeovers, if there were so many.
    pub(crate) fn first_of_last_unclean(&self, count: usize) -> Option<u64> {
        self.unclean_ms
            .get(self.unclean_ms.len().checked_sub(count)?)
            .copied()
    }

    /// Number of unclean takeovers after `since_ms`.
    pub(crate) fn unclean_since(&self, since_ms: u64) -> usize {
        self.unclean_ms.iter().filter(|at_ms| **at_ms > since_ms).count()
    }
}
