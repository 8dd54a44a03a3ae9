//! The owner's side: a directory whose every change is committed in a region.

mod import;
mod threads;

use std::io;
use std::path::Path;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use outlive::Primary;
use outlive::reading::TakenOver;
use outlive::writing::JournalUsage;

use crate::admission::{history_of, note_loss};
use crate::change::{Change, Entry, FileId, Time};
use crate::error::RunError;
use crate::filler::Filler;
use crate::follower::{Base, Follower};
use crate::growth::{Grower, Limits};
use crate::history::{History, note_level};
use crate::journal::LEAST_JOURNAL_BYTES;
use crate::lease::Lease;
use crate::locks::lock;
use crate::lost_pages::LostPages;
use crate::marker;
use crate::options::{Keeping, OwnerOptions};
use crate::patrol::Finding;
use crate::recorder::{Recorder, SavedSnapshot};
use crate::replica::Writers;
use crate::reserved::HISTORY;
use crate::rewind::REWINDING;

/// How long a dropped owner waits for its threads. One may wait for a manager indefinitely.
const THREADS_END_WITHIN: Duration = Duration::from_secs(10);

/// A directory whose every change is committed in a region. Any number of threads can use it.
/// Dropping it gives the region up without waiting for anything.
pub struct Owned {
    recorder: Arc<Recorder>,
    options: OwnerOptions,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// The history before this owner.
    before: History,
    watched: Arc<Watched>,
}

/// What the owner's threads find out.
struct Watched {
    lease: Lease,
    finding: Mutex<Finding>,
    /// Ports that the history is to get. Locked while the history changes.
    new_ports: Arc<Mutex<Option<Vec<u16>>>>,
}

/// How an [`Owned`] directory is doing.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OwnedStatus {
    /// Sequence up to which all changes are committed.
    pub sequence: u64,
    /// Bytes of changes that are not committed yet.
    pub uncommitted_bytes: u64,
    /// For how long the oldest of them has been waiting, or a change has been waiting for a
    /// snapshot to make room. More than a second or two: the unit is unreachable or overloaded.
    pub waiting: Option<Duration>,
    /// How full the region's journal is. At one half at the latest, a snapshot begins.
    pub journal: JournalUsage,
    /// The last snapshot that was committed by this owner.
    pub last_snapshot: Option<SavedSnapshot>,
    /// Bytes that the contents of files take in the region.
    pub directory_bytes: u64,
    /// Bytes that they may take, if the region grows as far as it can. The program gets `ENOSPC`
    /// beyond.
    pub directory_limit: u64,
    /// Bytes of the files that the region has got, while it is being filled.
    pub filled_bytes: Option<u64>,
    /// The last failure that is being retried, in words.
    pub problem: Option<String>,
}

impl Owned {
    /// Begins with a region that this process has just opened. If the region is empty, it gets the
    /// contents of the directory `below`; else the directory gets the contents of the region.
    ///
    /// Open the primary with a long `retry_for`: it is the time for which a program waits while the
    /// unit is unreachable.
    ///
    /// # Errors
    /// [`RunError::NotEmpty`], [`RunError::Changed`], [`RunError::Newer`],
    /// [`RunError::NotImported`], [`RunError::InUse`], [`RunError::Unsuitable`],
    /// [`RunError::Open`], [`RunError::TooLarge`], [`RunError::Directory`], [`RunError::Region`].
    pub fn begin(primary: Primary, below: &Path, options: &OwnerOptions) -> Result<Arc<Self>, RunError> {
        Self::begin_with(primary, below, options, &Keeping::default())
    }

