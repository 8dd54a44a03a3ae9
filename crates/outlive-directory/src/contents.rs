//! Brings the changed contents of files into the region, for a snapshot.
//!
//! Names and sizes were collected at one moment. The bytes are read afterwards, while changes go
//! on. They may be newer than that moment, which is harmless: every later change is applied on top.
//! They are verified, since the region is about to give up what it has in their place.

use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use outlive::Error;
use outlive::writing::Saving;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::change::{FileId, is_zero};
use crate::chunks::{Chunk, Free, Table, sum};
use crate::journal::Journal;
use crate::replica::{Replica, Source};
use crate::snapshot::{Changes, Outline};

/// So much of a file is read in one call, unless a chunk is larger. The file cannot change
/// meanwhile. The library sends as much in one step of a save.
const READ_BYTES: u64 = 512 << 10;

const FULL: &str = "the region has no room for what has changed since its last snapshot: it goes on when the region has grown";

/// Writes chunks to free places of the region.
pub(crate) struct Contents<'a> {
    replica: &'a Replica,
    journal: &'a Journal,
    saving: &'a mut Saving,
    free: Free,
    source: Source<'a>,
    /// Chunks that are not written yet, for neighbouring places from `first` on.
    pending: Vec<u8>,
    first: u32,
    chunk_bytes: u64,
    /// Counts the bytes that are written.
    written: &'a AtomicU64,
}

/// Chunks that were read from a file.
struct Read {
    /// The number of the first one.
    index: u64,
    /// Whole chunks, filled up with zeros.
    bytes: Vec<u8>,
}

impl<'a> Contents<'a> {
    pub(crate) fn new(
        replica: &'a Replica,
        journal: &'a Journal,
        saving: &'a mut Saving,
        free: Free,
        source: Source<'a>,
        written: &'a AtomicU64,
    ) -> Self {
        Self {
            chunk_bytes: replica.tree().chunk_bytes(),
            replica,
            journal,
            saving,
            free,
            source,
            pending: Vec::new(),
            first: 0,
            written,
        }
    }

    /// Writes what has changed since the snapshot `before`. Returns the chunks of the new one.
    /// Fails soon after the owner has ended.
    pub(crate) fn write(&mut self, outline: &Outline, before: &Table) -> io::Result<Table> {
        let mut table = Table {
            sequence: self.saving.sequence(),
            ..Table::default()
        };
        for changes in &outline.files {
            let old = before.files.get(&changes.file);
            let chunks = match old {
                Some(old) if changes.chunks.is_empty() => Arc::clone(old),
                _ => self.changed(changes, old.map_or(&[], |old| &**old))?,
            };
            table.files.insert(changes.file, chunks);
        }
        self.flush()?;
        Ok(table)
    }

    /// The chunks of a file of which some have changed.
    fn changed(&mut self, changes: &Changes, old: &[Chunk]) -> io::Result<Arc<[Chunk]>> {
        let end = changes.size.div_ceil(self.chunk_bytes);
        let mut chunks = changes.unchanged(old, self.chunk_bytes);
        for range in &changes.chunks {
            let mut left = range.start..range.end.min(end);
            while let Some(read) = self.read(changes.file, &left)? {
                self.journal.check()?;
                if self.replica.is_only_copy() {
                    self.replica.check_stop()?;
                }
                let mut places = Vec::new();
                for (bytes, index) in read.bytes.chunks(self.length()).zip(read.index..) {
                    left.start = index + 1;
                    if is_zero(bytes) {
                        places.push(None);
                        continue;
                    }
                    let sum = sum(bytes);
                    // The same bytes may have been written again, or it is not known what changed.
                    let there = old.binary_search_by_key(&index, |chunk| chunk.index);
                    let same = there.ok().map(|there| old[there]).filter(|old| old.sum == sum);
                    let place = same.map_or_else(|| self.free_place(), |same| Ok(same.place))?;
                    places.push(same.is_none().then_some(place));
                    chunks.push(Chunk { index, place, sum });
                }
                self.add(read.bytes, &places)?;
            }
        }
        // What was read is the program's only if nobody else has written to the file.
        self.replica.verify(changes.file)?;
        chunks.sort_unstable_by_key(|chunk| chunk.index);
        Ok(chunks.into())
    }

    fn length(&self) -> usize {
        usize::try_from(self.chunk_bytes).unwrap_or(usize::MAX)
    }

    fn free_place(&mut self) -> io::Result<u32> {
        let full = || Error::Invalid {
            reason: FULL.to_owned(),
        };
        self.free.take().ok_or_else(|| io::Error::other(full()))
    }

    /// Writes each of these chunks that has a place.
    fn add(&mut self, chunks: Vec<u8>, places: &[Option<u32>]) -> io::Result<()> {
        // A whole read that goes to neighbouring places needs no copy.
        if let Some(&Some(first)) = places.first()
            && chunks.len() as u64 >= READ_BYTES
            && places
                .iter()
                .zip(first..)
                .all(|(place, next)| *place == Some(next))
        {
            self.flush()?;
            (self.first, self.pending) = (first, chunks);
            return self.flush();
        }
        for (bytes, place) in chunks.chunks(self.length()).zip(places) {
            let Some(place) = *place else { continue };
            let next = self.first as usize + self.pending.len() / self.length();
            if place as usize != next || self.pending.len() as u64 >= READ_BYTES {
                self.flush()?;
                self.first = place;
            }
            self.pending.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let bytes = std::mem::take(&mut self.pending);
        let offset = u64::from(self.first) * self.chunk_bytes;
        self.written.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.saving.write_raw(offset, bytes).map_err(io::Error::other)
    }

    /// Reads the next chunks of a range that are not in a hole. `None` at its end.
    ///
    /// Nobody writes to the file meanwhile. So each byte that is read belongs to a change that was
    /// recorded.
    fn read(&self, file: FileId, range: &Range<u64>) -> io::Result<Option<Read>> {
        if range.is_empty() {
            return Ok(None);
        }
        let _contents = self.replica.lock_contents(file);
        let handle = match self.replica.handle(file) {
            Ok(handle) => handle,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return missing(self.replica, file, &error).map_or(Ok(None), Err);
            }
            Err(error) => return Err(error),
        };
        let index = match seek(&*handle, SeekFrom::Data(range.start * self.chunk_bytes)) {
            Err(Errno::NXIO) => return Ok(None),
            Err(Errno::INVAL) => range.start,
            data => (data? / self.chunk_bytes).max(range.start),
        };
        if index >= range.end {
            return Ok(None);
        }
        let count = (range.end - index).min((READ_BYTES / self.chunk_bytes).max(1));
        let bytes = self
            .replica
            .read_locked(file, index..index + count, self.source)?;
        // The file may have become shorter.
        Ok(Some(Read { index, bytes }).filter(|read| !read.bytes.is_empty()))
    }
}

/// Why a file cannot be found. `None` if it was removed since the snapshot began: so it will be at
/// the end of the changes that follow.
fn missing(replica: &Replica, file: FileId, error: &io::Error) -> Option<io::Error> {
    let tree = replica.tree();
    tree.place(file).ok()?;
    let path = PathBuf::from(std::ffi::OsString::from_vec(tree.path(file)));
    let reason = format!(
        "{} was deleted without the file system's knowledge: start again, to restore it from the region",
        path.display()
    );
    Some(io::Error::new(error.kind(), reason))
}
