//! What follows when the program fails by itself: a state machine without clock and process.
//!
//! ```text
//! failed ──► start again, with growing pauses ──► hand over ──► the same failure there ──► stop
//! ```
//!
//! A crash that the program's data causes follows it to every host. So a program that fails
//! everywhere is stopped, instead of being passed back and forth. A program that a supervisor ended
//! has not ended by itself, and does not belong here.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A program that has run this long has not brought its failure along from the other host.
const STARTED_AFTER: Duration = Duration::from_secs(5);

/// How a program failed. The owner hands it over together with the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// It could not be started, such as for want of its executable.
    NotStarted,
    /// It ended with this exit code, which is not 0.
    Code(i32),
    /// A signal ended it.
    Signal(i32),
}

impl Failure {
    /// `None` if the program succeeded.
    #[must_use]
    pub fn of(status: ExitStatus) -> Option<Self> {
        match (status.code(), status.signal()) {
            (Some(0), _) => None,
            (Some(code), _) => Some(Self::Code(code)),
            (None, signal) => Some(Self::Signal(signal.unwrap_or(0))),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotStarted => f.write_str("it did not start"),
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

/// When a program counts as unable to run here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    /// How long to wait before each new start. After as many failures in a row plus one, the
    /// program is handed over.
    pub pauses: Vec<Duration>,
    /// A program that has run this long had started well: earlier failures no longer count.
    pub settled_after: Duration,
}

impl Default for RestartPolicy {
    /// Three new starts within 6 seconds: a host that is short of memory or disk for a moment is
    /// given the time, and clients do not wait longer than for a slow takeover.
    fn default() -> Self {
        Self {
            pauses: [100, 1000, 5000].map(Duration::from_millis).into(),
            settled_after: Duration::from_secs(60),
        }
    }
}

/// What to do after the program has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Start it again on this host after this pause.
    Restart(Duration),
    /// Let the other host run it, and tell it of this failure.
    HandOver,
    /// It failed on both hosts: stop, and say so.
    Stop,
}

/// The failures of one program on this host.
#[derive(Clone, Debug)]
pub struct Restarts {
    policy: RestartPolicy,
    /// Why the other host handed the program over, if it failed there.
    elsewhere: Option<Failure>,
    /// New starts since the program last ran well.
    restarts: usize,
    /// See [`STARTED_AFTER`].
    has_started: bool,
}

impl Restarts {
    /// `elsewhere` is the failure with which the other host [handed over](Next::HandOver). A
    /// takeover from a dead host brings none.
    #[must_use]
    pub fn new(policy: RestartPolicy, elsewhere: Option<Failure>) -> Self {
        Self {
            policy,
            elsewhere,
            restarts: 0,
            has_started: false,
        }
    }

    /// The program failed by itself after it had run for `ran_for`. `stand_by` says whether another
    /// host is ready to run it: without one, this host goes on trying with the longest pause.
    pub fn failed(&mut self, failure: Failure, ran_for: Duration, stand_by: bool) -> Next {
        if ran_for >= self.policy.settled_after {
            self.restarts = 0;
            self.elsewhere = None;
        }
        self.has_started |= ran_for >= STARTED_AFTER;
        let pauses = &self.policy.pauses;
        let pause = match pauses.get(self.restarts) {
            _ if self.elsewhere == Some(failure) && !self.has_started => return Next::Stop,
            // What is not installed here does not come within seconds.
            Some(&pause) if failure != Failure::NotStarted || !stand_by => pause,
            _ if self.elsewhere.is_some() => return Next::Stop,
            _ if stand_by => return Next::HandOver,
            _ => pauses.last().copied().unwrap_or(self.policy.settled_after),
        };
        self.restarts += 1;
        Next::Restart(pause)
    }

