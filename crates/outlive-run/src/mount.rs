//! The FUSE file system that the program works in.
//!
//! It answers from the tree and from the directory below, and makes every change through the
//! [`Recorder`]. Only this file system changes the directory, so the kernel may keep what it was
//! told. Locks are left to the kernel.

#[cfg(target_env = "gnu")]
mod allocator;
mod attributes;
mod cache;
mod filesystem;
mod listings;
mod numbers;
mod sync_forecast;
mod writers;

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLockReadGuard};
use std::thread;
use std::time::{Duration, Instant};

use fuser::{
    BackgroundSession, Config, FileAttr, MountOption, Owner, ReplyEmpty, Request, Session, SessionACL,
};
use outlive_directory::{
    Change, Entry, FileId, Kind, Lease, Owned, OwnerOptions, Permissions, RELEASE, RESERVE, Recorder, Time,
    Tree, WRITE_BYTES, interim_name, lock, range_value,
};
use rustix::fs::{FallocateFlags, fallocate};

pub(crate) use self::writers::Writers;

use self::cache::Cache;
use self::listings::Listings;
use self::numbers::Numbers;
use self::sync_forecast::SyncForecast;

/// Most bytes of one read or write, the kernel's own limit.
const READ_BYTES: u32 = 1 << 20;
/// For so long a thread of the file system waits for a commit. After that another thread waits, so
/// that reads are served while the unit is unreachable.
const PATIENCE: Duration = Duration::from_millis(100);
/// For so long another process waits for the next lease, before its call fails.
const HELD_BACK: Duration = Duration::from_secs(10);
/// Interval between two looks for that lease.
const LEASE_LOOK: Duration = Duration::from_millis(20);
/// Mode bit: the file runs with its owner's rights.
const SET_USER: u32 = 0o4000;
/// Mode bit: the file runs with its group's rights, or new files in the folder get its group.
const SET_GROUP: u32 = 0o2000;
/// Mode bit: the group may execute the file.
const GROUP_RUNS: u32 = 0o0010;

/// Tells whether a change by this thread waits for its commit, because nothing else would keep the
/// thread from confirming it too early.
pub(crate) type MustWait = Box<dyn Fn(u32) -> bool + Send + Sync>;

/// Kills the program, as a local disk does that has no room for a mapped page. It must not go on
/// with a file from which its changes have vanished.
pub(crate) type OnLoss = Box<dyn Fn() + Send + Sync>;

/// A file system that is being served. Dropping it does not unmount it: unmount it, or end its
/// connection, where it was mounted.
pub struct Mounted {
    session: BackgroundSession,
}

