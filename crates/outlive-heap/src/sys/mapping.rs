//! Mappings of a file in memory.
//!
//! # Safety
//! A [`Mapping`] lends its bytes as a `Vec` does. Two things can change them behind its back, and
//! the crate excludes both:
//!
//! - A write to the image shows in those pages of the view that have no private copy. The image is
//!   written only while the heap or standby that has the view is borrowed exclusively, and no slice
//!   of the view is in use.
//! - The program writes through raw pointers. [`Heap::allocate`](crate::Heap::allocate) says when
//!   it must not. At other times the crate uses only [`Mapping::words`].
//!
//! What [`Mapping::lend`] returns is read only during a save, and the recorder writes nothing to
//! the image until that has ended.
#![allow(unsafe_code)]

use std::ffi::c_void;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::{io, slice};

use outlive::Bytes;
use rustix::fs::{MemfdFlags, ftruncate, memfd_create};
use rustix::mm::{
    Advice, MapFlags, MprotectFlags, MremapFlags, ProtFlags, madvise, mmap, mprotect, mremap, munmap,
};
use rustix::process::{Resource, getrlimit};

use super::placeholders::Placeholder;
use crate::format::MAX_HEAP_BYTES;

/// Mapped addresses, without access to them. Dropping it unmaps them.
#[derive(Debug)]
pub(crate) struct Reservation {
    start: *mut c_void,
    len: AtomicUsize,
    /// An access beyond the file's end would raise SIGBUS.
    file_len: usize,
    process: u32,
    placeholder: OnceLock<Option<Placeholder>>,
}

// SAFETY: a mapping belongs to the process, not to a thread.
unsafe impl Send for Reservation {}
// SAFETY: a reference gives no access to the memory.
unsafe impl Sync for Reservation {}

impl Drop for Reservation {
    fn drop(&mut self) {
        // A forked child lacks the mapping, and may have something else there.
        if self.process == std::process::id() {
            // SAFETY: `mmap` returned this range. Each slice borrows a `Mapping`, which holds this.
            let _ = unsafe { munmap(self.start, *self.len.get_mut()) };
        }
    }
}

/// Access to mapped bytes.
pub(crate) struct Mapping(Arc<Reservation>);

/// Keeps a mapping in place for a save.
struct Lent(Mapping);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

impl Mapping {
    /// A shared and a private mapping of `len` new zero bytes. The private one is at `address`, or
    /// anywhere if that is 0. It is not [writable](Self::allow_writes) yet.
    pub(crate) fn twins(len: usize, address: usize) -> io::Result<(Self, Self)> {
        let file = zeroes(len)?;
        let private = Self::new(&file, len, address, MapFlags::PRIVATE)?;
        let shared = Self::new(&file, len, 0, MapFlags::SHARED)?;
        shared.allow_writes()?;
        Ok((shared, private))
    }

    /// Like [`twins`](Self::twins), without the shared mapping.
    pub(crate) fn private(len: usize, address: usize) -> io::Result<Self> {
        Self::new(&zeroes(len)?, len, address, MapFlags::PRIVATE)
    }

