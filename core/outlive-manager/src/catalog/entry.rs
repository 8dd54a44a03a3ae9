//! A region's entry in the catalog, and its forms for the unit and for clients.

use std::ops::Deref;

use outlive_fabric::RegionId;
use outlive_layout::MetadataPage;
use outlive_layout::catalog::{Extent, RegionEntry};
use outlive_proto::v1;

/// A copy of a region's entry.
#[derive(Clone, Debug)]
pub(crate) struct RegionRecord {
    pub(crate) id: RegionId,
    entry: RegionEntry,
}

impl Deref for RegionRecord {
    type Target = RegionEntry;

    fn deref(&self) -> &RegionEntry {
        &self.entry
    }
}

impl From<&RegionEntry> for RegionRecord {
    fn from(entry: &RegionEntry) -> Self {
        Self {
            id: RegionId(entry.region.0),
            entry: entry.clone(),
        }
    }
}

impl RegionRecord {
    pub(crate) fn entry(&self) -> &RegionEntry {
        &self.entry
    }

    /// The record as it is once its owner has closed the region.
    pub(crate) fn closed(&self) -> Self {
        let mut closed = self.clone();
        closed.entry.owner = None;
        closed
    }

    /// The record with another entry.
    pub(crate) fn amended(mut self, amend: impl FnOnce(&mut RegionEntry)) -> Self {
        amend(&mut self.entry);
        self
    }

    /// Whether a primary has it open, alive or not.
    pub(crate) fn is_open(&self) -> bool {
        self.entry.owner.is_some()
    }

    /// The owner's address or label; empty when the region is closed.
    pub(crate) fn owner_label(&self) -> &str {
        self.entry.owner.as_ref().map_or("", |owner| &owner.label)
    }

    /// The owner's identity; empty when the region is closed.
    pub(crate) fn owner_identity(&self) -> &str {
        self.entry.owner.as_ref().map_or("", |owner| &owner.identity)
    }

    /// The region's extents, for the unit.
    pub(crate) fn unit_extents(&self) -> Vec<v1::Extent> {
        unit_extents(&self.entry.extents)
    }

    /// Its metadata page.
    pub(crate) fn page(&self) -> Vec<u8> {
        let page = MetadataPage {
            region: self.entry.region,
            name: self.entry.name.clone(),
            kind: self.entry.kind,
            size: self.entry.size,
            slots: self.entry.slots,
            max_snapshot: self.entry.max_snapshot,
            generation: self.entry.generation,
            owner: self.owner_label().to_owned(),
            owner_identity: self.owner_identity().to_owned(),
            created_ms: self.entry.created_ms,
            ranges: self.virtual_ranges(),
            access: self.entry.access.entries(),
        };
        page.encode()
            .expect("the catalog keeps names, owners, access lists and extents within the page's bounds")
    }

    /// The mapped ranges of its data, as `(offset, bytes)`: one for each extent that holds data.
    pub(crate) fn virtual_ranges(&self) -> Vec<(u64, u64)> {
        let mut physical = 0;
        let page = outlive_layout::metadata::METADATA_PAGE_BYTES as u64;
        let ranges = self.entry.extents.iter().filter_map(|extent| {
            let (start, end) = (physical, physical + extent.len);
            physical = end;
            let (start, end) = (start.saturating_sub(page), end.saturating_sub(page));
            (end > start).then_some((start, end - start))
        });
        ranges.collect()
    }

    /// Where a byte of the region's data lies on the medium. Extents consist of whole blocks, so
    /// the rest of its block follows it.
    pub(crate) fn address_of(&self, offset: u64) -> Option<u64> {
        physical_address(&self.entry.extents, offset)
    }

    /// The region as the catalog knows it. The caller adds what is live, such as `owner_alive` and
    /// `readers`.
    pub(crate) fn to_region(&self) -> v1::Region {
        let kind = match self.entry.kind {
            outlive_layout::RegionKind::Checkpoint => v1::RegionKind::Checkpoint,
            outlive_layout::RegionKind::Raw => v1::RegionKind::Raw,
        };
        v1::Region {
            name: self.entry.name.clone(),
            id: self.id.0.to_vec(),
            kind: kind.into(),
            size: self.entry.size,
            slots: self.entry.slots,
            max_snapshot: self.entry.max_snapshot,
            generation: self.entry.generation,
            owner: self.owner_label().to_owned(),
            owner_alive: false,
            rival_owner: String::new(),
            has_mirrors_to_grow: false,
            extents: u32::try_from(self.entry.extents.len()).unwrap_or(u32::MAX),
            readers: 0,
            created_unix_ms: self.entry.created_ms,
            may_own: self.entry.access.owners().map(str::to_owned).collect(),
            may_read: self.entry.access.readers().map(str::to_owned).collect(),
            owner_identity: self.owner_identity().to_owned(),
            ..v1::Region::default()
        }
    }
}

pub(crate) fn unit_extents(extents: &[Extent]) -> Vec<v1::Extent> {
    extents
        .iter()
        .map(|extent| v1::Extent {
            start: extent.start,
            len: extent.len,
        })
        .collect()
}

fn physical_address(extents: &[Extent], offset: u64) -> Option<u64> {
    let mut offset = outlive_layout::metadata::METADATA_PAGE_BYTES as u64 + offset;
    for extent in extents {
        if offset < extent.len {
            return Some(extent.start + offset);
        }
        offset -= extent.len;
    }
    None
}

#[cfg(test)]
mod tests {
    use outlive_layout::heartbeat::FLOOR_OFFSET;

    use super::*;

    #[test]
    fn the_floor_record_is_found_in_a_later_extent() {
        let extents = [
            Extent { start: 0, len: 8192 },
            Extent {
                start: 1 << 20,
                len: 8192,
            },
        ];
        assert_eq!(
            physical_address(&extents, FLOOR_OFFSET),
            Some((1 << 20) + 4096 + 64)
        );
        assert_eq!(physical_address(&extents[..1], FLOOR_OFFSET), None);
    }
}
