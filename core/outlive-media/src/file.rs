//! The `file` backend. Placed bytes are in the kernel's page cache; persistent bytes were flushed
//! to the device.
//!
//! Bytes are written with `pwrite` and read with `pread`, since that makes the flush cheaper than
//! stores through a mapping (`docs/internals/decisions.md`). The file is allocated whole when it is
//! created and when it grows, so that a lack of space shows then and not during a checkpoint. On
//! btrfs, copy-on-write is switched off for it. A lock on the file (`flock`) keeps a second unit
//! out.
//!
//! A medium that grows by itself has holes where no region lies. They are allocated again before
//! a region gets them.
//!
//! What a flush guarantees depends on the [file system](crate::file_system()). If flushes do not
//! reach a device, the medium promises only *placed*.

mod clear;
mod create;
mod direct;
mod early_flush;
mod extents;
mod fill;
mod folios;
mod holes;
mod length;
mod room;
mod unshare;
mod watch;

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rustix::fs::{Advice, FlockOperation, fadvise};
use rustix::mm::MapFlags;

pub(crate) use self::create::{lock, open_error, write_zeros};
pub(crate) use self::holes::Holes;
pub use self::watch::FileWatch;
pub(crate) use self::watch::check_length;

use self::clear::Clearing;
use self::create::{allocate, check_kind, is_formatting, open_or_make, zeros};
use self::direct::{DirectFile, free_bytes};
use self::early_flush::EarlyFlush;
use self::fill::{Filler, Work};
use self::room::{Room, warning};
use self::unshare::Sharing;
use crate::error::is_full;
use crate::file_system::file_system;
use crate::mapping::{Access, Mapping};
use crate::media::check_range;
use crate::ordering;
use crate::superblock::{self, SPARSE_VERSION};
use crate::{CachedBytes, Media, MediaError, Persistence, Stored, Trap};

/// Bytes that are zeroed or copied in one aligned step.
const ZEROS_BYTES: usize = 1 << 20;

/// Concurrent flushes: one that callers share, one that makes room in the redo log, and some long
/// ones.
const FLUSHERS: usize = 4;

/// A file that holds a medium. Its lock is held until this is dropped.
pub struct FileMedia {
    /// Declared first, so that their threads end before the file's lock is released.
    filler: Filler,
    early: EarlyFlush,
    file: File,
    path: PathBuf,
    /// Shared with the watch.
    len: Arc<AtomicU64>,
    /// Why a flush on this file system guarantees nothing.
    volatile: Option<Trap>,
    /// Why every write needs free space on this file system.
    copies_on_write: Option<Trap>,
    room: Room,
    /// For large writes on a full disk, where that is cheaper.
    direct: Option<DirectFile>,
    /// How ranges are cleared, to be filled with written zeros in the background. `None` if the
    /// file system cannot record zeros and tell them from written ones.
    clears: Option<Clearing>,
    /// Opened by the first flush.
    flushers: OnceLock<Vec<Mutex<Flusher>>>,
}

/// The file, opened again for one flush at a time. The kernel reports a failed write once per open
/// file description: of two concurrent flushes through the same one, the second would succeed.
struct Flusher {
    file: File,
    /// Never accessed: `msync` needs it to name a range. If the system grants no address space, the
    /// whole file is flushed instead.
    mapping: RefCell<Option<Mapping>>,
}

impl FileMedia {
    /// Opens the medium at `path` for a unit. If there is none, creates one of `size` bytes. An
    /// empty file, or one whose creation was interrupted, counts as none.
    ///
    /// Flushes what an earlier process placed, and drops the page cache. Later reads then return
    /// what the device holds, even if an earlier flush failed.
    ///
    /// # Errors
    /// [`MediaError::Missing`], [`MediaError::ReadOnly`], [`MediaError::InUse`],
    /// [`MediaError::NoRoom`], [`MediaError::TooSmall`], [`MediaError::Open`].
    pub fn open(path: &Path, size: Option<u64>) -> Result<(Self, Stored), MediaError> {
        Self::open_with(path, size, Holes::Fill)
    }

