//! The owner: it runs the program, again if that fails, for as long as it has the directory.
//!
//! ```text
//! awaiting the lease ◄─► engaging        the hook for takeovers
//!    ▲      │
//!    │      ▼
//!    │   starting ──► running ──► ending ───────────────► leaving
//!    │                              │ failed                 ▲
//!    │                              ▼                        │ another host may do better
//!    └────────── pausing ◄──── consulting ───────────────────┘
//! ```
//!
//! An order to stop and the loss of the region lead to `leaving` from each phase that waits.

mod failure;
mod leaving;

use std::time::Duration;

use outlive::membership::Restarted;
use outlive::status::Condition;

use self::failure::Failed;
use self::leaving::Then;
use super::bugs::Bug;
use super::host::{Hook, Host, Progress};
use super::restarts::{Failure, Restarts};
use super::run::{Cause, Run, Told};
use super::{
    Cleanup, Clients, Effect, End, Event, HookEnd, Kind, Note, Observation, Peer, PeerState, Role, Task,
    Tenure, Topic, Transition, unexpected,
};
use crate::error::SupervisorError;

/// Longest delay until a fence or an order is noticed.
pub(super) const WATCH_EVERY: Duration = Duration::from_millis(50);
/// The same while the first lease is awaited, which takes one round trip.
const LEASE_POLL: Duration = Duration::from_millis(1);
/// After a failed hook the program starts after this time, whether or not a manager has answered.
const RELIEF_WITHIN: Duration = Duration::from_millis(250);
/// Interval at which a host whose hook has failed asks for another one, until it knows.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// What holds from one run of the program to the next.
pub(super) struct Owner {
    pub(super) generation: u64,
    /// When the lease of the last owner ends.
    serves_from: Duration,
    /// What the host said that handed the directory over.
    note: Option<Note>,
    /// The last owner did the same work as this host.
    is_alike: bool,
    /// A switchover has brought the program here, and it has not served for a moment yet. Any
    /// failure gives it back.
    pub(super) is_on_trial: bool,
    /// When to ask again for a host whose hook may work, since that of this one has failed.
    seeks_relief_at: Option<Duration>,
    restarts: Restarts,
    /// The program has failed here as it did on the last owner, and has not served since.
    shares_failure: bool,
    /// The answer to an order to restart, which is due when the program serves again.
    pub(super) restart: Option<Restarted>,
}

pub(super) enum Phase {
    /// The last owner's lease must end, and this one's must begin.
    AwaitingLease,
    /// The hook for takeovers runs, or has failed and a host with a better one is sought.
    Engaging,
    Starting,
    Running(Run),
    /// The run is over, and its processes are being removed.
    Ending {
        cause: Cause,
        ran_for: Duration,
    },
    /// The program has failed, and the other hosts decide what follows.
    Consulting(Failed),
    Pausing {
        until: Duration,
    },
    Leaving(Note, Then),
    /// The region has ended this owner.
    Abandoning,
}

impl Owner {
    pub(super) fn begin(host: &mut Host, tenure: Tenure) -> Transition {
        let is_proven = tenure.is_takeover || tenure.is_known && host.is_service();
        host.reach(if is_proven {
            Progress::Proven
        } else {
            Progress::Joined
        });
        host.unread_from = Some(tenure.generation + 1);
        let elsewhere = match tenure.note {
            Some(Note::Failed(failure) | Note::FailedEverywhere(failure)) => Some(failure),
            _ => None,
        };
        let earlier = host.failed.take().map(|it| it.failure);
        host.effect(Effect::Show(Topic::FailedHere, None));
        let owner = Self {
            generation: tenure.generation,
            serves_from: match Bug::IgnoresLease.is_planted() {
                true => tenure.fenced_at,
                false => tenure.fenced_at + tenure.predecessor.lease_left(),
            },
            note: tenure.note,
            is_alike: tenure.is_alike,
            is_on_trial: tenure.note == Some(Note::SwitchedOver) && !tenure.was_last_owner,
            seeks_relief_at: None,
            restarts: Restarts::new(host.is_service() && !Bug::GivesServiceUp.is_planted(), elsewhere),
            shares_failure: elsewhere.is_some() && earlier == elsewhere,
            restart: None,
        };
        owner.start_again(host)
    }

