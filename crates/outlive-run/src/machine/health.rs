//! Judges a program by the results of its checks.

use std::time::Duration;

/// Failures in a row after which a program that was ready hangs.
const FAILURES: u32 = 3;

pub(super) struct Health {
    ready_within: Duration,
    started: Duration,
    /// Checks that began before this do not count against it.
    excused: Duration,
    /// When the last check began that it has passed.
    passed: Option<Duration>,
    /// Failures since then that count.
    failures: u32,
    /// How the last check failed.
    failure: Option<String>,
    /// Checks that began before this say nothing about the program.
    hindered: Duration,
    /// The last check has failed, and nothing hindered it.
    is_failing: bool,
}

impl Health {
    pub(super) fn new(started: Duration, ready_within: Duration) -> Self {
        Self {
            ready_within,
            started,
            excused: started,
            passed: None,
            failures: 0,
            failure: None,
            hindered: started,
            is_failing: false,
        }
    }

    /// It is not the program's fault if it does not answer now.
    pub(super) fn excuse(&mut self, now: Duration) {
        (self.hindered, self.is_failing) = (now, false);
        self.spare(now);
    }

    /// Its failures up to now are reported, but are no reason to kill it.
    pub(super) fn spare(&mut self, now: Duration) {
        (self.excused, self.failures) = (now, 0);
    }

    pub(super) fn note(&mut self, began: Duration, result: Result<(), String>) {
        match result {
            Ok(()) => (self.passed, self.failures) = (Some(began), 0),
            Err(_) => self.failures += u32::from(began > self.excused),
        }
        self.is_failing = result.is_err() && began > self.hindered;
        self.failure = result.err();
    }

    pub(super) fn is_ready(&self) -> bool {
        self.passed.is_some()
    }

    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Whether it was ready, and has failed since.
    pub(super) fn fails(&self) -> bool {
        self.is_ready() && self.is_failing
    }

    pub(super) fn hangs(&self, now: Duration) -> bool {
        match self.passed {
            Some(_) => self.failures >= FAILURES,
            None => self.failures > 0 && now.saturating_sub(self.excused) >= self.ready_within,
        }
    }

    /// For how long it has answered.
    pub(super) fn well_for(&self) -> Duration {
        self.passed
            .map_or(Duration::ZERO, |passed| passed.saturating_sub(self.started))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_hangs_during_a_pause_is_reported_and_not_killed() {
        let start = Duration::ZERO;
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut health = Health::new(start, Duration::ZERO);
        health.note(at(1), Ok(()));
        health.spare(at(9));
        (2..9).for_each(|time| health.note(at(time), Err("no".into())));
        assert!(health.fails() && !health.hangs(at(9)));
        health.excuse(at(10));
        assert!(!health.fails());
    }

    #[test]
    fn a_program_has_time_to_start_and_hangs_after_three_failures_that_are_its_own() {
        let start = Duration::ZERO;
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut health = Health::new(start, Duration::from_secs(10));
        let fail = |health: &mut Health, times: &[u64]| {
            times
                .iter()
                .for_each(|time| health.note(at(*time), Err("no".into())));
        };
        fail(&mut health, &[1, 2, 3, 4]);
        assert!(!health.is_ready() && !health.hangs(at(9)) && health.hangs(at(10)));
        health.note(at(5), Ok(()));
        fail(&mut health, &[6, 7]);
        health.excuse(at(20));
        fail(&mut health, &[19, 21, 22]);
        assert!(health.is_ready() && !health.hangs(at(99)));
        fail(&mut health, &[23]);
        assert!(health.hangs(at(23)) && health.well_for() == Duration::from_secs(5));
    }
}
