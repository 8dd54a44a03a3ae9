//! Zeroing a range of a file without writing it.
//!
//! The file system records that the range holds no data (`FALLOC_FL_ZERO_RANGE`). Only ext4 keeps
//! the same blocks for it. XFS and btrfs free them and allocate others. On a disk that is nearly
//! full, another file could take the freed space first, and the medium would no longer own its
//! space. So a range is cleared only if the disk has more room than it needs, and parts without
//! data are left alone.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;

use super::direct::free_bytes;
use super::unshare::LEFT_FREE;

/// Most written bytes that one call drops. Stores to the file wait while the kernel frees the
/// cached pages, and some file systems first write the dirty ones.
pub(super) const DROPPED_AT_ONCE: u64 = 4 << 20;

/// What happens to the blocks of a cleared range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clearing {
    /// The file keeps its blocks.
    Keeps,
    /// The file gets other blocks.
    Replaces,
}

impl Clearing {
    /// `None` for a file system on which zeros have to be written.
    pub(super) fn on(file_system: &str) -> Option<Self> {
        match file_system {
            "ext4" => Some(Self::Keeps),
            "xfs" | "btrfs" => Some(Self::Replaces),
            _ => None,
        }
    }

    /// Clears a range.
    ///
    /// # Errors
    /// The system's error, or [`ErrorKind::StorageFull`] if the disk has little room. Writing zeros
    /// may still succeed.
    pub(super) fn clear(self, file: &File, range: &Range<u64>) -> io::Result<()> {
        let mut rest = range.clone();
        loop {
            let written = next_written(file, &rest)?;
            if written.is_empty() {
                return Ok(());
            }
            let len = written.end - written.start;
            let has_room = || free_bytes(file).is_none_or(|free| free >= len.saturating_add(LEFT_FREE));
            if self == Self::Replaces && !has_room() {
                return Err(ErrorKind::StorageFull.into());
            }
            let how = FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE;
            rest.start = written.start;
            while rest.start < written.end {
                let end = (rest.start + 1)
                    .next_multiple_of(DROPPED_AT_ONCE)
                    .min(written.end);
                fallocate(file, how, rest.start, end - rest.start)?;
                rest.start = end;
            }
        }
    }
}

/// The next part of a range that holds written data. If there is none, an empty range at its end.
fn next_written(file: &File, range: &Range<u64>) -> io::Result<Range<u64>> {
    let begin = find(file, SeekFrom::Data(range.start), range.end)?;
    if begin == range.end {
        return Ok(begin..begin);
    }
    Ok(begin..find(file, SeekFrom::Hole(begin), range.end)?)
}

/// The next position with data, or with a hole, at most `end`.
pub(super) fn find(file: &File, what: SeekFrom, end: u64) -> io::Result<u64> {
    match seek(file, what) {
        // There is none before the end of the file.
        Err(Errno::NXIO) => Ok(end),
        found => Ok(found?.min(end)),
    }
}
