//! Turns a snapshot and the updates after it into one snapshot whose chunks lie close together.
//!
//! The updates are read twice. In the first pass, a [`Compaction`] finds which chunks remain, and
//! so the room that the directory needs. In the second, a [`Packer`] writes them to a new region.
//! Memory grows with the number of files, and not with their contents.

mod packer;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;

use outlive::RegionSpec;
use outlive::writing::Saving;
use rangemap::RangeSet;

pub use self::packer::Packer;
use super::{Part, SUM_BYTES};
use crate::change::{BadRecord, Change, FileId, Permissions, changes};
use crate::chunks::{LEAST_CHUNK_BYTES, Places};
use crate::new_region::{region_with, sizes_for};
use crate::tree::{Footprint, Marking, Refusal, Tree};

/// The least size of a region is rounded up to this.
const SIZE_STEP_BYTES: u64 = 1 << 20;
/// Room in a snapshot for the history of the next owners.
const SPARE_SNAPSHOT_BYTES: u64 = 16 << 10;

/// The state to which a snapshot and its updates lead, without the contents of files.
pub struct Compaction {
    tree: Tree,
    files: BTreeMap<FileId, Remains>,
}

/// The chunks of one file that may have data, by their numbers.
#[derive(Default)]
struct Remains {
    /// Chunks of the snapshot that no update has wholly zeroed or cut off.
    stored: RangeSet<u64>,
    /// Chunks that updates have changed.
    updated: RangeSet<u64>,
    /// The file's size before its first update, if it has one.
    first_size: Option<u64>,
}

impl Compaction {
    /// For a snapshot with chunks of this size.
    pub fn new(chunk_bytes: u64) -> Self {
        Self {
            tree: Tree::new(
                Permissions::default(),
                Marking {
                    chunk_bytes,
                    after: 0,
                },
            ),
            files: BTreeMap::new(),
        }
    }

    /// Takes the next part of the snapshot.
    ///
    /// # Errors
    /// [`BadRecord`] if it does not fit the parts before it.
    pub fn add_part(&mut self, part: &Part<'_>) -> Result<(), BadRecord> {
        match *part {
            Part::Change(change) => self.tree.apply(&change).map(drop).map_err(misfit),
            Part::Chunks {
                file, index, sums, ..
            } => {
                let chunks = index..index + (sums.len() / SUM_BYTES) as u64;
                let size = self.tree.node(file).map_err(misfit)?.size();
                if chunks.is_empty() || chunks.end > size.div_ceil(self.tree.chunk_bytes()) {
                    return Err(misfit(Refusal::NotFile));
                }
                self.tree.found_data(file, [chunks.clone()]);
                self.files.entry(file).or_default().stored.insert(chunks);
                Ok(())
            }
        }
    }

    /// Takes the next update that [has changes](crate::has_changes).
    ///
    /// # Errors
    /// [`BadRecord`].
    pub fn add_update(&mut self, update: &[u8]) -> Result<(), BadRecord> {
        changes(update)?.try_for_each(|change| self.add_change(&change?).map_err(misfit))
    }

    pub(crate) fn add_change(&mut self, change: &Change<'_>) -> Result<(), Refusal> {
        if let Some((file, bytes, written)) = overwritten(change) {
            let (size, chunk_bytes) = (self.tree.node(file)?.size(), self.tree.chunk_bytes());
            let remains = self.files.entry(file).or_default();
            if remains.first_size.is_none() {
                // The snapshot's last chunk may have been read after the file had grown.
                remains.first_size = Some(size);
                remains.zero(size..u64::MAX, chunk_bytes);
            }
            match written {
                Some([]) => {}
                Some(_) => remains
                    .updated
                    .insert(bytes.start / chunk_bytes..bytes.end.div_ceil(chunk_bytes)),
                None => remains.zero(bytes, chunk_bytes),
            }
            // The tree would otherwise keep a checksum of every write.
            self.tree.saved(file, u64::MAX, &Default::default());
        }
        if let Some(lost) = self.tree.apply(change)? {
            self.tree.forget(lost);
            self.files.remove(&lost);
        }
        Ok(())
    }

    /// Whether a chunk of the snapshot is still needed, if only in part.
    pub fn needs(&self, file: FileId, index: u64) -> bool {
        self.files.get(&file).is_some_and(|it| it.needs(index))
    }

