//! How a new region is divided between journal, snapshots and the contents of files.

use outlive::RegionSpec;

use crate::chunks::LEAST_CHUNK_BYTES;
use crate::journal::LEAST_JOURNAL_BYTES;
use crate::tree::Footprint;

/// This part of a new region is for one snapshot. There are two.
const SNAPSHOT_SHARE: u64 = 32;
/// The same for a directory with many files.
const LARGEST_SNAPSHOT_SHARE: u64 = 20;
/// Largest journal of a new region. More would only make a takeover longer.
pub(super) const MOST_JOURNAL_BYTES: u64 = 4 << 30;
/// Largest snapshot of a new region. It takes some million files.
const MOST_SNAPSHOT_BYTES: u64 = 1 << 30;
/// Bytes of a region beside journal, snapshots and raw part, rounded up generously.
const HEAD_BYTES: u64 = 128 << 10;

/// Size of a new region for a small directory.
const USUAL_REGION_BYTES: u64 = 512 << 20;
/// The same on a unit with little room.
const SMALL_REGION_BYTES: u64 = 32 << 20;
/// A new region has so many times the bytes of its directory, which can then grow by a third.
const TIMES_DIRECTORY: u64 = 2;
/// Smallest snapshot of a new region.
const LEAST_SNAPSHOT_BYTES: u64 = 16 << 10;

/// A region for a directory. About half of its bytes are for the contents of files.
#[must_use]
pub fn region(size: u64) -> RegionSpec {
    region_with(size, Footprint::default())
}

/// The same, with snapshots that take this directory's names.
pub(crate) fn region_with(size: u64, directory: Footprint) -> RegionSpec {
    let snapshot = (directory.snapshot / 4 * 5)
        .clamp(size / SNAPSHOT_SHARE, size / LARGEST_SNAPSHOT_SHARE)
        .clamp(LEAST_SNAPSHOT_BYTES, MOST_SNAPSHOT_BYTES);
    let journal = (size / 8).clamp(2 * LEAST_JOURNAL_BYTES, MOST_JOURNAL_BYTES);
    RegionSpec::checkpoint(size)
        .max_snapshot(snapshot)
        .raw_part(size.saturating_sub(HEAD_BYTES + 2 * snapshot + journal))
}

/// The usual and the small size of a region for a directory that takes as much as this one.
pub(crate) fn sizes_for(directory: Footprint) -> [u64; 2] {
    let contents = TIMES_DIRECTORY * directory.chunks * LEAST_CHUNK_BYTES;
    // The owner grows the snapshots if the names need still more.
    [USUAL_REGION_BYTES, SMALL_REGION_BYTES].map(|least| contents.max(least))
}
