//! What follows when the program fails by itself.
//!
//! ```text
//! failed ──► three quick starts ──► hand over ──► it fails there too ──► a job stops
//!                                       ▲                 │
//!                                       └── 2 minutes ────┘ a service goes on, with longer pauses
//! ```
//!
//! A crash that the program's data causes follows it to every host, so a job that fails everywhere
//! is stopped. A service may only wait for something else, such as its database, so it is never
//! given up. A program that a supervisor has ended has not failed.

use std::fmt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Peer;
use super::bugs::Bug;

/// A program that has run this long has not failed at its start.
pub(super) const STARTED_AFTER: Duration = Duration::from_secs(5);
/// After a run of this length, earlier failures no longer count.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
/// The pauses before the starts of a service, in milliseconds. The last one is repeated. When they
/// are used up, the failure of any other host is two minutes old, so that host may do better.
const PAUSES_MS: [u64; 8] = [100, 1000, 5000, 10_000, 20_000, 30_000, 30_000, 30_000];
/// So many starts do not depend on other hosts. A host that is short of memory or disk for a moment
/// gets the time, and clients do not wait longer than for a slow takeover.
const QUICK_STARTS: usize = 3;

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
    /// How a program fails that had to be killed.
    pub(super) const KILLED: Self = Self::Signal(nix::libc::SIGKILL);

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

/// What to do after the program has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Start it again on this host after this pause.
    Restart(Duration),
    /// Let another host run it.
    HandOver,
    /// The job has failed on all hosts: stop, and say so.
    Stop,
}

/// What may have made a sound program fail, and may pass.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Obstacles {
    /// Another process has this port of the program.
    pub(super) port: Option<u16>,
    pub(super) is_nearly_full: bool,
}

/// The failures of one program while this host is the owner.
#[derive(Clone, Debug)]
pub(super) struct Restarts {
    is_service: bool,
    /// Why the last owner handed the program over, if it failed there.
    elsewhere: Option<Failure>,
    /// Failures since the program last ran well.
    failures: usize,
    /// See [`STARTED_AFTER`].
    has_started: bool,
}

impl Restarts {
    /// A takeover from a dead host brings no failure from `elsewhere`.
    pub(super) fn new(is_service: bool, elsewhere: Option<Failure>) -> Self {
        Self {
            is_service,
            elsewhere,
            failures: 0,
            has_started: false,
        }
    }

    pub(super) fn elsewhere(&self) -> Option<Failure> {
        self.elsewhere
    }

    pub(super) fn is_repeating(&self) -> bool {
        self.failures > 1
    }

