//! Pipelined commits: many share a flush, and their number is bounded so that waiting for them
//! stays short.

use std::collections::VecDeque;

use outlive::{Commit, Receipt, Result};

/// Most sets in flight: enough to share flushes, and few enough that waiting for them stays short.
const SETS_IN_FLIGHT: usize = 4096;

/// The commits in flight, and the totals of those that are done.
#[derive(Default)]
pub(crate) struct Pipeline {
    on_their_way: VecDeque<Commit>,
    is_full: bool,
    pub(crate) sets: u64,
    pub(crate) bytes: u64,
    pub(crate) first_sequence: u64,
    pub(crate) last: Option<Receipt>,
}

impl Pipeline {
    /// Adds a commit, and waits for the oldest ones while the pipeline is full.
    pub(crate) fn push(&mut self, commit: Commit) -> Result<()> {
        self.add(commit);
        while self.is_full() {
            self.next()?;
        }
        Ok(())
    }

    /// Waits for all commits.
    pub(crate) fn finish(&mut self) -> Result<()> {
        while self.next()?.is_some() {}
        Ok(())
    }

    /// Adds a commit without waiting. The caller must check whether the pipeline [is
    /// full](Self::is_full).
    pub(crate) fn add(&mut self, commit: Commit) {
        self.on_their_way.push_back(commit);
        self.is_full |= self.on_their_way.len() >= SETS_IN_FLIGHT;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.on_their_way.is_empty()
    }

    /// A full pipeline stays full until half of it is done. Each wait sends what was appended, so
    /// with room for one set at a time, each set would travel alone.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Waits for the oldest commit. `None` if there is none.
    pub(crate) fn next(&mut self) -> Result<Option<Receipt>> {
        let Some(oldest) = self.on_their_way.pop_front() else {
            return Ok(None);
        };
        self.is_full &= self.on_their_way.len() > SETS_IN_FLIGHT / 2;
        let receipt = oldest.wait()?;
        self.count(receipt.clone());
        Ok(Some(receipt))
    }

    /// Adds a commit that is done to the totals.
    pub(crate) fn count(&mut self, receipt: Receipt) {
        if self.sets == 0 {
            self.first_sequence = receipt.sequence;
        }
        self.sets += 1;
        self.bytes += receipt.bytes;
        self.last = Some(receipt);
    }
}

#[cfg(test)]
mod tests {
    use outlive::{OpenOptions, RegionSpec};

    use super::*;

    #[test]
    fn a_full_pipeline_makes_room_for_many_sets_at_once() {
        let server = outlive_testing::Server::in_memory("16MiB");
        let session = server.session();
        session.create("r", &RegionSpec::checkpoint(4 << 20)).unwrap();
        let primary = session.primary("r", &OpenOptions::default()).unwrap();
        let mut pipeline = Pipeline::default();
        for _ in 0..SETS_IN_FLIGHT {
            assert_eq!(pipeline.sets, 0);
            pipeline.push(primary.append(b"set").unwrap()).unwrap();
        }
        assert_eq!(pipeline.sets, SETS_IN_FLIGHT as u64 / 2);
        pipeline.finish().unwrap();
        assert_eq!(pipeline.sets, SETS_IN_FLIGHT as u64);
    }
}