    /// As [`begin`](Self::begin), for a supervisor.
    pub fn begin_with(
        primary: Primary,
        below: &Path,
        options: &OwnerOptions,
        keeping: &Keeping,
    ) -> Result<Arc<Self>, RunError> {
        if primary.usage().capacity < LEAST_JOURNAL_BYTES || Limits::of(&primary, None).most.chunks == 0 {
            let region = primary.name().to_owned();
            return Err(RunError::Unsuitable { region });
        }
        // What the region holds may be corrupt.
        if keeping.adopt {
            return Self::import(primary, below, options, keeping);
        }
        let sets = primary.read_all()?;
        let sets: Vec<_> = sets.snapshot.into_iter().chain(sets.updates).collect();
        // Such notes are all that a region has before its first snapshot.
        if let Some(mut fillers) = sets.iter().map(Filler::named_in).collect::<Option<Vec<_>>>() {
            if let Some(other) = fillers.pop().filter(|it| Some(it) != keeping.filler.as_ref()) {
                primary.close()?;
                return Err(other.into());
            }
            return Self::import(primary, below, options, keeping);
        }
        let (predecessors, contents) = (|| primary.predecessors(), primary.raw_part()?);
        let mut follower = Follower::over(below, primary.region(), predecessors, contents, options.replace)?;
        follower.obey(&keeping.instructions);
        let admitted = follower.admit(&sets, true, keeping.is_placed);
        // A host that has less cannot know what the region has lost, and must not serve instead.
        if matches!(admitted, Err(RunError::Newer { .. })) && follower.finds_unnoted_loss(&sets) {
            note_loss(&primary)?;
        }
        admitted?;
        if !keeping.has_joined {
            follower.refuse_others()?;
        }
        follower.apply(sets)?;
        if !keeping.has_joined {
            follower.refuse_links()?;
        }
        Self::go_on(primary, follower, options, keeping)
    }

    /// Goes on after a takeover. `follower` gets the sets that it has not applied yet.
    ///
    /// # Errors
    /// As for [`begin`](Self::begin).
    pub fn take_over(
        taken: TakenOver,
        follower: Follower,
        options: &OwnerOptions,
    ) -> Result<Arc<Self>, RunError> {
        Self::take_over_with(taken, follower, options, &Keeping::default())
    }

    /// As [`take_over`](Self::take_over), for a supervisor.
    pub fn take_over_with(
        taken: TakenOver,
        mut follower: Follower,
        options: &OwnerOptions,
        keeping: &Keeping,
    ) -> Result<Arc<Self>, RunError> {
        if taken.diverged.is_some() && !keeping.is_placed {
            follower.refuse_loss(&taken.unread)?;
        }
        follower.apply(taken.unread)?;
        // The old owner has saved nothing yet, or may have saved other files.
        if follower.sequence() == 0 || follower.note() == Some(REWINDING) {
            follower.leave();
            let dir = follower.dir().to_owned();
            drop(follower);
            return Self::begin_with(taken.primary, &dir, options, keeping);
        }
        if taken.certificate.ahead.is_none() {
            return Self::go_on(taken.primary, follower, options, keeping);
        }
        let owned = Self::start(taken.primary, follower.into_base(keeping)?, options, keeping)?;
        owned.recorder.save()?;
        owned.announce()?;
        Ok(owned)
    }

    /// Begins with a directory that is equal to the region.
    fn go_on(
        primary: Primary,
        follower: Follower,
        options: &OwnerOptions,
        keeping: &Keeping,
    ) -> Result<Arc<Self>, RunError> {
        let has_note = follower.note().is_some();
        let owned = Self::start(primary, follower.into_base(keeping)?, options, keeping)?;
        owned.announce()?;
        // A note is about the last owner, and any later set makes it void.
        if has_note {
            owned.sync()?;
        }
        Ok(owned)
    }

    fn start(
        primary: Primary,
        base: Base,
        options: &OwnerOptions,
        keeping: &Keeping,
    ) -> Result<Arc<Self>, RunError> {
        let Base {
            replica,
            restored_from,
            sequence,
            surroundings,
            before,
            is_filling,
        } = base;
        let mut history = before.clone();
        if before.last().is_none() {
            history.first_region = primary.region().to_string();
        }
        // Without the sets that this takeover has written: a host may have lost ones of the same
        // sequences.
        let began = history.begin(marker::now_us(), sequence.max(primary.newest_snapshot_sequence()));
        history.generation = primary.generation();
        history.owed_ms = before.owed_ms.max(before.lease_ms);
        history.lease_ms = u64::try_from(keeping.lease.as_millis()).unwrap_or(u64::MAX);
        history.program.clone_from(&keeping.program);
        history.is_service = Some(keeping.is_service);
        history.surroundings = surroundings;
        history.max_size = (keeping.growth.as_ref().map(|(_, most)| *most)).filter(|most| *most < u64::MAX);
        // A directory that keeps other users out by itself needs no folder to do that.
        let root = replica.tree().node(FileId::ROOT).map(|root| root.permissions);
        if root.is_ok_and(|it| !it.admits_others()) {
            history.surroundings.enclosure = None;
        }
        history.settings.clone_from(&keeping.settings);
        note_level(&mut history.settings, primary.level());
        let failed = |error| RunError::at(replica.dir(), error);
        replica
            .note(&history_change(&history.encode()))
            .map_err(|refusal| failed(refusal.into()))?;
        if !keeping.lease.is_zero() {
            primary.track_contact();
        }
        let (grower, region) = (
            Grower::new(keeping.growth.clone(), primary.name()),
            primary.region(),
        );
        let owned = Arc::new(Self {
            recorder: Arc::new(Recorder::new(
                primary,
                replica,
                restored_from,
                began,
                grower,
                is_filling,
            )),
            options: options.clone(),
            threads: Mutex::default(),
            before,
            watched: Arc::new(Watched {
                lease: Lease::new(keeping.lease),
                finding: Mutex::default(),
                new_ports: Arc::default(),
            }),
        });
        owned.start_threads(keeping.lease, region)?;
        Ok(owned)
    }

