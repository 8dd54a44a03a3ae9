//! The `dax` backend: persistent memory mapped into the process. The medium is a device DAX, or a
//! file on a file system mounted with DAX.
//!
//! A store writes its cache lines back and fences before it returns, so placed bytes are persistent
//! immediately. Large stores bypass the caches (non-temporal stores). Only two cases need a
//! write-back later:
//! - A persist writes a range back once the medium was [shared](Media::share) with a network
//!   adapter, which may have placed bytes there.
//! - Opening a device writes all of it back, for the adapter of an earlier unit.
//!
//! Nothing is written back if the platform says that its caches survive loss of power.
//!
//! Unreadable memory is an error for its range only. The rest of the medium stays in use.

mod bad;
mod guarded;
mod platform;
#[cfg(test)]
mod power;
mod survey;
#[cfg(test)]
mod tests;

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::mm::MapFlags;

pub use self::survey::{DaxInfo, persistent_memory};

use self::bad::BadRanges;
use self::guarded::{Fault, LINE, LineWriteBack};
use self::platform::{Device, Domain};
use crate::mapping::{Access, Mapping};
use crate::media::check_range;
use crate::ordering;
use crate::superblock::{self, BLOCK, BLOCK_BYTES};
use crate::{Authority, FileMedia, Media, MediaError, Persistence, Stored, bugs, file};

const SYSFS: &str = "/sys";
/// Stores of at least this size bypass the caches: from here on that is cheaper
/// (`docs/internals/decisions.md`).
const STREAMED: usize = 256;
const ZEROS: [u8; 1 << 14] = [0; 1 << 14];

/// How to open a DAX medium.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DaxOptions {
    /// Format a device that holds other data. An existing medium is kept.
    pub format: bool,
    /// The operator declares that this memory survives loss of power. Used only if the platform
    /// does not say.
    pub declared: bool,
}

/// Mapped persistent memory. The lock on its file is held until this is dropped.
pub struct DaxMedia {
    mapping: Mapping,
    file: Arc<File>,
    path: PathBuf,
    len: u64,
    kind: Kind,
    writable: bool,
    persistence: Persistence,
    /// The instruction that moves cache lines into the persistence domain. `None` if no write-back
    /// is needed.
    write_back: Option<LineWriteBack>,
    /// Whether an adapter may have placed bytes that were not written back.
    shared: AtomicBool,
    bad: BadRanges,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Device,
    /// A file can be truncated, and the kernel manages its bad blocks.
    File,
}

impl DaxMedia {
    /// Opens the medium at `path` for a unit. A device DAX is used as it is; a file is opened, or
    /// created, as by [`FileMedia::open`].
    ///
    /// # Errors
    /// [`MediaError::NotDax`], [`MediaError::Occupied`], [`MediaError::SizeMismatch`], and those of
    /// [`FileMedia::open`].
    pub fn open(path: &Path, size: Option<u64>, options: DaxOptions) -> Result<(Self, Stored), MediaError> {
        let (media, stored) = if Self::is_device(path) {
            let media = Self::device(path, true, options.declared)?;
            if let Some(asked) = size.filter(|size| *size != media.len) {
                return Err(MediaError::SizeMismatch {
                    path: path.to_owned(),
                    asked,
                    found: media.len,
                });
            }
            let stored = media.holds(options.format)?;
            (media, stored)
        } else {
            if options.format {
                let why = "only devices are formatted; a file that holds something else is removed by hand";
                return Err(open_error(path, io::Error::new(ErrorKind::InvalidInput, why)));
            }
            Self::file(path, size, options.declared)?
        };
        if media.persistence == Persistence::PlacedOnly {
            tracing::warn!(
                medium = media.describe(),
                "the platform does not say that this memory survives loss of power: commits are placed only; where you know better, declare it (declared-persistent)"
            );
        }
        Ok((media, stored))
    }

    /// Opens an existing medium on a device for a check, read-only unless `repair` is set. No unit
    /// may have it open. For a medium in a file use [`FileMedia`].
    ///
    /// # Errors
    /// [`MediaError::NotDax`], [`MediaError::InUse`], [`MediaError::Open`].
    pub fn open_for_check(path: &Path, repair: bool) -> Result<Self, MediaError> {
        Self::device(path, repair, false)
    }

