//! Reports to the manager, so that `status` shows the program like a pair, and `switchover`,
//! `pause` and `stop` reach it.

use std::mem::discriminant;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outlive::{
    Certificate, MemberNotes, MemberOrders, MemberReport, MemberState, Role, Session, TakeoverView,
};
use outlive_directory::{Instructions, OwnedStatus, lock};

use super::disk::Disk;
use super::notice::{Topic, Warnings};
use super::orders::{Orders, Told};
use super::threads::spawn;
use super::{Observer, Order, RunOptions, SupervisorError};

/// Interval of the reports. It bounds how long a switchover waits to begin.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// How long an ending supervisor waits for its last report.
const LAST_REPORT: Duration = Duration::from_millis(500);
/// How long a starting one waits for the answer to its first.
const FIRST_ANSWER: Duration = Duration::from_secs(2);
/// A standby that has not followed for so long may have been cut off, and have missed a pause.
const CUT_OFF: Duration = Duration::from_secs(2);
/// How long it then waits for the manager, whose connection recovers apart from the unit's.
const ANSWER_AFTER_CUT: Duration = Duration::from_secs(5);

/// What this host does.
#[derive(Clone, Debug)]
pub(super) enum Doing {
    /// It neither follows nor runs the program.
    Starting {
        why: String,
    },
    /// It owns the directory, and can hand it over, but the program does not serve.
    Unready {
        generation: u64,
        why: String,
    },
    Following {
        generation: u64,
        sequence: u64,
    },
    Running {
        generation: u64,
        status: OwnedStatus,
    },
}

#[derive(Default)]
pub(super) struct State {
    /// `None` until there is a region to report about.
    pub(super) doing: Option<Doing>,
    /// When this host last read the region and applied the result, as a standby.
    pub(super) followed: Option<Instant>,
    /// When it came back from being cut off, unless the manager has answered since.
    returned: Option<Instant>,
    pub(super) warnings: Warnings,
    /// The manager's last answer.
    orders: Option<MemberOrders>,
    /// The manager has refused the last report that reached it, in these words.
    refusal: Option<String>,
    takeover: Option<TakeoverView>,
    /// Why it ended; set once it leaves.
    left: Option<String>,
}

impl State {
    /// Sets or ends a warning. Returns whether that is a change.
    pub(super) fn warn(&mut self, topic: Topic, warning: Option<String>) -> bool {
        let before = match warning.clone() {
            Some(warning) => self.warnings.insert(topic, warning),
            None => self.warnings.remove(&topic),
        };
        before != warning
    }

    fn follow(&mut self, now: Instant) {
        if self
            .followed
            .replace(now)
            .is_some_and(|before| now >= before + CUT_OFF)
        {
            self.returned = Some(now);
        }
    }

    /// Whether the orders may be older than a cut, and an answer is still worth waiting for.
    fn awaits_answer(&self, now: Instant) -> bool {
        self.returned.is_some_and(|at| now < at + ANSWER_AFTER_CUT)
    }
}

/// The thread that reports.
pub(super) struct Reporter {
    state: Arc<Mutex<State>>,
    answered: Arc<Condvar>,
    /// Has the thread report immediately. Dropped to end it.
    running: Option<SyncSender<()>>,
    done: Receiver<()>,
    disk: Arc<Disk>,
    instructions: Arc<Instructions>,
}

struct Reporting {
    session: Session,
    pair: String,
    address: String,
    id: Vec<u8>,
    state: Arc<Mutex<State>>,
    answered: Arc<Condvar>,
    notes: MemberNotes,
    disk: Arc<Disk>,
    orders: Sender<Told>,
    instructions: Arc<Instructions>,
}