    /// Tells followers of this owner, and removes what only the last run of the program could use.
    fn announce(&self) -> Result<(), RunError> {
        let announced = announce(&self.recorder, &self.watched).and_then(|()| self.remove_transient_names());
        announced.map_err(|error| RunError::at(self.recorder.replica.dir(), error))
    }

    /// Nobody listens on the sockets of another host, and some programs refuse to start while their
    /// socket is there.
    fn remove_transient_names(&self) -> io::Result<()> {
        let names = self.recorder.replica.tree().transient_names();
        names.iter().try_for_each(|(folder, name)| {
            let at = Entry {
                folder: *folder,
                name,
            };
            self.change(&Change::Remove {
                at,
                time: Time::now(),
            })
        })
    }

    /// The history up to the owner before this one.
    pub fn before(&self) -> &History {
        &self.before
    }

    /// Tells the next owner that the programs of all earlier ones have stopped.
    pub fn note_leases_over(&self) -> io::Result<()> {
        self.history_reviser()(&|history| history.owed_ms = 0)
    }

    /// The history with this owner.
    pub fn history(&self) -> History {
        history_of(&self.recorder.replica.tree())
    }

    /// A function that has the program's [ports](History::ports) recorded in the background.
    pub fn port_recorder(&self) -> impl Fn(Vec<u16>) + Send + use<> {
        let new_ports = Arc::clone(&self.watched.new_ports);
        move |ports| *lock(&new_ports) = Some(ports)
    }

    /// A function that revises the history, as the next change.
    pub fn history_reviser(&self) -> impl Fn(&dyn Fn(&mut History)) -> io::Result<()> + Send + Sync + use<> {
        let (recorder, turn) = (
            Arc::downgrade(&self.recorder),
            Arc::clone(&self.watched.new_ports),
        );
        move |revise| {
            let (recorder, _turn) = (recorder.upgrade().ok_or(rustix::io::Errno::IO)?, lock(&turn));
            revise_history(&recorder, revise)
        }
    }

    /// A function that names a process which writes to the files below the mount. It reads about
    /// all processes, and so may hang.
    pub fn writer_search(&self) -> impl Fn() -> Option<String> + Send + use<> {
        let (recorder, device) = (Arc::downgrade(&self.recorder), self.recorder.replica.device());
        move || {
            let writers = Writers::on(device);
            let replica = &recorder.upgrade()?.replica;
            replica
                .warning_of(&writers)
                .or_else(|| replica.warning_of_aside(&writers))
        }
    }

    /// The time from which the lease counts, by [`crate::clock`]. This host was the owner then.
    pub fn confirmed(&self) -> Duration {
        self.watched.lease.confirmed()
    }

    /// The region's history as this owner has written it.
    pub fn lineage(&self) -> outlive::layers::Lineage {
        self.recorder.journal.lineage()
    }

    /// Whether it has a connection to the unit. Another host may take over immediately if not.
    pub fn is_connected(&self) -> bool {
        self.recorder
            .journal
            .with_primary(|primary| Ok(primary.is_connected()))
            .unwrap_or(false)
    }

    /// What another process has done to a file of the program, in words.
    pub fn damage(&self) -> Option<&str> {
        self.recorder.replica.damage()
    }

    /// What a person should be told since the last call, and what still needs one.
    pub fn remarks(&self) -> (Vec<String>, Finding) {
        let Recorder { replica, grower, .. } = &*self.recorder;
        let size = replica.tree().footprint();
        let full = grower.warning(&self.recorder.limits(), size);
        let finding = match (full, lock(&self.watched.finding).clone()) {
            (None, finding) => finding,
            (Some(full), Finding::Warning(found)) => Finding::Warning(format!("{full}; {found}")),
            (Some(full), _) => Finding::Warning(full),
        };
        (replica.take_remarks(), finding)
    }