    /// Whether `path` names a device DAX.
    pub fn is_device(path: &Path) -> bool {
        find_device(path).is_some()
    }

    fn device(path: &Path, writable: bool, declared: bool) -> Result<Self, MediaError> {
        let opening = |source| open_error(path, source);
        // Checked before opening, since opening another kind of device may have side effects.
        let not_one = || {
            not_dax(
                path,
                io::Error::new(ErrorKind::InvalidInput, "another kind of device"),
            )
        };
        let device = find_device(path).ok_or_else(not_one)?;
        let opened = OpenOptions::new().read(true).write(writable).open(path);
        let file = opened.map_err(|source| file::open_error(path, source))?;
        file::lock(&file, path, FlockOperation::NonBlockingLockExclusive)?;
        let len = device.len().map_err(opening)?;
        let access = if writable { Access::ReadWrite } else { Access::Read };
        // Populate the mapping: QEMU does not write back lines of a page that was never touched,
        // and a processor would have to fault the page in.
        let mapping = map(&file, len, MapFlags::SHARED | MapFlags::POPULATE, access).map_err(opening)?;
        // Without permission to read the list, bad blocks are found when they are accessed.
        let bad = device.bad_blocks().unwrap_or_else(|error| {
            tracing::warn!(medium = %path.display(), %error, "the list of its bad blocks cannot be read");
            Vec::new()
        });
        if !bad.is_empty() {
            tracing::error!(medium = %path.display(), ranges = ?bad, "the kernel knows of parts that cannot be read");
        }
        let persistence = promise(device.domain(), declared);
        let media = Self {
            writable,
            bad: BadRanges::new(bad),
            ..Self::new(mapping, file, path, Kind::Device, persistence)?
        };
        if writable {
            // Bytes that an earlier unit or its adapter placed may still be only in the caches.
            // (For a file the kernel writes them back.)
            media.flush().map_err(opening)?;
        }
        Ok(media)
    }

    fn file(path: &Path, size: Option<u64>, declared: bool) -> Result<(Self, Stored), MediaError> {
        let (media, stored) = FileMedia::open(path, size)?;
        let (len, file) = (media.len(), media.into_file());
        let make = || {
            let mapping = map(
                &file,
                len,
                MapFlags::SHARED_VALIDATE | MapFlags::SYNC,
                Access::ReadWrite,
            )?;
            if stored == Stored::New {
                // Otherwise the first store to each page would wait while the file system records
                // that the page holds data.
                file::write_zeros(&file, BLOCK, len - BLOCK)?;
                file.sync_all()?;
            }
            Ok(mapping)
        };
        let mapping = make().map_err(|source: io::Error| {
            if stored == Stored::New {
                // The file holds no data yet. If it cannot be removed, it counts as a medium whose
                // creation was interrupted.
                let _ = std::fs::remove_file(path);
            }
            not_dax(path, source)
        })?;
        let number = file.metadata().map_err(|source| open_error(path, source))?.dev();
        let device = Device::find(Path::new(SYSFS), "block", number);
        let domain = device.ok().and_then(|device| device.domain());
        let media = Self::new(mapping, file, path, Kind::File, promise(domain, declared))?;
        Ok((media, stored))
    }

    fn new(
        mapping: Mapping,
        file: File,
        path: &Path,
        kind: Kind,
        persistence: Persistence,
    ) -> Result<Self, MediaError> {
        guarded::catch_faults().map_err(|source| MediaError::System {
            action: "catch the faults of persistent memory",
            source,
        })?;
        let write_back = matches!(persistence, Persistence::AfterWriteBack(_)).then(LineWriteBack::detect);
        tracing::info!(medium = %path.display(), ?persistence, ?write_back, "persistent memory mapped");
        Ok(Self {
            len: mapping.len() as u64,
            mapping,
            file: Arc::new(file),
            path: path.to_owned(),
            kind,
            writable: true,
            persistence,
            write_back,
            shared: AtomicBool::new(false),
            bad: BadRanges::default(),
        })
    }

