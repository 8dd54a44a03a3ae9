//! The owner's side: a directory whose every change is committed in a region.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use outlive::{JournalUsage, Primary, TakenOver};

use crate::directory::change::{Change, Entry, FileId, Time};
use crate::directory::chunks::Places;
use crate::directory::journal::LEAST_JOURNAL_BYTES;
use crate::directory::locks::lock;
use crate::directory::marker;
use crate::directory::mount::{self, Mounted};
use crate::directory::options::OwnerOptions;
use crate::directory::recorder::{Recorder, SavedSnapshot};
use crate::directory::replica::Replica;
use crate::{Follower, RunError};

/// The generation of a region's first owner.
const FIRST_GENERATION: u64 = 1;

/// A directory whose every change is committed in a region. Any number of threads can use it.
/// Dropping it gives the region up without waiting for anything.
pub struct Owned {
    recorder: Arc<Recorder>,
    options: OwnerOptions,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// How an [`Owned`] directory is doing.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OwnedStatus {
    /// Sequence up to which all changes are committed.
    pub sequence: u64,
    /// Bytes of changes that are not committed yet.
    pub uncommitted_bytes: u64,
    /// For how long the oldest of them has been waiting. More than a second or two: the unit is
    /// away or overloaded.
    pub waiting: Option<Duration>,
    /// How full the region's journal is. At one half at the latest, a snapshot begins.
    pub journal: JournalUsage,
    /// The last snapshot that was committed by this owner.
    pub last_snapshot: Option<SavedSnapshot>,
    /// Bytes that the contents of files take in the region.
    pub directory_bytes: u64,
    /// Bytes that they may take. The program gets `ENOSPC` beyond.
    pub directory_limit: u64,
    /// The last failure that is being retried, in words.
    pub problem: Option<String>,
}

impl Owned {
    /// Begins with a region that this process has just opened. If the region is empty, it gets the
    /// contents of the directory `below`; else the directory gets the contents of the region.
    ///
    /// Open the primary with a long `retry_for`: it is the time for which a program waits while the
    /// unit is away.
    ///
    /// # Errors
    /// [`RunError::NotEmpty`], [`RunError::NotImported`], [`RunError::InUse`],
    /// [`RunError::Unsuitable`], [`RunError::TooLarge`], [`RunError::Directory`],
    /// [`RunError::Region`].
    pub fn begin(primary: Primary, below: &Path, options: &OwnerOptions) -> Result<Arc<Self>, RunError> {
        let (region, bytes) = (primary.region(), primary.raw_part_bytes());
        let places = Places::of(bytes, None);
        if primary.usage().capacity < LEAST_JOURNAL_BYTES || places.limit() == 0 {
            let region = primary.name().to_owned();
            return Err(RunError::Unsuitable { region });
        }
        let sets = primary.read_all()?;
        if !sets.is_empty() {
            let mut follower = Follower::over(below, region, primary.raw_part()?, options.replace)?;
            follower.apply(sets.snapshot.into_iter().chain(sets.updates))?;
            let has_note = follower.note().is_some();
            let (replica, restored_from) = follower.into_replica()?;
            let owned = Self::start(primary, replica, restored_from, options)?;
            if has_note {
                owned.void_note()?;
            }
            owned.remove_sockets()?;
            return Ok(owned);
        }
        let replica = Replica::open(below, places.chunk_bytes)?;
        replica.scan()?;
        // An empty directory must not replace files that a former owner could not save.
        if primary.generation() > FIRST_GENERATION && replica.tree().is_empty() {
            let region = primary.name().to_owned();
            primary.close()?;
            return Err(RunError::NotImported { region });
        }
        let needed = replica.tree().footprint();
        if needed.chunks > places.limit() || needed.snapshot > primary.max_snapshot() {
            let region = primary.name().to_owned();
            primary.close()?;
            return Err(RunError::TooLarge {
                dir: below.to_owned(),
                region,
                needed: needed.chunks * places.chunk_bytes,
                limit: places.limit() * places.chunk_bytes,
            });
        }
        let owned = Self::start(primary, replica, 0, options)?;
        // First of all, since updates mean nothing without a snapshot before them.
        owned.recorder.save()?;
        owned.remove_sockets()?;
        let root = owned.recorder.replica.root();
        marker::write(root, region).map_err(|error| RunError::at(below, error))?;
        Ok(owned)
    }

    /// Goes on after a takeover. `follower` gets the sets that it has not applied yet.
    ///
    /// # Errors
    /// As for [`begin`](Self::begin).
    pub fn take_over(
        taken: TakenOver,
        mut follower: Follower,
        options: &OwnerOptions,
    ) -> Result<Arc<Self>, RunError> {
        follower.apply(taken.unread)?;
        if follower.sequence() == 0 {
            // The old owner has saved nothing yet.
            let dir = follower.dir().to_owned();
            drop(follower);
            return Self::begin(taken.primary, &dir, options);
        }
        let has_note = follower.note().is_some();
        let (replica, restored_from) = follower.into_replica()?;
        let owned = Self::start(taken.primary, replica, restored_from, options)?;
        if taken.certificate.ahead.is_some() {
            owned.recorder.save()?;
        } else if has_note {
            owned.void_note()?;
        }
        owned.remove_sockets()?;
        Ok(owned)
    }

