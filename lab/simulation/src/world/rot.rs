//! Finds a byte on a medium that a reader of a region needs.

use outlive_layout::geometry::BLOCK_BYTES;
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{ReadOptions, Reader, RegionId, Source};
use outlive_media::simulated::Image;

use crate::machine;

/// The bytes of a region that begins at `base`, and is in one piece.
struct Extent<'a> {
    image: &'a Image,
    base: u64,
}

impl Source for Extent<'_> {
    type Error = !;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), !> {
        self.image.read(self.base + offset, into);
        Ok(())
    }
}

/// The place of a byte of the region's newest snapshot, or of the first update behind it. `None`
/// if this copy has neither, or is damaged already.
pub(super) fn needed_byte(image: &Image, region: RegionId) -> Option<u64> {
    let mut blocks = (0..image.len() / BLOCK_BYTES).map(|block| block * BLOCK_BYTES);
    let (mut reader, mut extent) = blocks.find_map(|base| {
        let mut extent = Extent { image, base };
        let mut reader = Reader::open(&mut extent, region, image.len() - base).ok()?;
        // One block earlier, the first copy of the control block passes for the second one.
        let is_aligned = reader.head(&mut extent).ok()?.control.damaged_copy.is_none();
        is_aligned.then_some((reader, extent))
    })?;
    let head = reader.head(&mut extent).ok()?;
    let reading = reader.read(&mut extent, &ReadOptions::default()).ok()?;
    let geometry = reader.geometry();
    let snapshot = head.newest_snapshot().map(|seal| geometry.slot_offset(seal.slot));
    let update = reading.updates.first();
    let update = update.map(|set| geometry.journal_offset(set.logical) + SET_HEADER_BYTES as u64);
    let offset = if machine::below(2) == 0 {
        snapshot.or(update)
    } else {
        update.or(snapshot)
    };
    Some(extent.base + reader.map().offset(offset?))
}
