//! What a host remembers through all its roles, and the steps that they share.

use std::time::Duration;

use outlive::membership::{Restart, Restarted};

use super::joining::Joining;
use super::restarts::Failure;
use super::{Config, Doing, Effect, Kind, Orders, Outcome, Role, Task, Transition, retry};
use crate::error::SupervisorError;
use crate::notice::Notice;

pub(super) struct Host {
    pub(super) config: Config,
    /// The time of the event that is being handled.
    pub(super) now: Duration,
    pub(super) orders: Orders,
    pub(super) effects: Vec<Effect>,
    pub(super) progress: Progress,
    /// When this host started, the region's program had neither finished nor been stopped.
    pub(super) was_expected: bool,
    /// The first generation whose note counts. An operator who starts this host after a stop wants
    /// the program to run again.
    pub(super) notes_from: u64,
    /// The first generation that may have left a note which this host has not read.
    pub(super) unread_from: Option<u64>,
    pub(super) hook: Hook,
    /// The hook for takeovers failed when it last ran.
    pub(super) has_hook_failed: bool,
    /// This host has given the region up, and lets another one have it until then.
    pub(super) yields_until: Duration,
    pub(super) failed: Option<FailedHere>,
    /// Errors since the directory was last equal to the region.
    retries: u32,
    /// The id of the last order to restart that was taken.
    last_restart: Option<u64>,
}

/// How far this process has ever come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    New,
    /// It has found the region, and reports to the manager.
    Found,
    /// The directory has been equal to the region.
    Joined,
    /// The command is not mistyped, since some host has run it.
    Proven,
    /// It has started the program.
    Started,
}

/// Which of the two hooks has run last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    /// None has in this process, but an earlier one may have been killed while it served.
    Unknown,
    Engaged,
    Released,
}

/// This host has handed the program over because it failed here.
#[derive(Clone, Copy, Debug)]
pub(super) struct FailedHere {
    pub(super) generation: u64,
    pub(super) failure: Failure,
    /// The port that another process had.
    pub(super) port: Option<u16>,
}

impl Host {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            now: Duration::ZERO,
            orders: Orders::default(),
            effects: Vec::new(),
            progress: Progress::New,
            was_expected: false,
            notes_from: u64::MAX,
            unread_from: None,
            hook: Hook::Unknown,
            has_hook_failed: false,
            yields_until: Duration::ZERO,
            failed: None,
            retries: 0,
            last_restart: None,
        }
    }

    pub(super) fn is_service(&self) -> bool {
        self.config.kind == Kind::Service
    }

    pub(super) fn has_joined(&self) -> bool {
        self.progress >= Progress::Joined
    }

    /// Whether another host may still take the region over first.
    pub(super) fn yields(&self) -> bool {
        self.now < self.yields_until
    }

    /// The directory is equal to the region.
    pub(super) fn reach(&mut self, progress: Progress) {
        self.progress = self.progress.max(progress);
        self.retries = 0;
    }

    pub(super) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn say(&mut self, notice: Notice) {
        self.effect(Effect::Say(Box::new(notice)));
    }

    pub(super) fn remark(&mut self, text: impl Into<String>) {
        self.say(Notice::Warning { text: text.into() });
    }

    /// Reports why this host neither follows nor serves.
    pub(super) fn report_starting(&mut self, why: impl Into<String>) {
        self.effect(Effect::Report(Doing::Starting { why: why.into() }));
    }

    /// Runs the hook for releases, unless it was the last one.
    pub(super) fn release(&mut self) {
        match std::mem::replace(&mut self.hook, Hook::Released) {
            Hook::Released => {}
            last => self.effect(Effect::Release {
                may_be_needless: last == Hook::Unknown,
            }),
        }
    }

    /// An order to restart, unless it is a repetition. The caller must acknowledge it in the end.
    pub(super) fn take_restart(&mut self) -> Option<Restart> {
        let order = self.orders.restart.take()?;
        (self.last_restart.replace(order.id) != Some(order.id)).then_some(order)
    }

    /// An empty failure is none.
    pub(super) fn acknowledge(&mut self, id: u64, failure: impl Into<String>) {
        let failure = failure.into();
        self.effect(Effect::Acknowledge(Restarted { id, failure }));
    }

    /// Begins to find out which role this host has.
    pub(super) fn join(&mut self) -> Transition {
        Joining::default().begin(self)
    }

    /// Joins again after a pause, if that can help.
    pub(super) fn after_error(&mut self, error: SupervisorError) -> Transition {
        match retry::pause_after(&error, self.retries) {
            Some(pause) => self.retry(&error, pause),
            None => {
                let has_joined = self.has_joined();
                (
                    Role::Joining(Joining::default()),
                    Task::Recover { error, has_joined },
                )
            }
        }
    }

    pub(super) fn retry(&mut self, error: &SupervisorError, pause: Duration) -> Transition {
        self.retries = self.retries.saturating_add(1);
        self.effect(Effect::SayRetrying(retry::problem(error)));
        if self.progress >= Progress::Found {
            self.report_starting(retry::problem(error));
        }
        (Role::Joining(Joining::default()), Task::Pause(pause))
    }
}

pub(super) fn exit(outcome: Result<Outcome, SupervisorError>) -> Transition {
    (Role::Ended, Task::Exit(outcome))
}
