//! One run of the program: its lease, its checks, its readiness and its end.

use std::time::Duration;

use super::bugs::Bug;
use super::health::Health;
use super::host::{Hook, Host};
use super::owner::{Owner, WATCH_EVERY, note_hook};
use super::restarts::{Failure, STARTED_AFTER};
use super::{
    Clients, Doing, Effect, End, Event, Loss, Observation, Orders, RunView, Stop, Task, Topic, unexpected,
};
use crate::error::SupervisorError;
use crate::notice::Notice;

/// If a program is not ready after this time, the log says why.
const SLOW_START: Duration = Duration::from_secs(10);
/// A program that has served for so long after a switchover has arrived. The manager waits a little
/// longer before it answers the operator.
const ARRIVES_AFTER: Duration = Duration::from_secs(2);

/// What has ended a run, or prevented it.
pub(super) enum Cause {
    Itself(End),
    /// It is killed, since it does not pass its check.
    Hung {
        well_for: Duration,
        how: String,
    },
    Told(Told),
    Lost(Loss),
    Error(SupervisorError),
}

/// An order that ends a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Stop(Stop),
    HandOver,
    Restart,
}

impl Told {
    /// The order to give the directory up, if there is one.
    pub(super) fn to_leave(orders: &Orders) -> Option<Self> {
        orders
            .stop
            .map(Self::Stop)
            .or(orders.hands_over.then_some(Self::HandOver))
    }
}

pub(super) struct Run {
    began: Duration,
    health: Option<Health>,
    readiness: Readiness,
    /// When to say why it is not ready, unless that has been said.
    explain_at: Option<Duration>,
    /// Its lease has ended.
    is_frozen: bool,
    /// The end of the lease that it was told last.
    told_lease: Option<Duration>,
    /// The id of an order to signal it that has no answer yet.
    signal: Option<u64>,
    ending: Option<Ending>,
}

#[derive(PartialEq, Eq)]
enum Readiness {
    /// The program does not serve, for this reason.
    Unready(String),
    Ready {
        since: Duration,
    },
    /// It has served for [`ARRIVES_AFTER`].
    Arrived {
        since: Duration,
    },
    /// It has served for [`STARTED_AFTER`].
    Established,
}

/// The program was asked to end.
struct Ending {
    told: Told,
    deadline: Duration,
    /// The stop signal has gone to the children of the program's processes, too.
    has_signalled_all: bool,
}

impl Run {
    pub(super) fn new(host: &Host) -> Self {
        let health = Health::new(host.now, host.config.ready_within);
        Self {
            began: host.now,
            health: host.config.has_check.then_some(health),
            readiness: Readiness::Unready(String::new()),
            explain_at: Some(host.now + SLOW_START),
            is_frozen: false,
            told_lease: None,
            signal: None,
            ending: None,
        }
    }

    /// Returns the next task, or what ends the run.
    pub(super) fn handle(&mut self, host: &mut Host, owner: &mut Owner, event: Event) -> Result<Task, Cause> {
        match event {
            Event::Observed(seen) => return self.observe(host, owner, seen),
            Event::Failed(error) => return Err(Cause::Error(error)),
            Event::Hook(end) => note_hook(host, end),
            Event::Peers(peers) if owner.finds_relief(peers.clone()) => self.ask_to_end(host, Told::HandOver),
            Event::Peers(_) => {}
            Event::Signalled(true) => {
                let time = host.config.stop_within;
                host.remark(format!(
                    "the program did not end within {time:?}, so its children get the stop signal, and the same time"
                ));
                self.ending
                    .iter_mut()
                    .for_each(|it| it.deadline = host.now.saturating_add(time));
            }
            Event::Signalled(false) => {}
            event => unexpected(&event),
        }
        Ok(Task::Watch(Duration::ZERO))
    }

    /// Returns for how long it has run.
    pub(super) fn finish(self, host: &mut Host) -> Duration {
        if let Some(id) = self.signal {
            host.acknowledge(id, "the program has ended meanwhile");
        }
        host.now.saturating_sub(self.began)
    }

