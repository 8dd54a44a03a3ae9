//! Changes the length of a medium's file. The new bytes are allocated on the disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::direct::free_bytes;
use super::{Flusher, holes, write_zeros};

/// A file may take this much more than its length, for the file system's own records.
pub(super) const BOOKKEEPING_BYTES: u64 = 1 << 20;

/// A medium that grows by itself leaves a twentieth of its disk free, within these bounds: enough
/// for logs and the system, and no waste of a large disk.
const MARGIN_FRACTION: u64 = 20;
const LEAST_MARGIN: u64 = 256 << 20;
const MOST_MARGIN: u64 = 4 << 30;

/// Bytes by which a file of `len` bytes can grow, fill its holes, and leave the margin.
pub(super) fn room(file: &File, len: u64) -> u64 {
    let Ok(disk) = fstatvfs(file) else {
        return 0;
    };
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let free = bytes(disk.f_bavail).saturating_sub(holes::total(file, len));
    beside_margin(free, bytes(disk.f_blocks)).min(longest().saturating_sub(len))
}

fn beside_margin(free: u64, disk: u64) -> u64 {
    free.saturating_sub((disk / MARGIN_FRACTION).clamp(LEAST_MARGIN, MOST_MARGIN))
}

/// The limit of this process (`ulimit -f`). The system kills a process that exceeds it.
fn longest() -> u64 {
    getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX)
}

/// Allocates the space from `len` to `to` behind the file's end, or none of it.
pub(super) fn reserve(file: &File, len: u64, to: u64) -> io::Result<()> {
    let more = to.saturating_sub(len);
    if to > longest() {
        return Err(Errno::FBIG.into());
    }
    // An attempt would fill the disk for a moment, and other programs would fail.
    if free_bytes(file).is_some_and(|free| free < more) {
        return Err(Errno::NOSPC.into());
    }
    // If the file system cannot allocate, `set` writes zeros.
    holes::fill(file, &(len..to)).inspect_err(|_| release(file, len))
}

/// Frees the space that is allocated behind the end of a file of `len` bytes.
pub(super) fn release(file: &File, len: u64) {
    // A file that another process has truncated must stay recognisable as such.
    let released = super::check_length(file, len).and_then(|()| file.set_len(len));
    if let Err(error) = released {
        tracing::debug!(%error, "space behind the medium's end stays allocated");
    }
}

/// Changes the length from `len` to `to`, persistently.
pub(super) fn set(flusher: &Flusher, len: u64, to: u64) -> io::Result<()> {
    let file = &flusher.file;
    if to <= len {
        file.set_len(to)?;
        return file.sync_all();
    }
    match fallocate(file, FallocateFlags::empty(), len, to - len) {
        Err(Errno::OPNOTSUPP) => write_zeros(file, len, to - len)?,
        outcome => outcome?,
    }
    // A flush of the last byte includes the length, without the bytes that clients have placed.
    file.write_all_at(&[0], to - 1)?;
    flusher.flush(&(len..to))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_margin_of_the_disk_is_left() {
        assert_eq!(beside_margin(10 * GIB, 20 * GIB), 9 * GIB);
        assert_eq!(beside_margin(10 * GIB, 1000 * GIB), 6 * GIB);
        assert_eq!(beside_margin(GIB, GIB), GIB - LEAST_MARGIN);
        assert_eq!(beside_margin(GIB, 100 * GIB), 0);
    }
}
