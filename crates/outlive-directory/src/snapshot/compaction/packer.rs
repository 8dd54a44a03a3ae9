//! The second pass of a compaction, which writes the chunks and the new snapshot.
//!
//! Chunks that no update has changed go straight to the region. The others are put together in a
//! sparse scratch file, at the offsets that they get in the raw part. The checksums of all chunks
//! follow them in that file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use outlive::writing::Saving;
use rangemap::RangeMap;

use super::{Compaction, Remains, overwritten};
use crate::change::{Change, FileId, changes};
use crate::chunks::sum;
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
    /// For each run of chunks, the number and the new place of its first one.
    places: RangeMap<u64, (u64, u64)>,
    /// The scratch file has only zeros of this file from this position on.
    end: u64,
}

struct Output {
    saving: Saving,
    scratch: File,
    chunk_bytes: u64,
    /// The number of places, and how many of them were written.
    places: u64,
    written: u64,
}

impl Packer {
    pub(super) fn new(compaction: Compaction, saving: Saving, scratch: File) -> io::Result<Self> {
        let (mut files, mut next) = (BTreeMap::new(), 0);
        for (file, remains) in compaction.files {
            let mut places = RangeMap::new();
            for run in remains.runs() {
                places.insert(run.clone(), (run.start, next));
                next += run.end - run.start;
            }
            let end = remains.first_size.unwrap_or(0);
            files.insert(file, Placed { remains, places, end });
        }
        let output = Output {
            saving,
            scratch,
            chunk_bytes: compaction.tree.chunk_bytes(),
            places: next,
            written: 0,
        };
        output.scratch.set_len(output.sum_offset(next))?;
        let outline = Outline::of(&compaction.tree, None);
        Ok(Self {
            outline,
            files,
            output,
        })
    }

    /// Whether a chunk of the snapshot is still needed.
    pub fn needs(&self, file: FileId, index: u64) -> bool {
        self.files
            .get(&file)
            .is_some_and(|it| it.remains.stored.contains(&index))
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
                    placed.place(run.start),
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
        for placed in files.values() {
            let runs = placed.remains.updated.iter().cloned();
            for run in runs.flat_map(|run| steps(run, STEP_BYTES.div_ceil(size))) {
                let (place, mut chunks) = (
                    placed.place(run.start),
                    vec![0; length(run.start * size..run.end * size)],
                );
                output.scratch.read_exact_at(&mut chunks, place * size)?;
                output.write(place, chunks)?;
            }
        }
        if output.written != output.places {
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
                output.list(*file, placed.place(run.start), run, of_zeros)?;
            }
        }
        output.saving.write_all(&outline.times)?;
        let committed = output.saving.commit().and_then(|commit| commit.wait());
        committed.map(drop).map_err(io::Error::other)
    }
}

impl Placed {
    fn place(&self, index: u64) -> u64 {
        let (first, place) = self
            .places
            .get(&index)
            .expect("each chunk that remains has a place");
        place + index - first
    }

    /// The parts of a range of the file that are in the scratch file, each with its offset there.
    fn in_scratch(&self, bytes: Range<u64>, size: u64) -> impl Iterator<Item = (Range<u64>, u64)> {
        let chunks = (!bytes.is_empty()).then(|| bytes.start / size..bytes.end.div_ceil(size));
        let runs = chunks
            .into_iter()
            .flat_map(|chunks| self.remains.updated.overlapping(chunks));
        runs.map(move |run| {
            let part = common(&(run.start * size..run.end * size), &bytes);
            let offset = self.place(part.start / size) * size + part.start % size;
            (part, offset)
        })
    }
}

impl Output {
    /// Writes finished chunks to the region, and keeps their checksums.
    fn write(&mut self, place: u64, chunks: Vec<u8>) -> io::Result<()> {
        let each = chunks.chunks(length(0..self.chunk_bytes));
        let sums: Vec<_> = each.map(|chunk| sum(chunk).to_le_bytes()).collect();
        self.scratch
            .write_all_at(sums.as_flattened(), self.sum_offset(place))?;
        self.written += sums.len() as u64;
        self.saving
            .write_raw(place * self.chunk_bytes, chunks)
            .map_err(io::Error::other)
    }

    /// Names a run of chunks in the snapshot, except those that have become zero.
    fn list(
        &mut self,
        file: FileId,
        place: u64,
        run: Range<u64>,
        of_zeros: [u8; SUM_BYTES],
    ) -> io::Result<()> {
        let mut sums = vec![[0; SUM_BYTES]; length(run.clone())];
        self.scratch
            .read_exact_at(sums.as_flattened_mut(), self.sum_offset(place))?;
        let (mut parts, mut done) = (Vec::new(), 0);
        for sums in sums.split(|sum| *sum == of_zeros) {
            if !sums.is_empty() {
                let chunks = Part::Chunks {
                    file,
                    index: run.start + done,
                    place: u32::try_from(place + done).map_err(io::Error::other)?,
                    sums: sums.as_flattened(),
                };
                encode(&mut parts, &chunks);
            }
            done += sums.len() as u64 + 1;
        }
        self.saving.write_all(&parts)
    }

    fn sum_offset(&self, place: u64) -> u64 {
        self.places * self.chunk_bytes + place * SUM_BYTES as u64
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