    pub(super) fn handle(self, host: &mut Host, phase: Phase, event: Event) -> Transition {
        match (phase, event) {
            (Phase::Running(run), event) => self.watch(host, run, event),
            (Phase::Leaving(note, then), Event::Done) => self.left(host, note, then, Ok(())),
            (Phase::Leaving(note, then), Event::Failed(error)) => self.left(host, note, then, Err(error)),
            (Phase::Abandoning, Event::Done) => self.abandoned(host, Ok(())),
            (Phase::Starting, Event::Failed(error)) => self.end(host, Cause::Error(error), Duration::ZERO),
            (_, Event::Failed(error)) => self.abandoned(host, Err(error)),
            (Phase::AwaitingLease, Event::Observed(seen)) => self.await_lease(host, seen),
            (Phase::Engaging, Event::Hook(end)) => self.engaged(host, end),
            (Phase::Engaging, Event::Peers(peers)) => self.seek_relief(host, peers),
            (Phase::Starting, Event::Started) => {
                host.reach(Progress::Started);
                self.to(Phase::Running(Run::new(host)), Task::Watch(Duration::ZERO))
            }
            (Phase::Starting, Event::NotStarted(error)) => {
                self.end(host, Cause::Itself(End::NotStarted(error)), Duration::ZERO)
            }
            (Phase::Ending { cause, ran_for }, Event::Ended(after)) => {
                self.judge(host, cause, ran_for, after)
            }
            (Phase::Consulting(failed), Event::Peers(peers)) => self.consult(host, failed, peers),
            (Phase::Pausing { until }, Event::Observed(seen)) => self.pause(host, until, seen),
            (_, event) => unexpected(&event),
        }
    }

    fn to(self, phase: Phase, task: Task) -> Transition {
        (Role::Owner(self, Box::new(phase)), task)
    }

    fn start_again(self, host: &mut Host) -> Transition {
        if host.config.kind == Kind::PipedJob && host.progress == Progress::Started {
            return self.leave(host, Note::HandedOver, Then::Fail(SupervisorError::InputRead));
        }
        self.to(Phase::AwaitingLease, Task::Watch(Duration::ZERO))
    }

    fn await_lease(self, host: &mut Host, seen: Observation) -> Transition {
        if let Some(loss) = seen.loss {
            return self.lose(host, loss);
        }
        if let Some(stop) = host.orders.stop {
            return self.obey(host, Told::Stop(stop));
        }
        if !(self.serves_from..seen.leased_until).contains(&host.now) {
            release_after_lease(host, seen.leased_until);
            return self.to(Phase::AwaitingLease, Task::Watch(LEASE_POLL));
        }
        host.effect(Effect::NoteLeasesOver);
        match host.hook {
            Hook::Engaged => self.to(Phase::Starting, Task::Start),
            Hook::Unknown | Hook::Released => self.to(Phase::Engaging, Task::Engage),
        }
    }

    fn engaged(mut self, host: &mut Host, end: HookEnd) -> Transition {
        // The program has come back, so no other host does better. It runs all the same.
        let is_last_resort = matches!(self.note, Some(Note::HookFailed | Note::SwitchedOver))
            && !self.is_on_trial
            && host.has_hook_failed;
        let has_failed = matches!(end, HookEnd::Failed(_));
        note_hook(host, end);
        if !has_failed || is_last_resort || host.orders.stop.is_some() {
            return self.to(Phase::AwaitingLease, Task::Watch(Duration::ZERO));
        }
        if self.is_on_trial {
            return self.leave(host, Note::HookFailed, Then::StandBy);
        }
        self.seeks_relief_at = Some(host.now + ASK_EVERY);
        self.to(Phase::Engaging, Task::AskPeers(RELIEF_WITHIN))
    }

    fn seek_relief(mut self, host: &mut Host, peers: Option<Vec<Peer>>) -> Transition {
        match self.finds_relief(peers) && host.orders.stop.is_none() {
            true => self.leave(host, Note::HookFailed, Then::StandBy),
            false => self.to(Phase::AwaitingLease, Task::Watch(Duration::ZERO)),
        }
    }

    /// Whether it is time to ask the manager for a host with a better hook.
    pub(super) fn asks_for_relief(&mut self, now: Duration) -> bool {
        let due = self.seeks_relief_at.as_mut().filter(|at| **at <= now);
        due.map(|at| *at = now + ASK_EVERY).is_some()
    }

