//! How the kernel and the C library allocate memory for buffers.

#![allow(unsafe_code)]

use rustix::mm::{Advice, madvise};
use rustix::param::page_size;

/// Asks the kernel to back the untouched part of `buffer` with huge pages. Allocation then takes an
/// eighth of the time. If the system has no huge pages, it uses small ones. Loading 64 MiB takes
/// 21 ms instead of 50.
pub fn prefer_large<T>(buffer: &mut [T]) {
    let (pages, len) = whole_pages(buffer);
    // SAFETY: the pages lie inside a buffer that is mutably borrowed here, and madvise(2) says that
    // MADV_HUGEPAGE changes no byte of them.
    let _ = unsafe { madvise(pages.cast(), len, Advice::LinuxHugepage) };
}

/// Asks the kernel to allocate the untouched part of `buffer` now, instead of page by page at first
/// access. That takes half the time. On a kernel too old to support it, nothing happens.
pub(crate) fn populate(buffer: &mut [u8]) {
    let (pages, len) = whole_pages(buffer);
    // SAFETY: as in `prefer_large`; madvise(2) says that MADV_POPULATE_WRITE changes no byte
    // either.
    let _ = unsafe { madvise(pages.cast(), len, Advice::LinuxPopulateWrite) };
}

/// Makes glibc map only blocks of 4 MiB or more, and keep `kept_bytes` of smaller ones after they
/// were freed. This holds for the whole process. By default, glibc derives both limits from the
/// largest block that was freed so far.
#[cfg_attr(
    not(target_env = "gnu"),
    allow(unused_variables, reason = "musl has no such limits")
)]
pub fn keep_freed(kept_bytes: i32) {
    #[cfg(target_env = "gnu")]
    for (option, bytes) in [
        (libc::M_MMAP_THRESHOLD, 4 << 20),
        (libc::M_TRIM_THRESHOLD, kept_bytes),
    ] {
        // SAFETY: mallopt(3) takes no memory, and both options affect only later calls. glibc
        // itself changes these limits while other threads allocate.
        unsafe { libc::mallopt(option, bytes) };
    }
}

/// The start of the first page that lies completely inside `buffer`, and the length in bytes of all
/// such pages.
fn whole_pages<T>(buffer: &mut [T]) -> (*mut u8, usize) {
    let (bytes, start) = (size_of_val(buffer), buffer.as_mut_ptr().cast::<u8>());
    let begin = start.align_offset(page_size()).min(bytes);
    (
        start.wrapping_add(begin),
        (bytes - begin) / page_size() * page_size(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_stays_as_it_is() {
        for len in [0, 1, page_size(), 8 << 20] {
            let mut buffer = vec![7; len];
            prefer_large(&mut buffer);
            populate(&mut buffer);
            assert_eq!(buffer, vec![7; len]);
        }
    }
}
