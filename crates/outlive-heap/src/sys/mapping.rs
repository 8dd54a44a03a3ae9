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
#![allow(unsafe_code)]

use std::ffi::c_void;
use std::os::fd::OwnedFd;
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::{io, slice};

use rustix::fs::{MemfdFlags, ftruncate, memfd_create};
use rustix::mm::{Advice, MapFlags, MprotectFlags, ProtFlags, madvise, mmap, mprotect, munmap};
use rustix::process::{Resource, getrlimit};

use super::placeholders::Placeholder;

/// Mapped addresses, without access to them. Dropping it unmaps them.
#[derive(Debug)]
pub(crate) struct Reservation {
    start: *mut c_void,
    len: usize,
    process: u32,
    _placeholder: Option<Placeholder>,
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
            let _ = unsafe { munmap(self.start, self.len) };
        }
    }
}

/// Access to mapped bytes.
pub(crate) struct Mapping(Arc<Reservation>);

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

    fn new(file: &OwnedFd, len: usize, address: usize, mut flags: MapFlags) -> io::Result<Self> {
        flags.set(MapFlags::FIXED_NOREPLACE, address != 0);
        let (wanted, access) = (ptr::without_provenance_mut(address), ProtFlags::READ);
        // SAFETY: without `MAP_FIXED`, mmap(2) replaces no mapping.
        let start = unsafe { mmap(wanted, len, access, flags | MapFlags::NORESERVE, file, 0) }?;
        let process = std::process::id();
        // Nothing comes to a fixed address by itself, and a daemon's child may want the heap there.
        let is_exposed = address == 0 && flags.contains(MapFlags::PRIVATE);
        let reservation = Reservation {
            start,
            len,
            process,
            _placeholder: is_exposed.then(|| Placeholder::new(start.addr(), len)).flatten(),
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

    /// Before this, a write ends the process.
    pub(crate) fn allow_writes(&self) -> io::Result<()> {
        // SAFETY: the range is mapped, and stays readable.
        Ok(unsafe {
            mprotect(
                self.0.start,
                self.0.len,
                MprotectFlags::READ | MprotectFlags::WRITE,
            )
        }?)
    }

    pub(crate) fn address(&self) -> usize {
        self.0.start.addr()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len
    }

    pub(crate) fn pointer(&self, offset: usize) -> NonNull<u8> {
        NonNull::new(self.0.start.cast::<u8>().wrapping_add(offset)).expect("nothing is mapped at 0")
    }

    pub(crate) fn reservation(&self) -> Arc<Reservation> {
        Arc::clone(&self.0)
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        // SAFETY: the range is mapped and initialised, and nothing writes to it; see the module.
        unsafe { slice::from_raw_parts(self.0.start.cast(), self.0.len) }
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `bytes`, and the borrow is exclusive.
        unsafe { slice::from_raw_parts_mut(self.0.start.cast(), self.0.len) }
    }

    /// For access to some words while other threads write to others.
    pub(crate) fn words(&mut self) -> &[AtomicUsize] {
        // SAFETY: the range is mapped, initialised and aligned to a page. Atomics may change behind
        // a reference, and the exclusive borrow rules out a slice of bytes.
        unsafe { slice::from_raw_parts(self.0.start.cast(), self.0.len / size_of::<usize>()) }
    }

    /// Frees the private copies. The mapping then shows the file again.
    pub(crate) fn drop_copies(&mut self) -> io::Result<()> {
        // SAFETY: the range stays mapped, and the exclusive borrow allows its bytes to change.
        let advise = |advice| unsafe { madvise(self.0.start, self.0.len, advice) };
        // Only the first takes locked memory, and only the second is older than Linux 5.18.
        Ok(advise(Advice::LinuxDontneedLocked).or_else(|_| advise(Advice::LinuxDontNeed))?)
    }

    /// Lets forked children have it, once no commit changes it any more.
    pub(crate) fn allow_forks(&self) -> io::Result<()> {
        // SAFETY: this advice changes nothing in this process (madvise(2)).
        Ok(unsafe { madvise(self.0.start, self.0.len, Advice::LinuxDoFork) }?)
    }
}

/// No other code gets this file, so it never shrinks below a mapping.
fn zeroes(len: usize) -> io::Result<OwnedFd> {
    // The kernel would answer with SIGXFSZ.
    if getrlimit(Resource::Fsize)
        .current
        .is_some_and(|limit| limit < len as u64)
    {
        return Err(io::Error::other(
            "it exceeds the limit on file sizes: raise `ulimit -f`",
        ));
    }
    let file = memfd_create("outlive-heap", MemfdFlags::CLOEXEC)?;
    ftruncate(&file, len as u64)?;
    Ok(file)
}