impl Reporter {
    /// Starts reporting. Returns the orders of the operator and of the manager together.
    pub(super) fn start(
        session: &Session,
        options: &RunOptions,
        access: outlive::ClientAccess,
        from_operator: Receiver<Order>,
        instructions: &Arc<Instructions>,
    ) -> Result<(Self, Orders), SupervisorError> {
        let state = Arc::<Mutex<State>>::default();
        let answered = Arc::<Condvar>::default();
        let (orders, all) = channel();
        let (running, nudges) = sync_channel(1);
        let (done_sender, done) = sync_channel(1);
        let disk = Disk::watch(&options.program.directory, instructions)?;
        let mut reporting = Reporting {
            answered: Arc::clone(&answered),
            notes: MemberNotes::default(),
            disk: Arc::clone(&disk),
            session: session.clone(),
            pair: options.name.clone(),
            address: options.address.clone(),
            id: uuid::Uuid::new_v4().as_bytes().to_vec(),
            state: Arc::clone(&state),
            orders: orders.clone(),
            instructions: Arc::clone(instructions),
        };
        reporting.notes.kind = outlive::MemberKind::Program;
        reporting.notes.clients = Some(access);
        let directory = Arc::clone(instructions);
        spawn("run-orders", move || {
            for order in from_operator {
                if order == Order::Stop {
                    directory.stop();
                }
                if orders.send(order.into()).is_err() {
                    break;
                }
            }
        })?;
        spawn("run-report", move || {
            reporting.run(&nudges);
            // Nobody may be waiting any more.
            let _ = done_sender.send(());
        })?;
        let reporter = Self {
            state,
            answered,
            running: Some(running),
            done,
            disk,
            instructions: Arc::clone(instructions),
        };
        Ok((reporter, Orders::new(all)))
    }

    pub(super) fn show_to(&self, observer: &Observer) {
        observer.attach(&self.state, &self.disk);
    }

    pub(super) fn disk(&self) -> &Arc<Disk> {
        &self.disk
    }

    /// Begins with the pause count that the directory has stored.
    pub(super) fn recall_pause(&self, count: u64) {
        // No marker is open yet, so nothing is written.
        drop(self.instructions.keep_pause_count(count));
    }

    pub(super) fn set(&self, doing: Doing) {
        let kind = discriminant(&doing);
        let before = lock(&self.state).doing.replace(doing);
        if before.as_ref().map(discriminant) != Some(kind) {
            self.nudge();
        }
    }

    /// Renews the evidence that this standby follows.
    pub(super) fn has_followed(&self) {
        lock(&self.state).follow(Instant::now());
    }

    /// Has the thread report immediately.
    fn nudge(&self) {
        if let Some(running) = &self.running {
            // One nudge that waits does for all.
            let _ = running.try_send(());
        }
    }

    /// Reports why this host neither follows nor serves, if it reports already.
    pub(super) fn hinder(&self, why: String) {
        if lock(&self.state).doing.is_some() {
            self.set(Doing::Starting { why });
        }
    }

    /// As [`State::warn`], and reports a change immediately.
    pub(super) fn warn(&self, topic: Topic, warning: Option<String>) -> bool {
        let has_changed = lock(&self.state).warn(topic, warning);
        if has_changed {
            self.nudge();
        }
        has_changed
    }

    pub(super) fn warns_of(&self, topic: Topic) -> bool {
        lock(&self.state).warnings.contains_key(&topic)
    }

    /// Whether this host must not take over now. Waits a moment for the first answer.
    pub(super) fn stays_back(&self) -> bool {
        let state = self
            .answered
            .wait_timeout_while(lock(&self.state), FIRST_ANSWER, |state| state.orders.is_none());
        let mut state = state.unwrap_or_else(PoisonError::into_inner).0;
        let recalled = || MemberOrders::with_pause_count(self.instructions.pause_count());
        state.orders.get_or_insert_with(recalled).stay_back || state.awaits_answer(Instant::now())
    }

    /// How long this host leaves a takeover to a fitter one.
    pub(super) fn takeover_delay(&self) -> Duration {
        let orders = &lock(&self.state).orders;
        orders.as_ref().map_or(Duration::ZERO, |it| it.takeover_delay)
    }

    /// Why this host's identity may not take part, if it may not.
    pub(super) fn refusal(&self) -> Option<String> {
        lock(&self.state).refusal.clone()
    }

    pub(super) fn is_paused(&self) -> bool {
        lock(&self.state)
            .orders
            .as_ref()
            .is_some_and(MemberOrders::is_paused)
    }

    pub(super) fn taken_over(&self, certificate: &Certificate) {
        lock(&self.state).takeover = Some(certificate.into());
    }

    /// Reports that this host leaves, and why if it failed.
    pub(super) fn leave(&mut self, error: Option<&SupervisorError>) {
        lock(&self.state).left = Some(error.map(ToString::to_string).unwrap_or_default());
        self.running = None;
        // If the report is lost, the manager forgets a silent member by itself.
        let _ = self.done.recv_timeout(LAST_REPORT);
    }
}

impl Reporting {
    fn run(&mut self, nudges: &Receiver<()>) {
        while nudges.recv_timeout(REPORT_EVERY) != Err(RecvTimeoutError::Disconnected) {
            self.report();
        }
        self.report();
    }

