//! Finds the holes of a file, and the blocks that it shares with other files after `cp --reflink`
//! or a snapshot.
//!
//! Only the ioctl `FIEMAP` reports them. rustix does not wrap it, hence the `unsafe` here.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::ops::Range;

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// Extents per call.
const EXTENTS: u32 = 64;
/// `FIEMAP_EXTENT_LAST` and `FIEMAP_EXTENT_SHARED` of `linux/fiemap.h`.
const LAST: u32 = 0x1;
const SHARED: u32 = 0x2000;
/// `FS_IOC_FIEMAP`. Its number encodes the length of the head only.
const FIEMAP: Opcode = opcode::read_write::<Head>(b'f', 11);

/// `struct fiemap` without its extents.
#[repr(C)]
#[derive(Default)]
struct Head {
    start: u64,
    len: u64,
    flags: u32,
    found: u32,
    room: u32,
    reserved: u32,
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Extent {
    start: u64,
    on_disk: u64,
    len: u64,
    reserved: [u64; 2],
    flags: u32,
    reserved_too: [u32; 3],
}

#[repr(C)]
struct Map {
    head: Head,
    extents: [Extent; EXTENTS as usize],
}

const _: () = assert!(size_of::<Head>() == 32 && size_of::<Extent>() == 56);

/// The next part of a range whose blocks are shared with another file. If there is none, an empty
/// range at its end.
///
/// # Errors
/// The system's error. Not every file system supports this.
pub(super) fn next_shared(file: &File, range: &Range<u64>) -> io::Result<Range<u64>> {
    let shared = find_extent(file, range, |extent| extent.flags & SHARED != 0)?;
    Ok(shared.map_or(range.end..range.end, |shared| {
        shared.start.max(range.start)..(shared.start + shared.len).min(range.end)
    }))
}

/// The next part of a range that has no blocks. If there is none, an empty range at its end.
/// `SEEK_HOLE` would also report blocks that are allocated and not written yet.
///
/// # Errors
/// As for [`next_shared`].
pub(super) fn next_hole(file: &File, range: &Range<u64>) -> io::Result<Range<u64>> {
    let mut at = range.start;
    let behind = find_extent(file, range, |extent| {
        let follows_hole = extent.start > at;
        if !follows_hole {
            at = at.max(extent.start + extent.len);
        }
        follows_hole
    })?;
    Ok(at.min(range.end)..behind.map_or(range.end, |behind| behind.start.min(range.end)))
}

/// The first extent in a range for which `is_wanted` returns true.
fn find_extent(
    file: &File,
    range: &Range<u64>,
    mut is_wanted: impl FnMut(&Extent) -> bool,
) -> io::Result<Option<Extent>> {
    let mut at = range.start;
    while at < range.end {
        let mut map = Map {
            head: Head {
                start: at,
                len: range.end - at,
                room: EXTENTS,
                ..Head::default()
            },
            extents: [Extent::default(); EXTENTS as usize],
        };
        // SAFETY: FS_IOC_FIEMAP (Documentation/filesystems/fiemap.rst) reads and writes a
        // `struct fiemap` followed by `fm_extent_count` extents. `Map` has room for them.
        unsafe { ioctl(file, Updater::<FIEMAP, Map>::new(&mut map))? };
        let found = &map.extents[..map.head.found.min(EXTENTS) as usize];
        if let Some(wanted) = found.iter().find(|extent| is_wanted(extent)) {
            return Ok(Some(*wanted));
        }
        match found.last() {
            Some(last) if last.flags & LAST == 0 && last.start + last.len > at => at = last.start + last.len,
            _ => break,
        }
    }
    Ok(None)
}