    /// Whether it stays as it is.
    pub fn keeps(&self, file: FileId, index: u64) -> bool {
        self.files.get(&file).is_some_and(|it| it.keeps(index))
    }

    /// The size of the smallest region that takes the directory.
    pub fn least_size(&self) -> u64 {
        let (needed, chunk_bytes) = (self.footprint(), self.tree.chunk_bytes());
        let takes =
            |size| Places::of(divided(size, needed).raw_part, Some(chunk_bytes)).limit() > needed.chunks;
        let contents = (needed.chunks.min(u32::MAX.into()) * chunk_bytes).div_ceil(SIZE_STEP_BYTES);
        let (mut too_few, mut enough) = (contents, u64::from(u32::MAX));
        while enough > too_few + 1 {
            match too_few.midpoint(enough) {
                steps if takes(steps * SIZE_STEP_BYTES) => enough = steps,
                steps => too_few = steps,
            }
        }
        enough * SIZE_STEP_BYTES
    }

    /// The size with which `outlive run` would create a region for the directory.
    pub fn usual_size(&self) -> u64 {
        let mut needed = self.footprint();
        needed.chunks = needed.chunks.min(u32::MAX.into()) * (self.tree.chunk_bytes() / LEAST_CHUNK_BYTES);
        sizes_for(needed)[0].max(self.least_size())
    }

    /// A region for the directory, with at least the [least size](Self::least_size).
    pub fn region(&self, size: u64) -> RegionSpec {
        divided(size, self.footprint())
    }

    /// Begins the second pass. `scratch` is an empty file, which gets the chunks that updates have
    /// changed.
    ///
    /// # Errors
    /// Those of that file.
    pub fn pack(self, saving: Saving, scratch: File) -> io::Result<Packer> {
        Packer::new(self, saving, scratch)
    }

    pub(crate) fn footprint(&self) -> Footprint {
        let runs = self.files.values().flat_map(Remains::runs);
        let mut needed = self.tree.footprint();
        needed.chunks = needed.chunks.max(runs.map(|run| run.end - run.start).sum());
        needed
    }
}

impl Remains {
    fn needs(&self, index: u64) -> bool {
        self.stored.contains(&index)
    }

    fn keeps(&self, index: u64) -> bool {
        self.needs(index) && !self.updated.contains(&index)
    }

    fn zero(&mut self, bytes: Range<u64>, chunk_bytes: u64) {
        let covered = bytes.start.div_ceil(chunk_bytes)..bytes.end / chunk_bytes;
        if !covered.is_empty() {
            self.stored.remove(covered.clone());
            self.updated.remove(covered);
        }
        for edge in [bytes.start / chunk_bytes, bytes.end / chunk_bytes] {
            if self.stored.contains(&edge) {
                self.updated.insert(edge..edge + 1);
            }
        }
    }

    fn runs(&self) -> impl Iterator<Item = Range<u64>> {
        self.stored.union(&self.updated)
    }
}

/// The file and the range that a change overwrites, and the new bytes unless they are zeros.
type Overwritten<'a> = (FileId, Range<u64>, Option<&'a [u8]>);

fn overwritten<'a>(change: &Change<'a>) -> Option<Overwritten<'a>> {
    match *change {
        Change::Write {
            file, offset, bytes, ..
        } => Some((file, offset..offset + bytes.len() as u64, Some(bytes))),
        Change::Zero {
            file, offset, length, ..
        } => Some((file, offset..offset + length, None)),
        Change::Size { file, size, .. } => Some((file, size..u64::MAX, None)),
        _ => None,
    }
}

/// A new region whose snapshots take the directory's names, however many those are.
fn divided(size: u64, directory: Footprint) -> RegionSpec {
    let mut spec = region_with(size, directory);
    let more = (directory.snapshot / 4 * 5 + SPARE_SNAPSHOT_BYTES).saturating_sub(spec.max_snapshot);
    spec.max_snapshot += more;
    spec.raw_part = spec.raw_part.saturating_sub(2 * more);
    spec
}

fn misfit(_: Refusal) -> BadRecord {
    let reason = "it does not fit the changes before it";
    BadRecord::Invalid { at: 0, reason }
}