    /// Whether a program that had started here has now failed at its start. That is a new fault,
    /// and the other host may have been repaired since its own.
    pub(crate) fn no_longer_starts(&self, ran_for: Duration) -> bool {
        self.has_started && ran_for < STARTED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_secs(1);
    const LATE: Duration = Duration::from_secs(61);

    const CODE: Failure = Failure::Code(1);
    const SIGNAL: Failure = Failure::Signal(11);

    fn after(elsewhere: Option<Failure>) -> Restarts {
        Restarts::new(RestartPolicy::default(), elsewhere)
    }

    fn pauses(restarts: &mut Restarts, count: usize) -> Vec<u128> {
        let next = (0..count).map(|_| restarts.failed(CODE, SOON, true));
        next.map(|next| match next {
            Next::Restart(pause) => pause.as_millis(),
            other => panic!("{other:?}"),
        })
        .collect()
    }

    #[test]
    fn exit_code_0_is_no_failure() {
        // As `wait` reports them: the code in the second byte, the signal in the first.
        let failure = |status| Failure::of(ExitStatus::from_raw(status));
        assert_eq!(
            [failure(0), failure(1 << 8), failure(11)],
            [None, Some(CODE), Some(SIGNAL)]
        );
    }

    #[test]
    fn a_failing_program_is_started_again_and_then_handed_over() {
        let mut restarts = after(None);
        assert_eq!(pauses(&mut restarts, 3), [100, 1000, 5000]);
        let next = restarts.failed(SIGNAL, SOON, true);
        assert_eq!(next, Next::HandOver);
    }

    #[test]
    fn without_a_stand_by_it_is_tried_on() {
        let mut restarts = after(None);
        pauses(&mut restarts, 3);
        for _ in 0..5 {
            let next = restarts.failed(CODE, SOON, false);
            assert_eq!(next, Next::Restart(Duration::from_secs(5)));
        }
        let next = restarts.failed(CODE, SOON, true);
        assert_eq!(next, Next::HandOver);
    }

    #[test]
    fn the_same_failure_on_the_other_host_stops_it() {
        let mut restarts = after(Some(SIGNAL));
        let next = restarts.failed(SIGNAL, SOON, true);
        assert_eq!(next, Next::Stop);
    }

    #[test]
    fn a_program_that_has_started_there_gets_its_restarts_for_the_same_failure() {
        let mut restarts = after(Some(CODE));
        assert!(matches!(
            restarts.failed(CODE, STARTED_AFTER, true),
            Next::Restart(_)
        ));
        pauses(&mut restarts, 2);
        assert_eq!(restarts.failed(CODE, SOON, true), Next::Stop);
    }

    #[test]
    fn another_failure_there_is_tried_again_but_never_handed_back() {
        let mut restarts = after(Some(SIGNAL));
        pauses(&mut restarts, 3);
        let next = restarts.failed(CODE, SOON, true);
        assert_eq!(next, Next::Stop);
    }

    #[test]
    fn a_program_that_ran_well_starts_again() {
        let mut restarts = after(Some(CODE));
        let next = restarts.failed(CODE, LATE, true);
        assert_eq!(next, Next::Restart(Duration::from_millis(100)));
        assert_eq!(pauses(&mut restarts, 2), [1000, 5000]);
        let next = restarts.failed(CODE, LATE, true);
        assert_eq!(next, Next::Restart(Duration::from_millis(100)));
    }

    #[test]
    fn a_program_that_is_missing_here_runs_elsewhere_is_urgent() {
        let missing = Failure::NotStarted;
        let next = after(None).failed(missing, Duration::ZERO, true);
        assert_eq!(next, Next::HandOver);
        let next = after(None).failed(missing, Duration::ZERO, false);
        assert_eq!(next, Next::Restart(Duration::from_millis(100)));
        let next = after(Some(missing)).failed(missing, Duration::ZERO, true);
        assert_eq!(next, Next::Stop);
    }

    #[test]
    fn a_failure_passes_to_the_other_host() {
        for failure in [Failure::NotStarted, Failure::Code(3), Failure::Signal(9)] {
            let text = serde_json::to_string(&failure).unwrap();
            assert_eq!(serde_json::from_str::<Failure>(&text).unwrap(), failure);
        }
    }
}
