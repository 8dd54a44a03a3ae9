//! Reports to the manager, so that `status` shows the program like a pair, and `switchover` moves
//! it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use outlive::{Certificate, MemberReport, MemberState, Role, Session, TakeoverView};

use super::{Order, RunOptions, SupervisorError};
use crate::OwnedStatus;
use crate::directory::locks::lock;

/// Interval of the reports. It bounds how long a switchover waits to begin.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// How long an ending supervisor waits for its last report.
const LAST_REPORT: Duration = Duration::from_millis(500);

/// What this host does.
#[derive(Clone, Debug, Default)]
pub(super) enum Doing {
    #[default]
    Starting,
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
struct State {
    doing: Doing,
    takeover: Option<TakeoverView>,
    /// Why it ended; set once it leaves.
    left: Option<String>,
}

/// The thread that reports.
pub(super) struct Reporter {
    state: Arc<Mutex<State>>,
    /// Dropped to end the thread.
    running: Option<SyncSender<()>>,
    done: Receiver<()>,
}

struct Reporting {
    session: Session,
    pair: String,
    address: String,
    id: Vec<u8>,
    state: Arc<Mutex<State>>,
    orders: Sender<Order>,
}

impl Reporter {
    /// Starts reporting. Returns the orders of the operator and of the manager together.
    pub(super) fn start(
        session: &Session,
        options: &RunOptions,
        from_operator: Receiver<Order>,
    ) -> Result<(Self, Receiver<Order>), SupervisorError> {
        let state = Arc::<Mutex<State>>::default();
        let (orders, all) = channel();
        let (running, ended) = sync_channel(0);
        let (done_sender, done) = sync_channel(1);
        let reporting = Reporting {
            session: session.clone(),
            pair: options.name.clone(),
            address: options.address.clone(),
            id: uuid::Uuid::new_v4().as_bytes().to_vec(),
            state: Arc::clone(&state),
            orders: orders.clone(),
        };
        spawn("run-orders", move || {
            for order in from_operator {
                if orders.send(order).is_err() {
                    break;
                }
            }
        })?;
        spawn("run-report", move || {
            reporting.run(&ended);
            // Nobody may be waiting any more.
            let _ = done_sender.send(());
        })?;
        let reporter = Self {
            state,
            running: Some(running),
            done,
        };
        Ok((reporter, all))
    }

    pub(super) fn set(&self, doing: Doing) {
        lock(&self.state).doing = doing;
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
    fn run(&self, ended: &Receiver<()>) {
        while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(REPORT_EVERY) {
            self.report();
        }
        self.report();
    }

    fn report(&self) {
        let (doing, takeover, left) = {
            let mut state = lock(&self.state);
            (state.doing.clone(), state.takeover.take(), state.left.clone())
        };
        let (role, state, generation) = match &doing {
            _ if left.is_some() => (Role::Backup, MemberState::Stopped, 0),
            Doing::Starting => (Role::Backup, MemberState::Starting, 0),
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
        match doing {
            Doing::Starting => {}
            Doing::Following { sequence, .. } => report.sequence = sequence,
            Doing::Running { status, .. } => {
                report.sequence = status.sequence;
                report.state_bytes = status.directory_bytes;
                report.max_state_bytes = status.directory_limit;
                report.journal_used_bytes = status.journal.used;
                report.journal_capacity_bytes = status.journal.capacity;
            }
        }
        let why = left.unwrap_or_default();
        match self.session.report_state(&report, state, None, &why) {
            Ok(orders) if orders.switchover => {
                // The supervisor may have ended.
                let _ = self.orders.send(Order::HandOver);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "the manager did not take the report");
                let mut state = lock(&self.state);
                state.takeover = state.takeover.take().or(takeover);
            }
        }
    }
}

pub(super) fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), SupervisorError> {
    let thread = thread::Builder::new().name(name.to_owned());
    thread.spawn(run).map(drop).map_err(SupervisorError::Thread)
}