    /// Whether a host that has not failed can take the program. The search goes on while the
    /// manager is silent, or such a host is still starting.
    pub(super) fn finds_relief(&mut self, peers: Option<Vec<Peer>>) -> bool {
        let Some(mut peers) = peers else { return false };
        peers.retain(|it| !it.has_hook_failed && !it.has_program_failed);
        if peers.iter().all(|it| it.state != PeerState::Starting) {
            self.seeks_relief_at = None;
        }
        peers.iter().any(|it| it.state == PeerState::Ready)
    }

    fn watch(mut self, host: &mut Host, mut run: Run, event: Event) -> Transition {
        match run.handle(host, &mut self, event) {
            Ok(task) => self.to(Phase::Running(run), task),
            Err(cause) => {
                let ran_for = run.finish(host);
                self.end(host, cause, ran_for)
            }
        }
    }

    /// The program has served for a moment.
    pub(super) fn arrive(&mut self, host: &mut Host) {
        self.is_on_trial = false;
        if let Some(answer) = self.restart.take() {
            host.effect(Effect::Acknowledge(answer));
        }
    }

    /// The program has served for so long that it has not failed at its start.
    pub(super) fn recover(&mut self, host: &mut Host) {
        host.effect(Effect::Show(Topic::Failing, None));
        if std::mem::take(&mut self.shares_failure) {
            host.effect(Effect::NoteRecovery);
        }
    }

    fn end(self, host: &mut Host, cause: Cause, ran_for: Duration) -> Transition {
        host.effect(Effect::Admit(Clients::Wait));
        let cleanup = match &cause {
            Cause::Itself(_) | Cause::Hung { .. } => Cleanup::Failure,
            Cause::Told(Told::Restart) => Cleanup::Restart,
            Cause::Told(_) => Cleanup::Stop,
            Cause::Error(_) | Cause::Lost(_) => Cleanup::Abort,
        };
        self.to(Phase::Ending { cause, ran_for }, Task::EndRun(cleanup))
    }

    /// Waits between two starts. An order to restart ends the pause.
    fn pause(mut self, host: &mut Host, until: Duration, seen: Observation) -> Transition {
        if let Some(loss) = seen.loss {
            return self.lose(host, loss);
        }
        if let Some(told) = Told::to_leave(&host.orders) {
            return self.obey(host, told);
        }
        release_after_lease(host, seen.leased_until);
        match host.take_restart() {
            Some(order) if order.signal.is_some() => {
                host.acknowledge(order.id, "the program has failed, and does not run now");
            }
            Some(order) if self.accept_restart(host, order.id) => return self.obey(host, Told::Restart),
            _ => {}
        }
        match until.checked_sub(host.now).filter(|left| !left.is_zero()) {
            Some(left) => self.to(Phase::Pausing { until }, Task::Watch(left.min(WATCH_EVERY))),
            None => self.start_again(host),
        }
    }

    /// Returns false if the order is refused.
    pub(super) fn accept_restart(&mut self, host: &mut Host, id: u64) -> bool {
        if host.config.kind == Kind::PipedJob {
            host.acknowledge(
                id,
                "its input is a pipe, so a second start would get only the rest",
            );
            return false;
        }
        let failure = String::new();
        self.restart = Some(Restarted { id, failure });
        true
    }

    /// Answers an order to restart with a failure, if one is under way.
    fn fail_restart(&mut self, host: &mut Host, failure: &str) {
        if let Some(answer) = self.restart.take() {
            host.acknowledge(answer.id, failure);
        }
    }

    fn note_failure(&mut self, failure: Failure) {
        self.shares_failure |= self.restarts.elsewhere() == Some(failure);
    }
}

/// Another host may serve once the lease has ended, and clients belong there.
fn release_after_lease(host: &mut Host, leased_until: Duration) {
    if host.hook == Hook::Engaged && leased_until <= host.now {
        host.release();
    }
}

/// Takes in how the hook for takeovers has ended. One that was cut short is undone.
pub(super) fn note_hook(host: &mut Host, end: HookEnd) {
    host.hook = Hook::Engaged;
    let warning = match end {
        HookEnd::CutShort => return host.release(),
        HookEnd::Done => None,
        HookEnd::Failed(how) => Some(format!(
            "{} ({how}), so clients may not find the program on this host: repair the command, and start this host again",
            Condition::HookFailed.words()
        )),
    };
    host.has_hook_failed = warning.is_some();
    host.effect(Effect::Warn(Topic::ReleaseHook, None));
    host.effect(Effect::Warn(Topic::TakeoverHook, warning));
}