    fn observe(&mut self, host: &mut Host, owner: &mut Owner, mut seen: Observation) -> Result<Task, Cause> {
        if let Some(result) = seen.run.signalled.take()
            && let Some(id) = self.signal.take()
        {
            host.acknowledge(id, result.err().unwrap_or_default());
        }
        if let Some(loss) = seen.loss.take() {
            return Err(Cause::Lost(loss));
        }
        if let Some(end) = seen.run.end.take() {
            return Err(self.ended(host, owner, end));
        }
        let has_lease = host.now < seen.leased_until;
        // A program that is to end must run for that, with or without its address.
        if self.is_frozen && has_lease && host.hook != Hook::Engaged && host.orders.stop.is_none() {
            return Ok(Task::Engage);
        }
        self.renew_lease(host, &seen);
        if self.ending.is_none() {
            self.judge_checks(host, owner, &mut seen)?;
            self.judge_readiness(host, owner, &seen.run)?;
        }
        if !self.is_frozen && self.ending.is_none() {
            let is_ready = !matches!(self.readiness, Readiness::Unready(_));
            host.effect(Effect::Admit(if is_ready {
                Clients::All
            } else {
                Clients::Family
            }));
        }
        let task = self.follow_orders(host, owner, &seen.run)?;
        self.report(host, owner, &seen.run);
        Ok(task)
    }

    /// A service manager signals the program and its supervisor together, so an order explains an
    /// end that comes with it.
    fn ended(&self, host: &mut Host, owner: &mut Owner, end: End) -> Cause {
        let ending = self.ending.as_ref().map(|it| it.told);
        let Some(told) = Told::to_leave(&host.orders)
            .filter(|it| ending.is_none() || *it != Told::HandOver)
            .or(ending)
        else {
            return Cause::Itself(end);
        };
        if let End::Exited {
            failure: Some(Failure::Code(code @ 1..128)),
            ..
        } = end
        {
            host.remark(format!(
                "the program has exited with {code} when it was stopped, so it may not have saved everything"
            ));
        }
        if let End::Exited {
            killed: Some(part), ..
        } = end
        {
            note_kill(
                host,
                owner,
                &format!("{part} did not end in time, and its manager has killed it"),
            );
        }
        Cause::Told(told)
    }

    /// When the lease has ended, another host may run the program, and clients belong there.
    fn renew_lease(&mut self, host: &mut Host, seen: &Observation) {
        let is_over = seen.leased_until <= host.now;
        let until = match !is_over && seen.is_connected {
            true => seen.leased_until,
            false => Duration::ZERO,
        };
        if self.told_lease.replace(until) != Some(until) {
            host.effect(Effect::Lease(until));
        }
        match (std::mem::replace(&mut self.is_frozen, is_over), is_over) {
            (false, true) => {
                host.effect(Effect::Admit(Clients::Refused));
                let problem = "the program is frozen, and waits for the unit".to_owned();
                host.effect(Effect::Show(Topic::Frozen, Some(problem.clone())));
                host.say(Notice::Retrying { problem });
            }
            (true, false) => {
                host.effect(Effect::Show(Topic::Frozen, None));
                host.say(Notice::Resumed);
            }
            _ => {}
        }
        if is_over {
            host.release();
        }
    }

    fn judge_checks(&mut self, host: &mut Host, owner: &Owner, seen: &mut Observation) -> Result<(), Cause> {
        let Some(health) = &mut self.health else {
            return Ok(());
        };
        if seen.run.has_new_part {
            *health = Health::new(host.now, host.config.ready_within);
        }
        // Until then, only something that the manager is about to stop could pass.
        if seen.run.starting.is_some() && !Bug::LimitsCopy.is_planted() {
            health.excuse(host.now);
            return Ok(());
        }
        if self.told_lease == Some(Duration::ZERO) || seen.is_unit_slow {
            health.excuse(host.now);
        } else if seen.is_paused && !owner.is_on_trial || seen.run.is_inspecting {
            health.spare(host.now);
        }
        for (began, result) in seen.run.checks.drain(..) {
            health.note(began, result);
        }
        let failure = health
            .failure()
            .map(|how| format!("the program fails its check: {how}"));
        if health.hangs(host.now) {
            let (well_for, how) = (health.well_for(), failure.unwrap_or_default());
            host.remark(format!("{how}; it is killed"));
            return Err(Cause::Hung { well_for, how });
        }
        host.effect(Effect::Warn(Topic::Check, failure.filter(|_| health.fails())));
        Ok(())
    }