    /// An operator has asked for a start, and may have repaired the program.
    pub(super) fn reset(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure. Returns the pause before the next start, or `None` if the other hosts must
    /// be known to [choose](Self::choose).
    pub(super) fn failed(&mut self, failure: Failure, ran_for: Duration) -> Option<Duration> {
        if ran_for >= SETTLED_AFTER {
            (self.failures, self.elsewhere) = (0, None);
        }
        self.failures = self.failures.saturating_add(1);
        self.has_started |= ran_for >= STARTED_AFTER;
        // What is not installed here does not come within seconds.
        let is_quick = self.failures <= QUICK_STARTS && failure != Failure::NotStarted;
        (is_quick && (self.is_service || !self.has_followed(failure))).then(|| self.pause())
    }

    /// `standbys` are ready to run the program.
    pub(super) fn choose(
        &self,
        failure: Failure,
        ran_for: Duration,
        obstacles: Obstacles,
        standbys: &[Peer],
    ) -> Next {
        let has_untried = standbys.iter().any(|it| !it.has_program_failed);
        let is_turn_over = self.failures > PAUSES_MS.len() && !Bug::NeverTriesAgainElsewhere.is_planted();
        // A job that had started here has a new fault, and another host may have been repaired
        // since.
        let is_new_fault = self.has_started && ran_for < STARTED_AFTER;
        let longest_quick = Duration::from_millis(PAUSES_MS[QUICK_STARTS - 1]);
        match self.elsewhere {
            _ if !self.is_service && self.has_followed(failure) && standbys.is_empty() => {
                Next::Restart(longest_quick)
            }
            _ if standbys.is_empty() => Next::Restart(self.pause()),
            None => Next::HandOver,
            _ if self.is_service && (has_untried || is_turn_over) => Next::HandOver,
            _ if self.is_service => Next::Restart(self.pause()),
            _ if obstacles.is_nearly_full => Next::Restart(longest_quick),
            _ if has_untried || obstacles.port.is_some() || is_new_fault => Next::HandOver,
            _ => Next::Stop,
        }
    }

    /// Whether the program has brought this failure along from the last owner.
    fn has_followed(&self, failure: Failure) -> bool {
        self.elsewhere == Some(failure) && !self.has_started
    }

    fn pause(&self) -> Duration {
        let most = if self.is_service {
            PAUSES_MS.len()
        } else {
            QUICK_STARTS
        };
        Duration::from_millis(PAUSES_MS[self.failures.clamp(1, most) - 1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::PeerState;

    const SOON: Duration = Duration::from_secs(1);
    const CODE: Failure = Failure::Code(1);
    const SIGNAL: Failure = Failure::Signal(11);
    const UNTRIED: Peer = Peer {
        state: PeerState::Ready,
        has_program_failed: false,
        has_hook_failed: false,
    };
    const FAILED: Peer = Peer {
        has_program_failed: true,
        ..UNTRIED
    };

    fn next(restarts: &mut Restarts, failure: Failure, ran_for: Duration, standbys: &[Peer]) -> Next {
        let quick = restarts.failed(failure, ran_for).map(Next::Restart);
        quick.unwrap_or_else(|| restarts.choose(failure, ran_for, Obstacles::default(), standbys))
    }

    /// The first ten pauses in milliseconds, and what ends them sooner.
    fn pauses(restarts: &mut Restarts, failure: Failure, standbys: &[Peer]) -> (Vec<u128>, Option<Next>) {
        let mut pauses = Vec::new();
        while pauses.len() < 10 {
            match next(restarts, failure, SOON, standbys) {
                Next::Restart(pause) => pauses.push(pause.as_millis()),
                other => return (pauses, Some(other)),
            }
        }
        (pauses, None)
    }

    fn quickly(then: Next) -> (Vec<u128>, Option<Next>) {
        (vec![100, 1000, 5000], Some(then))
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
        for (is_service, standby) in [(false, UNTRIED), (true, UNTRIED), (true, FAILED)] {
            let mut restarts = Restarts::new(is_service, None);
            assert_eq!(pauses(&mut restarts, CODE, &[standby]), quickly(Next::HandOver));
        }
    }

    #[test]
    fn without_a_standby_it_is_tried_on_with_pauses_of_at_most_half_a_minute() {
        let job = pauses(&mut Restarts::new(false, None), CODE, &[]);
        assert_eq!((&job.0[2..], job.1), (&[5000; 8][..], None));
        let service = pauses(&mut Restarts::new(true, Some(CODE)), CODE, &[]);
        assert!(service.0.is_sorted() && service.0[9] == 30_000, "{service:?}");
    }

    #[test]
    fn a_service_that_fails_everywhere_moves_only_when_the_other_failures_are_old() {
        let after = |standbys| pauses(&mut Restarts::new(true, Some(CODE)), CODE, standbys);
        assert_eq!(after(&[FAILED, UNTRIED]), quickly(Next::HandOver));
        let (pauses, end) = after(&[FAILED]);
        assert!(end == Some(Next::HandOver) && pauses.iter().sum::<u128>() >= 120_000);
    }

    #[test]
    fn a_job_stops_when_each_host_has_failed() {
        let after = |failure, standbys| pauses(&mut Restarts::new(false, Some(SIGNAL)), failure, standbys);
        assert_eq!(after(SIGNAL, &[FAILED]), (vec![], Some(Next::Stop)));
        assert_eq!(after(SIGNAL, &[FAILED, UNTRIED]), (vec![], Some(Next::HandOver)));
        assert_eq!(after(CODE, &[FAILED]), quickly(Next::Stop));
    }

    #[test]
    fn a_job_is_not_stopped_while_more_room_or_a_free_port_can_help() {
        let mut restarts = Restarts::new(false, Some(CODE));
        assert_eq!(restarts.failed(CODE, SOON), None);
        let with =
            |port, is_nearly_full| restarts.choose(CODE, SOON, Obstacles { port, is_nearly_full }, &[FAILED]);
        assert_eq!(with(None, true), Next::Restart(Duration::from_secs(5)));
        assert_eq!(with(Some(80), false), Next::HandOver);
    }

    #[test]
    fn a_job_that_had_started_gets_its_restarts_and_returns_to_the_other_host() {
        let mut restarts = Restarts::new(false, Some(CODE));
        assert!(restarts.failed(CODE, STARTED_AFTER).is_some());
        assert_eq!(
            pauses(&mut restarts, CODE, &[FAILED]),
            (vec![1000, 5000], Some(Next::HandOver))
        );
    }

    #[test]
    fn a_program_that_ran_well_starts_again() {
        let mut restarts = Restarts::new(false, Some(CODE));
        for _ in 0..5 {
            assert_eq!(
                restarts.failed(CODE, SETTLED_AFTER),
                Some(Duration::from_millis(100))
            );
        }
    }

    #[test]
    fn a_program_that_is_missing_here_moves_at_once() {
        let missing = Failure::NotStarted;
        let after = |elsewhere, standbys| next(&mut Restarts::new(false, elsewhere), missing, SOON, standbys);
        assert_eq!(after(None, &[UNTRIED]), Next::HandOver);
        assert_eq!(after(None, &[]), Next::Restart(Duration::from_millis(100)));
        assert_eq!(after(Some(missing), &[FAILED]), Next::Stop);
    }

    #[test]
    fn a_failure_passes_to_the_other_host() {
        for failure in [Failure::NotStarted, Failure::Code(3), Failure::Signal(9)] {
            let text = serde_json::to_string(&failure).unwrap();
            assert_eq!(serde_json::from_str::<Failure>(&text).unwrap(), failure);
        }
    }
}
