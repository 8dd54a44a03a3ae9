//! Fetches the contents of files from the region. Chunks at neighbouring places are read together,
//! also those of different files, so that a small file does not cost a round trip.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use outlive::Error;
use outlive::writing::RawRegion;
use rangemap::RangeSet;
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::{Replica, clear, read_full};
use crate::change::FileId;
use crate::chunks::{Chunk, Table, sum};
use crate::error::RunError;
use crate::outcome::Recipe;

/// Most bytes of one read. It also bounds the files that are open for it.
pub(super) const FETCH_BYTES: usize = 1 << 20;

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
pub(super) struct Unchanged(pub(super) HashMap<u64, Vec<Chunk>>);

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

/// A file of the directory, read as if it had the size that it is to get.
pub(super) struct Local<'a> {
    handle: &'a File,
    /// The size that it has, or had before the restore.
    before: u64,
    size: u64,
    chunk_bytes: u64,
    /// Chunks that it is known to have, in order.
    known: Vec<Chunk>,
    buffer: Vec<u8>,
}

impl<'a> Local<'a> {
    pub(super) fn new(handle: &'a File, before: u64, size: u64, chunk_bytes: u64, known: Vec<Chunk>) -> Self {
        Self {
            handle,
            before,
            size,
            chunk_bytes,
            known,
            buffer: Vec::new(),
        }
    }

    pub(super) fn has(&mut self, chunk: &Chunk) -> io::Result<bool> {
        let start = chunk.index * self.chunk_bytes;
        if start >= self.before {
            return Ok(false);
        }
        let is_uncut = self.before == self.size || start + self.chunk_bytes <= self.before.min(self.size);
        match self.known.binary_search_by_key(&chunk.index, |known| known.index) {
            Ok(at) if is_uncut => Ok(self.known[at].sum == chunk.sum),
            _ => Ok(sum(self.read(chunk.index)?) == chunk.sum),
        }
    }

    /// The bytes of a snapshot's chunk that updates have changed in part, if the file has them.
    pub(super) fn base(&mut self, base: &Chunk, recipe: &Recipe<'_>) -> io::Result<Option<&[u8]>> {
        let bytes = self.read(base.index)?;
        if sum(bytes) != base.sum {
            recipe.blank(base.index, bytes);
        }
        Ok((sum(bytes) == base.sum).then_some(&*bytes))
    }

    /// The chunk with this number, filled up with zeros. One that the disk cannot read is noise, so
    /// it differs from what it should be, and is written again.
    fn read(&mut self, index: u64) -> io::Result<&mut [u8]> {
        let length = self.length_of(index);
        self.buffer
            .resize(usize::try_from(self.chunk_bytes).unwrap_or(usize::MAX), 0);
        match read_full(self.handle, &mut self.buffer[..length], index * self.chunk_bytes) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => fastrand::fill(&mut self.buffer),
            read => self.buffer[read?..].fill(0),
        }
        Ok(&mut self.buffer)
    }

    /// Bytes of a chunk that are within the file.
    fn length_of(&self, index: u64) -> usize {
        let left = self.size.saturating_sub(index * self.chunk_bytes);
        usize::try_from(left.min(self.chunk_bytes)).unwrap_or(usize::MAX)
    }
}

/// Reads a chunk from any mirror that has it whole. Returns false if none has.
fn read_chunk(region: &mut RawRegion, chunk: &Chunk, bytes: &mut [u8]) -> Result<bool, Error> {
    let offset = u64::from(chunk.place) * bytes.len() as u64;
    match region.read_verified(offset, bytes, |bytes| sum(bytes) == chunk.sum) {
        Err(Error::Range { .. } | Error::Unreadable { .. }) => Ok(false),
        read => read,
    }
}

