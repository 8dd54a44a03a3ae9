//! Notices that the disk has refused what the kernel wrote back.
//!
//! Nobody syncs the files below the mount, since the region makes them durable. After a failure
//! the kernel keeps the pages as if they were written, and later reads other bytes from the disk.
//! `unsafe` is needed because no library that the project uses wraps `sync_file_range`.
#![allow(unsafe_code)]

use std::fs::File;
use std::os::fd::AsRawFd;

use nix::errno::Errno;
use nix::libc;
use rustix::fs::{FileType, Mode, OFlags, Stat, openat};

use crate::change::Time;

/// The kernel writes changes back after half a minute. Older files need no look.
const WRITTEN_WITHIN_SECONDS: i64 = 3600;
/// No file has pages there.
const BEYOND_ALL_PAGES: i64 = 1 << 62;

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
