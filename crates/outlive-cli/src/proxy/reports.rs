//! What the manager knows of a service.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use outlive::status::{MemberState, MemberView, RegionView};
use outlive::{Error, Session};
use outlive_proto::timing::MEMBERS_FIND_MANAGER;
use tokio::sync::watch;

use crate::exit::Exit;
use crate::failure::Failure;

/// Interval between two questions while the primary is known.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// A manager that has not answered for so long is missed. An election takes less.
const MISSED_AFTER: Duration = Duration::from_secs(5);
/// A member that has ended stays known for so long, because it usually starts again at its address.
const ENDED_FOR: Duration = Duration::from_secs(60);

/// The last answer of a manager.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) region: RegionView,
    /// The primary first, then the other living members, then those that have just ended.
    pub(crate) members: Vec<MemberView>,
    /// Whether the manager has been active long enough to have heard all members.
    pub(crate) is_complete: bool,
    pub(crate) received: Instant,
    /// Why a manager has refused a later question.
    refusal: Option<String>,
}

impl Report {
    /// Asks the manager. A right to read the region is enough.
    pub(crate) fn ask(session: &Session, name: &str) -> Result<Self, Error> {
        let status = session.status()?;
        // The status of a large site leaves regions out.
        let region = status.regions.into_iter().find(|region| region.name == name);
        let region = region.map_or_else(|| session.describe(name), Ok)?;
        let pair = status.pairs.into_iter().filter(|pair| pair.name == name);
        let members = pair.flat_map(|pair| pair.members.into_iter().chain(pair.others));
        let mut members: Vec<_> = members
            .filter(|it| it.state.lives() || it.silent < ENDED_FOR)
            .collect();
        members.sort_by_key(|it| (it.state != MemberState::Primary, !it.state.lives()));
        Ok(Self {
            region,
            members,
            is_complete: status.listening.is_none_or(|time| time >= MEMBERS_FIND_MANAGER),
            received: Instant::now(),
            refusal: None,
        })
    }

    pub(super) fn has_manager(&self) -> bool {
        self.received.elapsed() < MISSED_AFTER
    }

    pub(super) fn warning(&self) -> Option<String> {
        let silence = || (!self.has_manager()).then(|| "no manager answers".to_owned());
        let why = self.refusal.clone().or_else(silence)?;
        Some(format!("{why}; the proxy goes on with what it knows"))
    }
}

/// Asks again and again, until it is dropped.
pub(crate) struct Reports {
    last: watch::Receiver<Report>,
    hurry: SyncSender<()>,
}

impl Reports {
    pub(crate) fn start(session: &Session, first: Report) -> Result<Self, Failure> {
        let (session, name) = (session.clone(), first.region.name.clone());
        let (reports, last) = watch::channel(first);
        let (hurry, hurried) = sync_channel(1);
        spawn("reports", move || {
            keep_asking(&session, &name, &reports, &hurried)
        })?;
        Ok(Self { last, hurry })
    }

    pub(super) fn last(&mut self) -> Report {
        self.last.borrow_and_update().clone()
    }

    /// Asks now, or as soon as the present question is answered.
    pub(super) fn hurry(&self) {
        // A full channel already holds this request.
        let _ = self.hurry.try_send(());
    }

    pub(super) async fn changed(&mut self) {
        await_change(&mut self.last).await;
    }
}

fn keep_asking(session: &Session, name: &str, reports: &watch::Sender<Report>, hurried: &Receiver<()>) {
    while hurried.recv_timeout(ASK_EVERY) != Err(RecvTimeoutError::Disconnected) {
        match Report::ask(session, name) {
            Ok(report) => drop(reports.send_replace(report)),
            Err(error @ Error::Unreachable { .. }) => tracing::debug!(%error, "no manager answers"),
            Err(error) => reports.send_modify(|last| last.refusal = Some(Failure::from(error).message)),
        }
    }
}

pub(super) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let thread = thread::Builder::new().name(name.to_owned()).spawn(work);
    let cannot = |error| Failure::new(Exit::Failure, format!("cannot start threads: {error}"));
    thread.map(drop).map_err(cannot)
}

/// Waits for a new value of a thread that runs for as long as its receiver exists.
pub(super) async fn await_change<T>(values: &mut watch::Receiver<T>) {
    values
        .changed()
        .await
        .expect("a thread of the proxy has panicked");
}
