//! Spreads the kernel's write-back of growing files, and notices what the disk has refused.
//!
//! Nobody syncs the files below the mount, since the region makes them durable. After a failure
//! the kernel keeps the pages as if they were written, and later reads other bytes from the disk.
//! `unsafe` is needed because no library that the project uses wraps `sync_file_range`.
#![allow(unsafe_code)]

use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::libc;
use rustix::fs::{FileType, Mode, OFlags, Stat, openat};

use crate::change::Time;

/// The kernel writes changes back after half a minute. Older files need no look.
const WRITTEN_WITHIN_SECONDS: i64 = 3600;
/// No file has pages there.
const BEYOND_ALL_PAGES: i64 = 1 << 62;
/// A growing file is written back in steps of this length.
const STEP_BYTES: u64 = 1 << 20;
/// A file's first bytes are left to the kernel. Small files are often rewritten or deleted soon.
const FROM_BYTES: u64 = 16 << 20;

/// Starts writing back the steps that a file has completed by growing over `added`. The kernel
/// would write all of them at once later, and a mirror on the same disk would wait for seconds.
pub(super) fn begin(file: &File, added: Range<u64>) {
    let steps = completed_steps(added);
    if !steps.is_empty() {
        let (offset, length) = (steps.start.cast_signed(), (steps.end - steps.start).cast_signed());
        // SAFETY: the call takes an open file, and no memory. It leaves errors to `has_failed`.
        unsafe { libc::sync_file_range(file.as_raw_fd(), offset, length, libc::SYNC_FILE_RANGE_WRITE) };
    }
}

fn completed_steps(added: Range<u64>) -> Range<u64> {
    (added.start / STEP_BYTES * STEP_BYTES).max(FROM_BYTES)..added.end / STEP_BYTES * STEP_BYTES
}

/// Whether writing a file back has failed. The kernel tells that once. This starts no write, and
/// waits for none.
pub(super) fn has_failed(folder: &File, name: &[u8], found: &Stat) -> bool {
    let is_recent = Time::now().seconds.saturating_sub(found.st_ctime) < WRITTEN_WITHIN_SECONDS;
    if !is_recent || FileType::from_raw_mode(found.st_mode) != FileType::RegularFile {
        return false;
    }
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let Ok(file) = openat(folder, name, flags, Mode::empty()) else {
        return false;
    };
    // It reports the errors of the whole file, whatever the range.
    let only_waits = libc::SYNC_FILE_RANGE_WAIT_BEFORE;
    // SAFETY: the call takes an open file, and no memory.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), BEYOND_ALL_PAGES, 1, only_waits) };
    // Other errors are about the call, as under a seccomp filter.
    matches!(
        Errno::result(result),
        Err(Errno::EIO | Errno::ENOSPC | Errno::EDQUOT | Errno::EROFS)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_write_each_step_back_once_and_overwrites_none() {
        for length in [4096, 1_000_000, 3 * STEP_BYTES] {
            let (mut size, mut written) = (0, FROM_BYTES);
            while size < 2 * FROM_BYTES {
                let steps = completed_steps(size..size + length);
                size += length;
                if !steps.is_empty() {
                    assert_eq!(steps.start, written);
                    written = steps.end;
                }
                assert!(completed_steps(size..size).is_empty() && completed_steps(size..size / 2).is_empty());
            }
            assert!(size - written < STEP_BYTES);
        }
    }
}