impl Mounted {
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
    must_wait: MustWait,
    on_loss: OnLoss,
) -> io::Result<Mounted> {
    #[cfg(target_env = "gnu")]
    allocator::map_large_blocks();
    let (recorder, options, lease) = directory.parts();
    let mut config = Config::default();
    config.mount_options = vec![MountOption::DefaultPermissions];
    // While one thread waits for a commit, another one serves reads.
    config.n_threads = Some(options.threads.max(2));
    let cache = Cache::default();
    let files = Files {
        cache: cache.clone(),
        recorder,
        options,
        lease,
        usage,
        writers,
        must_wait,
        on_loss,
        numbers: Numbers::random(),
        lookups: Mutex::default(),
        listings: Listings::default(),
        forecast: Mutex::default(),
    };
    let session = Session::from_fd(files, device, SessionACL::All, config)?;
    cache.connect(session.notifier());
    Ok(Mounted {
        session: session.spawn()?,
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
    must_wait: MustWait,
    on_loss: OnLoss,
    numbers: Numbers,
    /// How often the kernel was told of each file. It forgets them by the same number.
    lookups: Mutex<HashMap<FileId, u64>>,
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
        attributes_of(&self.recorder, self.numbers, file)
    }

    /// Answers a thread with a file's attributes once the owner has a lease again. The program of
    /// another manager waits without a limit: it is frozen, and must not find an error afterwards.
    fn when_leased(
        &self,
        thread: u32,
        file: FileId,
        answer: impl FnOnce(io::Result<FileAttr>) + Send + 'static,
    ) {
        let (recorder, lease, began) = (Arc::clone(&self.recorder), self.lease.clone(), Instant::now());
        let numbers = self.numbers;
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
            answer(attributes_of(&recorder, numbers, file));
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
        *lock(&self.lookups).entry(file).or_default() += 1;
        Ok(attributes)
    }

    fn forget(&self, file: FileId, count: u64) {
        let mut lookups = lock(&self.lookups);
        let Some(left) = lookups.get_mut(&file) else {
            return;
        };
        *left = left.saturating_sub(count);
        if *left == 0 {
            lookups.remove(&file);
            drop(lookups);
            // The next owner removes the name if this fails.
            let _ = self.end_interim(file);
            self.recorder.replica.forget(file);
        }
    }

    /// Creates a file, and tells the kernel of it.
    fn create(&self, at: Entry<'_>, kind: Kind<'_>, mode: u32, owner: Owner) -> io::Result<FileAttr> {
        self.create_as(self.recorder.new_file(), at.folder, at, kind, mode, owner)
    }

    /// Creates a file that has no name for the program, as if it were in this folder.
    fn create_unnamed(&self, folder: FileId, mode: u32, owner: Owner) -> io::Result<FileAttr> {
        let file = self.recorder.new_file();
        let at = Entry {
            folder: FileId::ROOT,
            name: &interim_name(file),
        };
        self.create_as(file, folder, at, Kind::File, mode, owner)
    }

    /// Takes away the name that such a file has meanwhile, if this is one.
    fn end_interim(&self, file: FileId) -> io::Result<()> {
        let at = Entry {
            folder: FileId::ROOT,
            name: &interim_name(file),
        };
        if self.recorder.replica.tree().entry(at) != Ok(file) {
            return Ok(());
        }
        self.recorder.change(&Change::Remove {
            at,
            time: Time::now(),
        })
    }

    /// The file gets its group from `parent`, if that says so.
    fn create_as(
        &self,
        file: FileId,
        parent: FileId,
        at: Entry<'_>,
        kind: Kind<'_>,
        mode: u32,
        owner: Owner,
    ) -> io::Result<FileAttr> {
        let parent = self.recorder.replica.tree().node(parent)?.permissions;
        let mut permissions = Permissions {
            mode: mode & 0o7777,
            uid: owner.uid,
            gid: owner.gid,
        };
        if parent.mode & SET_GROUP != 0 {
            permissions.gid = parent.gid;
            if kind == Kind::Folder {
                permissions.mode |= SET_GROUP;
            }
        }
        self.recorder.change(&Change::Create {
            at,
            file,
            kind,
            permissions,
            time: Time::now(),
        })?;
        self.recorder.replica.remark_on_link(file);
        self.enter(file)
    }

    /// Writes what a program writes, or what the kernel had gathered.
    fn write(&self, file: FileId, offset: u64, bytes: &[u8], is_gathered: bool) -> io::Result<usize> {
        // A kernel that gathers writes also keeps the times, and sets them itself.
        let time = match is_gathered && self.options.writeback_cache {
            true => self.recorder.replica.tree().node(file)?.modified,
            false => Time::now(),
        };
        let mut written = 0;
        for bytes in bytes.chunks(WRITE_BYTES) {
            let offset = offset + written as u64;
            match self.recorder.write(&Change::Write {
                file,
                offset,
                bytes,
                time,
            }) {
                Err(error) if written == 0 || is_gathered => return Err(error),
                Err(_) => break,
                Ok(count) => written += count,
            }
            if !written.is_multiple_of(WRITE_BYTES) {
                break;
            }
        }
        // The kernel ignores the count, and would take all of its pages for written.
        if is_gathered && written < bytes.len() {
            return Err(rustix::io::Errno::NOSPC.into());
        }
        if lock(&self.forecast).note_write(file) {
            // An error has ended the owner, which the sync reports.
            drop(self.recorder.journal.sync_within(Duration::ZERO));
        }
        Ok(written)
    }

    /// Ends the program and tells a person, because pages that the kernel had gathered are lost.
    fn report_lost_pages(&self, file: FileId, error: &io::Error) {
        // An owner that has ended says so itself.
        let Ok(path) = self.tree().map(|tree| tree.path(file)) else {
            return;
        };
        self.recorder.lost_pages.note(&path, error);
        (self.on_loss)();
    }

    fn allocate(&self, file: FileId, mode: FallocateFlags, offset: u64, length: u64) -> io::Result<()> {
        let (time, end) = (Time::now(), offset + length);
        let mut size = self.recorder.replica.tree().node(file)?.size();
        let kind = mode - FallocateFlags::KEEP_SIZE;
        let value = range_value(&(offset..end));
        let on_range = |name| Change::Attribute {
            file,
            name,
            value: Some(&value),
        };
        if kind.is_empty() || kind == FallocateFlags::ZERO_RANGE {
            // In the region, and on the disk below. Followers need to know of the first only.
            let handle = self.recorder.replica.handle(file)?;
            self.recorder.change_by(&on_range(RESERVE), || {
                match fallocate(&*handle, FallocateFlags::KEEP_SIZE, offset, length) {
                    Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => Ok(on_range(RESERVE)),
                    Err(error) => Err(error.into()),
                }
            })?;
        }
        if kind.is_empty() {
            // The kernel lets no write change the size meanwhile.
            let grows = end > size && !mode.contains(FallocateFlags::KEEP_SIZE);
            return if grows {
                self.recorder.change(&Change::Size {
                    file,
                    size: end,
                    time,
                })
            } else {
                Ok(())
            };
        }
        if kind == FallocateFlags::PUNCH_HOLE {
            self.recorder.change(&on_range(RELEASE))?;
        }
        if kind == FallocateFlags::PUNCH_HOLE || kind == FallocateFlags::ZERO_RANGE {
            if !mode.contains(FallocateFlags::KEEP_SIZE) {
                size = size.max(end);
            }
            let length = end.min(size).saturating_sub(offset);
            // A record of no bytes beyond the end would still enlarge the file.
            if length == 0 {
                return Ok(());
            }
            return self.recorder.change(&Change::Zero {
                file,
                offset,
                length,
                time,
            });
        }
        Err(rustix::io::Errno::OPNOTSUPP.into())
    }

    /// A changed file no longer runs with the rights of its owner or group.
    fn drop_privileges(&self, file: FileId) -> io::Result<()> {
        let (mut permissions, is_folder) = {
            let tree = self.recorder.replica.tree();
            let node = tree.node(file)?;
            (node.permissions, node.is_folder())
        };
        if is_folder {
            return Ok(());
        }
        let before = permissions.mode;
        permissions.mode &= !SET_USER;
        if before & GROUP_RUNS != 0 {
            permissions.mode &= !SET_GROUP;
        }
        if permissions.mode == before {
            return Ok(());
        }
        self.recorder.change(&Change::Permissions { file, permissions })
    }

    /// Answers the request that has made a change, at once unless its thread [must wait](MustWait).
    fn answer_change<T: Send + 'static>(
        &self,
        request: &Request,
        result: io::Result<T>,
        answer: impl FnOnce(io::Result<T>) + Send + 'static,
    ) {
        match result.is_ok() && (self.must_wait)(request.pid()) {
            true => self.answer_committed(result, answer),
            false => answer(result),
        }
    }

    /// Programs commit by removing or renaming a file, and then sync no folder.
    fn answer_name_change(&self, request: &Request, result: io::Result<()>, reply: ReplyEmpty) {
        match self.options.names_async {
            true => self.answer_change(request, result, empty(reply)),
            false => self.answer_committed(result, empty(reply)),
        }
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

fn attributes_of(recorder: &Recorder, numbers: Numbers, file: FileId) -> io::Result<FileAttr> {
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