/// Reads chunks at neighbouring places in the same way.
pub(crate) fn read_run(region: &mut RawRegion, run: &[Chunk], bytes: &mut [u8]) -> Result<bool, Error> {
    let chunk_bytes = bytes.len() / run.len();
    match region.read(u64::from(run[0].place) * chunk_bytes as u64, bytes) {
        Ok(()) | Err(Error::Range { .. } | Error::Unreadable { .. }) => {}
        Err(error) => return Err(error),
    }
    for (bytes, chunk) in bytes.chunks_mut(chunk_bytes).zip(run) {
        if sum(bytes) != chunk.sum && !read_chunk(region, chunk, bytes)? {
            return Ok(false);
        }
    }
    Ok(true)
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

/// Gives files the contents that they have after a snapshot and its updates.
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
    pub(super) fn file(&mut self, file: FileId, size: u64, recipe: &Recipe<'_>) -> Result<(), RunError> {
        let replica = self.replica;
        let failed = |error| replica.failed(file, b"", error);
        let handle = replica.open_named(file).map_err(failed)?;
        let target = Arc::new(Target { file, handle, size });
        let mut differing = self.compare(&target, recipe).map_err(failed)?;
        self.update(&target, recipe)?;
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

    /// Gives a file its size and its holes. Returns the snapshot's chunks that it lacks.
    fn compare(&mut self, target: &Target, recipe: &Recipe<'_>) -> io::Result<Vec<Chunk>> {
        let (handle, size) = (&*target.handle, target.size);
        let found = handle.metadata()?;
        let before = found.len();
        let known = self.unchanged.0.remove(&found.ino()).unwrap_or_default();
        if before != size {
            self.replica.restamping(target.file, || handle.set_len(size))?;
        }
        let (chunk_bytes, old_bytes) = (self.chunk_bytes as u64, size.min(before));
        let clear_between = |first: u64, end: u64| {
            let between = first..end;
            let mut holes = recipe.updated.gaps(&between);
            holes.try_for_each(|hole| {
                self.clear_data(
                    target,
                    hole.start * chunk_bytes,
                    old_bytes.min(hole.end * chunk_bytes),
                )
            })
        };
        let mut local = Local::new(handle, before, size, chunk_bytes, known);
        let (mut next, mut differing) = (0, Vec::new());
        for chunk in &recipe.kept {
            self.replica.check_stop()?;
            if next < chunk.index {
                clear_between(next, chunk.index)?;
            }
            next = chunk.index + 1;
            if !local.has(chunk)? {
                differing.push(*chunk);
            }
        }
        clear_between(next, size.div_ceil(chunk_bytes))?;
        Ok(differing)
    }

    /// Writes the chunks that updates have changed, unless the file has them already.
    fn update(&mut self, target: &Target, recipe: &Recipe<'_>) -> Result<(), RunError> {
        let Target { file, handle, size } = target;
        let (replica, chunk_bytes) = (self.replica, self.chunk_bytes as u64);
        let failed = |error| replica.failed(*file, b"", error);
        let mut local = Local::new(handle, *size, *size, chunk_bytes, Vec::new());
        let mut bytes = Vec::new();
        for index in recipe.updated.iter().cloned().flatten() {
            replica.check_stop().map_err(failed)?;
            bytes.clear();
            bytes.resize(self.chunk_bytes, 0);
            if let Some(base) = recipe.base(index) {
                if let Some(found) = local.base(base, recipe).map_err(failed)? {
                    bytes.copy_from_slice(found);
                } else if read_chunk(self.region, base, &mut bytes)? {
                    (self.reads, self.fetched) = (self.reads + 1, self.fetched + chunk_bytes);
                } else {
                    self.missing.entry(*file).or_default().insert(index);
                    continue;
                }
            }
            recipe.update(index, &mut bytes);
            replica.note_chunk(*file, index, &bytes[..local.length_of(index)]);
            if *local.read(index).map_err(failed)? != *bytes {
                let write = || handle.write_all_at(&bytes[..local.length_of(index)], index * chunk_bytes);
                replica.restamping(*file, write).map_err(failed)?;
            }
        }
        Ok(())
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
            if sum(bytes) != chunk.sum && !read_chunk(self.region, chunk, bytes)? {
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
