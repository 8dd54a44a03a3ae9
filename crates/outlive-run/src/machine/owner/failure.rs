//! What follows the end of a run, and above all a failure.

use std::time::Duration;

use outlive::status::Condition;

use super::leaving::Then;
use super::{Owner, Phase};
use crate::error::SupervisorError;
use crate::machine::host::{FailedHere, Host, Progress};
use crate::machine::restarts::{Failure, Next, Obstacles};
use crate::machine::run::Cause;
use crate::machine::{
    Aftermath, Doing, Effect, End, Note, Outcome, Peer, PeerState, StartError, Task, Topic, Transition,
};
use crate::notice::Notice;
use crate::program::ProgramError;
use crate::service::ServiceError;

/// How long a host waits for a manager to name the other hosts, while it has no program to start.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);
/// A program that does not find its files fails within this time.
const FAILS_AT_START: Duration = Duration::from_secs(5);

/// One failure of the program.
pub(in crate::machine) struct Failed {
    failure: Failure,
    ran_for: Duration,
    detail: Option<String>,
    /// Why it did not start.
    start: Option<StartError>,
    obstacles: Obstacles,
}

impl Failed {
    fn new(failure: Failure, ran_for: Duration, detail: Option<String>) -> Self {
        Self {
            failure,
            ran_for,
            detail,
            start: None,
            obstacles: Obstacles::default(),
        }
    }

    fn at_start(error: StartError) -> Self {
        let (failure, detail) = match &error {
            StartError::Command(error) => (Failure::NotStarted, error.to_string()),
            StartError::Lack(lack) => (Failure::NotStarted, lack.clone()),
            // It gets the quick restarts, since the manager may only refuse for a moment.
            StartError::Manager(how) => (Failure::Code(1), how.clone()),
        };
        Self {
            start: Some(error),
            ..Self::new(failure, Duration::ZERO, Some(detail))
        }
    }

    fn text(&self) -> String {
        match &self.detail {
            Some(detail) => format!("{}: {detail}", self.failure),
            None => self.failure.to_string(),
        }
    }
}

impl Owner {
    pub(super) fn judge(
        self,
        host: &mut Host,
        cause: Cause,
        ran_for: Duration,
        mut after: Aftermath,
    ) -> Transition {
        // A fence can also fail the start.
        let found = after.loss.take().map(Cause::Lost);
        let failed = match found.or(after.error.take().map(Cause::Error)).unwrap_or(cause) {
            // It may have lost them as it ended, and must not count as finished then.
            Cause::Itself(End::Exited { .. }) if after.has_lost_pages => {
                let how = "changes of a mapped or cached file could not be stored".to_owned();
                Failed::new(Failure::KILLED, Duration::ZERO, Some(how))
            }
            Cause::Itself(End::Exited { failure: None, .. }) if !host.is_service() => {
                return self.leave(host, Note::Finished, Then::Exit(Outcome::Finished));
            }
            Cause::Itself(End::Exited { failure, detail, .. }) => {
                detail.iter().for_each(|text| host.remark(text));
                Failed::new(failure.unwrap_or(Failure::Code(0)), ran_for, detail)
            }
            Cause::Itself(End::NotStarted(error)) => Failed::at_start(error),
            Cause::Hung { well_for, how } => Failed::new(Failure::KILLED, well_for, Some(how)),
            Cause::Error(SupervisorError::Program(ProgramError::Lost)) => {
                Failed::new(Failure::KILLED, ran_for, None)
            }
            Cause::Error(error @ (SupervisorError::Astray { .. } | SupervisorError::Service(_))) => {
                return self.leave(host, Note::HandedOver, Then::Fail(error));
            }
            Cause::Error(error) => return self.abandoned(host, Err(error)),
            Cause::Told(told) => return self.obey(host, told),
            Cause::Lost(loss) => return self.lose(host, loss),
        };
        self.fail(host, failed, &after)
    }

