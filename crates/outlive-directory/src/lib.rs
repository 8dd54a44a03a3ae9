//! Internal to Outlive: a directory in a region. Programs use the `outlive` crate.
//!
//! A region holds a directory as a [snapshot](SnapshotPart) and the [changes](Change) after it.
//! [`Owned`] writes this format, a [`Follower`] applies it to another folder, and an [`Unpacker`]
//! does so from a backup. This crate neither mounts nor starts programs.

mod admission;
mod backlog;
mod change;
mod chunks;
pub mod clock;
mod contents;
mod damage;
mod error;
mod files;
mod filler;
mod follower;
mod growth;
mod history;
mod instructions;
mod journal;
mod kept;
mod label;
mod lease;
pub mod local_copy;
mod locks;
mod lost_pages;
mod marker;
mod new_region;
mod options;
mod outcome;
mod owned;
mod patrol;
pub mod processes;
mod recorder;
mod replica;
mod reserved;
mod rewind;
mod snapshot;
mod stall;
mod surroundings;
#[cfg(test)]
mod testing;
mod tree;
mod unpacker;

use std::path::Path;

use outlive::RegionSpec;

use self::chunks::LEAST_CHUNK_BYTES;
use self::replica::Replica;

pub use admission::continued_from;
pub use backlog::{Backlog, has_changes};
pub use change::{BadRecord, Change, Entry, FileId, Kind, Permissions, Time, changes};
pub use error::RunError;
pub use follower::Follower;
pub use kept::is_kept;
pub use new_region::region;
pub use options::OwnerOptions;
pub use owned::{Owned, OwnedStatus};
pub use recorder::SavedSnapshot;
pub use rewind::Rewind;
pub use snapshot::{Compaction, Packer, Part as SnapshotPart, RAW_FORMAT, SnapshotParser};
pub use unpacker::Unpacker;

// For a supervisor.
pub use admission::{LOST, note_loss};
pub use filler::Filler;
pub use growth::lacks_mirror;
pub use history::{History, note_level};
pub use instructions::Instructions;
pub use kept::{MOUNT_TYPE, has_program_files, is_our_mount, refuse_nested};
pub use label::last_surroundings;
pub use locks::lock;
pub use marker::{died_as_owner, pause_count, was_owner};
pub use options::Keeping;
pub use patrol::Finding;
pub use replica::{NOT_KEPT, is_expendable};
pub use surroundings::{Chooser, Surroundings, Workdir, enclosure_of};

// For a file system.
pub use change::{NAME_BYTES, WRITE_BYTES, is_followed_attribute, is_zero};
pub use lease::Lease;
pub use recorder::Recorder;
pub use reserved::{RELEASE, RESERVE, interim_name, is_interim, range_value};
pub use tree::{BLOCK_BYTES, Content, Name, Node, Refusal, Tree};

/// Looking at so many files takes some tens of milliseconds.
const FILES_AT_A_GLANCE: u64 = 2000;

/// A [region](region()) that has room for the directory `dir`, and for it to grow.
///
/// # Errors
/// [`RunError::InUse`], [`RunError::Directory`].
pub fn region_for(dir: &Path) -> Result<RegionSpec, RunError> {
    let [usual, _] = regions_for(dir, u64::MAX)?;
    Ok(usual)
}

/// The usual new region for this directory, and one for a unit that lacks that room. Neither has
/// more than `most` bytes.
pub fn regions_for(dir: &Path, most: u64) -> Result<[RegionSpec; 2], RunError> {
    regions_for_first(u64::MAX, dir, most)
}

/// The same by a look at only some files, for a region that grows when it is filled. An empty host
/// that is started during a longer look would create the region, and serve.
pub fn regions_at_a_glance(dir: &Path, most: u64) -> Result<[RegionSpec; 2], RunError> {
    regions_for_first(FILES_AT_A_GLANCE, dir, most)
}

fn regions_for_first(files: u64, dir: &Path, most: u64) -> Result<[RegionSpec; 2], RunError> {
    let replica = Replica::open(&local_copy::files_of(dir), LEAST_CHUNK_BYTES)?;
    replica.scan_first(files)?;
    let directory = replica.tree().footprint();
    Ok(new_region::sizes_for(directory).map(|size| new_region::region_with(size.min(most), directory)))
}

/// Fails if another process has a file of this directory open for writing.
pub fn refuse_writers(dir: &Path) -> Result<(), RunError> {
    Replica::open(dir, LEAST_CHUNK_BYTES)?.refuse_writers()
}