    fn start(
        primary: Primary,
        replica: Replica,
        restored_from: u64,
        options: &OwnerOptions,
    ) -> Result<Arc<Self>, RunError> {
        let recorder = Arc::new(Recorder::new(primary, replica, restored_from));
        let (sender, saver) = (Arc::clone(&recorder), Arc::clone(&recorder));
        let threads = [
            thread::Builder::new()
                .name("outlive-send".to_owned())
                .spawn(move || sender.journal.keep_sending()),
            thread::Builder::new()
                .name("outlive-save".to_owned())
                .spawn(move || saver.keep_saving()),
        ];
        let failed = |error| RunError::at(recorder.replica.dir(), error);
        let threads = threads.into_iter().collect::<io::Result<_>>().map_err(failed)?;
        Ok(Arc::new(Self {
            threads: Mutex::new(threads),
            options: options.clone(),
            recorder,
        }))
    }

    /// A note is about the last owner, and any later set makes it void. So this records the
    /// directory's times as they are.
    fn void_note(&self) -> Result<(), RunError> {
        let replica = &self.recorder.replica;
        let unchanged = replica.tree().node(FileId::ROOT).map(|root| Change::Times {
            file: FileId::ROOT,
            accessed: root.accessed,
            modified: root.modified,
        });
        unchanged
            .map_err(io::Error::from)
            .and_then(|unchanged| self.change(&unchanged))
            .map_err(|error| RunError::at(replica.dir(), error))?;
        Ok(self.sync()?)
    }

    /// Nobody listens on the sockets of another host, and some programs refuse to start while their
    /// socket is there.
    fn remove_sockets(&self) -> Result<(), RunError> {
        let sockets = self.recorder.replica.tree().sockets();
        for (folder, name) in sockets {
            let at = Entry { folder, name: &name };
            let removed = self.change(&Change::Remove {
                at,
                time: Time::now(),
            });
            removed.map_err(|error| RunError::at(self.recorder.replica.dir(), error))?;
        }
        Ok(())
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

    /// Returns once every change before it is committed. Waits while the unit is away.
    ///
    /// # Errors
    /// The error that ended this owner.
    pub fn sync(&self) -> Result<(), outlive::Error> {
        self.recorder.journal.sync()
    }

    /// Serves the directory as a file system on `device`, an open `/dev/fuse` that was mounted with
    /// [`mount_options`].
    ///
    /// # Errors
    /// If the kernel's side cannot be reached or is too old.
    pub fn serve(self: &Arc<Self>, device: OwnedFd) -> io::Result<Mounted> {
        mount::serve(&self.recorder, device, &self.options)
    }

    /// How it is doing. Does not wait for the unit.
    pub fn status(&self) -> OwnedStatus {
        let unsent = self.recorder.journal.unsent();
        let (directory_bytes, directory_limit) = self.recorder.bytes();
        OwnedStatus {
            sequence: self.recorder.journal.committed(),
            uncommitted_bytes: unsent.bytes,
            waiting: unsent.waiting,
            journal: unsent.journal,
            last_snapshot: *lock(&self.recorder.last_snapshot),
            directory_bytes,
            directory_limit,
            problem: unsent.problem,
        }
    }

    /// For how long the disk below the directory has completed none of the changes that wait for
    /// it. Ask several times a second.
    pub(crate) fn stalled_for(&self) -> Duration {
        self.recorder.stall.look(Instant::now())
    }

    /// Ends this owner with an error, and drops its connections. Waits for neither disk nor unit.
    pub(crate) fn fail(&self, error: outlive::Error) {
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
        self.recorder.journal.close(note)?;
        self.end();
        Ok(())
    }

    /// Waits for the threads, and leaves the directory as the program saw it.
    fn end(&self) {
        for thread in lock(&self.threads).drain(..) {
            // A panic was reported where it happened.
            let _ = thread.join();
        }
        if let Err(error) = self.recorder.replica.settle() {
            // The next owner restores the directory from the region anyway.
            tracing::warn!(%error, "some times of files were not set");
        }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if self.recorder.journal.abandon() {
            self.end();
        }
    }
}

/// The data argument of `mount(2)` for a file system that [`Owned::serve`] will serve on `device`.
/// The type is `fuse`; use the flags `MS_NOSUID` and `MS_NODEV`.
pub fn mount_options(device: BorrowedFd<'_>) -> String {
    let (user, group) = (
        rustix::process::getuid().as_raw(),
        rustix::process::getgid().as_raw(),
    );
    format!(
        "fd={},rootmode=40000,user_id={user},group_id={group},allow_other,default_permissions,max_read={}",
        device.as_raw_fd(),
        mount::READ_BYTES
    )
}
