//! Fetches the contents of files from the region. Chunks at neighbouring places are read together,
//! also those of different files, so that a small file does not cost a round trip.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use outlive::{Error, RawRegion};
use rangemap::RangeSet;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::{Replica, clear, read_full};
use crate::RunError;
use crate::directory::change::FileId;
use crate::directory::chunks::{Chunk, Table, sum};

/// Most bytes of one read. It also bounds the files that are open for it.
const FETCH_BYTES: usize = 1 << 20;

/// The outcome of making a directory equal to a snapshot.
pub(crate) struct Restored {
    /// The chunks that the directory has now. With them, the next snapshot is compared without
    /// reading the files again.
    pub(crate) has: Table,
    /// Bytes that were fetched.
    pub(crate) fetched: u64,
    /// Round trips that this took.
    pub(crate) reads: u64,
    /// Not if the region no longer has all chunks of this snapshot.
    pub(crate) is_whole: bool,
}

/// Chunks that files are known to have, by inode.
pub(super) struct Unchanged(HashMap<u64, Vec<Chunk>>);

impl Replica {
    /// The chunks of an earlier snapshot that the files still have.
    pub(super) fn unchanged(&self, had: &Table) -> Unchanged {
        let of_file = |(file, chunks): (&FileId, &Arc<[Chunk]>)| {
            let inode = self.verified_inode(*file)?;
            let tree = self.tree();
            let changed = tree.node(*file).ok()?.changed_chunks.since(had.sequence);
            let changed: RangeSet<u64> = changed.collect();
            let unchanged = chunks.iter().filter(|chunk| !changed.contains(&chunk.index));
            Some((inode, unchanged.copied().collect()))
        };
        Unchanged(had.files.iter().filter_map(of_file).collect())
    }
}

/// A file that is being restored.
struct Target {
    file: FileId,
    handle: Arc<File>,
    size: u64,
}

/// A chunk that a file lacks.
struct Wanted {
    target: Arc<Target>,
    chunk: Chunk,
    /// The file is finished with this one.
    is_last: bool,
}

/// Gives files the contents that they have in a snapshot.
pub(super) struct Fetch<'a> {
    replica: &'a Replica,
    region: &'a mut RawRegion,
    chunk_bytes: usize,
    unchanged: Unchanged,
    /// Chunks at neighbouring places, which the next read fetches.
    wanted: Vec<Wanted>,
    /// Indexes of the chunks that the region no longer has.
    missing: HashMap<FileId, HashSet<u64>>,
    fetched: u64,
    reads: u64,
}

impl<'a> Fetch<'a> {
    pub(super) fn new(replica: &'a Replica, region: &'a mut RawRegion, unchanged: Unchanged) -> Self {
        Self {
            replica,
            region,
            chunk_bytes: usize::try_from(replica.tree().chunk_bytes()).unwrap_or(usize::MAX),
            unchanged,
            wanted: Vec::new(),
            missing: HashMap::new(),
            fetched: 0,
            reads: 0,
        }
    }

    /// Restores a file, by [`finish`](Self::finish) at the latest. It is stamped as soon as it is
    /// complete, so that a later write of another process shows.
    pub(super) fn file(&mut self, file: FileId, size: u64, chunks: &[Chunk]) -> Result<(), RunError> {
        let replica = self.replica;
        let failed = |error| replica.failed(file, b"", error);
        let handle = replica.open_named(file).map_err(failed)?;
        let target = Arc::new(Target { file, handle, size });
        let mut differing = self.compare(&target, chunks).map_err(failed)?;
        if differing.is_empty() {
            return replica.complete(file).map_err(failed);
        }
        differing.sort_unstable_by_key(|chunk| chunk.place);
        let last = differing.len() - 1;
        for (number, chunk) in differing.into_iter().enumerate() {
            let follows = |wanted: &Wanted| wanted.chunk.place + 1 == chunk.place;
            if !self.wanted.last().is_none_or(follows) || self.wanted.len() * self.chunk_bytes >= FETCH_BYTES
            {
                self.fetch_wanted()?;
            }
            self.wanted.push(Wanted {
                target: Arc::clone(&target),
                chunk,
                is_last: number == last,
            });
        }
        Ok(())
    }

    /// Fetches the rest. `table` is the snapshot's.
    pub(super) fn finish(mut self, mut table: Table) -> Result<Restored, RunError> {
        self.fetch_wanted()?;
        for (file, missing) in &self.missing {
            if let Some(chunks) = table.files.get_mut(file) {
                let has = chunks.iter().filter(|chunk| !missing.contains(&chunk.index));
                *chunks = has.copied().collect();
            }
        }
        Ok(Restored {
            has: table,
            fetched: self.fetched,
            reads: self.reads,
            is_whole: self.missing.is_empty(),
        })
    }