    fn report(&mut self) {
        let (doing, takeover, left) = {
            let mut state = lock(&self.state);
            let Some(doing) = state.doing.clone() else { return };
            self.notes.warning = state.warnings.values().cloned().collect::<Vec<_>>().join("; ");
            (doing, state.takeover.take(), state.left.clone())
        };
        let doing = match (doing, self.disk.problem(Instant::now())) {
            (doing, None) => doing,
            (doing @ Doing::Running { .. }, Some(problem)) => {
                let separator = if self.notes.warning.is_empty() { "" } else { "; " };
                self.notes.warning = format!("{problem}{separator}{}", self.notes.warning);
                doing
            }
            // It could not take over, so it is no standby.
            (_, Some(why)) => Doing::Starting { why },
        };
        let (role, state, generation) = match &doing {
            _ if left.is_some() => (Role::Backup, MemberState::Stopped, 0),
            Doing::Starting { .. } => (Role::Backup, MemberState::Starting, 0),
            Doing::Unready { generation, .. } => (Role::Backup, MemberState::Starting, *generation),
            Doing::Following { generation, .. } => (Role::Backup, MemberState::Backup, *generation),
            Doing::Running { generation, .. } => (Role::Primary, MemberState::Primary, *generation),
        };
        let mut report = MemberReport {
            pair: self.pair.clone(),
            id: self.id.clone(),
            address: self.address.clone(),
            role,
            generation,
            sequence: 0,
            state_bytes: 0,
            max_state_bytes: 0,
            journal_used_bytes: 0,
            journal_capacity_bytes: 0,
            takeover: takeover.clone().map(|takeover| TakeoverView {
                member: self.address.clone(),
                ..takeover
            }),
            leaving: left.is_some(),
        };
        self.notes.recall_pause_count(self.instructions.pause_count());
        self.notes.why.clear();
        match doing {
            Doing::Starting { why } | Doing::Unready { why, .. } => self.notes.why = why,
            Doing::Following { sequence, .. } => {
                report.sequence = sequence;
                let followed = lock(&self.state).followed;
                self.notes
                    .followed(followed.map(|at| at.elapsed()).unwrap_or_default());
            }
            Doing::Running { status, .. } => {
                report.sequence = status.sequence;
                report.state_bytes = status.directory_bytes;
                report.max_state_bytes = status.directory_limit;
                report.journal_used_bytes = status.journal.used;
                report.journal_capacity_bytes = status.journal.capacity;
            }
        }
        if let Some(why) = left {
            self.notes.why = why;
        }
        match self.session.report_notes(&report, state, None, &self.notes) {
            Ok(orders) => self.obey(orders),
            Err(error) => {
                tracing::debug!(%error, "the manager did not take the report");
                let mut state = lock(&self.state);
                state.takeover = state.takeover.take().or(takeover);
                if matches!(error, outlive::Error::NoAccess { .. }) {
                    state.refusal = Some(error.to_string());
                }
            }
        }
    }

    fn obey(&mut self, orders: MemberOrders) {
        let told = [
            (orders.switchover, Told::HandOver),
            (orders.stop, Told::StopEverywhere),
        ];
        for (_, told) in told.into_iter().filter(|(is_given, _)| *is_given) {
            // The supervisor may have ended.
            let _ = self.orders.send(told);
        }
        if orders.stop {
            self.instructions.stop();
        }
        // The answer to a host that leaves has no count.
        let count = orders.pause_count().max(self.instructions.pause_count());
        if let Err(error) = self.instructions.keep_pause_count(count) {
            tracing::warn!(%error, "this host will not know of the pause after a restart");
        }
        self.notes.confirm(&orders);
        let mut state = lock(&self.state);
        (state.orders, state.refusal, state.returned) = (Some(orders), None, None);
        self.answered.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_standby_that_was_cut_off_waits_for_the_manager_and_not_for_ever() {
        let (mut state, start) = (State::default(), Instant::now());
        state.follow(start);
        state.follow(start + CUT_OFF / 2);
        assert!(!state.awaits_answer(start + CUT_OFF / 2));
        let back = start + 2 * CUT_OFF;
        state.follow(back);
        state.follow(back + REPORT_EVERY);
        assert!(state.awaits_answer(back + REPORT_EVERY));
        assert!(!state.awaits_answer(back + ANSWER_AFTER_CUT));
    }
}
