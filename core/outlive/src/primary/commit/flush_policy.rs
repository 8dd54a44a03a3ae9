//! When the next flush is posted (a *persist*, in the fabric's words).
//!
//! It is posted while fewer than two are in flight, after a short [delay](super::commit_delay) if
//! more sets are expected. One flush covers every set that was posted before it.

use std::time::Instant;

use super::commit_delay::CommitDelay;
use crate::primary::bounds::PERSISTS_IN_FLIGHT;

/// See the module.
#[derive(Debug)]
pub(in crate::primary) struct FlushPolicy {
    /// Index of the last set that a posted flush covers.
    covered: u64,
    in_flight: usize,
    /// Sets up to this index wait for the flush of a later one.
    deferred_through: u64,
    delay: CommitDelay,
}

impl FlushPolicy {
    pub(in crate::primary) fn new(now: Instant) -> Self {
        Self {
            covered: 0,
            in_flight: 0,
            deferred_through: 0,
            delay: CommitDelay::new(now),
        }
    }

    /// Whether a flush is to be posted, with every set up to `posted` on its way.
    pub(in crate::primary) fn is_due(&self, posted: u64) -> bool {
        posted > self.covered.max(self.deferred_through) && self.can_post()
    }

    /// Whether another flush may be in flight.
    pub(in crate::primary) fn can_post(&self) -> bool {
        self.in_flight < PERSISTS_IN_FLIGHT
    }

    /// Whether every flush has completed.
    pub(in crate::primary) fn is_none_in_flight(&self) -> bool {
        self.in_flight == 0
    }

    /// Whether to wait for more sets than the `unposted` ones before anything is sent.
    pub(in crate::primary) fn should_wait(&self, unposted: u64, now: impl FnOnce() -> Instant) -> bool {
        self.delay.should_wait(unposted, now)
    }

    /// Lets the sets up to this index wait for the flush of a later one.
    pub(in crate::primary) fn defer_through(&mut self, index: u64) {
        self.deferred_through = index;
    }

    /// From now on no set waits for the flush of a later one.
    pub(in crate::primary) fn stop_deferring(&mut self) {
        self.deferred_through = 0;
    }

    /// A flush was posted that covers every set up to this index.
    pub(in crate::primary) fn note_posted(&mut self, through: u64, now: Instant) {
        self.delay.note_posted(self.in_flight, now);
        self.covered = through;
        self.in_flight += 1;
    }

    /// The oldest flush has completed.
    pub(in crate::primary) fn note_completed(&mut self, now: Instant) {
        self.in_flight -= 1;
        self.delay.note_completed(now);
    }

    /// A commit has woken so many waiters, which may append again.
    pub(in crate::primary) fn note_woken(&mut self, waiters: usize, now: impl FnOnce() -> Instant) {
        self.delay.note_woken(waiters, now);
    }

    /// The connection is lost, and every flush in flight with it.
    pub(in crate::primary) fn interrupt(&mut self) {
        self.in_flight = 0;
    }

    /// Another connection: what is not committed needs another flush.
    pub(in crate::primary) fn resume_at(&mut self, committed: u64) {
        self.covered = committed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_is_due_for_what_none_covers_while_few_are_in_flight() {
        let now = Instant::now();
        let mut flushes = FlushPolicy::new(now);
        assert!(!flushes.is_due(0));
        for through in 1..=PERSISTS_IN_FLIGHT as u64 {
            assert!(flushes.is_due(through));
            flushes.note_posted(through, now);
            assert!(!flushes.is_due(through), "it is covered");
        }
        assert!(!flushes.is_due(100), "too many are in flight");
        flushes.note_completed(now);
        assert!(flushes.is_due(100));
    }

    #[test]
    fn a_deferred_set_goes_with_the_next_one_or_when_deferring_ends() {
        let mut flushes = FlushPolicy::new(Instant::now());
        flushes.defer_through(1);
        assert!(!flushes.is_due(1));
        assert!(flushes.is_due(2));
        flushes.stop_deferring();
        assert!(flushes.is_due(1));
    }

    #[test]
    fn another_connection_flushes_again_what_was_not_committed() {
        let now = Instant::now();
        let mut flushes = FlushPolicy::new(now);
        flushes.note_posted(5, now);
        flushes.note_posted(6, now);
        flushes.interrupt();
        flushes.resume_at(4);
        assert!(flushes.is_due(6));
    }
}
