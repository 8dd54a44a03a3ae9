//! The second pass of a compaction, which writes the chunks and the new snapshot.
//!
//! Chunks that no update has changed go straight to the region. The others are put together in a
//! sparse scratch file, which has a *slot* for each chunk. The checksums of all chunks follow them
//! in that file. In an empty region, a chunk's place is the number of its slot.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use outlive::writing::Saving;
use rangemap::RangeMap;

use super::{Compaction, Remains, overwritten};
use crate::change::{Change, FileId, changes};
use crate::chunks::{Free, Table, sum};
use crate::snapshot::{CHUNKS_IN_PART, Outline, Part, SUM_BYTES, encode};

/// Most bytes in one read of the scratch file, unless a chunk is larger.
const STEP_BYTES: u64 = 512 << 10;

/// Takes the snapshot's chunks in any order, and then the updates in their order.
///
/// Its errors are those of the scratch file, or have an [`outlive::Error`] as their source.
pub struct Packer {
    outline: Outline,
    files: BTreeMap<FileId, Placed>,
    output: Output,
}

struct Placed {
    remains: Remains,
    /// For each run of chunks, the number and the slot of its first one.
    slots: RangeMap<u64, (u64, u64)>,
    /// The scratch file has only zeros of this file from this position on.
    end: u64,
}

struct Output {
    saving: Saving,
    scratch: File,
    chunk_bytes: u64,
    /// The number of slots, and how many of them are done.
    slots: u64,
    written: u64,
    beside: Option<Beside>,
}

/// A snapshot that stays whole until the new one is committed.
struct Beside {
    held: Table,
    free: Free,
    /// The place of each slot's chunk.
    places: Vec<u32>,
}

impl Packer {
    pub(super) fn new(compaction: Compaction, saving: Saving, scratch: File) -> io::Result<Self> {
        let (mut files, mut next) = (BTreeMap::new(), 0);
        for (file, remains) in compaction.files {
            let mut slots = RangeMap::new();
            for run in remains.runs() {
                slots.insert(run.clone(), (run.start, next));
                next += run.end - run.start;
            }
            let end = remains.first_size.unwrap_or(0);
            files.insert(file, Placed { remains, slots, end });
        }
        let output = Output {
            saving,
            scratch,
            chunk_bytes: compaction.tree.chunk_bytes(),
            slots: next,
            written: 0,
            beside: None,
        };
        output.scratch.set_len(output.sum_offset(next))?;
        let outline = Outline::of(&compaction.tree, None);
        Ok(Self {
            outline,
            files,
            output,
        })
    }

    /// For a region whose snapshot has these chunks, and leaves these places free.
    pub(crate) fn beside(mut self, held: Table, free: Free) -> Self {
        let places = vec![0; length(0..self.output.slots)];
        self.output.beside = Some(Beside { held, free, places });
        self
    }

    /// Takes chunks that stay as they are, and that the region has already. Each comes with its
    /// file, its number and its checksum.
    pub fn share(&mut self, chunks: impl IntoIterator<Item = (FileId, u64, u64)>) -> io::Result<()> {
        let mut slots = Vec::new();
        for (file, index, sum) in chunks {
            let slot = self
                .files
                .get(&file)
                .filter(|it| it.remains.keeps(index))
                .map(|it| it.slot(index));
            let beside = self.output.beside.as_mut();
            let found = slot
                .zip(beside)
                .and_then(|(slot, it)| Some((slot, it.held.place_of(file, index, sum)?, it)));
            let (slot, place, beside) = found.ok_or(io::ErrorKind::InvalidInput)?;
            beside.places[length(0..slot)] = place;
            slots.push((slot, sum));
        }
        for run in slots.chunk_by(|a, b| a.0 + 1 == b.0) {
            self.output.keep_sums(run[0].0, run.iter().map(|(_, sum)| *sum))?;
        }
        Ok(())
    }

    /// Whether a chunk of the snapshot is still needed.
    pub fn needs(&self, file: FileId, index: u64) -> bool {
        self.files.get(&file).is_some_and(|it| it.remains.needs(index))
    }