    /// Gives a file its size and its holes. Returns the chunks that it lacks.
    fn compare(&mut self, target: &Target, chunks: &[Chunk]) -> io::Result<Vec<Chunk>> {
        let (handle, size) = (&*target.handle, target.size);
        let found = handle.metadata()?;
        let before = found.len();
        let known = self.unchanged.0.remove(&found.ino()).unwrap_or_default();
        if before != size {
            self.replica.restamping(target.file, || handle.set_len(size))?;
        }
        let chunk_bytes = self.chunk_bytes as u64;
        let (mut end, mut differing, mut buffer) = (0, Vec::new(), Vec::new());
        for chunk in chunks {
            self.replica.check_stop()?;
            let start = chunk.index * chunk_bytes;
            self.clear_data(target, end, start.min(before))?;
            end = start + chunk_bytes;
            let is_uncut = before == size || end <= before.min(size);
            let is_equal = start < before
                && match known.binary_search_by_key(&chunk.index, |known| known.index) {
                    Ok(at) if is_uncut => known[at].sum == chunk.sum,
                    _ => {
                        buffer.resize(self.chunk_bytes, 0);
                        let length = read_full(handle, &mut buffer, start)?;
                        buffer[length..].fill(0);
                        sum(&buffer) == chunk.sum
                    }
                };
            if !is_equal {
                differing.push(*chunk);
            }
        }
        self.clear_data(target, end, size.min(before))?;
        Ok(differing)
    }

    /// Makes a range zero, unless it is a hole already.
    fn clear_data(&self, target: &Target, start: u64, end: u64) -> io::Result<()> {
        if start >= end {
            return Ok(());
        }
        match seek(&*target.handle, SeekFrom::Data(start)) {
            Err(Errno::NXIO) => Ok(()),
            Ok(data) if data >= end => Ok(()),
            Ok(_) | Err(Errno::INVAL) => self
                .replica
                .restamping(target.file, || clear(&target.handle, start, end - start)),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads the wanted chunks in one go, and writes those that verify to their files.
    fn fetch_wanted(&mut self) -> Result<(), RunError> {
        let wanted = std::mem::take(&mut self.wanted);
        let Some(first) = wanted.first() else {
            return Ok(());
        };
        let goes_on = self.replica.check_stop();
        goes_on.map_err(|error| RunError::at(self.replica.dir(), error))?;
        let mut bytes = vec![0; wanted.len() * self.chunk_bytes];
        let is_reached = match self.region.read(self.offset(&first.chunk), &mut bytes) {
            // It has grown since this host connected. The next connection reaches all of it.
            Err(Error::Range { .. }) => false,
            // The chunks that the device cannot read do not verify.
            Ok(()) | Err(Error::Unreadable { .. }) => true,
            Err(error) => return Err(error.into()),
        };
        self.reads += 1;
        self.fetched += if is_reached { bytes.len() as u64 } else { 0 };
        let continues =
            |a: &Wanted, b: &Wanted| (a.target.file, a.chunk.index + 1) == (b.target.file, b.chunk.index);
        let mut rest = &mut bytes[..];
        for run in wanted.chunk_by(continues) {
            let (bytes, after) = rest.split_at_mut(run.len() * self.chunk_bytes);
            rest = after;
            let is_whole = is_reached && self.verify(run, bytes)?;
            let stored = self.store(run, is_whole.then_some(bytes));
            stored.map_err(|error| self.replica.failed(run[0].target.file, b"", error))?;
        }
        Ok(())
    }

    /// Takes a damaged chunk from another mirror. Returns false if none has it: a later snapshot
    /// has used its place again.
    fn verify(&mut self, run: &[Wanted], bytes: &mut [u8]) -> Result<bool, Error> {
        for (bytes, Wanted { chunk, .. }) in bytes.chunks_mut(self.chunk_bytes).zip(run) {
            let verifies = |bytes: &[u8]| sum(bytes) == chunk.sum;
            if !verifies(bytes) && !self.region.read_verified(self.offset(chunk), bytes, verifies)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes chunks that follow each other in one file, or notes that they are missing.
    fn store(&mut self, run: &[Wanted], bytes: Option<&[u8]>) -> io::Result<()> {
        let Target { file, handle, size } = &*run[0].target;
        if let Some(bytes) = bytes {
            let start = run[0].chunk.index * self.chunk_bytes as u64;
            let length = usize::try_from(size - start).map_or(bytes.len(), |left| left.min(bytes.len()));
            self.replica
                .restamping(*file, || handle.write_all_at(&bytes[..length], start))?;
        } else {
            let indexes = run.iter().map(|wanted| wanted.chunk.index);
            self.missing.entry(*file).or_default().extend(indexes);
        }
        match run.last().is_some_and(|wanted| wanted.is_last) {
            true => self.replica.complete(*file),
            false => Ok(()),
        }
    }

    fn offset(&self, chunk: &Chunk) -> u64 {
        u64::from(chunk.place) * self.chunk_bytes as u64
    }
}
