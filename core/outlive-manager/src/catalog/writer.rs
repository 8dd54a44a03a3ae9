//! The catalog's writer: one thread that makes changes durable, several with one flush (group
//! commit), and applies them only after that. Each attachment has its own writer, which stops at
//! its first failure.
//!
//! A full disk below the unit's medium stops only changes: the attachment continues, so that
//! regions can be read. The writer checks from time to time whether there is room, and then makes
//! the manager attach again: only reading the catalog shows which of the interrupted changes were
//! made.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use outlive_layout::Source as _;
use outlive_layout::catalog::Record;
use outlive_layout::{ReadError, Reader, WriteError, Writer};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Notify, mpsc, oneshot};

use super::driver::{DriveError, Driver};
use super::{Catalog, Change};
use crate::limits;

/// Maximum number of changes per flush. More would only delay the first of them.
const BATCH: usize = 256;

/// Sends changes to the catalog's thread. The thread ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub(crate) struct CatalogWriter {
    requests: mpsc::Sender<Job>,
    has_room: Arc<Notify>,
    is_cut_off: Arc<AtomicBool>,
}

#[derive(Debug)]
enum Job {
    Change(Request),
    Verify(oneshot::Sender<Verdict>),
    /// The sender is dropped when the write has ended.
    Probe(oneshot::Sender<()>),
}

/// What the medium holds of the catalog.
#[derive(Debug)]
pub(crate) enum Verdict {
    Whole,
    /// This was damaged, and new snapshots have replaced it.
    Repaired(String),
    /// This is still damaged.
    Damaged(String),
}

#[derive(Debug)]
struct Request {
    change: Change,
    done: oneshot::Sender<Result<(), CommitError>>,
}

impl Request {
    /// Refuses the change. The caller may be gone.
    fn refuse(self, why: ControlError) {
        drop(self.done.send(Err(CommitError::Refused(why))));
    }
}

/// Why a change is not known to be durable.
#[derive(Debug)]
pub(crate) enum CommitError {
    /// It was not written at all.
    Refused(ControlError),
    /// The outcome is unknown until the catalog has been recovered.
    Unknown(String),
}

impl CatalogWriter {
    /// Starts the thread.
    pub(crate) fn start(engine: Engine) -> std::io::Result<Self> {
        let (requests, received) = mpsc::channel(limits::CATALOG_QUEUE);
        let has_room = Arc::new(Notify::new());
        let is_cut_off = Arc::new(AtomicBool::new(false));
        let (told, cut) = (Arc::clone(&has_room), Arc::clone(&is_cut_off));
        thread::Builder::new()
            .name("outlive-catalog".into())
            .spawn(move || engine.run(received, &told, &cut))?;
        Ok(Self {
            requests,
            has_room,
            is_cut_off,
        })
    }

    /// Whether the writer has ended because its connection failed.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Relaxed)
    }

    /// Waits until a full disk has room again. The writer has ended by then.
    pub(crate) async fn room_again(&self) {
        self.has_room.notified().await;
    }

    /// Makes a change durable and applies it.
    pub(crate) async fn commit(&self, change: Change) -> Result<(), CommitError> {
        let (done, outcome) = oneshot::channel();
        let gone = || CommitError::Unknown("the connection to the catalog was lost".into());
        self.requests
            .send(Job::Change(Request { change, done }))
            .await
            .map_err(|_| gone())?;
        outcome.await.unwrap_or_else(|_| Err(gone()))
    }

    /// Returns when the disk has taken a write that changes nothing, or the writer has ended.
    pub(crate) async fn probe(&self) {
        let (done, ended) = oneshot::channel();
        drop(self.requests.send(Job::Probe(done)).await);
        drop(ended.await);
    }

    /// Verifies the catalog on the medium, and replaces what is damaged with the state in memory.
    /// `None` if the writer has ended, or the disk is full.
    pub(crate) async fn verify(&self) -> Option<Verdict> {
        let (done, verdict) = oneshot::channel();
        self.requests.send(Job::Verify(done)).await.ok()?;
        verdict.await.ok()
    }
}

/// A change that was posted but not applied yet.
struct Planned {
    sequence: u64,
    /// Bytes that it will add to a snapshot.
    snapshot_bytes: u64,
}

/// What the thread owns.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) driver: Driver,
    pub(crate) writer: Writer,
    pub(crate) catalog: Arc<Catalog>,
}

