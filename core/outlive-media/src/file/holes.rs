//! Gives parts of a medium's file back to the file system, and allocates them again.
//!
//! `fallocate` holds the file's lock, for which every store waits. So all of this works in steps.

use std::fs::File;
use std::io;
use std::ops::Range;

use rustix::fs::{AtFlags, FallocateFlags, SeekFrom, StatxFlags, fallocate, fstatfs, statx};
use rustix::io::Errno;

use super::clear::{DROPPED_AT_ONCE, find};
use super::extents::next_hole;

/// Bytes allocated in one step: a block group of ext4, whose bitmap may have to be read first.
const ALLOCATED_AT_ONCE: usize = 128 << 20;
/// btrfs frees what one call has allocated only when all of it is punched.
const ALLOCATED_AT_ONCE_ON_BTRFS: usize = 4 << 20;
/// What `fstatfs` names as the type of btrfs.
const BTRFS_SUPER_MAGIC: u32 = 0x9123_683e;
/// `stx_blocks` counts in this unit.
const STAT_BLOCK_BYTES: u64 = 512;

/// What happens to the holes in the space for regions when a medium is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holes {
    Fill,
    /// They stay, if the medium's format level allows holes. The manager knows where regions lie,
    /// and has those parts allocated.
    Keep,
}

/// About how many bytes of a file of `len` bytes have no blocks. Does not read the file's extents.
pub(super) fn total(file: &File, len: u64) -> u64 {
    // Asking for timestamps, as `fstat` does, would slow the next flush down.
    let found = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::BLOCKS);
    found.map_or(0, |found| len.saturating_sub(found.stx_blocks * STAT_BLOCK_BYTES))
}

/// The holes in a range. `None` if the file system does not say where they are.
pub(super) fn within(file: &File, mut range: Range<u64>) -> Option<Vec<Range<u64>>> {
    let mut holes = Vec::new();
    loop {
        let hole = next_hole(file, &range).ok()?;
        if hole.is_empty() {
            return Some(holes);
        }
        range.start = hole.end;
        holes.push(hole);
    }
}

/// The most bytes to allocate in one call, if more could not be given back in parts.
pub(super) fn most_at_once(file: &File) -> Option<usize> {
    let is_btrfs = fstatfs(file).is_ok_and(|found| u32::try_from(found.f_type) == Ok(BTRFS_SUPER_MAGIC));
    is_btrfs.then_some(ALLOCATED_AT_ONCE_ON_BTRFS)
}

/// Allocates a range, if the file system can. The file's length stays as it is.
pub(super) fn fill(file: &File, range: &Range<u64>) -> io::Result<()> {
    let step = most_at_once(file).unwrap_or(ALLOCATED_AT_ONCE);
    for at in range.clone().step_by(step) {
        let len = (range.end - at).min(step as u64);
        let allocated = match fallocate(file, FallocateFlags::KEEP_SIZE, at, len) {
            // NFS has only the other mode, which must not be used behind the file's end.
            Err(Errno::OPNOTSUPP) if super::check_length(file, at + len).is_ok() => {
                fallocate(file, FallocateFlags::empty(), at, len)
            }
            outcome => outcome,
        };
        match allocated {
            Err(Errno::OPNOTSUPP) => break,
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Frees the blocks of a range, if the file system can.
pub(super) fn punch(file: &File, mut range: Range<u64>) -> io::Result<()> {
    if next_hole(file, &range).is_ok_and(|hole| hole == range) {
        return Ok(());
    }
    while !range.is_empty() {
        let data = find(file, SeekFrom::Data(range.start), range.end).unwrap_or(range.start);
        let end = (data + 1).next_multiple_of(DROPPED_AT_ONCE).min(range.end);
        let how = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        match fallocate(file, how, range.start, end - range.start) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => break,
            outcome => outcome?,
        }
        range.start = end;
    }
    Ok(())
}