    /// Like [`open`](Self::open), with a choice about the holes of an existing medium.
    pub(crate) fn open_with(
        path: &Path,
        size: Option<u64>,
        holes: Holes,
    ) -> Result<(Self, Stored), MediaError> {
        let opening = |source| MediaError::Open {
            path: path.to_owned(),
            source,
        };
        check_kind(path)?;
        let (file, made) = open_or_make(path, size.is_some())?;
        lock(&file, path, FlockOperation::NonBlockingLockExclusive)?;
        let found = file.metadata().map_err(opening)?;
        if found.len() > 0 && !is_formatting(&file).map_err(opening)? {
            file.sync_data().map_err(opening)?;
            // Only a hint. If the kernel cannot follow it, reads are as good as the cache.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
            let media = Self::of(file, path, found.len()).announced();
            if media.copies_on_write.is_none() {
                media.take_space(found.blocks() * 512, holes);
            }
            return Ok((media, Stored::Before));
        }
        let size = size.ok_or_else(|| MediaError::Missing {
            path: path.to_owned(),
        })?;
        let outcome = allocate(&file, path, size);
        if outcome.is_err() && made {
            // The file holds no data yet. If it cannot be removed, it counts as a medium whose
            // creation was interrupted.
            let _ = std::fs::remove_file(path);
        }
        outcome?;
        Ok((Self::of(file, path, size).announced(), Stored::New))
    }

    /// Opens an existing medium for a check, read-only unless `repair` is set. No unit may have it
    /// open.
    ///
    /// # Errors
    /// [`MediaError::Missing`], [`MediaError::ReadOnly`], [`MediaError::InUse`],
    /// [`MediaError::Open`].
    pub fn open_for_check(path: &Path, repair: bool) -> Result<Self, MediaError> {
        let opening = |source| MediaError::Open {
            path: path.to_owned(),
            source,
        };
        check_kind(path)?;
        let file = OpenOptions::new().read(true).write(repair).open(path);
        let file = file.map_err(|source| open_error(path, source))?;
        lock(&file, path, FlockOperation::NonBlockingLockExclusive)?;
        let found = file.metadata().map_err(opening)?;
        // The check is about the device. If the kernel cannot follow the hint, it reads the cache.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        Ok(Self::of(file, path, found.len()))
    }

    fn of(file: File, path: &Path, len: u64) -> Self {
        // This hint doubles how far the kernel reads ahead, which limits long reads of cloud disks.
        let _ = fadvise(&file, 0, None, Advice::Sequential);
        // If the file system is unknown, assume that it has no pitfalls.
        let (kind, traps) = file_system(path)
            .map(|found| (found.kind, found.traps))
            .unwrap_or_default();
        let copies = |trap: &&Trap| matches!(trap, Trap::CopyOnWrite | Trap::NeedsFreeSpace);
        let copies_on_write = traps.iter().find(copies).cloned();
        let is_in_place = kind == "btrfs" && copies_on_write.is_none();
        Self {
            clears: Clearing::on(&kind),
            direct: is_in_place.then(|| DirectFile::open(&file).ok()).flatten(),
            room: Room::new(copies_on_write.is_some()),
            copies_on_write,
            filler: Filler::new(),
            early: EarlyFlush::default(),
            file,
            path: path.to_owned(),
            len: Arc::new(AtomicU64::new(len)),
            volatile: traps.into_iter().find(Trap::loses_flushed),
            flushers: OnceLock::new(),
        }
    }

    /// Warns the operator about guarantees that the file system does not give.
    fn announced(self) -> Self {
        let medium = self.describe();
        if let Some(trap) = &self.volatile {
            tracing::error!(
                medium,
                "commits are placed only, not persistent, because of the file system: {trap}"
            );
        }
        if let Some(trap) = &self.copies_on_write {
            tracing::error!(medium, "on its file system: {trap}");
        }
        self
    }

    /// Makes the medium own all its blocks again, as after its creation: a copied file may have
    /// holes or shared blocks. Space that is taken now cannot be taken by other files later.
    fn take_space(&self, allocated: u64, holes: Holes) {
        let medium = self.describe();
        if !(self.len()..=self.len() + length::BOOKKEEPING_BYTES).contains(&allocated) {
            // A unit may have ended while the medium grew. Holes can hide that space in the sum.
            length::release(&self.file, self.len());
        }
        if allocated < self.len() {
            let is_sparse =
                |found: &superblock::Superblock| holes == Holes::Keep && found.format_level >= SPARSE_VERSION;
            let kept = superblock::newest(self)
                .filter(is_sparse)
                .map(|found| found.geometry);
            let kept = kept.map_or(0..0, |it| it.allocatable_start.min(self.len())..it.media_len);
            match self
                .allocate(0..kept.start)
                .and_then(|()| self.allocate(kept.end..self.len()))
            {
                Err(MediaError::NoDiskSpace { missing, free, .. }) => tracing::error!(
                    medium,
                    "{}",
                    warning("has no space on the disk yet", missing, Some(free))
                ),
                allocated => tracing::debug!(?allocated, "the medium has its space"),
            }
        }
        match unshare::copy_in_foreground(&self.file, self.len()) {
            Sharing::Nothing => return,
            Sharing::Rest { bytes } => tracing::info!(
                medium,
                bytes,
                "blocks that the medium shares with a copy of its file are copied in the background"
            ),
            Sharing::NoRoom { bytes, free } => tracing::error!(
                medium,
                "{}",
                warning(
                    "shares its space with a copy of the file or a snapshot",
                    bytes,
                    Some(free)
                )
            ),
        }
        self.filler
            .fill(Work::Copies, 0..self.len(), || self.another_flusher());
    }

