//! Judges a managed service by its parts, which are units or containers.
//!
//! A part that fails is left to its own restart policy while the others run. The service's check
//! shows whether that part matters.

use std::time::Duration;

use super::bugs::Bug;

/// A service that is down for so long has ended. Its manager or an operator may restart it sooner.
pub(crate) const DOWN_FOR: Duration = Duration::from_secs(3);
/// The same if the manager does not answer while processes run, as when a container is removed.
const UNANSWERED_FOR: Duration = Duration::from_secs(20);
/// Longest pause between two starts of the parts that have ended before the first passed check.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// A part that its manager has restarted is named until it has run for so long. Docker, too, then
/// takes the start for a success.
const RECOVERS_AFTER: Duration = Duration::from_secs(10);

/// What the manager and the kernel say about the parts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Parts {
    /// The manager says that some run, and all of those have processes.
    pub(crate) are_running: bool,
    /// One has failed, and its manager will start it again.
    pub(crate) has_restarting: bool,
    /// One has ended, and its manager leaves it so.
    pub(crate) has_stopped: bool,
    /// A part is being replaced, or is awaited until it is ready.
    pub(crate) is_changing: bool,
    /// The rest is from an earlier answer, since the manager has not given one while processes run.
    pub(crate) is_outdated: bool,
}

/// What the service's check has shown in this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckState {
    /// The service has no check.
    Absent,
    /// It has not passed yet.
    Pending,
    Passing,
    Failing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The service runs, perhaps without a part.
    Up,
    /// It does not serve now, and is awaited.
    Changing,
    /// It does not serve now, and may come back by itself.
    Down,
    /// Start the parts that have ended. The others may need longer to pass the check.
    StartStopped,
    Failed,
}

pub(crate) struct Liveness {
    /// How long a replacement of parts may take.
    changes_within: Duration,
    up_at: Duration,
    down_since: Option<Duration>,
    /// How long stopped parts wait for their next start.
    pause: Duration,
}

/// Names a part in a crash loop also while it runs between two crashes.
#[derive(Default)]
pub(crate) struct CrashLoop {
    /// The last failure, and when it was last seen.
    last: Option<(String, Duration)>,
}

impl CheckState {
    pub(crate) fn after(self, has_passed: bool) -> Self {
        match self {
            _ if has_passed => Self::Passing,
            Self::Passing => Self::Failing,
            other => other,
        }
    }
}

impl Parts {
    /// Whether the service runs, and no further part is awaited.
    pub(crate) fn are_settled(&self) -> bool {
        self.are_whole() || self.are_running && !self.is_changing
    }

    pub(crate) fn are_whole(&self) -> bool {
        self.are_running && !self.has_restarting && !self.has_stopped
    }
}

impl Liveness {
    pub(crate) fn new(now: Duration, changes_within: Duration) -> Self {
        Self {
            changes_within,
            up_at: now,
            down_since: None,
            pause: DOWN_FOR,
        }
    }

    /// `parts` is the answer to a question of the time `asked`, and may be as old as that.
    pub(crate) fn judge(
        &mut self,
        parts: Parts,
        check: CheckState,
        asked: Duration,
        now: Duration,
    ) -> Verdict {
        let may_change = parts.is_changing && now.saturating_sub(self.up_at) < self.changes_within;
        if !parts.are_whole() && may_change {
            self.down_since = None;
            return Verdict::Changing;
        }
        let is_left_to_policy =
            !Bug::FailsWithSidecar.is_planted() && (!parts.has_stopped || check == CheckState::Passing);
        if parts.are_whole() || parts.are_running && is_left_to_policy {
            (self.up_at, self.down_since) = (asked, None);
            return Verdict::Up;
        }
        let down_for = asked.saturating_sub(*self.down_since.get_or_insert(now));
        if parts.are_running && parts.has_stopped && check == CheckState::Pending {
            if down_for < self.pause {
                return Verdict::Down;
            }
            (self.down_since, self.pause) = (None, LONGEST_PAUSE.min(self.pause * 2));
            return Verdict::StartStopped;
        }
        match down_for
            >= if parts.is_outdated {
                UNANSWERED_FOR
            } else {
                DOWN_FOR
            } {
            true => Verdict::Failed,
            false => Verdict::Down,
        }
    }
}

