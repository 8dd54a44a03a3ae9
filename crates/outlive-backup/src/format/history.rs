//! Remembers that a region has lost commits, until it has them again or an operator gives them up.

use outlive::layers::{Epoch, Lineage, Relation};
use serde::{Deserialize, Serialize};

/// What a backup knows of its region's commits. Sets that were only read do not count: they may
/// have been in flight when a host died.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// The last persistent commit that an owner has announced.
    committed: Option<Commit>,
    /// Such a commit that the region lacks, and the last time before that which can be restored.
    lost: Option<(Commit, u64)>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Commit {
    epoch: u64,
    generation: u64,
    sequence: u64,
}

impl History {
    /// The state that the region must contain.
    pub(crate) fn committed(&self) -> Lineage {
        self.committed.map_or_else(Lineage::unknown, Commit::lineage)
    }

    /// Takes the lineage of the region's present commits.
    pub(crate) fn observe(&mut self, region: &Lineage) {
        let last = region.last().map(|it| Commit {
            epoch: it.id,
            generation: it.generation,
            sequence: it.last,
        });
        self.committed = last.or(self.committed);
        self.lost
            .take_if(|(lost, _)| region.relate(&lost.lineage()) == Relation::Contained);
    }

    /// The region lacks what was [committed](Self::committed). An earlier loss stays on record.
    pub(crate) fn lose(&mut self, until_ms: u64) {
        self.lost = self.lost.or(self.committed.take().map(|it| (it, until_ms)));
    }

    /// Forgets a loss of the states before this time.
    pub(crate) fn forget_loss_before(&mut self, time_ms: u64) {
        self.lost.take_if(|(_, until_ms)| *until_ms < time_ms);
    }

    pub(crate) fn before_loss_ms(&self) -> Option<u64> {
        self.lost.map(|(_, until_ms)| until_ms)
    }
}

impl Commit {
    fn lineage(self) -> Lineage {
        Lineage::ending_with([Epoch::new(self.epoch, self.generation, self.sequence)])
    }
}
