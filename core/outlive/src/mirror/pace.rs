//! Tells whether a mirror is steadily slower than two others: no I/O and no clock.
//!
//! Only a run of flushes changes the verdict, and a mirror must do better to lose it than to avoid
//! it. So neither a hiccup nor a mirror near the limit changes the view again and again.

use std::time::{Duration, Instant};

/// So many flushes in a row must speak against the verdict.
const RUN: u32 = 16;
/// A slow mirror takes twice as long as the others, and this much more. Less is not worth a copy.
const MARGIN: Duration = Duration::from_millis(4);
/// After this time without a flush, no commit gains from the verdict.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(2);

/// How one mirror's flushes compare with those of the others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// When the last flush has completed, and how long it took.
    last: Option<(Instant, Duration)>,
    is_slow: bool,
    run: u32,
}

impl Pace {
    /// Notes a flush. `others` is the time of the slower of two other mirrors, if there are two.
    pub(super) fn observe(&mut self, took: Duration, others: Option<Duration>, now: Instant) {
        if self.took(now).is_none() {
            *self = Self::default();
        }
        self.last = Some((now, took));
        let limit = |others: Duration| match self.is_slow {
            true => others * 3 / 2 + MARGIN / 2,
            false => others * 2 + MARGIN,
        };
        let is_slow = others.is_some_and(|others| took > limit(others));
        self.run = if is_slow == self.is_slow { 0 } else { self.run + 1 };
        if self.run == RUN {
            (self.is_slow, self.run) = (is_slow, 0);
        }
    }

    /// The time of the last flush, if that is recent.
    pub(super) fn took(&self, now: Instant) -> Option<Duration> {
        let (at, took) = self.last?;
        (now - at < FORGOTTEN_AFTER).then_some(took)
    }

    pub(super) fn is_slow(&self, now: Instant) -> bool {
        self.is_slow && self.took(now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after so many flushes of these milliseconds, where the others take two.
    fn after(pace: &mut Pace, flushes: u32, ms: u64, now: Instant) -> bool {
        let [took, others] = [ms, 2].map(Duration::from_millis);
        (0..flushes).for_each(|_| pace.observe(took, Some(others), now));
        pace.is_slow(now)
    }

    #[test]
    fn only_a_run_of_flushes_changes_the_verdict_and_one_near_the_limit_never_does() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert!(!after(&mut pace, 100, 7, now));
        assert!(!after(&mut pace, RUN - 1, 15, now) && !after(&mut pace, 1, 2, now));
        assert!(!after(&mut pace, RUN - 1, 15, now) && after(&mut pace, 1, 15, now));
        assert!(after(&mut pace, 100, 7, now));
        assert!(after(&mut pace, RUN - 1, 2, now) && !after(&mut pace, 1, 2, now));
    }

    #[test]
    fn a_mirror_is_not_slow_without_commits_or_without_two_others() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        assert!(after(&mut pace, RUN, 15, now));
        assert!(!pace.is_slow(now + FORGOTTEN_AFTER) && !after(&mut pace, 1, 15, now + FORGOTTEN_AFTER));
        let mut pace = Pace::default();
        (0..RUN).for_each(|_| pace.observe(Duration::from_secs(1), None, now));
        assert!(!pace.is_slow(now));
    }
}