    /// Whether the device holds a medium. It counts as new if both superblock blocks are zero, or
    /// if other data may be overwritten.
    fn holds(&self, overwrite: bool) -> Result<Stored, MediaError> {
        let mut is_ours = false;
        let mut is_empty = true;
        for copy in 0..2 {
            let mut block = [0; BLOCK_BYTES];
            match self.load(copy * BLOCK, &mut block) {
                Ok(()) => {
                    is_ours |= superblock::is_marked(&block);
                    is_empty &= block.iter().all(|byte| *byte == 0);
                }
                // An unreadable block may have been a superblock.
                Err(error) if error.is_unreadable() => is_ours = true,
                Err(error) => return Err(error),
            }
        }
        match (is_ours, is_empty || overwrite) {
            (true, _) => Ok(Stored::Before),
            (false, true) => Ok(Stored::New),
            (false, false) => Err(MediaError::Occupied {
                path: self.path.clone(),
            }),
        }
    }

    /// Places bytes. They are persistent on return if the medium can promise that. With `stream`,
    /// whole lines bypass the caches.
    fn place(&self, at: usize, bytes: &[u8], stream: bool) -> Result<(), Fault> {
        let (mut head, mut lines) = (bytes.len(), 0);
        if stream && !bugs::is_made("dax-store-not-written-back") {
            head = (at.next_multiple_of(LINE) - at).min(bytes.len());
            lines = (bytes.len() - head) / LINE * LINE;
        }
        let (before, rest) = bytes.split_at(head);
        let (whole, behind) = rest.split_at(lines);
        let further = |by: usize| {
            move |fault: Fault| Fault {
                done: fault.done + by,
            }
        };
        self.place_cached(at, before)?;
        if !whole.is_empty() {
            guarded::stream_in(&self.mapping, at + head, whole).map_err(further(head))?;
        }
        self.place_cached(at + head + lines, behind)
            .map_err(further(head + lines))?;
        if !bugs::is_made("dax-store-not-fenced") {
            guarded::fence();
        }
        Ok(())
    }

    fn place_cached(&self, at: usize, bytes: &[u8]) -> Result<(), Fault> {
        guarded::copy_in(&self.mapping, at, bytes)?;
        match self.write_back {
            Some(how) if !bytes.is_empty() && !bugs::is_made("dax-store-not-written-back") => {
                guarded::write_back(&self.mapping, at, bytes.len(), how)
            }
            _ => Ok(()),
        }
    }

    /// Stores to a range that is partly unreadable. Rewriting whole lines makes them readable
    /// again, if the platform supports that.
    fn replace(&self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let len = bytes.len() as u64;
        match self.kind {
            Kind::File => {
                self.check_length()?;
                // The kernel clears the errors of whole pages, and refuses to write parts of them.
                match self.file.write_all_at(bytes, at) {
                    // The platform cannot clear errors.
                    Err(error) if Errno::from_io_error(&error) == Some(Errno::FAULT) => {
                        return Err(Errno::HWPOISON.into());
                    }
                    written => written?,
                }
                self.file.sync_data()?;
            }
            Kind::Device => {
                while let Some(bad) = self.bad.within(at, len) {
                    if bad.start < at || at + len < bad.end {
                        return Err(Errno::HWPOISON.into());
                    }
                    self.bad.remove(&bad);
                }
                let placed = self.place(in_memory(at), bytes, true);
                placed.map_err(|fault| self.fault(at, fault))?;
            }
        }
        self.bad.remove(&(at..at + len));
        Ok(())
    }

    /// Turns a fault of an access at `at` into an error. Records the line as bad, unless the file
    /// was truncated.
    fn fault(&self, at: u64, fault: Fault) -> io::Error {
        if let Err(error) = self.check_length() {
            return error;
        }
        let line = (at + fault.done as u64) / LINE as u64 * LINE as u64;
        let bad = line..(line + LINE as u64).min(self.len);
        tracing::error!(medium = %self.path.display(), range = ?bad, "memory that cannot be read");
        self.bad.add(bad);
        Errno::HWPOISON.into()
    }

    /// Fails if the file was truncated under the unit. Such a fault does not mean that the memory
    /// is damaged.
    fn check_length(&self) -> io::Result<()> {
        match self.kind {
            Kind::File => file::check_length(&self.file, self.len),
            Kind::Device => Ok(()),
        }
    }

    fn write_back_lines(&self, at: u64, len: u64) -> io::Result<()> {
        let Some(how) = self.write_back.filter(|_| len > 0) else {
            return Ok(());
        };
        if !bugs::is_made("dax-persist-not-written-back") {
            let written = guarded::write_back(&self.mapping, in_memory(at), in_memory(len), how);
            written.map_err(|fault| self.fault(at, fault))?;
        }
        if !bugs::is_made("dax-persist-not-fenced") {
            guarded::fence();
        }
        Ok(())
    }
}

