//! The copies that `outlive copy --follow` keeps on this unit: whether each is being updated, and
//! since when not.
//!
//! The copying process runs elsewhere and may end without notice. The unit can still tell: the
//! copy's region has an owner that has declared itself a copying process, and the region contains
//! that owner's heartbeats with their times.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use outlive::layers::Duty;
use outlive::status::RegionView;
use outlive_layout::catalog::{Catalog, Extent, RegionEntry};
use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::{ReadOptions, Reader, RegionId};
use outlive_media::Volume;

use crate::check::Extents;
use crate::check::fsck::replay;

/// One copy.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CopyState {
    pub(super) region: String,
    /// Whether the copying process is connected.
    pub(super) is_running: bool,
    /// Time since that process's last sign of life; `None` if the medium belongs to another
    /// process.
    pub(super) age: Option<Duration>,
}

/// Finds the copies among these regions. A region that its owner closed deliberately is not
/// included.
pub(super) fn of(regions: &[RegionView]) -> Vec<CopyState> {
    let copies = regions
        .iter()
        .filter(|region| region.purpose.duty_of(&region.owner) == Duty::Copy);
    let state = |region: &RegionView| CopyState {
        region: region.name.clone(),
        is_running: region.owner_alive,
        age: None,
    };
    copies.map(state).collect()
}

/// Reads from the medium when each copy's owner last wrote. An unreadable copy gets no age.
pub(super) fn read_ages(copies: &mut [CopyState], volume: &Volume, now: SystemTime) {
    let Some(catalog) = catalog(volume) else {
        return;
    };
    for copy in copies {
        let entry = catalog.region_named(&copy.region);
        let written = entry.and_then(|entry| last_written(volume, entry));
        // The clock of the other host may be ahead of this one's.
        copy.age = written.map(|written| now.duration_since(written).unwrap_or_default());
    }
}

/// The catalog as the medium has it now. May wait for the medium.
pub(crate) fn catalog(volume: &Volume) -> Option<Catalog> {
    let geometry = volume.geometry();
    let extent = Extent {
        start: geometry.catalog_data_start(),
        len: geometry.catalog_data_len(),
    };
    let mut source = Extents::new(volume.medium().clone(), vec![extent]);
    let mut reader = Reader::open(&mut source, RegionId(geometry.catalog_region), extent.len).ok()?;
    let reading = reader.read(&mut source, &ReadOptions::default()).ok()?;
    // The medium may have grown meanwhile.
    let allocatable = Extent {
        start: geometry.allocatable_start,
        len: volume.geometry().allocatable_len,
    };
    replay(reading.snapshot.as_ref(), &reading.updates, allocatable).ok()
}

fn last_written(volume: &Volume, entry: &RegionEntry) -> Option<SystemTime> {
    let extents = Extents::new(volume.medium().clone(), entry.extents.clone());
    let mut source = extents.behind(METADATA_PAGE_BYTES as u64);
    let mut reader = Reader::open(&mut source, entry.region, entry.size).ok()?;
    let floor = reader.head(&mut source).ok()?.floor?;
    Some(UNIX_EPOCH + Duration::from_nanos(floor.time_ns))
}