    /// Takes verified chunks of the snapshot that follow each other in a file, from `index` on.
    pub fn add_chunks(&mut self, file: FileId, index: u64, chunks: &[u8]) -> io::Result<()> {
        let Some(placed) = self.files.get(&file) else {
            return Ok(());
        };
        let size = self.output.chunk_bytes;
        let given = index..index + chunks.len() as u64 / size;
        let slice = |bytes: Range<u64>| &chunks[length(index * size..bytes.start)..][..length(bytes)];
        for stored in placed.remains.stored.overlapping(&given) {
            let stored = common(stored, &given);
            for run in placed.remains.updated.gaps(&stored) {
                self.output.write(
                    (file, run.start),
                    placed.slot(run.start),
                    slice(run.start * size..run.end * size).to_vec(),
                )?;
            }
            for (bytes, offset) in
                placed.in_scratch(stored.start * size..placed.end.min(stored.end * size), size)
            {
                self.output.scratch.write_all_at(slice(bytes), offset)?;
            }
        }
        Ok(())
    }

    /// Takes the next of the updates that the [`Compaction`] got.
    pub fn add_update(&mut self, update: &[u8]) -> io::Result<()> {
        let mut changes = changes(update).map_err(io::Error::other)?;
        changes.try_for_each(|change| self.add_change(&change.map_err(io::Error::other)?))
    }

    fn add_change(&mut self, change: &Change<'_>) -> io::Result<()> {
        let put = match *change {
            // A later owner may use the number of a deleted file again.
            Change::Create { file, .. } => Some((file, 0..u64::MAX, None)),
            _ => overwritten(change),
        };
        let Some((file, range, written)) = put else {
            return Ok(());
        };
        let Some(placed) = self.files.get_mut(&file) else {
            return Ok(());
        };
        let (scratch, size) = (&self.output.scratch, self.output.chunk_bytes);
        if let Some(written) = written {
            placed.end = placed.end.max(range.end);
            return placed
                .in_scratch(range.clone(), size)
                .try_for_each(|(bytes, offset)| {
                    scratch.write_all_at(
                        &written[length(range.start..bytes.start)..][..length(bytes)],
                        offset,
                    )
                });
        }
        for (bytes, offset) in placed.in_scratch(range.start..range.end.min(placed.end), size) {
            for step in steps(offset..offset + bytes.end - bytes.start, STEP_BYTES) {
                scratch.write_all_at(&vec![0; length(step.clone())], step.start)?;
            }
        }
        if range.end >= placed.end {
            placed.end = placed.end.min(range.start);
        }
        Ok(())
    }

    /// Writes the changed chunks and the snapshot, and waits for its commit.
    pub fn finish(self) -> io::Result<()> {
        let Self {
            outline,
            files,
            mut output,
        } = self;
        let size = output.chunk_bytes;
        for (file, placed) in &files {
            let runs = placed.remains.updated.iter().cloned();
            for run in runs.flat_map(|run| steps(run, STEP_BYTES.div_ceil(size))) {
                let (slot, mut chunks) = (
                    placed.slot(run.start),
                    vec![0; length(run.start * size..run.end * size)],
                );
                output.scratch.read_exact_at(&mut chunks, slot * size)?;
                output.write((*file, run.start), slot, chunks)?;
            }
        }
        if output.written != output.slots {
            let reason = "the directory's snapshot names a chunk or a place twice".to_owned();
            return Err(io::Error::other(outlive::Error::Invalid { reason }));
        }
        output.saving.write_all(&outline.names)?;
        let of_zeros = sum(&vec![0; length(0..size)]).to_le_bytes();
        for (file, placed) in &files {
            for run in placed
                .remains
                .runs()
                .flat_map(|run| steps(run, CHUNKS_IN_PART as u64))
            {
                output.list(*file, placed.slot(run.start), run, of_zeros)?;
            }
        }
        output.saving.write_all(&outline.times)?;
        let committed = output.saving.commit().and_then(|commit| commit.wait());
        committed.map(drop).map_err(io::Error::other)
    }
}

impl Placed {
    fn slot(&self, index: u64) -> u64 {
        let (first, slot) = self
            .slots
            .get(&index)
            .expect("each chunk that remains has a slot");
        slot + index - first
    }