    /// The error for a write that failed, or was done only in part.
    fn not_written(&self, at: u64, len: u64, source: io::Error) -> MediaError {
        if is_full(&source) {
            let reason = self.room.is_needed(&self.path, &self.file, self.len());
            return MediaError::DiskFull { reason };
        }
        MediaError::Store { at, len, source }
    }

    fn not_grown(&self, len: u64, error: &io::Error) -> MediaError {
        let why = match free_bytes(&self.file).filter(|_| is_full(error)) {
            Some(free) => format!(
                "{error}; {} MiB are free on its disk: free more, or ask for less",
                free >> 20
            ),
            None => error.to_string(),
        };
        let medium = self.describe();
        MediaError::CannotGrow { medium, len, why }
    }

    /// Writes in the way that is cheapest on this file system.
    fn write(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        ordering::before_store();
        let direct = self.direct.as_ref().map(|direct| direct.write(bytes, at));
        let written = direct.unwrap_or_default();
        self.file.write_all_at(&bytes[..written.start], at)?;
        self.file
            .write_all_at(&bytes[written.end..], at + written.end as u64)?;
        self.room.was_written(&self.path, &self.file);
        Ok(())
    }

    /// A flusher for a thread in the background.
    fn another_flusher(&self) -> io::Result<Flusher> {
        open_again(&self.file).map(|file| Flusher::of(file, self.len()))
    }

    /// Flushes with a free flusher, or waits for one.
    fn flush_by(&self, flush: impl FnOnce(&Flusher) -> io::Result<()>) -> io::Result<()> {
        let flushers = match self.flushers.get() {
            Some(flushers) => flushers,
            None => {
                let opened = Flusher::open(&self.file, self.len())?;
                self.flushers.get_or_init(|| opened)
            }
        };
        let free = flushers.iter().find_map(|flusher| flusher.try_lock().ok());
        let busy = || flushers[0].lock().unwrap_or_else(PoisonError::into_inner);
        flush(&free.unwrap_or_else(busy))?;
        watch::check_open(&self.file, self.len())
    }

    /// Returns the file. Its lock is held until the file is closed.
    pub(crate) fn into_file(self) -> File {
        self.file
    }
}

/// Opens the same file again through its descriptor, since it may have been renamed.
fn open_again(file: &File) -> io::Result<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    OpenOptions::new().read(true).write(true).open(path)
}

impl Flusher {
    fn open(file: &File, len: u64) -> io::Result<Vec<Mutex<Self>>> {
        // If the file cannot be opened again, the only flusher uses the existing descriptor.
        let mut files: Vec<File> = (0..FLUSHERS).map_while(|_| open_again(file).ok()).collect();
        if files.is_empty() {
            files.push(file.try_clone()?);
        }
        let flushers = files.into_iter().map(|file| Mutex::new(Self::of(file, len)));
        Ok(flushers.collect())
    }

    fn of(file: File, len: u64) -> Self {
        let mapping = RefCell::new(Self::map(&file, len));
        Self { file, mapping }
    }

    fn map(file: &File, len: u64) -> Option<Mapping> {
        let mapped = usize::try_from(len).map_err(io::Error::other);
        let mapped = mapped.and_then(|len| Mapping::of_file(file, len, MapFlags::SHARED, Access::Read));
        mapped
            .inspect_err(
                |error| tracing::warn!(%error, "the medium cannot be mapped: each flush takes all of it"),
            )
            .ok()
    }

    fn flush(&self, range: &Range<u64>) -> io::Result<()> {
        let at = |at: u64| usize::try_from(at).expect("it is mapped");
        let mut mapping = self.mapping.borrow_mut();
        if mapping
            .as_ref()
            .is_some_and(|mapping| (mapping.len() as u64) < range.end)
        {
            // The file has grown. A mapping may reach beyond its end.
            *mapping = Self::map(&self.file, range.end.next_power_of_two());
        }
        match &*mapping {
            Some(mapping) => mapping.sync(at(range.start), at(range.end - range.start)),
            None => self.file.sync_data(),
        }
    }
}

