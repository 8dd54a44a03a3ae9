//! Where the contents of files lie in the region.
//!
//! The region's raw part is a row of *places* of equal size. Each holds one *chunk*: so many bytes
//! of a file, filled up with zeros. A snapshot says which chunk is at which place. A chunk that was
//! changed is written to a free place, so that the snapshot before it stays whole.

use std::collections::HashMap;
use std::sync::Arc;

use outlive::Primary;

use crate::change::{FileId, WRITE_BYTES};

/// The smallest chunk: what a small file takes on ordinary file systems, too.
pub(crate) const LEAST_CHUNK_BYTES: u64 = 4 << 10;
/// The largest chunk, which is enough for regions of a pebibyte. A damaged snapshot could name any
/// size, and a chunk is read as a whole.
pub(crate) const MOST_CHUNK_BYTES: u64 = 256 << 20;
/// Most chunks of a new region, since both hosts keep a list of them in memory. A larger one has
/// larger chunks. They keep their size when it grows.
const MOST_CHUNKS: u64 = 1 << 22;
/// This part of the places is kept free for changes, up to [`AMPLE_SPARE_BYTES`].
const SPARE_SHARE: u64 = 5;
const AMPLE_SPARE_BYTES: u64 = 256 << 20;
/// At least this part is.
const LEAST_SPARE_SHARE: u64 = 8;

/// A chunk of a file in the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    /// Its number in the file.
    pub(crate) index: u64,
    /// Its place in the region.
    pub(crate) place: u32,
    /// The [sum] of its bytes.
    pub(crate) sum: u64,
}

/// Tells chunks apart. CRC-32C cannot: it is the same for all pages that end with their own
/// CRC-32C, and by chance for one pair in four thousand million.
pub(crate) fn sum(chunk: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(chunk)
}

/// Splits chunks of one file into runs of at most `most` that follow each other, in the file and in
/// the region.
pub(crate) fn runs(chunks: &[Chunk], most: usize) -> impl Iterator<Item = &[Chunk]> {
    let follows = |a: &Chunk, b: &Chunk| (a.index + 1, a.place + 1) == (b.index, b.place);
    chunks.chunk_by(follows).flat_map(move |run| run.chunks(most))
}

/// The chunks to which a snapshot refers, by file and in order. Chunks of zeros are left out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// The snapshot's sequence.
    pub(crate) sequence: u64,
    pub(crate) files: HashMap<FileId, Arc<[Chunk]>>,
}

impl Table {
    /// The place of a file's chunk, if that has this checksum.
    pub(crate) fn place_of(&self, file: FileId, index: u64, sum: u64) -> Option<u32> {
        let chunks = self.files.get(&file)?;
        let found = chunks[chunks.binary_search_by_key(&index, |chunk| chunk.index).ok()?];
        (found.sum == sum).then_some(found.place)
    }
}

/// The places of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Places {
    pub(crate) chunk_bytes: u64,
    count: u64,
    /// The first and the end of those to which growth has moved snapshots and journal.
    taken: (u64, u64),
}

impl Places {
    /// The places that an owner has.
    pub(crate) fn of_owner(primary: &Primary, chunk_bytes: Option<u64>) -> Self {
        let all = Self::of(primary.raw_part_bytes(), chunk_bytes);
        let (taken, chunk) = (primary.taken_of_raw_part(), all.chunk_bytes);
        let taken = (
            (taken.start / chunk).min(all.count),
            taken.end.div_ceil(chunk).min(all.count),
        );
        Self { taken, ..all }
    }

    /// Bytes of the places that can hold chunks, and of those that cannot.
    pub(crate) fn bytes(&self) -> (u64, u64) {
        (
            self.usable() * self.chunk_bytes,
            (self.count - self.usable()) * self.chunk_bytes,
        )
    }

    /// Bytes of places with which a directory may have at least so many chunks.
    pub(crate) fn bytes_for(&self, chunks: u64) -> u64 {
        let with_spare = |share: u64| (chunks + chunks / (share - 1) + 1).saturating_mul(self.chunk_bytes);
        let ample = (chunks + 1)
            .saturating_mul(self.chunk_bytes)
            .saturating_add(AMPLE_SPARE_BYTES);
        let least = (chunks + self.least_spare()).saturating_mul(self.chunk_bytes);
        with_spare(SPARE_SHARE)
            .min(ample)
            .max(with_spare(LEAST_SPARE_SHARE))
            .max(least)
    }