impl Media for DaxMedia {
    fn len(&self) -> u64 {
        self.len
    }

    fn persistence(&self) -> Persistence {
        self.persistence
    }

    fn describe(&self) -> String {
        let kind = match self.kind {
            Kind::Device => "device DAX",
            Kind::File => "DAX file",
        };
        let declared = match self.persistence {
            Persistence::AfterWriteBack(Authority::Operator) => " (declared persistent)",
            _ => "",
        };
        format!("{kind} {}{declared}", self.path.display())
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let len = bytes.len() as u64;
        check_range(at, len, self.len)?;
        let store = || {
            if !self.writable {
                return Err(Errno::ROFS.into());
            }
            ordering::before_store();
            if self.bad.within(at, len).is_none() {
                let stream = self.write_back.is_some() && bytes.len() >= STREAMED;
                match self.place(in_memory(at), bytes, stream) {
                    Ok(()) => return Ok(()),
                    Err(fault) => drop(self.fault(at, fault)),
                }
            }
            self.replace(at, bytes)
        };
        store().map_err(|source| MediaError::Store { at, len, source })
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        let len = into.len() as u64;
        check_range(at, len, self.len)?;
        let loaded = match self.bad.within(at, len) {
            Some(_) => Err(Errno::HWPOISON.into()),
            None => {
                guarded::copy_out(&self.mapping, in_memory(at), into).map_err(|fault| self.fault(at, fault))
            }
        };
        ordering::after_load();
        loaded.map_err(|source| MediaError::Load { at, len, source })
    }

    /// Never receives directly into the mapping: the kernel would leave the bytes in the caches.
    fn receive(&self, at: u64, len: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        check_range(at, len, self.len)?;
        Ok(None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        check_range(at, len, self.len)?;
        let step = ZEROS.len() as u64;
        for from in (at..at + len).step_by(ZEROS.len()) {
            self.store(from, &ZEROS[..in_memory(step.min(at + len - from))])?;
        }
        Ok(())
    }

    /// Only a device can be shared with an adapter. The kernel does not allow long-term pinning of
    /// DAX files.
    fn share(&self) -> io::Result<Option<Arc<File>>> {
        if self.kind == Kind::File {
            return Ok(None);
        }
        self.shared.store(true, Ordering::Release);
        Ok(Some(Arc::clone(&self.file)))
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        if self.shared.load(Ordering::Acquire) {
            return self.write_back_lines(range.start, range.end - range.start);
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        self.write_back_lines(0, self.len)
    }
}

fn find_device(path: &Path) -> Option<Device> {
    let found = std::fs::metadata(path).ok()?;
    let device = found.file_type().is_char_device().then_some(found.rdev())?;
    let device = Device::find(Path::new(SYSFS), "char", device).ok()?;
    device.is_dax().then_some(device)
}

fn map(file: &File, len: u64, flags: MapFlags, access: Access) -> io::Result<Mapping> {
    let len = usize::try_from(len).map_err(io::Error::other)?;
    Mapping::of_file(file, len, flags, access)
}

fn promise(domain: Option<Domain>, declared: bool) -> Persistence {
    match domain {
        Some(Domain::Caches) => Persistence::WhenPlaced(Authority::Platform),
        Some(Domain::Memory) => Persistence::AfterWriteBack(Authority::Platform),
        None if declared => Persistence::AfterWriteBack(Authority::Operator),
        None => Persistence::PlacedOnly,
    }
}

fn open_error(path: &Path, source: io::Error) -> MediaError {
    MediaError::Open {
        path: path.to_owned(),
        source,
    }
}

fn not_dax(path: &Path, source: io::Error) -> MediaError {
    let path = path.to_owned();
    match Errno::from_io_error(&source) {
        Some(Errno::OPNOTSUPP | Errno::INVAL) | None => MediaError::NotDax { path, source },
        _ => MediaError::Open { path, source },
    }
}

/// Converts an offset. It fits, since a range of the medium lies inside its mapping.
fn in_memory(offset: u64) -> usize {
    usize::try_from(offset).expect("inside a mapping that exists")
}
