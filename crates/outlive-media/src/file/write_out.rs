//! Starts the write-out of a file's dirty pages without waiting for it.
//!
//! Only `sync_file_range` does that. rustix does not wrap it, hence the `unsafe` here.

#![allow(unsafe_code)]

use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;

/// Without its flags for waiting, the call consumes no error of the file: the next flush gets it.
pub(super) fn begin(file: &File, range: &Range<u64>) {
    // A length of 0 would mean the rest of the file.
    if let (Ok(at), Ok(len @ 1..)) = (i64::try_from(range.start), i64::try_from(range.end - range.start)) {
        // SAFETY: sync_file_range(2) reads and writes no memory of this process, and the descriptor
        // is open while it is borrowed.
        unsafe { libc::sync_file_range(file.as_raw_fd(), at, len, libc::SYNC_FILE_RANGE_WRITE) };
    }
}
