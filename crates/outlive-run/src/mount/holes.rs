//! Tells data from holes, for `lseek`.
//!
//! A program can fill a hole through a mapping, and the kernel tells nothing of that until it
//! writes the page back. But it must have read that page before. So each page with zeros that has
//! passed through the kernel's cache counts as data, also where the local file has a hole.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Mutex;

use outlive_directory::{FileId, is_zero, lock};
use rangemap::RangeSet;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// No file system has smaller holes.
const LEAST_HOLE_BYTES: usize = 512;
/// With more ranges than this, all of a file between its first and its last one counts as data.
const MOST_RANGES: usize = 1 << 16;

/// The bytes of each file that the kernel may have cached in place of a hole.
#[derive(Default)]
pub(super) struct Holes(Mutex<HashMap<FileId, RangeSet<u64>>>);

impl Holes {
    /// Call this before the kernel is told of a read or write of these bytes.
    pub(super) fn note_cached(&self, file: FileId, offset: u64, bytes: &[u8]) {
        let is_hole = |(_, block): &(u64, &[u8])| is_zero(block);
        let blocks = (offset..)
            .step_by(LEAST_HOLE_BYTES)
            .zip(bytes.chunks(LEAST_HOLE_BYTES));
        let mut zeros = blocks
            .filter(is_hole)
            .map(|(at, block)| at..at + block.len() as u64);
        let Some(first) = zeros.next() else { return };
        let (page, end) = (page_bytes(), zeros.last().map_or(first.end, |last| last.end));
        let mut files = lock(&self.0);
        let cached = files.entry(file).or_default();
        cached.insert(first.start / page * page..end.next_multiple_of(page));
        if cached.len() > MOST_RANGES
            && let Some((first, last)) = cached.first().zip(cached.last())
        {
            cached.insert(first.start..last.end);
        }
    }

    /// The kernel drops the pages within these bytes.
    pub(super) fn note_dropped(&self, file: FileId, bytes: Range<u64>) {
        let page = page_bytes();
        let pages = bytes.start.next_multiple_of(page)..bytes.end / page * page;
        if let Some(cached) = lock(&self.0).get_mut(&file).filter(|_| !pages.is_empty()) {
            cached.remove(pages);
        }
    }

    pub(super) fn forget(&self, file: FileId) {
        lock(&self.0).remove(&file);
    }

    /// The first byte of data from `offset` on. `local` is the file below, with `size` bytes.
    pub(super) fn next_data(&self, file: FileId, local: &File, size: u64, offset: u64) -> io::Result<u64> {
        let cached = self
            .first_cached(file, offset)
            .map(|cached| cached.start.max(offset));
        let stored = match seek(local, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => None,
            found => Some(found?),
        };
        let found = cached.into_iter().chain(stored).min();
        Ok(found.filter(|found| *found < size).ok_or(Errno::NXIO)?)
    }

    /// The same for a hole. The end of the file is one.
    pub(super) fn next_hole(
        &self,
        file: FileId,
        local: &File,
        size: u64,
        mut offset: u64,
    ) -> io::Result<u64> {
        loop {
            let hole = seek(local, SeekFrom::Hole(offset))?;
            match self
                .first_cached(file, hole)
                .filter(|cached| cached.contains(&hole))
            {
                Some(cached) if cached.end < size => offset = cached.end,
                Some(_) => return Ok(size),
                None => return Ok(hole),
            }
        }
    }

    /// The first range that ends after `offset`.
    fn first_cached(&self, file: FileId, offset: u64) -> Option<Range<u64>> {
        let files = lock(&self.0);
        files.get(&file)?.overlapping(offset..u64::MAX).next().cloned()
    }
}

fn page_bytes() -> u64 {
    rustix::param::page_size() as u64
}
