//! The FUSE file system that the program works in.
//!
//! It answers from the tree and from the directory below, and makes every change through the
//! [`Recorder`]. Only this file system changes the directory, so the kernel may keep what it was
//! told. Locks are left to the kernel.

mod attributes;
mod cache;
mod changes;
mod filesystem;
mod holes;
mod known;
mod listings;
mod numbers;
mod sync_forecast;
pub(crate) mod write_back;
mod writers;

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLockReadGuard, Weak};
use std::thread;
use std::time::{Duration, Instant};

use fuser::{BackgroundSession, Config, FileAttr, MountOption, ReplyEmpty, Request, Session, SessionACL};
use outlive_directory::{Change, FileId, Lease, Owned, OwnerOptions, Recorder, Tree, lock};
use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

pub(crate) use self::attributes::of_nothing as no_attributes;
pub(crate) use self::write_back::WriteBack;
pub(crate) use self::writers::Writers;

use self::cache::Cache;
use self::holes::Holes;
use self::known::Known;
use self::listings::Listings;
use self::numbers::Numbers;
use self::sync_forecast::SyncForecast;
use self::write_back::HelperId;

/// Most bytes of one read or write, the kernel's own limit.
const READ_BYTES: u32 = 1 << 20;
/// For so long a thread of the file system waits for a commit. After that another thread waits, so
/// that reads are served while the unit is unreachable.
const PATIENCE: Duration = Duration::from_millis(100);
/// For so long another process waits for the next lease, before its call fails.
const HELD_BACK: Duration = Duration::from_secs(10);
/// Interval between two looks for that lease.
const LEASE_LOOK: Duration = Duration::from_millis(20);

/// The file system that has this path. Asks no server, since that may hang.
pub(crate) fn device_of(path: &Path) -> Option<u64> {
    let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::empty()).ok()?;
    Some(makedev(found.stx_dev_major, found.stx_dev_minor))
}

/// What keeps a thread from confirming a change before its commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replies {
    /// A gate holds them, or the thread sends none.
    Held,
    /// It is trusted to sync first.
    Trusted,
    /// Nothing does, so the change waits.
    Unheld,
}

/// What the mount tells its supervisor.
pub(crate) struct Callbacks {
    /// This thread is about to make a change.
    pub(crate) before_change: Box<dyn Fn(u32) + Send + Sync>,
    /// A change of this thread is recorded, and is about to be answered.
    pub(crate) on_change: Box<dyn Fn(u32) -> Replies + Send + Sync>,
    /// The owner has ended, or a file is damaged. The program must be killed before one of its
    /// calls fails.
    pub(crate) on_end: Arc<dyn Fn() + Send + Sync>,
    /// Mapped pages have found no room. The program must neither go on nor confirm their changes.
    pub(crate) on_lost_pages: Box<dyn Fn() + Send + Sync>,
}

/// A file system that is being served. Dropping it does not unmount it: unmount it, or end its
/// connection, where it was mounted.
pub struct Mounted {
    session: BackgroundSession,
    known: Weak<Known>,
    helper: HelperId,
}

impl Mounted {
    /// Makes the next read of each cached file renew its time of access, if that is due. This also
    /// happens by itself, four times a day.
    pub fn reveal_reads(&self) {
        self.known.upgrade().inspect(|known| known.reveal_reads());
    }

    /// Waits until the file system is no longer mounted.
    ///
    /// # Errors
    /// If the connection to the kernel failed.
    pub fn wait(self) -> io::Result<()> {
        self.session.join()
    }
}

/// Whether any process has used the directory. Clones share the answer.
///
/// A new mount has nothing cached, so each use of a file begins with a lookup of its name. Entering
/// the directory or reading its own status is no use, because the supervisor does both.
#[derive(Clone, Default)]
pub(crate) struct Usage(Arc<AtomicBool>);