impl Media for FileMedia {
    fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    fn persistence(&self) -> Persistence {
        match self.volatile {
            None => Persistence::AfterFlush,
            Some(_) => Persistence::PlacedOnly,
        }
    }

    fn describe(&self) -> String {
        format!("file {}", self.path.display())
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let len = bytes.len() as u64;
        check_range(at, len, self.len())?;
        let _turn = self.filler.changing(len);
        self.write(bytes, at)
            .map_err(|source| self.not_written(at, len, source))
    }

    fn store_cached(&self, at: u64, bytes: CachedBytes<'_>) -> Result<(), MediaError> {
        let len = bytes.len();
        check_range(at, len, self.len())?;
        if self.direct.as_ref().is_some_and(|direct| direct.is_cheaper(len)) {
            return bytes.copy_to(|offset, copy| self.store(at + offset, copy));
        }
        let _turn = self.filler.changing(len);
        ordering::before_store();
        let written = bytes.write_to(&self.file, at);
        written.map_err(|source| self.not_written(at, len, source))?;
        self.room.was_written(&self.path, &self.file);
        Ok(())
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        let len = into.len() as u64;
        check_range(at, len, self.len())?;
        let loaded = self.file.read_exact_at(into, at);
        ordering::after_load();
        loaded.map_err(|source| MediaError::Load { at, len, source })
    }

    fn receive(&self, at: u64, len: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        check_range(at, len, self.len())?;
        Ok(None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        check_range(at, len, self.len())?;
        let _turn = self.filler.changing(len);
        let write = |zeros: &[u8], at| match self.direct {
            // Each direct write has a high fixed cost.
            Some(_) => self.write(zeros, at),
            None => folios::write(zeros, at, |zeros, at| self.write(zeros, at)),
        };
        zeros(at, len, write).map_err(|source| self.not_written(at, len, source))
    }

    fn clear(&self, at: u64, len: u64) -> Result<bool, MediaError> {
        check_range(at, len, self.len())?;
        let Some(clears) = self.clears else {
            return Ok(false);
        };
        let _turn = self.filler.changing(0);
        // An error needs no report here: the caller then writes zeros, which succeeds or reports
        // the problem.
        let cleared = clears.clear(&self.file, &(at..at + len));
        Ok(cleared
            .inspect_err(|error| tracing::debug!(%error, "zeros are written"))
            .is_ok())
    }

    fn prepare_writes(&self, range: Range<u64>) {
        // With copy-on-write every write goes to a new place, so zeros written ahead save nothing.
        if self.clears.is_some() && self.copies_on_write.is_none() {
            self.filler.fill(Work::Zeros, range, || self.another_flusher());
        }
    }

    fn allocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        // With copy-on-write, no space can be reserved for later writes.
        if range.is_empty() || self.copies_on_write.is_some() {
            return Ok(());
        }
        let (at, len) = (range.start, range.end - range.start);
        // XFS wants free space even for parts that have their blocks, so those are left out.
        let (missing, parts) = match holes::within(&self.file, range.clone()) {
            Some(holes) => (holes.iter().map(|hole| hole.end - hole.start).sum(), holes),
            None => (holes::total(&self.file, self.len()).min(len), vec![range]),
        };
        if missing == 0 {
            return Ok(());
        }
        let free = free_bytes(&self.file);
        let no_space = || MediaError::NoDiskSpace {
            medium: self.describe(),
            missing,
            free: free.unwrap_or(0),
        };
        // An attempt would fill the disk, and other programs would fail.
        if free.is_some_and(|free| free < missing) {
            return Err(no_space());
        }
        let filled = parts.iter().try_for_each(|part| holes::fill(&self.file, part));
        filled.map_err(|source| match is_full(&source) {
            true => no_space(),
            false => MediaError::Store { at, len, source },
        })
    }