    fn fail(mut self, host: &mut Host, mut failed: Failed, after: &Aftermath) -> Transition {
        if let Some(StartError::Lack(how) | StartError::Manager(how)) = &failed.start {
            host.remark(how);
        }
        if after.may_undo_first_start {
            let error = ServiceError::Refused(format!(
                "the service has failed in the kept directory ({}): repair that, and start again with --adopt",
                failed.text()
            ));
            return self.leave(host, Note::HandedOver, Then::Fail(error.into()));
        }
        if matches!(failed.failure, Failure::Code(1..)) && failed.ran_for < FAILS_AT_START {
            host.effect(Effect::SayWorkdirHint);
        }
        failed.obstacles = Obstacles {
            port: after.taken_port,
            is_nearly_full: after.is_nearly_full,
        };
        if let Some(port) = after.taken_port {
            let obstacle = format!("another process has the program's port {port}");
            host.remark(&obstacle);
            failed.detail = Some(obstacle);
        }
        self.fail_restart(host, &format!("the program failed ({})", failed.text()));
        self.note_failure(failed.failure);
        match self.restarts.failed(failed.failure, failed.ran_for) {
            _ if self.is_on_trial => self.go_on(host, failed, Next::HandOver),
            // The first restarts do not depend on other hosts, so they wait for no manager.
            Some(pause) => self.go_on(host, failed, Next::Restart(pause)),
            None => {
                self.report_failure(host, &failed);
                self.to(Phase::Consulting(failed), Task::AskPeers(ANSWERS_WITHIN))
            }
        }
    }

    pub(super) fn consult(self, host: &mut Host, mut failed: Failed, peers: Option<Vec<Peer>>) -> Transition {
        let standbys = peers.iter().flatten().filter(|it| it.state == PeerState::Ready);
        let standbys = Vec::from_iter(standbys.copied());
        // Most likely the command is mistyped.
        if peers.is_some()
            && standbys.is_empty()
            && host.progress < Progress::Proven
            && let Some(StartError::Command(error)) =
                failed.start.take_if(|it| matches!(it, StartError::Command(_)))
        {
            return self.leave(host, Note::HandedOver, Then::Fail(error.into()));
        }
        let next = self
            .restarts
            .choose(failed.failure, failed.ran_for, failed.obstacles, &standbys);
        self.go_on(host, failed, next)
    }

    fn go_on(self, host: &mut Host, failed: Failed, next: Next) -> Transition {
        let failure = failed.failure;
        if let Some(StartError::Command(error)) = &failed.start {
            host.remark(error.to_string());
        }
        match next {
            Next::Restart(pause) => {
                self.report_failure(host, &failed);
                host.say(Notice::Restarting { failure, pause });
                let until = host.now + pause;
                self.to(Phase::Pausing { until }, Task::Watch(Duration::ZERO))
            }
            Next::HandOver => self.hand_over_failed(host, &failed),
            Next::Stop => {
                let error = SupervisorError::Fails { failure };
                self.leave(host, Note::FailedEverywhere(failure), Then::Fail(error))
            }
        }
    }

    fn report_failure(&self, host: &mut Host, failed: &Failed) {
        let (generation, text) = (self.generation, failed.text());
        let why = format!("the program failed ({text}), and starts again");
        host.effect(Effect::Report(Doing::Unready { generation, why }));
        // Without it, the status would be `ok` for a moment after each start.
        if host.is_service() && self.restarts.is_repeating() {
            let warning = format!("the program keeps failing ({text}), and is started again without end");
            host.effect(Effect::Show(Topic::Failing, Some(warning)));
        }
    }

    fn hand_over_failed(self, host: &mut Host, failed: &Failed) -> Transition {
        let (generation, failure, port) = (self.generation, failed.failure, failed.obstacles.port);
        host.say(Notice::HandingOver { failure });
        // A standby reports its lack by itself, and only while that lasts.
        if matches!(failed.start, Some(StartError::Lack(_))) {
            return self.leave(host, Note::HandedOver, Then::StandBy);
        }
        let advice = match port {
            Some(_) => "end that process",
            None => "fix that, and start `outlive run` here again",
        };
        let (words, text) = (Condition::ProgramFailed.words(), failed.text());
        let warning = format!("{words} ({text}), and may again after a takeover: {advice}");
        host.effect(Effect::Show(Topic::FailedHere, Some(warning)));
        host.failed = Some(FailedHere {
            generation,
            failure,
            port,
        });
        // Neither a trial nor a taken port shows that the program is broken.
        let note = match self.is_on_trial || port.is_some() {
            true => Note::HandedOver,
            false => Note::Failed(failure),
        };
        self.leave(host, note, Then::StandBy)
    }
}
