//! Reads files, and verifies each chunk against its checksum.
//!
//! A chunk of an [assumed](super::assumed) file that differs is fetched from the region. Any other
//! difference is damage. So is a file that is too short: the kernel would take a short answer for
//! its end, and a disk answers short up to a block that it cannot read.

use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, pread};

use super::Replica;
use super::stamps::{ALTERED, UNREADABLE};
use crate::change::FileId;
use crate::chunks::{Chunk, runs};
use crate::tree::{Expected, length};

/// Reads chunks at neighbouring places from the region. Returns false if it no longer has all.
pub(crate) type Source<'a> = &'a dyn Fn(&[Chunk], &mut [u8]) -> Result<bool, outlive::Error>;

/// What the disk has returned.
struct Found {
    /// Whole chunks, filled up with zeros. Those behind the file's end are left out.
    bytes: Vec<u8>,
    /// How many of those bytes are within the file.
    filled: usize,
    /// The chunks of the last snapshot that it has not returned.
    stale: Vec<Chunk>,
    is_damaged: bool,
}

impl Replica {
    /// Fewer than `count` bytes only at the end of the file.
    pub(crate) fn read(
        &self,
        file: FileId,
        offset: u64,
        count: usize,
        source: Source<'_>,
    ) -> io::Result<Vec<u8>> {
        let chunk_bytes = self.tree().chunk_bytes();
        let chunks = offset / chunk_bytes..(offset + count as u64).div_ceil(chunk_bytes);
        let mut found = self.examine(file, chunks.clone())?;
        // The program may be changing those chunks just now.
        if found.is_damaged || !found.stale.is_empty() {
            let _contents = self.lock_contents(file);
            found = self.repair(file, chunks, source)?;
        }
        let before = length(offset % chunk_bytes).min(found.filled);
        found.bytes.truncate(found.filled.min(before + count));
        found.bytes.drain(..before);
        Ok(found.bytes)
    }

    /// Returns whole chunks up to the file's end, for callers that hold the lock on its contents.
    pub(crate) fn read_locked(
        &self,
        file: FileId,
        chunks: Range<u64>,
        source: Source<'_>,
    ) -> io::Result<Vec<u8>> {
        Ok(self.repair(file, chunks, source)?.bytes)
    }

    fn repair(&self, file: FileId, chunks: Range<u64>, source: Source<'_>) -> io::Result<Found> {
        let (chunk_bytes, first) = (self.tree().chunk_bytes(), chunks.start);
        let mut found = self.examine(file, chunks)?;
        if found.is_damaged || !found.stale.is_empty() && !self.is_assumed(file) {
            return Err(self.spoil_contents(file, ALTERED));
        }
        for run in runs(&found.stale, usize::MAX) {
            let start = length((run[0].index - first) * chunk_bytes);
            let end = start + run.len() * length(chunk_bytes);
            if !source(run, &mut found.bytes[start..end]).map_err(io::Error::other)? {
                return Err(self.spoil_contents(file, ALTERED));
            }
            self.begin_change(file)?;
            let bytes = &found.bytes[start..end.min(found.filled)];
            self.handle(file)?
                .write_all_at(bytes, run[0].index * chunk_bytes)?;
        }
        Ok(found)
    }

    fn examine(&self, file: FileId, chunks: Range<u64>) -> io::Result<Found> {
        let (handle, chunk_bytes) = (self.handle(file)?, self.tree().chunk_bytes());
        let (start, most) = (
            chunks.start * chunk_bytes,
            length((chunks.end - chunks.start) * chunk_bytes),
        );
        let size = self.tree().node(file)?.size();
        let (mut bytes, filled) = (
            Vec::with_capacity(most),
            length(size.saturating_sub(start)).min(most),
        );
        while bytes.len() < filled {
            let at = start + bytes.len() as u64;
            let more = pread(&handle, spare_capacity(&mut bytes), at);
            if more.map_err(|error| self.failed_to_read(file, error.into()))? == 0 {
                break;
            }
        }
        let mut is_damaged = bytes.len() < filled;
        bytes.truncate(filled);
        bytes.resize(filled.next_multiple_of(length(chunk_bytes)), 0);
        let expected = {
            let tree = self.tree();
            let node = tree.node(file)?;
            Vec::from_iter(chunks.map(|index| node.expected(index)))
        };
        let mut stale = Vec::new();
        for (chunk, expected) in bytes.chunks(length(chunk_bytes)).zip(expected) {
            match expected {
                _ if expected.admits(chunk) => {}
                Expected::Saved(saved) => stale.push(saved),
                Expected::Written(_) | Expected::Unknown => is_damaged = true,
            }
        }
        Ok(Found {
            bytes,
            filled,
            stale,
            is_damaged,
        })
    }

    /// Gives a file up that the disk cannot read, so that it is fetched again.
    fn failed_to_read(&self, file: FileId, error: io::Error) -> io::Error {
        match Errno::from_io_error(&error) {
            Some(Errno::IO) => self.spoil_contents(file, UNREADABLE),
            _ => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_read_is_short_only_at_the_end_that_the_program_knows() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, [7; 9000]).unwrap();
        let replica = Replica::open(dir.path(), 4096).unwrap();
        replica.scan().unwrap();
        let read = |offset| replica.read(FileId(2), offset, 4096, &|_, _| Ok(false));
        assert_eq!(
            [0, 8192, 12_288].map(|at| read(at).unwrap().len()),
            [4096, 808, 0]
        );
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(5000)
            .unwrap();
        assert_eq!(Errno::from_io_error(&read(4096).unwrap_err()), Some(Errno::IO));
        assert!(replica.damage().is_some());
    }
}