    fn deallocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        let (at, len) = (range.start, range.end.saturating_sub(range.start));
        self.filler.cancel(&range);
        holes::punch(&self.file, range).map_err(|source| self.not_written(at, len, source))
    }

    fn shortfall(&self) -> u64 {
        let free = free_bytes(&self.file).unwrap_or(u64::MAX);
        holes::total(&self.file, self.len()).saturating_sub(free.saturating_sub(length::BOOKKEEPING_BYTES))
    }

    fn room(&self) -> u64 {
        length::room(&self.file, self.len())
    }

    fn reserve(&self, len: u64) -> Result<(), MediaError> {
        length::reserve(&self.file, self.len(), len).map_err(|error| self.not_grown(len, &error))
    }

    fn resize(&self, len: u64) -> Result<(), MediaError> {
        let _turn = self.filler.changing(0);
        // The watch must never expect more than the file has.
        let before = self.len.fetch_min(len, Ordering::AcqRel);
        // The flushers of commits stay free, and still learn of a failed write.
        let file = open_again(&self.file).or_else(|_| self.file.try_clone());
        file.and_then(|file| length::set(&Flusher::of(file, len), before, len))
            .map_err(|error| self.not_grown(len, &error))?;
        self.len.store(len, Ordering::Release);
        Ok(())
    }

    fn file_watch(&self) -> Option<FileWatch> {
        FileWatch::begin(&self.file, &self.path, Arc::clone(&self.len))
    }

    fn local_file(&self, to_write: bool) -> Option<BorrowedFd<'_>> {
        // The filler, and a redo log above this, must see every store.
        (!to_write).then(|| self.file.as_fd())
    }

    fn begin_write_back(&self, range: Range<u64>) {
        // A flusher that is opened later may miss the failure of this write.
        if self.flushers.get().is_some() {
            self.early.begin(range, || self.another_flusher());
        }
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.flush_by(|flusher| flusher.flush(&range))
    }

    fn persist(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        match ranges {
            [range] => self.write_back(range.clone()),
            _ => self.flush(),
        }
    }

    /// Also fails if the file was truncated under the unit: the bytes beyond its end are lost, and
    /// new writes there would only hide that.
    fn flush(&self) -> io::Result<()> {
        self.flush_by(|flusher| flusher.file.sync_data())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::superblock::MIN_MEDIA_LEN;

    const SIZE: u64 = MIN_MEDIA_LEN;

    fn folder() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[test]
    fn space_is_allocated_when_it_is_made() {
        use std::os::unix::fs::MetadataExt;

        let folder = folder();
        let (media, stored) = FileMedia::open(&folder.path().join("m"), Some(SIZE)).unwrap();
        assert_eq!((media.len(), stored), (SIZE, Stored::New));
        assert!(media.file.metadata().unwrap().blocks() * 512 >= SIZE);
        media.store(SIZE - 3, b"end").unwrap();
        media.zero(SIZE - 5000, 4999).unwrap();
        assert!(media.file.metadata().unwrap().blocks() * 512 >= SIZE);
        let mut found = [1; 5000];
        media.load(SIZE - 5000, &mut found).unwrap();
        assert!(found[..4999].iter().all(|byte| *byte == 0));
        assert_eq!(found[4999], b'd');
    }

    #[test]
    fn a_medium_is_open_once() {
        let folder = folder();
        let path = folder.path().join("m");
        let held = FileMedia::open(&path, Some(SIZE)).unwrap();
        assert!(matches!(
            FileMedia::open(&path, None),
            Err(MediaError::InUse { .. })
        ));
        assert!(matches!(
            FileMedia::open_for_check(&path, false),
            Err(MediaError::InUse { .. })
        ));
        drop(held);
        FileMedia::open_for_check(&path, false).unwrap();
    }

    #[test]
    fn what_is_missing_small_or_no_file_is_told_apart() {
        let folder = folder();
        let path = folder.path().join("m");
        assert!(matches!(
            FileMedia::open(&path, None),
            Err(MediaError::Missing { .. })
        ));
        assert!(!path.exists());
        assert!(matches!(
            FileMedia::open(&path, Some(4096)),
            Err(MediaError::TooSmall { .. })
        ));
        assert!(!path.exists(), "a failed making leaves nothing behind");
        assert!(matches!(
            FileMedia::open(folder.path(), Some(SIZE)),
            Err(MediaError::Open { .. })
        ));
        let nowhere = folder.path().join("none/m");
        assert!(matches!(
            FileMedia::open(&nowhere, Some(SIZE)),
            Err(MediaError::Open { .. })
        ));
    }

    #[test]
    fn no_room_shows_when_it_is_made() {
        let folder = folder();
        let path = folder.path().join("m");
        // Larger than any file system allows.
        let error = FileMedia::open(&path, Some(1 << 62)).err().unwrap();
        assert!(matches!(error, MediaError::NoRoom { .. }), "{error:?}");
        assert!(!path.exists());
    }

    #[test]
    fn an_interrupted_making_is_begun_again() {
        let folder = folder();
        let path = folder.path().join("m");
        drop(FileMedia::open(&path, Some(SIZE)).unwrap());
        // No superblock was written, so the medium is still unfinished.
        assert!(matches!(
            FileMedia::open(&path, None),
            Err(MediaError::Missing { .. })
        ));
        let (media, stored) = FileMedia::open(&path, Some(2 * SIZE)).unwrap();
        assert_eq!((media.len(), stored), (2 * SIZE, Stored::New));
    }
}