impl Usage {
    pub(crate) fn is_used(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The data argument of `mount(2)` for a file system that [`serve`](crate::Owned::serve) will
/// serve on `device`. The type is `fuse`; use the flags `MS_NOSUID` and `MS_NODEV`.
pub fn mount_options(device: BorrowedFd<'_>) -> String {
    let (user, group) = (
        rustix::process::getuid().as_raw(),
        rustix::process::getgid().as_raw(),
    );
    format!(
        "fd={},rootmode=40000,user_id={user},group_id={group},allow_other,default_permissions,max_read={}",
        device.as_raw_fd(),
        READ_BYTES
    )
}

pub(crate) fn serve(
    directory: &Owned,
    device: OwnedFd,
    usage: Usage,
    writers: Arc<Writers>,
    callbacks: Callbacks,
) -> io::Result<Mounted> {
    // Each thread of a mount allocates 16 MiB of zeros, and uses little of them. Unless such a
    // block is mapped, glibc clears all of its pages, and keeps them after the mount has ended.
    outlive::layers::pages::keep_freed(8 << 20);
    let (recorder, options, lease) = directory.parts();
    recorder.journal.before_failing(Arc::downgrade(&callbacks.on_end));
    let mut config = Config::default();
    config.mount_options = vec![MountOption::DefaultPermissions];
    // While one thread waits for a commit, another one serves reads.
    config.n_threads = Some(options.threads.max(2));
    let cache = Cache::default();
    let numbers = Arc::new(Numbers::new(directory.history().origin().unwrap_or_default())?);
    let known = Known::start(&recorder, &numbers, &cache)?;
    let helper = HelperId::default();
    let files = Files {
        cache: cache.clone(),
        recorder,
        options,
        lease,
        usage,
        writers,
        callbacks,
        helper: Arc::clone(&helper),
        numbers,
        known: Arc::clone(&known),
        holes: Holes::default(),
        opens_folders_alone: false,
        listings: Listings::default(),
        forecast: Mutex::default(),
    };
    let session = Session::from_fd(files, device, SessionACL::All, config)?;
    cache.connect(session.notifier());
    Ok(Mounted {
        session: session.spawn()?,
        known: Arc::downgrade(&known),
        helper,
    })
}

/// The file system's side of a [`Recorder`].
struct Files {
    cache: Cache,
    recorder: Arc<Recorder>,
    options: OwnerOptions,
    lease: Lease,
    usage: Usage,
    writers: Arc<Writers>,
    callbacks: Callbacks,
    helper: HelperId,
    numbers: Arc<Numbers>,
    known: Arc<Known>,
    holes: Holes,
    /// The kernel can open folders without asking.
    opens_folders_alone: bool,
    listings: Listings,
    forecast: Mutex<SyncForecast>,
}

impl Files {
    /// What is known of the directory, unless the owner has ended: it may have changed since.
    fn tree(&self) -> io::Result<RwLockReadGuard<'_, Tree>> {
        self.recorder.journal.check()?;
        Ok(self.recorder.replica.tree())
    }

    fn attributes(&self, file: FileId) -> io::Result<FileAttr> {
        attributes_of(&self.recorder, &self.numbers, file)
    }

    /// Answers a thread with a file's attributes once the owner has a lease. The program of another
    /// manager waits without a limit: it is frozen, and must not find an error afterwards.
    fn when_leased(
        &self,
        thread: u32,
        file: FileId,
        answer: impl FnOnce(io::Result<FileAttr>) + Send + 'static,
    ) {
        if !self.lease.holds_back(thread) {
            return answer(self.attributes(file));
        }
        let (recorder, lease, began) = (Arc::clone(&self.recorder), self.lease.clone(), Instant::now());
        let numbers = Arc::clone(&self.numbers);
        let patience = if self.writers.is_programs(thread) {
            Duration::MAX
        } else {
            HELD_BACK
        };
        aside(move || {
            while lease.left().is_zero() {
                if began.elapsed() >= patience || !recorder.journal.rest(LEASE_LOOK) {
                    return answer(Err(rustix::io::Errno::TIMEDOUT.into()));
                }
            }
            answer(attributes_of(&recorder, &numbers, file));
        });
    }

    fn has_attribute(&self, file: FileId, name: &[u8]) -> bool {
        let tree = self.recorder.replica.tree();
        tree.node(file)
            .is_ok_and(|node| node.attributes.contains_key(name))
    }

    /// The attributes of a file that the kernel is told of.
    fn enter(&self, file: FileId) -> io::Result<FileAttr> {
        let attributes = self.attributes(file)?;
        self.known.add(file);
        Ok(attributes)
    }

    fn forget(&self, file: FileId, count: u64) {
        if self.known.remove(file, count) {
            self.listings.forget(file);
            self.holes.forget(file);
            // The next owner removes the name if this fails.
            let _ = self.end_interim(file);
            self.recorder.replica.forget(file);
        }
    }

    /// Offers `add` the names of a folder after a position, each with its own position and its
    /// attributes, until that returns that the reply is full.
    fn list(
        &self,
        folder: FileId,
        position: u64,
        mut add: impl FnMut(u64, &OsStr, &FileAttr) -> bool,
    ) -> io::Result<()> {
        self.usage.note();
        self.recorder.note_access(folder);
        let tree = self.tree()?;
        let listing = self.listings.of(&tree, folder, position)?;
        for (position, name, file) in listing.after(&tree, folder, position) {
            let attributes = attributes::of(&self.numbers, file, tree.node(file)?, tree.chunk_bytes());
            if add(position, OsStr::from_bytes(name), &attributes) {
                break;
            }
        }
        Ok(())
    }

    /// Makes the change that a thread asks for, and says what keeps it from confirming that early.
    fn change<T>(&self, request: &Request, make: impl FnOnce() -> io::Result<T>) -> (io::Result<T>, Replies) {
        (self.callbacks.before_change)(request.pid());
        match self.unless_damaged(make()) {
            Ok(made) => (Ok(made), (self.callbacks.on_change)(request.pid())),
            failed => (failed, Replies::Held),
        }
    }

    /// Ends the program before a call fails for a damaged file. It could confirm that call anyway.
    fn unless_damaged<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.is_err() && self.recorder.replica.damage().is_some() {
            (self.callbacks.on_end)();
        }
        result
    }

