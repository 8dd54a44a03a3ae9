//! A short delay of the next flush while more sets are expected, as PostgreSQL's `commit_delay`.
//!
//! Writers that just committed usually append again immediately. Without a delay the next flush
//! covers only the first of them, and the others wait for one flush more.

use std::time::{Duration, Instant};

use crate::primary::bounds::COMMIT_DELAY;

/// How many writers are expected, and until when: for as long as a flush takes. A writer that
/// commits alone is never delayed.
#[derive(Debug)]
pub(super) struct CommitDelay {
    /// Waiters that the last commit woke.
    woken: u64,
    until: Instant,
    /// When the only flush in flight was posted.
    posted: Option<Instant>,
    /// How long such a flush usually takes.
    usual: Duration,
}

impl CommitDelay {
    pub(in crate::primary) fn new(now: Instant) -> Self {
        Self {
            woken: 0,
            until: now,
            posted: None,
            usual: Duration::ZERO,
        }
    }

    /// A flush is posted while `in_flight` others are in flight. Behind another one it would say
    /// nothing about how long a flush takes.
    pub(in crate::primary) fn note_posted(&mut self, in_flight: usize, now: Instant) {
        self.posted = (in_flight == 0).then_some(now);
    }

    /// The oldest flush has completed.
    pub(in crate::primary) fn note_completed(&mut self, now: Instant) {
        if let Some(posted) = self.posted.take() {
            self.usual = (self.usual * 7 + now.saturating_duration_since(posted)) / 8;
        }
    }

    /// A commit wakes so many waiters.
    pub(in crate::primary) fn note_woken(&mut self, count: usize, now: impl FnOnce() -> Instant) {
        if count > 0 {
            self.woken = count as u64;
        }
        if count > 1 {
            self.until = now() + self.usual.min(COMMIT_DELAY);
        }
    }

    /// Whether the next flush should wait for more than `new_sets` sets.
    pub(in crate::primary) fn should_wait(&self, new_sets: u64, now: impl FnOnce() -> Instant) -> bool {
        self.woken > 1 && new_sets < self.woken && now() < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLUSH: Duration = Duration::from_micros(200);

    /// A delay after several flushes that each took this long.
    fn accustomed(to: Duration) -> (CommitDelay, Instant) {
        let mut now = Instant::now();
        let mut delay = CommitDelay::new(now);
        for _ in 0..100 {
            delay.note_posted(0, now);
            now += to;
            delay.note_completed(now);
        }
        (delay, now)
    }

    #[test]
    fn as_many_as_were_woken_are_awaited_for_as_long_as_a_flush_takes() {
        let (mut delay, now) = accustomed(FLUSH);
        delay.note_woken(64, || now);
        assert!(delay.should_wait(0, || now));
        assert!(delay.should_wait(63, || now + FLUSH / 2));
        assert!(!delay.should_wait(64, || now + FLUSH / 2));
        assert!(!delay.should_wait(1, || now + FLUSH));
    }

    #[test]
    fn a_writer_that_commits_alone_is_not_delayed() {
        let (mut delay, now) = accustomed(FLUSH);
        delay.note_woken(1, || now);
        for new_sets in [0, 1] {
            assert!(!delay.should_wait(new_sets, || now));
        }
    }

    #[test]
    fn a_slow_device_is_not_waited_for_twice() {
        let (mut delay, now) = accustomed(Duration::from_secs(1));
        delay.note_woken(2, || now);
        assert!(!delay.should_wait(1, || now + COMMIT_DELAY));
    }

    #[test]
    fn a_flush_behind_another_one_says_nothing_about_how_long_it_takes() {
        let (mut delay, now) = accustomed(FLUSH);
        delay.note_posted(0, now);
        delay.note_posted(1, now);
        delay.note_completed(now + 10 * FLUSH);
        delay.note_woken(2, || now);
        assert!(!delay.should_wait(1, || now + FLUSH));
    }
}
