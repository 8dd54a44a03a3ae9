//! Memory that an adapter or another process can access.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::ptr::{self, NonNull};
use std::sync::atomic::AtomicU32;

use ring::rand::SystemRandom;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, mmap_anonymous, munmap};

/// The start of the address range in which mappings are placed at random. Processes leave this
/// range free.
const LOWEST: u64 = 1 << 44;
const PAGE_BITS: u32 = 21;

/// Shared memory, unmapped on drop. Others may write to it at any time, so Rust code only copies
/// from and to it, uses atomic words, or sums what is at rest.
pub(crate) struct Mapping {
    start: NonNull<u8>,
    len: usize,
}

// SAFETY: the mapping belongs to this value alone; its bytes are only reached by copies through raw
// pointers.
unsafe impl Send for Mapping {}
// SAFETY: as above. A load during a store of the same bytes returns a mix of old and new ones, as
// with an adapter.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps the first `len` bytes of `file`.
    ///
    /// The address is random, because the initiator learns it. It reveals nothing about the
    /// location of the process's code.
    pub(crate) fn of_file(file: &File, len: usize) -> io::Result<Self> {
        Self::of_file_from(file, 0, len)
    }

    /// Maps `len` bytes from `at` on, which is a multiple of the page size. A child of this process
    /// does not inherit the mapping.
    pub(crate) fn of_range(file: &File, at: u64, len: usize) -> io::Result<Self> {
        let mapping = Self::of_file_from(file, at, len)?;
        // SAFETY: the range was just mapped, and madvise(2) says that MADV_DONTFORK changes nothing
        // for this process.
        unsafe { madvise(mapping.start.as_ptr().cast(), len, Advice::LinuxDontFork)? };
        Ok(mapping)
    }

    fn of_file_from(file: &File, at: u64, len: usize) -> io::Result<Self> {
        let places = LOWEST >> PAGE_BITS;
        let random = ring::rand::generate::<[u8; 8]>(&SystemRandom::new())
            .map_err(|_| io::Error::other("the system has no randomness"))?;
        let hint = LOWEST + ((u64::from_le_bytes(random.expose()) % places) << PAGE_BITS);
        let hint = ptr::without_provenance_mut(usize::try_from(hint).map_err(io::Error::other)?);
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: without MAP_FIXED the address is only a hint, and no existing mapping is
        // replaced.
        let start = unsafe { mmap(hint, len, protection, MapFlags::SHARED, file, at)? };
        Self::new(start.cast(), len)
    }

    /// Maps `len` zero bytes.
    pub(crate) fn anonymous(len: usize) -> io::Result<Self> {
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: a null hint without MAP_FIXED replaces no existing mapping.
        let start = unsafe { mmap_anonymous(ptr::null_mut(), len, protection, MapFlags::SHARED)? };
        Self::new(start.cast(), len)
    }

    fn new(start: *mut u8, len: usize) -> io::Result<Self> {
        let start = NonNull::new(start).ok_or_else(|| io::Error::other("mapped at address 0"))?;
        Ok(Self { start, len })
    }

    /// The address of byte `at`, for an adapter. Panics outside of the mapping.
    pub(crate) fn address(&self, at: usize) -> u64 {
        assert!(at <= self.len, "callers stay inside");
        (self.start.as_ptr().addr() + at) as u64
    }

    /// Copies `bytes` to `at`. Panics outside of the mapping.
    pub(crate) fn store(&self, at: usize, bytes: &[u8]) {
        let to = self.range(at, bytes.len());
        // SAFETY: `range` has checked that the bytes lie inside the mapping, which no Rust
        // reference points into.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), to, bytes.len()) }
    }

    /// Copies from `at` into `into`. Panics outside of the mapping.
    pub(crate) fn load(&self, at: usize, into: &mut [u8]) {
        let from = self.range(at, into.len());
        // SAFETY: as in `store`.
        unsafe { ptr::copy_nonoverlapping(from, into.as_mut_ptr(), into.len()) }
    }

    /// The CRC-32C of `len` bytes at `at`, which no operation in flight may write to. Panics
    /// outside of the mapping.
    pub(crate) fn checksum(&self, at: usize, len: usize) -> u32 {
        // SAFETY: `range` has checked the bytes, which do not change meanwhile, as callers promise.
        crc32c::crc32c(unsafe { std::slice::from_raw_parts(self.range(at, len), len) })
    }

    /// Writes `len` bytes at `at`, which no operation in flight may write to, to the same offset of
    /// `file`. Panics outside of the mapping.
    pub(crate) fn write_to(&self, file: &File, at: usize, len: usize) -> io::Result<()> {
        // SAFETY: as in `checksum`.
        file.write_all_at(
            unsafe { std::slice::from_raw_parts(self.range(at, len), len) },
            at as u64,
        )
    }

    /// The word at `at`, which is never copied. Panics outside of the mapping.
    pub(crate) fn word(&self, at: usize) -> &AtomicU32 {
        let word = self.range(at, size_of::<u32>()).cast::<u32>();
        assert!(word.is_aligned(), "callers use aligned offsets");
        // SAFETY: AtomicU32::from_ptr asks for an aligned pointer that is valid for as long as the
        // reference, which borrows the mapping, and for atomic accesses only, as callers promise.
        unsafe { AtomicU32::from_ptr(word) }
    }

    /// A pointer to the `len` bytes at `at`. Panics outside of the mapping.
    pub(crate) fn range(&self, at: usize, len: usize) -> *mut u8 {
        let inside = at.checked_add(len).is_some_and(|end| end <= self.len);
        assert!(inside, "callers stay inside");
        // SAFETY: `at` is at most the mapping's length.
        unsafe { self.start.as_ptr().add(at) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: mapped with this length. Every registration of it holds a reference to it, so
        // none is left.
        let unmapped = unsafe { munmap(self.start.as_ptr().cast(), self.len) };
        if let Err(error) = unmapped {
            tracing::error!(%error, "shared memory could not be unmapped");
        }
    }
}
