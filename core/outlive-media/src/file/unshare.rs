//! Copies blocks that the medium's file shares with a copy of it, so that the medium owns its
//! space.
//!
//! The next write to a shared block needs free space (after `cp --reflink` or a file system
//! snapshot). If other files have filled the disk, it fails, although the medium was allocated
//! whole. So the medium copies shared blocks when it is opened, while there is room:
//! 1. The first and the last part come first, since every start and commit needs the superblock and
//!    the redo log.
//! 2. Whatever can be copied within some seconds.
//! 3. The rest in the background.
//!
//! A block is copied by writing its bytes over themselves. After a power loss both the old and the
//! new block hold the same bytes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use rustix::fs::{Advice, fadvise};

use super::ZEROS_BYTES;
use super::direct::free_bytes;
use super::extents::next_shared;
use crate::superblock::{Geometry, UnitId};

/// The end of the medium that may hold the redo log: its greatest length.
const LAST_BYTES: u64 = 33 << 20;
/// How much longer a start may take to copy blocks.
const FOREGROUND_COPY: Duration = Duration::from_secs(3);
/// Free space that is left to other files.
pub(super) const LEFT_FREE: u64 = 32 << 20;
/// Most parts that are counted. For a file in more pieces the result is a lower bound.
const MOST_COUNTED: usize = 10_000;

/// What is left to copy after a medium was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// Nothing, or the file system does not report shared blocks.
    Nothing,
    /// These bytes, for which there is room.
    Rest { bytes: u64 },
    /// These bytes, for which there is no room.
    NoRoom { bytes: u64, free: u64 },
}

/// Copies as much as can be copied in the foreground. No other thread may write the file.
pub(super) fn copy_in_foreground(file: &File, len: u64) -> Sharing {
    let is_shared = next_shared(file, &(0..len)).is_ok_and(|shared| !shared.is_empty());
    if !is_shared {
        return Sharing::Nothing;
    }
    let began = Instant::now();
    let needed = [0..before_regions(len), len.saturating_sub(LAST_BYTES)..len];
    let copied = needed
        .into_iter()
        .try_for_each(|part| copy(file, part, || true))
        .and_then(|()| {
            copy(file, 0..len, || {
                began.elapsed() < FOREGROUND_COPY && has_room(file)
            })
        })
        .and_then(|()| file.sync_data());
    if let Err(error) = copied {
        tracing::debug!(%error, "shared blocks are not copied");
    }
    // Drops the page cache, so that reads return what the device holds.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
    judge(count(file, len), free_bytes(file).unwrap_or(u64::MAX))
}

/// Bytes of the superblock and the catalog, at the start of a file of `len` bytes.
fn before_regions(len: u64) -> u64 {
    let geometry = Geometry::lay_out(len, UnitId([0; 16]), [0; 16]);
    geometry.map_or(len, |geometry| geometry.allocatable_start)
}

fn judge(bytes: u64, free: u64) -> Sharing {
    match bytes {
        0 => Sharing::Nothing,
        _ if bytes.saturating_add(LEFT_FREE) <= free => Sharing::Rest { bytes },
        _ => Sharing::NoRoom { bytes, free },
    }
}

/// Whether another piece can be copied without taking the last space from other files.
pub(super) fn has_room(file: &File) -> bool {
    free_bytes(file).is_none_or(|free| free >= LEFT_FREE + ZEROS_BYTES as u64)
}

/// Bytes to free so that the medium can own all its blocks. Never zero, since a write has just
/// found too little.
pub(super) fn missing(file: &File, len: u64, free: u64) -> u64 {
    let needed = count(file, len).saturating_add(LEFT_FREE);
    needed.saturating_sub(free).max(LEFT_FREE)
}

/// Copies the shared blocks of a range while `goes_on` returns true.
fn copy(file: &File, mut range: Range<u64>, goes_on: impl Fn() -> bool) -> io::Result<()> {
    let mut piece = vec![0; ZEROS_BYTES];
    while goes_on() {
        let next = next_piece(file, &range)?;
        if next.is_empty() {
            break;
        }
        copy_piece(file, &next, &mut piece)?;
        range.start = next.end;
    }
    Ok(())
}

/// The next shared part of a range, at most a mebibyte.
pub(super) fn next_piece(file: &File, range: &Range<u64>) -> io::Result<Range<u64>> {
    let shared = next_shared(file, range)?;
    Ok(shared.start
        ..shared
            .end
            .min((shared.start + 1).next_multiple_of(ZEROS_BYTES as u64)))
}

/// Writes the bytes of a range over themselves. No other thread may write there meanwhile.
pub(super) fn copy_piece(file: &File, range: &Range<u64>, piece: &mut [u8]) -> io::Result<()> {
    let piece = &mut piece[..usize::try_from(range.end - range.start).expect("a piece at most")];
    if let Err(error) = file.read_exact_at(piece, range.start) {
        // An unreadable block is left as it is, so that a check can find the damage.
        tracing::debug!(%error, ?range, "a shared block cannot be read");
        return Ok(());
    }
    file.write_all_at(piece, range.start)
}

fn count(file: &File, len: u64) -> u64 {
    let (mut bytes, mut rest) = (0, 0..len);
    for _ in 0..MOST_COUNTED {
        match next_shared(file, &rest) {
            Ok(shared) if !shared.is_empty() => {
                bytes += shared.end - shared.start;
                rest.start = shared.end;
            }
            _ => break,
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_shared_is_copied_where_that_leaves_room() {
        assert_eq!(judge(0, 0), Sharing::Nothing);
        assert_eq!(judge(1 << 20, 33 << 20), Sharing::Rest { bytes: 1 << 20 });
        let (bytes, free) = (1 << 20, 32 << 20);
        assert_eq!(judge(bytes, free), Sharing::NoRoom { bytes, free });
    }
}