    /// Whether the kernel has lost changes under this owner or an earlier one.
    pub fn lost_pages(&self) -> &LostPages {
        &self.recorder.lost_pages
    }

    /// Moves the files from the [local copy](crate::local_copy) to the directory's path, once this
    /// owner has closed the region and nothing is mounted there.
    pub fn put_back(&self) -> io::Result<()> {
        if self.recorder.replica.is_doubtful() {
            return Err(io::Error::other(
                "some have not been compared with the region since this host's crash",
            ));
        }
        self.recorder.replica.put_back()
    }

    /// Whether the region still lacks files, or those of this host may lack something of the
    /// region.
    pub fn is_incomplete(&self) -> bool {
        self.recorder.is_filling() || self.recorder.replica.is_doubtful()
    }

    /// Has a person told of the links that lead out of the directory.
    pub fn remark_on_links(&self) {
        self.recorder.replica.remark_on_links();
    }

    /// Has the region's chunks verified, and the damaged ones written again from the files.
    #[cfg(test)]
    pub(crate) fn heal(&self) {
        self.recorder.journal.note_damage();
    }

    /// A number for a new file, for [`Change::Create`].
    pub fn new_file(&self) -> FileId {
        self.recorder.new_file()
    }

    /// Makes one change in the directory and records it, in one step. It is committed after the
    /// next [`sync`](Self::sync), or a moment later by itself. The file system does the same.
    ///
    /// # Errors
    /// As the system call would fail. `ENOSPC` if the region could not hold the directory any more;
    /// `EIO` once this owner has ended.
    pub fn change(&self, change: &Change<'_>) -> io::Result<()> {
        self.recorder.change(change)
    }

    /// Returns once every change before it is committed. Waits while the unit is unreachable.
    ///
    /// # Errors
    /// The error that ended this owner.
    pub fn sync(&self) -> Result<(), outlive::Error> {
        self.recorder.journal.sync()?;
        self.recorder.acknowledge();
        Ok(())
    }

    /// What a file system needs to serve the directory.
    pub fn parts(&self) -> (Arc<Recorder>, OwnerOptions, Lease) {
        (
            Arc::clone(&self.recorder),
            self.options.clone(),
            self.watched.lease.clone(),
        )
    }

    /// How it is doing. Does not wait for the unit.
    pub fn status(&self) -> OwnedStatus {
        let unsent = self.recorder.journal.unsent();
        let ((size, most), chunk_bytes) = (self.recorder.room(), self.recorder.limits().places.chunk_bytes);
        let (directory_bytes, directory_limit) = (size.chunks * chunk_bytes, most.chunks * chunk_bytes);
        OwnedStatus {
            sequence: self.recorder.journal.committed(),
            uncommitted_bytes: unsent.bytes,
            waiting: unsent.waiting.max(self.recorder.fill.waiting()),
            journal: unsent.journal,
            last_snapshot: *lock(&self.recorder.last_snapshot),
            directory_bytes,
            directory_limit,
            filled_bytes: self.recorder.fill.copied(),
            problem: unsent.problem,
        }
    }

    /// Whether contents or names have nearly filled all that the region can grow to.
    pub fn is_nearly_full(&self) -> bool {
        let Recorder { replica, grower, .. } = &*self.recorder;
        let size = replica.tree().footprint();
        grower.warning(&self.recorder.limits(), size).is_some()
    }

    /// For how long the disk below the directory has completed none of the changes that wait for
    /// it. Ask several times a second. `is_probed`: a write of the marker waits, too.
    pub fn stalled_for(&self, is_probed: bool) -> Duration {
        self.recorder.stall.look(Instant::now(), is_probed)
    }

    /// Ends this owner with an error, and drops its connections. Waits for neither disk nor unit.
    pub fn fail(&self, error: outlive::Error) {
        self.recorder.journal.end(error);
        self.recorder.journal.abandon();
    }

    /// Waits up to `timeout` for the error that ended this owner: it was fenced, or the region is
    /// corrupt.
    pub fn await_end(&self, timeout: Duration) -> Option<outlive::Error> {
        self.recorder.journal.await_end(timeout)
    }

    /// Commits everything and gives the region up, for a planned handover. Every operation fails
    /// with `EIO` afterwards.
    ///
    /// # Errors
    /// The error that ended this owner.
    pub fn close(&self) -> Result<(), outlive::Error> {
        self.close_with(&[])
    }