    fn usable(&self) -> u64 {
        self.count - (self.taken.1 - self.taken.0)
    }

    /// The places of a raw part with so many bytes. `chunk_bytes`: the size that its snapshots
    /// have, if there is one.
    pub(crate) fn of(bytes: u64, chunk_bytes: Option<u64>) -> Self {
        let fitting = || {
            let size = (bytes / MOST_CHUNKS).next_power_of_two();
            size.clamp(LEAST_CHUNK_BYTES, MOST_CHUNK_BYTES)
        };
        let chunk_bytes = chunk_bytes.unwrap_or_else(fitting);
        Self {
            chunk_bytes,
            count: (bytes / chunk_bytes).min(u32::MAX.into()),
            taken: (0, 0),
        }
    }

    /// Most chunks that a directory may have.
    pub(crate) fn limit(&self) -> u64 {
        self.usable().saturating_sub(self.spare())
    }

    /// Most chunks that may be written between two snapshots. As many may have been written by a
    /// former owner since the last one.
    pub(crate) fn changes(&self) -> u64 {
        self.spare() / 2
    }

    /// Free places, beside those of the largest directory.
    fn spare(&self) -> u64 {
        let ample = (self.usable() / SPARE_SHARE).min(AMPLE_SPARE_BYTES / self.chunk_bytes);
        ample
            .max(self.usable() / LEAST_SPARE_SHARE)
            .max(self.least_spare())
    }

    fn least_spare(&self) -> u64 {
        let one_change = WRITE_BYTES as u64 / self.chunk_bytes + 2;
        8 * one_change
    }

    /// The places that this snapshot does not use.
    pub(crate) fn free(&self, table: &Table) -> Free {
        let taken = self.taken.0..self.taken.1;
        let mut is_taken: Vec<_> = (0..self.count).map(|place| taken.contains(&place)).collect();
        for chunk in table.files.values().flat_map(|chunks| chunks.iter()) {
            if let Some(taken) = is_taken.get_mut(chunk.place as usize) {
                *taken = true;
            }
        }
        Free { is_taken, next: 0 }
    }
}

/// Free places.
pub(crate) struct Free {
    is_taken: Vec<bool>,
    next: usize,
}

impl Free {
    /// Takes the next free place. Neighbours follow each other.
    pub(crate) fn take(&mut self) -> Option<u32> {
        let free = self.is_taken[self.next..].iter().position(|taken| !taken)?;
        let place = self.next + free;
        self.next = place + 1;
        u32::try_from(place).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::region;

    #[test]
    fn what_a_snapshot_uses_is_not_free() {
        let chunk = |place| Chunk {
            index: 0,
            place,
            sum: 0,
        };
        let mut table = Table::default();
        table.files.insert(FileId(2), [chunk(0), chunk(2)].into());
        // A damaged snapshot may name a place that does not exist.
        table.files.insert(FileId(3), [chunk(3), chunk(u32::MAX)].into());
        let mut free = Places::of(6 * LEAST_CHUNK_BYTES, None).free(&table);
        let taken: Vec<_> = std::iter::from_fn(|| free.take()).collect();
        assert_eq!(taken, [1, 4, 5]);
    }

    #[test]
    fn a_region_of_any_size_has_room_for_a_directory_and_its_changes() {
        for size in [8 << 20, 512 << 20, 50 << 30, 1 << 40, 1 << 50] {
            let spec = region(size);
            let places = Places::of(spec.raw_part, None);
            assert!(places.count <= 2 * MOST_CHUNKS, "{size}: {places:?}");
            assert!(
                places.limit() * places.chunk_bytes > size / 3,
                "{size}: {places:?}"
            );
            assert!(
                places.changes() * places.chunk_bytes > WRITE_BYTES as u64,
                "{size}"
            );
            let twice = Places::of(places.bytes_for(2 * places.limit()), Some(places.chunk_bytes));
            assert!(twice.limit() >= 2 * places.limit(), "{size}");
        }
    }
}
