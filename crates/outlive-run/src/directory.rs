//! Keeps a directory in a region ([`Owned`]), or follows one ([`Follower`]). This module neither
//! mounts nor starts programs.

mod admission;
mod backlog;
mod change;
mod chunks;
mod contents;
mod damage;
mod error;
mod follower;
mod growth;
mod history;
mod instructions;
mod journal;
pub(crate) mod locks;
mod lost_pages;
mod marker;
mod mount;
mod new_region;
mod options;
mod outcome;
mod owned;
mod patrol;
mod recorder;
mod replica;
mod reserved;
mod snapshot;
mod stall;
#[cfg(test)]
mod testing;
mod tree;
mod unpacker;

use std::path::Path;

use outlive::RegionSpec;

use self::chunks::LEAST_CHUNK_BYTES;
use self::replica::Replica;

pub(crate) use admission::{LOST, note_loss};
pub(crate) use growth::lacks_mirror;
pub(crate) use history::{History, note_level};
pub(crate) use instructions::Instructions;
pub(crate) use marker::{died_as_owner, pause_count, refuse_partial, was_owner};
pub(crate) use options::Keeping;
pub(crate) use patrol::Finding;
pub(crate) use replica::{NOT_KEPT, is_expendable};

pub use admission::continued_from;
pub use backlog::{Backlog, has_changes};
pub use change::{BadRecord, Change, Entry, FileId, Kind, Permissions, Time, changes};
pub(crate) use reserved::{MARKER, is_reserved_name};

pub use error::RunError;
pub use follower::Follower;
pub use mount::Mounted;
pub use new_region::region;
pub use options::OwnerOptions;
pub use owned::{Owned, OwnedStatus, mount_options};
pub use recorder::SavedSnapshot;
pub use snapshot::{Part as SnapshotPart, RAW_FORMAT, SnapshotParser};
pub use unpacker::Unpacker;

/// A [region](region()) that has room for the directory `dir`, and for it to grow.
///
/// # Errors
/// [`RunError::InUse`], [`RunError::Directory`].
pub fn region_for(dir: &Path) -> Result<RegionSpec, RunError> {
    let [usual, _] = regions_for(dir, u64::MAX)?;
    Ok(usual)
}

/// Refuses a directory inside one that another process keeps or follows. A follower would set its
/// files aside again and again.
pub(crate) fn refuse_nested(dir: &Path) -> Result<(), RunError> {
    let dir = std::path::absolute(dir).map_err(|error| RunError::at(dir, error))?;
    let mut above = dir
        .parent()
        .filter(|_| dir.file_name().is_some())
        .into_iter()
        .flat_map(Path::ancestors);
    let above = above.find_map(|it| it.canonicalize().ok());
    let is_kept = |outer: &&Path| {
        let is_marked = outer.join(MARKER).exists()
            || rustix::fs::getxattr(*outer, reserved::HISTORY, &mut [0u8; 0]).is_ok();
        is_marked
            && matches!(
                Replica::open(outer, LEAST_CHUNK_BYTES),
                Err(RunError::InUse { .. })
            )
    };
    match above.iter().flat_map(|it| it.ancestors()).find(is_kept) {
        Some(outer) => Err(RunError::Nested {
            outer: outer.to_owned(),
        }),
        None => Ok(()),
    }
}

/// The usual new region for this directory, and one for a unit that lacks that room. Neither has
/// more than `most` bytes.
pub(crate) fn regions_for(dir: &Path, most: u64) -> Result<[RegionSpec; 2], RunError> {
    let replica = Replica::open(dir, LEAST_CHUNK_BYTES)?;
    replica.scan()?;
    let directory = replica.tree().footprint();
    Ok(new_region::sizes_for(directory).map(|size| new_region::region_with(size.min(most), directory)))
}