    fn new(
        (file, file_len): &(OwnedFd, usize),
        len: usize,
        address: usize,
        mut flags: MapFlags,
    ) -> io::Result<Self> {
        flags.set(MapFlags::FIXED_NOREPLACE, address != 0);
        let (wanted, access) = (ptr::without_provenance_mut(address), ProtFlags::READ);
        // SAFETY: without `MAP_FIXED`, mmap(2) replaces no mapping.
        let start = unsafe { mmap(wanted, len, access, flags | MapFlags::NORESERVE, file, 0) }?;
        let reservation = Reservation {
            start,
            len: len.into(),
            file_len: *file_len,
            process: std::process::id(),
            placeholder: OnceLock::new(),
        };
        // Emulators and Linux before 4.17 take the address as a hint.
        if address != 0 && start != wanted {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        // A forked child would see a mix of its own pages and later commits.
        // SAFETY: this advice changes nothing in this process (madvise(2)).
        unsafe { madvise(start, len, Advice::LinuxDontFork) }?;
        Ok(Self(Arc::new(reservation)))
    }

    /// Keeps forked children from putting something else at its addresses.
    pub(crate) fn hold_place_in_children(&self) {
        self.0
            .placeholder
            .get_or_init(|| Placeholder::new(self.address(), self.len()));
    }

    /// Maps more of the file, which is zero there. The mapping keeps its address, so this fails if
    /// another one is in the way.
    pub(crate) fn extend_in_place(&mut self, len: usize) -> io::Result<()> {
        check_len(len, self.0.file_len)?;
        // mlock(2) may have split the mapping, and mremap(2) takes only one piece.
        let page = rustix::param::page_size();
        let (last, more) = (self.pointer(self.len() - page), len.saturating_sub(self.len()));
        // SAFETY: without flags, a longer mapping stays in place, and replaces no other one.
        unsafe { mremap(last.as_ptr().cast(), page, page + more, MremapFlags::empty()) }?;
        self.0.len.fetch_add(more, Relaxed);
        if let Some(Some(placeholder)) = self.0.placeholder.get() {
            placeholder.extend(self.len());
        }
        Ok(())
    }

    /// The same for a mapping that may move, because it has given out no pointer or reservation.
    pub(crate) fn extend(&mut self, len: usize) -> io::Result<()> {
        check_len(len, self.0.file_len)?;
        let (old, new) = (self.len(), len.max(self.len()));
        let own = Arc::get_mut(&mut self.0).ok_or(io::ErrorKind::ResourceBusy)?;
        // SAFETY: the exclusive borrow rules out a slice, and the kernel chooses free addresses.
        own.start = unsafe { mremap(own.start, old, new, MremapFlags::MAYMOVE) }?;
        own.len = new.into();
        Ok(())
    }

    /// Before this, a write ends the process.
    pub(crate) fn allow_writes(&self) -> io::Result<()> {
        // SAFETY: the range is mapped, and stays readable.
        Ok(unsafe {
            mprotect(
                self.0.start,
                self.len(),
                MprotectFlags::READ | MprotectFlags::WRITE,
            )
        }?)
    }

    pub(crate) fn address(&self) -> usize {
        self.0.start.addr()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len.load(Relaxed)
    }

    pub(crate) fn pointer(&self, offset: usize) -> NonNull<u8> {
        NonNull::new(self.0.start.cast::<u8>().wrapping_add(offset)).expect("nothing is mapped at 0")
    }

    pub(crate) fn reservation(&self) -> Arc<Reservation> {
        Arc::clone(&self.0)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        // SAFETY: the range is mapped and initialised, and nothing writes to it; see the module.
        unsafe { slice::from_raw_parts(self.0.start.cast(), self.len()) }
    }

    /// Its bytes for a save; see the module. It cannot [move](Self::extend) until they are dropped.
    pub(crate) fn lend(&self) -> Bytes {
        Bytes::from_owner(Lent(Self(self.reservation())))
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `bytes`, and the borrow is exclusive.
        unsafe { slice::from_raw_parts_mut(self.0.start.cast(), self.len()) }
    }

    /// For access to some words while other threads write to others.
    pub(crate) fn words(&mut self) -> &[AtomicUsize] {
        // SAFETY: the range is mapped, initialised and aligned to a page. Atomics may change behind
        // a reference, and the exclusive borrow rules out a slice of bytes.
        unsafe { slice::from_raw_parts(self.0.start.cast(), self.len() / size_of::<usize>()) }
    }

    /// Frees the private copies. The mapping then shows the file again.
    pub(crate) fn drop_copies(&mut self) -> io::Result<()> {
        // SAFETY: the range stays mapped, and the exclusive borrow allows its bytes to change.
        let advise = |advice| unsafe { madvise(self.0.start, self.len(), advice) };
        // Only the first takes locked memory, and only the second is older than Linux 5.18.
        Ok(advise(Advice::LinuxDontneedLocked).or_else(|_| advise(Advice::LinuxDontNeed))?)
    }

    /// The same for some whole pages. Fails for locked ones, whose program wants no page faults.
    pub(crate) fn drop_unlocked_copies(&mut self, pages: Range<usize>) -> io::Result<()> {
        let pages = &mut self.bytes_mut()[pages];
        // The kernel would round the length up.
        assert!(pages.len().is_multiple_of(rustix::param::page_size()));
        // SAFETY: the range stays mapped, and the exclusive borrow allows its bytes to change.
        Ok(unsafe { madvise(pages.as_mut_ptr().cast(), pages.len(), Advice::LinuxDontNeed) }?)
    }

    /// Lets forked children have it, once no commit changes it any more.
    pub(crate) fn allow_forks(&self) -> io::Result<()> {
        // SAFETY: this advice changes nothing in this process (madvise(2)).
        Ok(unsafe { madvise(self.0.start, self.len(), Advice::LinuxDoFork) }?)
    }
}

/// A file of at least `len` bytes, and its length. It is as long as it may be, which costs nothing,
/// so that a mapping can grow without a descriptor. No other code gets it, so it never shrinks.
fn zeroes(len: usize) -> io::Result<(OwnedFd, usize)> {
    // The kernel would answer a longer one with SIGXFSZ.
    let limit = getrlimit(Resource::Fsize)
        .current
        .and_then(|limit| usize::try_from(limit).ok());
    let file_len = limit.unwrap_or(usize::MAX).min(MAX_HEAP_BYTES);
    check_len(len, file_len)?;
    let file = memfd_create("outlive-heap", MemfdFlags::CLOEXEC)?;
    ftruncate(&file, file_len as u64)?;
    Ok((file, file_len))
}

fn check_len(len: usize, file_len: usize) -> io::Result<()> {
    match len <= file_len {
        true => Ok(()),
        false => Err(io::Error::other(
            "it exceeds the limit on file sizes: raise `ulimit -f`",
        )),
    }
}
