//! Keeps connections and a heap's memory away from the descriptors 0 to 2.
//!
//! A daemon in C may have closed its standard streams. The next file would get their numbers, and
//! with them whatever the program or the log still prints.

use std::fs::File;
use std::os::fd::{AsRawFd, IntoRawFd};

const STANDARD_ERROR: i32 = 2;

/// Leads each closed standard stream to `/dev/null`, as Rust does when a program starts.
pub(crate) fn occupy() {
    while let Ok(null) = File::options().read(true).write(true).open("/dev/null")
        && null.as_raw_fd() <= STANDARD_ERROR
    {
        let _stays_open = null.into_raw_fd();
    }
}