    fn judge_readiness(&mut self, host: &mut Host, owner: &mut Owner, run: &RunView) -> Result<(), Cause> {
        // A switchover goes back at once from a host on which another process has the files.
        if let Some(how) = run.writer.clone().filter(|_| owner.is_on_trial) {
            host.remark(&how);
            let well_for = Duration::ZERO;
            return Err(Cause::Hung { well_for, how });
        }
        let (now, is_awaited) = (host.now, self.health.is_some() || host.config.is_managed);
        let unchecked = self.health.as_ref().filter(|it| !it.is_ready());
        let obstacle = (run.writer.as_deref().or(run.starting))
            .or(unchecked.map(|it| it.failure().unwrap_or("it is being checked")))
            .or((is_awaited && run.is_searching).then_some("it is being checked"));
        match (obstacle, &self.readiness) {
            (Some(reason), _) => {
                if self.explain_at.take_if(|at| *at <= now).is_some() {
                    let reason = reason.to_owned();
                    host.say(Notice::NotReady { reason });
                }
                self.readiness = Readiness::Unready(reason.to_owned());
            }
            (None, Readiness::Unready(_)) => {
                if is_awaited {
                    host.say(Notice::Ready);
                }
                self.readiness = Readiness::Ready { since: now };
            }
            (None, &Readiness::Ready { since }) if now >= since + ARRIVES_AFTER => {
                owner.arrive(host);
                self.readiness = Readiness::Arrived { since };
            }
            (None, &Readiness::Arrived { since }) if now >= since + STARTED_AFTER => {
                owner.recover(host);
                self.readiness = Readiness::Established;
            }
            (None, _) => {}
        }
        // The region may have been full, or the disk slow, when the program arrived.
        if matches!(self.readiness, Readiness::Arrived { .. } | Readiness::Established) {
            host.effect(Effect::NoteArrival);
        }
        Ok(())
    }

    fn follow_orders(&mut self, host: &mut Host, owner: &mut Owner, run: &RunView) -> Result<Task, Cause> {
        let told = Told::to_leave(&host.orders).or(run.has_runaway.then_some(Told::Stop(Stop::Here)));
        let Some(ending) = &mut self.ending else {
            if let Some(told) = told.or_else(|| self.take_restart(host, owner, run)) {
                self.ask_to_end(host, told);
            } else if owner.asks_for_relief(host.now) {
                return Ok(Task::AskPeers(Duration::ZERO));
            }
            return Ok(Task::Watch(WATCH_EVERY));
        };
        if let Some(stop @ Told::Stop(_)) = told {
            ending.told = stop;
        }
        if host.now < ending.deadline {
            return Ok(Task::Watch(WATCH_EVERY));
        }
        // A start script with a trap waits for its server, which has not heard of the stop yet.
        if !self.is_frozen && !std::mem::replace(&mut ending.has_signalled_all, true) {
            return Ok(Task::SignalAll);
        }
        let time = host.config.stop_within;
        note_kill(
            host,
            owner,
            &format!("the program did not end within {time:?}, and is killed"),
        );
        Err(Cause::Told(ending.told))
    }

    /// Sends the signal that an order names, or else returns the order to end.
    fn take_restart(&mut self, host: &mut Host, owner: &mut Owner, run: &RunView) -> Option<Told> {
        let order = host.take_restart()?;
        match (order.signal, run.starting) {
            (None, _) => return owner.accept_restart(host, order.id).then_some(Told::Restart),
            (Some(_), Some(starting)) => {
                host.acknowledge(order.id, format!("it does not run yet: {starting}"))
            }
            (Some(signal), None) => {
                self.signal = Some(order.id);
                host.effect(Effect::Signal(signal));
            }
        }
        None
    }

    fn ask_to_end(&mut self, host: &mut Host, told: Told) {
        host.effect(Effect::Admit(Clients::Wait));
        host.effect(Effect::AskToEnd);
        self.ending = Some(Ending {
            told,
            deadline: host.now.saturating_add(host.config.stop_within),
            has_signalled_all: false,
        });
    }

    fn report(&self, host: &mut Host, owner: &Owner, run: &RunView) {
        let (generation, config) = (owner.generation, &host.config);
        let doing = match (&self.ending, &self.readiness) {
            (Some(Ending { told, .. }), _) => {
                let why = format!(
                    "it ends the program, which may take {:?} (--stop-within)",
                    config.stop_within
                );
                match told {
                    Told::Restart => Doing::Unready { generation, why },
                    Told::Stop(_) | Told::HandOver => Doing::Starting { why },
                }
            }
            (None, Readiness::Unready(reason)) => {
                let mut why = format!("the program is not ready yet: {reason}");
                if run.has_waiting_clients {
                    why += "; until then --listen admits only the processes that `run` has started, and clients that have waited for 30 s";
                }
                if owner.is_on_trial {
                    let limit = config.ready_within;
                    why += &format!(
                        "; it goes back after {limit:?} (--ready-within), or with another switchover"
                    );
                }
                Doing::Unready { generation, why }
            }
            (None, _) => Doing::Running { generation },
        };
        host.effect(Effect::Report(doing));
    }
}

/// A process had to be killed, although the program was to end in good order.
fn note_kill(host: &mut Host, owner: &mut Owner, what: &str) {
    host.remark(what);
    host.effect(Effect::ReportKilled);
    if let Some(answer) = &mut owner.restart {
        answer.failure = format!("it runs again, but has lost what it had only in memory: {what}");
    }
}