    /// The parts of a range of the file that are in the scratch file, each with its offset there.
    fn in_scratch(&self, bytes: Range<u64>, size: u64) -> impl Iterator<Item = (Range<u64>, u64)> {
        let chunks = (!bytes.is_empty()).then(|| bytes.start / size..bytes.end.div_ceil(size));
        let runs = chunks
            .into_iter()
            .flat_map(|chunks| self.remains.updated.overlapping(chunks));
        runs.map(move |run| {
            let part = common(&(run.start * size..run.end * size), &bytes);
            let offset = self.slot(part.start / size) * size + part.start % size;
            (part, offset)
        })
    }
}

impl Output {
    /// Writes finished chunks to the region, and keeps their checksums. The first has this file,
    /// number and slot.
    fn write(&mut self, (file, index): (FileId, u64), slot: u64, chunks: Vec<u8>) -> io::Result<()> {
        let size = length(0..self.chunk_bytes);
        let sums = Vec::from_iter(chunks.chunks(size).map(sum));
        self.keep_sums(slot, sums.iter().copied())?;
        let Some(Beside { held, free, places }) = &mut self.beside else {
            return self
                .saving
                .write_raw(slot * self.chunk_bytes, chunks)
                .map_err(io::Error::other);
        };
        let mut new = Vec::new();
        for (number, sum) in sums.into_iter().enumerate() {
            let shared = held.place_of(file, index + number as u64, sum);
            let place = shared.or_else(|| free.take()).ok_or(io::ErrorKind::StorageFull)?;
            places[length(0..slot) + number] = place;
            new.extend(shared.is_none().then_some((number, place)));
        }
        for run in new.chunk_by(|a, b| (a.0 + 1, a.1 + 1) == *b) {
            let (offset, bytes) = (
                u64::from(run[0].1) * self.chunk_bytes,
                &chunks[run[0].0 * size..][..run.len() * size],
            );
            self.saving
                .write_raw(offset, bytes.to_vec())
                .map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn keep_sums(&mut self, slot: u64, sums: impl Iterator<Item = u64>) -> io::Result<()> {
        let sums = Vec::from_iter(sums.map(u64::to_le_bytes));
        self.written += sums.len() as u64;
        self.scratch
            .write_all_at(sums.as_flattened(), self.sum_offset(slot))
    }

    /// Names a run of chunks in the snapshot, except those that have become zero.
    fn list(
        &mut self,
        file: FileId,
        slot: u64,
        run: Range<u64>,
        of_zeros: [u8; SUM_BYTES],
    ) -> io::Result<()> {
        let mut sums = vec![[0; SUM_BYTES]; length(run.clone())];
        self.scratch
            .read_exact_at(sums.as_flattened_mut(), self.sum_offset(slot))?;
        let place = |number: usize| match &self.beside {
            Some(beside) => u64::from(beside.places[length(0..slot) + number]),
            None => slot + number as u64,
        };
        let with_data = Vec::from_iter((0..sums.len()).filter(|number| sums[*number] != of_zeros));
        let mut parts = Vec::new();
        for numbers in with_data.chunk_by(|a, b| (a + 1, place(*a) + 1) == (*b, place(*b))) {
            let chunks = Part::Chunks {
                file,
                index: run.start + numbers[0] as u64,
                place: u32::try_from(place(numbers[0])).map_err(io::Error::other)?,
                sums: sums[numbers[0]..][..numbers.len()].as_flattened(),
            };
            encode(&mut parts, &chunks);
        }
        self.saving.write_all(&parts)
    }

    fn sum_offset(&self, slot: u64) -> u64 {
        self.slots * self.chunk_bytes + slot * SUM_BYTES as u64
    }
}

/// Cuts a range into pieces of at most this length.
fn steps(range: Range<u64>, most: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range
        .step_by(length(0..most))
        .map(move |start| start..end.min(start + most))
}

fn common(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    a.start.max(b.start)..a.end.min(b.end)
}

fn length(range: Range<u64>) -> usize {
    usize::try_from(range.end - range.start).unwrap_or(usize::MAX)
}
