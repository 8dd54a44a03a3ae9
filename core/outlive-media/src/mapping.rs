//! Memory that several threads and the kernel read and write concurrently.
//!
//! No reference to the mapped bytes as plain data ever exists. Copies use relaxed atomic words, so
//! an overlapping store and load of two clients yield a mix of bytes and never undefined behaviour
//! in this process. The layouts detect such a mix by checksum. At unaligned ends an access may be
//! one byte wide while a concurrent one is a word wide; all supported hardware treats that as
//! bytewise. Whole stores and loads keep their [order](crate::ordering).

#![allow(unsafe_code)]

use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr::{self, NonNull};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use outlive_layout::checksum::Checksum;
use rustix::mm::{Advice, MapFlags, MsyncFlags, ProtFlags, madvise, mmap, mmap_anonymous, msync, munmap};

use crate::ordering::{after_load, before_store};
use crate::pages::{self, page_size};

/// Zeros are stored in pieces of up to this length.
const ZEROS: [u8; 4096] = [0; 4096];
const WORD: usize = 8;
const PROTECTION: ProtFlags = ProtFlags::READ.union(ProtFlags::WRITE);

/// A mapping of anonymous memory or of a file, unmapped on drop.
pub(crate) struct Mapping {
    start: NonNull<u8>,
    len: usize,
    /// Whether the memory is private and anonymous. Then whole pages can be given back to the
    /// system, and read as zero afterwards.
    anonymous: bool,
}

/// The permitted accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    ReadWrite,
}