    /// As [`close`](Self::close), and leaves a [note](Follower::note) to the next owner.
    ///
    /// # Errors
    /// As for [`close`](Self::close).
    pub fn close_with(&self, note: &[u8]) -> Result<(), outlive::Error> {
        self.close_within(note, Duration::MAX)
    }

    /// As [`close_with`](Self::close_with), but once everything is committed, waits only for
    /// `patience`. A region that no manager releases is taken over as after a crash.
    pub fn close_within(&self, note: &[u8], patience: Duration) -> Result<(), outlive::Error> {
        let primary = self.finish(note)?;
        self.end(move || primary.map_or(Ok(()), Primary::close), patience)
    }

    /// As [`close_within`](Self::close_within), but only drops a primary that
    /// [stays open](Primary::stay_open).
    pub fn leave_open(&self, note: &[u8], patience: Duration) -> Result<(), outlive::Error> {
        let primary = self.finish(note)?;
        let leave = move || {
            drop(primary);
            Ok(())
        };
        self.end(leave, patience)
    }

    fn finish(&self, note: &[u8]) -> Result<Option<Primary>, outlive::Error> {
        if let Err(error) = record_findings(&self.recorder, &self.watched) {
            tracing::warn!(%error, "the next owner is not told whether cached changes were lost");
        }
        // A fill that has got to its end meanwhile leaves no note, as after a crash.
        if !self.recorder.is_filling() {
            return self.recorder.journal.finish(note);
        }
        if let Err(error) = self.recorder.sync_locally(FileId::ROOT) {
            tracing::warn!(%error, "the local files, which are the only copy, cannot be synced");
        }
        self.recorder.journal.finish(&[])
    }

    /// Gives the region up, waits for the threads, and leaves the directory as the program saw it.
    /// The first two may wait for a manager, and go on in the background after `patience`.
    fn end(
        &self,
        give_up: impl FnOnce() -> Result<(), outlive::Error> + Send + 'static,
        patience: Duration,
    ) -> Result<(), outlive::Error> {
        let threads = std::mem::take(&mut *lock(&self.threads));
        if threads.is_empty() {
            return Ok(());
        }
        self.recorder.grower.end();
        let (ended, has_ended) = channel();
        let end = move || {
            let closed = give_up();
            // A panic was reported where it happened.
            threads.into_iter().for_each(|thread| drop(thread.join()));
            drop(ended.send(closed));
        };
        // Without a thread, the primary is dropped, which gives the region up, too.
        drop(thread::Builder::new().name("outlive-end".to_owned()).spawn(end));
        let closed = has_ended.recv_timeout(patience).unwrap_or_else(|_| {
            tracing::warn!("everything is committed, but the manager does not answer");
            Ok(())
        });
        self.recorder.acknowledge();
        self.recorder.replica.leave();
        closed
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if self.recorder.journal.abandon() {
            drop(self.end(|| Ok(()), THREADS_END_WITHIN));
        }
    }
}

/// Tells followers and the marker of this owner.
fn announce(recorder: &Recorder, watched: &Watched) -> io::Result<()> {
    let _turn = lock(&watched.new_ports);
    let history = history_of(&recorder.replica.tree());
    recorder.change(&history_change(&history.encode()))?;
    recorder
        .replica
        .mark(|state| (state.was_owner, state.origin) = (true, history.origin()))
}

pub(crate) fn history_change(history: &[u8]) -> Change<'_> {
    Change::Attribute {
        file: FileId::ROOT,
        name: HISTORY,
        value: Some(history),
    }
}

fn record_findings(recorder: &Recorder, watched: &Watched) -> io::Result<()> {
    recorder.record_accesses();
    let mut new_ports = lock(&watched.new_ports);
    if let Some(ports) = new_ports.take() {
        // They are only a hint, which a full region does without.
        drop(revise_history(recorder, |history| history.ports = ports));
    }
    let write = |lost_pages| revise_history(recorder, |history| history.lost_pages = lost_pages);
    recorder.lost_pages.record(write)
}

fn revise_history(recorder: &Recorder, revise: impl FnOnce(&mut History)) -> io::Result<()> {
    let before = history_of(&recorder.replica.tree());
    let mut history = before.clone();
    revise(&mut history);
    match history == before {
        true => Ok(()),
        false => recorder.change(&history_change(&history.encode())),
    }
}