impl CrashLoop {
    /// `failure` is that of a part which its manager is about to restart. Returns the one to name.
    pub(crate) fn after(&mut self, failure: Option<String>, now: Duration) -> Option<String> {
        let recent = self.last.take().filter(|(_, at)| now < *at + RECOVERS_AFTER);
        self.last = failure.map(|it| (it, now)).or(recent);
        self.last.clone().map(|(failure, _)| failure)
    }

    pub(crate) fn is_named(&self) -> bool {
        self.last.is_some()
    }
}

/// Whether an engine's list of containers must be brought up to date before a start. Docker goes on
/// listing a container as running if it could not store its end, and Compose then leaves it
/// stopped.
pub(crate) fn is_listed_wrongly(is_listed_as_running: bool, runs: bool) -> bool {
    is_listed_as_running && !runs && !Bug::TrustsEngineList.is_planted()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts on parts that stay as they are for a minute, each with the second of its start.
    fn verdicts(parts: Parts, check: CheckState) -> Vec<(u64, Verdict)> {
        let mut liveness = Liveness::new(Duration::ZERO, Duration::from_secs(10));
        let times = (0..60).map(Duration::from_secs);
        let mut all = Vec::from_iter(times.map(|at| (at.as_secs(), liveness.judge(parts, check, at, at))));
        all.dedup_by_key(|(_, verdict)| *verdict);
        all
    }

    const RUNNING: Parts = Parts {
        are_running: true,
        has_restarting: false,
        has_stopped: false,
        is_changing: false,
        is_outdated: false,
    };
    const FAILS: [(u64, Verdict); 2] = [(0, Verdict::Down), (3, Verdict::Failed)];

    #[test]
    fn a_part_that_its_engine_restarts_fails_the_service_only_if_no_other_runs() {
        let mut parts = Parts {
            has_restarting: true,
            ..RUNNING
        };
        for check in [CheckState::Absent, CheckState::Pending, CheckState::Passing] {
            assert_eq!(verdicts(parts, check), [(0, Verdict::Up)]);
        }
        parts.are_running = false;
        assert_eq!(verdicts(parts, CheckState::Absent), FAILS);
    }

    #[test]
    fn a_part_that_has_ended_matters_unless_the_check_passes() {
        let parts = Parts {
            has_stopped: true,
            ..RUNNING
        };
        assert_eq!(verdicts(parts, CheckState::Passing), [(0, Verdict::Up)]);
        assert_eq!(verdicts(parts, CheckState::Failing), FAILS);
        assert_eq!(verdicts(parts, CheckState::Absent), FAILS);
        let starts = verdicts(parts, CheckState::Pending)
            .into_iter()
            .filter(|it| it.1 != Verdict::Down);
        assert!(starts.eq([3, 10, 23, 48].map(|at| (at, Verdict::StartStopped))));
    }

    #[test]
    fn a_crash_loop_is_named_between_its_crashes() {
        let mut crashes = CrashLoop::default();
        let mut is_named = |has_failed: bool, at| {
            let failure = has_failed.then(|| "exit code 1".to_owned());
            crashes.after(failure, Duration::from_secs(at)).is_some()
        };
        assert!(!is_named(false, 0));
        assert!(is_named(true, 1) && is_named(false, 8) && is_named(true, 9) && is_named(false, 18));
        assert!(!is_named(false, 19));
    }

    #[test]
    fn a_replacement_is_awaited_for_a_limited_time() {
        let parts = Parts {
            is_changing: true,
            ..Parts::default()
        };
        let expected = [(0, Verdict::Changing), (10, Verdict::Down), (13, Verdict::Failed)];
        assert_eq!(verdicts(parts, CheckState::Failing), expected);
    }
}