// SAFETY: only this value owns the mapping, and every access to its bytes is atomic or made by the
// kernel.
unsafe impl Send for Mapping {}
// SAFETY: as above; no method hands out a pointer or a reference to the bytes.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Maps `len` zero bytes. Memory is allocated when it is first accessed, in huge pages if the
    /// system has them. The kernel closes the connections of a killed process only after it has
    /// freed its memory, and clients notice its end that much earlier.
    pub(crate) fn anonymous(len: usize) -> io::Result<Self> {
        let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
        // SAFETY: mmap(2) with a null hint and without MAP_FIXED replaces no existing mapping.
        let start = unsafe { mmap_anonymous(ptr::null_mut(), len, PROTECTION, flags)? };
        // SAFETY: the range was just mapped, and madvise(2) says that MADV_HUGEPAGE changes no byte
        // of it.
        let _ = unsafe { madvise(start, len, Advice::LinuxHugepage) };
        Self::at(start, len, true)
    }

    /// Maps the first `len` bytes of `file`, shared with all other mappings of it. Pages are never
    /// given back, so each keeps its place in memory. A store to a mapping with [`Access::Read`]
    /// ends the process.
    pub(crate) fn of_file(file: &File, len: usize, flags: MapFlags, access: Access) -> io::Result<Self> {
        let protection = match access {
            Access::Read => ProtFlags::READ,
            Access::ReadWrite => PROTECTION,
        };
        // SAFETY: mmap(2) with a null hint and without MAP_FIXED replaces no existing mapping.
        // Other processes may change the bytes, so they are accessed only atomically (see the
        // module).
        let start = unsafe { mmap(ptr::null_mut(), len, protection, flags, file, 0)? };
        Self::at(start, len, false)
    }

    fn at(start: *mut c_void, len: usize, anonymous: bool) -> io::Result<Self> {
        let start = NonNull::new(start.cast()).ok_or_else(|| io::Error::other("mapped at address 0"))?;
        Ok(Self {
            start,
            len,
            anonymous,
        })
    }

    /// Bytes mapped.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Copies `bytes` to `at`. Panics outside the mapping.
    pub(crate) fn store(&self, at: usize, bytes: &[u8]) {
        before_store();
        let start = self.pointer(at, bytes.len());
        let (head, rest) = bytes.split_at(start.align_offset(WORD).min(bytes.len()));
        let (words, tail) = rest.as_chunks::<WORD>();
        for (index, byte) in head.iter().enumerate() {
            self.byte(at + index).store(*byte, Ordering::Relaxed);
        }
        let at = at + head.len();
        for (word, place) in words.iter().zip(self.words(at, words.len())) {
            // Keeps the byte order in memory on either endianness.
            place.store(u64::from_le_bytes(*word).to_le(), Ordering::Relaxed);
        }
        let at = at + words.len() * WORD;
        for (index, byte) in tail.iter().enumerate() {
            self.byte(at + index).store(*byte, Ordering::Relaxed);
        }
    }

    /// Copies from `at` into `into`. Panics outside the mapping.
    pub(crate) fn load(&self, at: usize, into: &mut [u8]) {
        let start = self.pointer(at, into.len());
        let (head, rest) = into.split_at_mut(start.align_offset(WORD).min(into.len()));
        let (words, tail) = rest.as_chunks_mut::<WORD>();
        for (index, byte) in head.iter_mut().enumerate() {
            *byte = self.byte(at + index).load(Ordering::Relaxed);
        }
        let at = at + head.len();
        let places = self.words(at, words.len());
        for (word, place) in words.iter_mut().zip(places) {
            *word = u64::from_le(place.load(Ordering::Relaxed)).to_le_bytes();
        }
        let at = at + words.len() * WORD;
        for (index, byte) in tail.iter_mut().enumerate() {
            *byte = self.byte(at + index).load(Ordering::Relaxed);
        }
        after_load();
    }

    /// Adds `len` bytes at `at` to `checksum`. Panics outside the mapping.
    pub(crate) fn sum(&self, at: usize, len: usize, checksum: Checksum) -> Checksum {
        let head = self.pointer(at, len).align_offset(WORD).min(len);
        let words = self.words(at + head, (len - head) / WORD);
        let with_byte = |checksum: Checksum, at| checksum.with(&[self.byte(at).load(Ordering::Relaxed)]);
        let mut checksum = (at..at + head).fold(checksum, with_byte);
        checksum.update_shared(words);
        let checksum = (at + head + size_of_val(words)..at + len).fold(checksum, with_byte);
        after_load();
        checksum
    }

    /// Receives up to `len` bytes from `socket` to `at`, with one `recv`. Panics outside the
    /// mapping.
    pub(crate) fn receive(&self, at: usize, len: usize, socket: BorrowedFd<'_>) -> io::Result<usize> {
        let start = self.pointer(at, len);
        before_store();
        // SAFETY: recv(2) writes at most `len` bytes at `start`; they lie inside the mapping, which
        // lives as long as `self`, and no Rust reference to them exists. The descriptor is open
        // while borrowed.
        let received = unsafe { libc::recv(socket.as_raw_fd(), start.cast(), len, 0) };
        usize::try_from(received).map_err(|_| io::Error::last_os_error())
    }

    /// Sends `before` and then up to `len` bytes from `at` to `socket`, with one `sendmsg` that
    /// never blocks. Panics outside the mapping.
    pub(crate) fn send(
        &self,
        at: usize,
        len: usize,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> io::Result<usize> {
        let start = self.pointer(at, len);
        let mut parts = [
            libc::iovec {
                iov_base: before.as_ptr().cast_mut().cast(),
                iov_len: before.len(),
            },
            libc::iovec {
                iov_base: start.cast(),
                iov_len: len,
            },
        ];
        // SAFETY: an all-zero msghdr is an empty message: null pointers with lengths of 0.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        message.msg_iov = parts.as_mut_ptr();
        message.msg_iovlen = parts.len() as _;
        // SAFETY: sendmsg(2) only reads what the parts name: `before`, which is borrowed, and `len`
        // bytes inside the mapping, which lives as long as `self` and to which no Rust reference
        // exists. The descriptor is open while borrowed.
        let sent = unsafe {
            libc::sendmsg(
                socket.as_raw_fd(),
                &raw const message,
                libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT,
            )
        };
        after_load();
        usize::try_from(sent).map_err(|_| io::Error::last_os_error())
    }

    /// Writes up to `len` bytes from `at` to `offset` in `file`, with one `pwrite`. Panics outside
    /// the mapping.
    pub(crate) fn write_to(&self, at: usize, len: usize, file: &File, offset: u64) -> io::Result<usize> {
        let start = self.pointer(at, len);
        let offset = offset.try_into().map_err(io::Error::other)?;
        // SAFETY: pwrite(2) only reads `len` bytes at `start`. They lie inside the mapping, which
        // lives as long as `self`. The descriptor is open while borrowed.
        let written = unsafe { libc::pwrite(file.as_raw_fd(), start.cast(), len, offset) };
        after_load();
        usize::try_from(written).map_err(|_| io::Error::last_os_error())
    }

    /// Zeroes a range. Private memory gives whole pages back to the system. A shared file keeps
    /// them, since others may have mapped them. Panics outside the mapping.
    pub(crate) fn zero(&self, at: usize, len: usize) -> io::Result<()> {
        before_store();
        let end = self.pointer(at, len) as usize - self.start.as_ptr() as usize + len;
        let whole = pages::covered(at..end, page_size());
        if !self.anonymous || whole.is_empty() {
            self.store_zeros(at, len);
            return Ok(());
        }
        self.store_zeros(at, whole.start - at);
        self.store_zeros(whole.end, end - whole.end);
        let pages = self.pointer(whole.start, whole.len());
        // SAFETY: the pages lie inside this private anonymous mapping, for which madvise(2) says
        // that MADV_DONTNEED makes later accesses see zeros; no Rust reference to them exists.
        unsafe { madvise(pages.cast(), whole.len(), Advice::LinuxDontNeed) }?;
        Ok(())
    }

    /// Makes the file's pages that hold this range persistent, and no others. The system offers
    /// this only for a mapping, whose pages need not have been accessed. Panics outside the
    /// mapping.
    pub(crate) fn sync(&self, at: usize, len: usize) -> io::Result<()> {
        // The last page may extend beyond the mapping's end. The system rounds the length up
        // itself.
        let begin = pages::touched(at..at + len, page_size()).start;
        let len = at + len - begin;
        let start = self.pointer(begin, len);
        // SAFETY: msync(2) reads and writes no memory of this process; the range lies inside the
        // mapping, which lives as long as `self`.
        unsafe { msync(start.cast(), len, MsyncFlags::SYNC)? };
        Ok(())
    }

    fn store_zeros(&self, at: usize, len: usize) {
        for done in (0..len).step_by(ZEROS.len()) {
            self.store(at + done, &ZEROS[..ZEROS.len().min(len - done)]);
        }
    }

    fn byte(&self, at: usize) -> &AtomicU8 {
        // SAFETY: AtomicU8::from_ptr asks for a valid pointer (`pointer` checks the range; the
        // mapping lives as long as the reference), for alignment (1), and that the byte is accessed
        // atomically only (see the module).
        unsafe { AtomicU8::from_ptr(self.pointer(at, 1)) }
    }

    /// `count` words from `at`. Only one check is made for all of them, since a check per word
    /// would cost more than its copy.
    fn words(&self, at: usize, count: usize) -> &[AtomicU64] {
        let words = self.pointer(at, count * WORD).cast::<AtomicU64>();
        if count == 0 {
            return &[];
        }
        assert!(words.is_aligned(), "callers begin at an aligned address");
        // SAFETY: std::slice::from_raw_parts asks for `count` aligned, initialised values in one
        // allocation. `pointer` has checked the range, and alignment was just checked. A mapping is
        // one object, whose bytes are always initialised. They may change meanwhile, as atomics
        // may, and are accessed atomically only (see the module).
        unsafe { std::slice::from_raw_parts(words, count) }
    }

    /// The address of `at`, which is followed by at least `len` mapped bytes. Panics outside the
    /// mapping.
    pub(crate) fn pointer(&self, at: usize, len: usize) -> *mut u8 {
        let inside = at.checked_add(len).is_some_and(|end| end <= self.len);
        assert!(inside, "callers check the range");
        // SAFETY: `at` is at most `self.len`, so the result stays inside the mapped object or one
        // past its end.
        unsafe { self.start.as_ptr().add(at) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the mapping was made with this length, and nothing borrows from it any more.
        let unmapped = unsafe { munmap(self.start.as_ptr().cast(), self.len) };
        if let Err(error) = unmapped {
            tracing::error!(%error, "a mapping could not be unmapped");
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Several pages, whatever the page size.
    const LEN: usize = 256 << 10;

    proptest! {
        #[test]
        fn behaves_as_an_array(operations in prop::collection::vec(
            (0..LEN, 0..LEN, 0_u8..4, any::<u8>()), 1..20,
        )) {
            let mapping = Mapping::anonymous(LEN).unwrap();
            let mut model = vec![0; LEN];
            for (at, len, kind, seed) in operations {
                let len = len.min(LEN - at);
                if kind == 0 {
                    mapping.zero(at, len).unwrap();
                    model[at..at + len].fill(0);
                } else {
                    let bytes: Vec<u8> = (0..=250).cycle().map(|byte: u8| seed.wrapping_add(byte)).take(len).collect();
                    mapping.store(at, &bytes);
                    model[at..at + len].copy_from_slice(&bytes);
                }
                let mut found = vec![0xAA; len];
                mapping.load(at, &mut found);
                prop_assert_eq!(&found, &model[at..at + len]);
                prop_assert_eq!(mapping.sum(at, len, Checksum::from_value(7)).value(), crc32c::crc32c_append(7, &found));
            }
            let mut all = vec![0; LEN];
            mapping.load(0, &mut all);
            prop_assert_eq!(all, model);
        }
    }

    #[test]
    #[should_panic(expected = "callers check the range")]
    fn nothing_outside_is_reached() {
        Mapping::anonymous(4096).unwrap().store(4095, &[1, 2]);
    }
}