impl Engine {
    fn run(mut self, mut requests: mpsc::Receiver<Job>, has_room: &Notify, is_cut_off: &AtomicBool) {
        let Err(error) = self.serve(&mut requests) else {
            return;
        };
        if let Some(why) = error.full_disk() {
            tracing::error!(%why, "changes of the catalog are refused");
            if self.await_room(&why, &mut requests) {
                has_room.notify_one();
            }
            return;
        }
        let is_network = matches!(error, DriveError::Fabric(_) | DriveError::TimedOut);
        is_cut_off.store(is_network, Ordering::Relaxed);
        // Queued changes are dropped with the receiver: their callers get an unknown outcome.
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "the catalog's writer ends"
        );
    }

    /// Refuses changes until the disk has room. Returns false if it has none, and this writer is no
    /// longer needed or its connection failed.
    fn await_room(&mut self, why: &ControlError, requests: &mut mpsc::Receiver<Job>) -> bool {
        let mut looked = Instant::now();
        loop {
            let request = match requests.try_recv() {
                Ok(Job::Change(request)) => Some(request),
                Ok(Job::Verify(_) | Job::Probe(_)) => continue,
                Err(TryRecvError::Disconnected) => return false,
                Err(TryRecvError::Empty) if looked.elapsed() < limits::LOOK_FOR_ROOM => {
                    thread::sleep(limits::LOOK_FOR_CHANGES);
                    continue;
                }
                Err(TryRecvError::Empty) => None,
            };
            match self.probe() {
                // A request received meanwhile is dropped: its caller is told to try again, and
                // clients do.
                Ok(()) => return true,
                Err(error) if error.full_disk().is_some() => {}
                Err(_) => return false,
            }
            looked = Instant::now();
            if let Some(request) = request {
                request.refuse(why.clone());
            }
        }
    }

    fn serve(&mut self, requests: &mut mpsc::Receiver<Job>) -> Result<(), DriveError> {
        // Attaching also adds to the journal: many restarts in a row must not fill it.
        self.make_room()?;
        while let Some(first) = requests.blocking_recv() {
            let waiting = std::iter::from_fn(|| requests.try_recv().ok());
            let (mut batch, mut verifications, mut probes) = (Vec::new(), Vec::new(), Vec::new());
            for job in std::iter::once(first).chain(waiting).take(BATCH) {
                match job {
                    Job::Change(request) => batch.push(request),
                    Job::Verify(done) => verifications.push(done),
                    Job::Probe(done) => probes.push(done),
                }
            }
            // A change shows as much as a probe, and must not wait for one.
            if batch.is_empty() && !probes.is_empty() {
                self.probe()?;
            }
            self.write_batch(batch)?;
            drop(probes);
            self.make_room()?;
            for done in verifications {
                // The caller may be gone.
                drop(done.send(self.verify()?));
            }
        }
        Ok(())
    }

    /// The floor has not changed, so it does not matter whether this write succeeds.
    fn probe(&mut self) -> Result<(), DriveError> {
        let floor = self.writer.floor_record(now_ns()).encode(self.writer.region());
        self.driver.write_floor(&floor)
    }

    fn verify(&mut self) -> Result<Verdict, DriveError> {
        let Some(found) = self.damage()? else {
            return Ok(Verdict::Whole);
        };
        // One for each slot: the damage may lie in any of them, or in the journal behind it.
        for _ in 0..self.writer.geometry().slots {
            match self.save_snapshot() {
                Ok(()) => {}
                Err(Failure::Drive(error)) => return Err(error),
                Err(Failure::Refused(error)) => return Ok(Verdict::Damaged(error.message)),
            }
        }
        Ok(self.damage()?.map_or(Verdict::Repaired(found), Verdict::Damaged))
    }

    /// The first thing that is wrong with the catalog on the medium.
    fn damage(&mut self) -> Result<Option<String>, DriveError> {
        let (region, len) = (self.writer.region(), self.driver.len());
        let reader = Reader::open(&mut self.driver, region, len);
        match reader.and_then(|mut reader| reader.scrub(&mut self.driver, &mut |_| {})) {
            Ok(mut scrubbed) => {
                scrubbed.forget_history();
                let damage = scrubbed.findings.iter().find(|finding| !finding.is_harmless());
                Ok(damage.map(ToString::to_string))
            }
            Err(ReadError::Source { source, .. }) => Err(source),
            Err(error) => Ok(Some(error.to_string())),
        }
    }

    /// Writes all changes of a batch, makes them durable together, applies them, and answers.
    fn write_batch(&mut self, batch: Vec<Request>) -> Result<(), DriveError> {
        let mut written = Vec::with_capacity(batch.len());
        let mut batch = batch.into_iter();
        let outcome = batch.by_ref().try_for_each(|request| {
            match self.write(&mut written, &request.change) {
                Ok(planned) => written.push((request, planned)),
                Err(Failure::Refused(error)) => request.refuse(error),
                Err(Failure::Drive(error)) => {
                    if let Some(why) = error.full_disk() {
                        request.refuse(why);
                    }
                    return Err(error);
                }
            }
            Ok(())
        });
        let outcome = outcome.and_then(|()| self.commit_written(&mut written));
        if let Some(why) = outcome.as_ref().err().and_then(DriveError::full_disk) {
            batch.for_each(|request| request.refuse(why.clone()));
            let message = format!("{}; whether this change was made shows then", why.message);
            let why = ControlError { message, ..why };
            written
                .into_iter()
                .for_each(|(request, _)| request.refuse(why.clone()));
        }
        outcome
    }

    /// Posts one change. If the journal is full, a snapshot empties it first. Changes posted
    /// earlier are made durable and applied before that, because the snapshot covers every set
    /// planned so far.
    fn write(&mut self, written: &mut Vec<(Request, Planned)>, change: &Change) -> Result<Planned, Failure> {
        // A caller may have stopped waiting for an earlier change of the same thing. The checks
        // below must see it.
        if written.iter().any(|(request, _)| request.change.concerns(change)) {
            self.commit_written(written)?;
        }
        let before = written.iter().map(|(_, planned)| planned.snapshot_bytes).sum();
        let snapshot_bytes = self.catalog.check(change, before).map_err(Failure::Refused)?;
        self.catalog.try_apply(change).map_err(Failure::Refused)?;
        let payload = Record::encode_all(&change.0);
        let plan = match self.writer.append(&payload, now_ns()) {
            Err(WriteError::JournalFull { .. }) => {
                self.commit_written(written)?;
                self.save_snapshot()?;
                self.writer.append(&payload, now_ns())
            }
            planned => planned,
        };
        let plan = plan.map_err(|error| Failure::Refused(full(&error)))?;
        self.driver.post_set(&plan, &payload)?;
        Ok(Planned {
            sequence: plan.sequence,
            snapshot_bytes,
        })
    }

    /// Makes the posted changes durable, applies them, and answers.
    fn commit_written(&mut self, written: &mut Vec<(Request, Planned)>) -> Result<(), DriveError> {
        let Some((_, last)) = written.last() else {
            return Ok(());
        };
        self.driver.commit()?;
        self.writer.journal_committed(last.sequence);
        self.tell_floor()?;
        for (request, _) in written.drain(..) {
            let applied = self.catalog.apply(self.writer.generation(), &request.change);
            // The caller may be gone; the change remains in effect.
            drop(request.done.send(applied));
        }
        Ok(())
    }

    /// Records on the medium up to which set changes are committed, and which snapshot was
    /// verified.
    fn tell_floor(&mut self) -> Result<(), DriveError> {
        let record = self.writer.floor_record(now_ns());
        self.driver.tell_floor(&record.encode(self.writer.region()))
    }

    /// Takes a snapshot when the journal is more than half full, so that appends rarely wait for
    /// one.
    fn make_room(&mut self) -> Result<(), DriveError> {
        let usage = self.writer.usage();
        if usage.used <= usage.capacity / 2 {
            return Ok(());
        }
        match self.save_snapshot() {
            Ok(()) => Ok(()),
            Err(Failure::Drive(error)) => Err(error),
            Err(Failure::Refused(error)) => {
                tracing::error!(%error, "no snapshot of the catalog; changes are refused once its journal is full");
                Ok(())
            }
        }
    }

    /// Saves the whole state into a slot and verifies it, which frees the journal up to that point.
    fn save_snapshot(&mut self) -> Result<(), Failure> {
        let payload = self.catalog.snapshot();
        let plan = match self.writer.begin_snapshot(payload.len() as u64, now_ns()) {
            Ok(plan) => plan,
            Err(error) => return Err(Failure::Refused(full(&error))),
        };
        let sealed = self.driver.write_snapshot(&plan, &payload)?;
        self.writer.snapshot_committed(&sealed);
        let verified = match self.driver.verify_snapshot(&sealed) {
            Err(error) if Driver::is_unreadable(&error) => false,
            verified => verified?,
        };
        if verified {
            self.writer.snapshot_verified(&sealed);
            self.tell_floor()?;
            tracing::debug!(
                bytes = payload.len(),
                sequence = sealed.sequence(),
                "saved a snapshot of the catalog"
            );
            return Ok(());
        }
        self.driver.withdraw_snapshot(&sealed)?;
        self.writer.snapshot_failed();
        let message = "the catalog's snapshot did not read back as it was written: check the medium";
        Err(Failure::Refused(ControlError::new(
            ErrorCode::MediaFailed,
            message,
        )))
    }
}

enum Failure {
    Refused(ControlError),
    Drive(DriveError),
}

impl From<DriveError> for Failure {
    fn from(error: DriveError) -> Self {
        Self::Drive(error)
    }
}

fn full(error: &WriteError) -> ControlError {
    ControlError::new(
        ErrorCode::Limit,
        format!("the catalog has no room for the change: {error}"),
    )
}

/// Nanoseconds since the Unix epoch. For display only: no decision depends on it.
pub(crate) fn now_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// Milliseconds since the Unix epoch. For display, and to tell whether a certificate has expired.
pub(crate) fn now_ms() -> u64 {
    now_ns() / 1_000_000
}