    /// Makes a change, and answers it at once unless its [`Replies`] are unheld.
    fn answer_change<T: Send + 'static>(
        &self,
        request: &Request,
        make: impl FnOnce() -> io::Result<T>,
        answer: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        match self.change(request, make) {
            (result, Replies::Unheld) => self.answer_committed(result, answer),
            (result, _) => answer(result),
        }
    }

    /// Programs commit by removing or renaming a file, and then sync no folder.
    fn answer_name_change(&self, request: &Request, change: &Change<'_>, reply: ReplyEmpty) {
        let (result, replies) = self.change(request, || self.recorder.change(change));
        let waits = match replies {
            Replies::Held => false,
            Replies::Trusted => !self.options.names_async,
            Replies::Unheld => true,
        };
        match waits {
            true => self.answer_committed(result, empty(reply)),
            false => empty(reply)(result),
        }
    }

    fn answer_sync(&self, request: &Request, file: FileId, reply: ReplyEmpty) {
        let helper = self.helper.load(Ordering::Relaxed);
        // The gate itself waits for the commit of the pages that it has had written back.
        if helper != 0 && request.pid() == helper {
            return reply.ok();
        }
        lock(&self.forecast).note_sync(file);
        self.answer_durable(file, Ok(()), empty(reply));
    }

    /// Answers a success once this file's changes survive a power cut.
    fn answer_durable<T: Send + 'static>(
        &self,
        file: FileId,
        result: io::Result<T>,
        answer: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        if !self.recorder.is_filling() {
            return self.answer_committed(result, answer);
        }
        let recorder = Arc::clone(&self.recorder);
        aside(move || answer(recorder.sync_locally(file).and(result)));
    }

    /// Answers a success once everything before it is committed.
    fn answer_committed<T: Send + 'static>(
        &self,
        result: io::Result<T>,
        answer: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        if result.is_err() {
            return answer(result);
        }
        let recorder = Arc::clone(&self.recorder);
        let answer = move |is_committed| {
            recorder.acknowledge();
            answer(if is_committed {
                result
            } else {
                Err(rustix::io::Errno::IO.into())
            });
        };
        match self.recorder.journal.sync_within(PATIENCE) {
            Ok(Some(commit)) => {
                let recorder = Arc::clone(&self.recorder);
                aside(move || answer(recorder.journal.wait(&commit).is_ok()));
            }
            synced => answer(synced.is_ok()),
        }
    }
}

/// Sends a reply that has no content.
fn empty(reply: ReplyEmpty) -> impl FnOnce(io::Result<()>) + Send {
    |result| match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

fn attributes_of(recorder: &Recorder, numbers: &Numbers, file: FileId) -> io::Result<FileAttr> {
    recorder.journal.check()?;
    let tree = recorder.replica.tree();
    Ok(attributes::of(
        numbers,
        file,
        tree.node(file)?,
        tree.chunk_bytes(),
    ))
}

/// Waits in a thread of its own, for one blocked thread of a process. If there are too many, the
/// kernel gets EIO for a reply that is dropped.
fn aside(wait: impl FnOnce() + Send + 'static) {
    if let Err(error) = thread::Builder::new().name("outlive-wait".to_owned()).spawn(wait) {
        tracing::error!(%error, "no thread could wait for the unit");
    }
}
