//! The mirrored regions that the site has deleted. An old disk may still hold a part of one, and
//! the other members that could tell may have been replaced since.

use std::collections::BTreeMap;

use crate::RegionId;

/// The latest deletions, each with its time in milliseconds since the Unix epoch. The result does
/// not depend on the order in which they are added, so all units come to the same list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deletions(BTreeMap<RegionId, u64>);

impl Deletions {
    /// So many take a sixteenth of the smallest catalog's snapshot.
    pub const MOST: usize = 1000;
    /// Bytes that one entry takes in a snapshot.
    pub const ENTRY_BYTES: usize = size_of::<RegionId>() + size_of::<u64>();

    /// Whether this region is listed.
    pub fn contains(&self, region: RegionId) -> bool {
        self.0.contains_key(&region)
    }

    /// All entries, ordered by id.
    pub fn all(&self) -> impl ExactSizeIterator<Item = (RegionId, u64)> {
        self.0.iter().map(|(region, deleted_ms)| (*region, *deleted_ms))
    }

    /// Bytes that the entries take in a snapshot.
    pub fn bytes(&self) -> u64 {
        (self.0.len() * Self::ENTRY_BYTES) as u64
    }

    /// Adds an entry. A list with more than [`MOST`](Self::MOST) drops its oldest one.
    pub fn add(&mut self, region: RegionId, deleted_ms: u64) {
        let known = self.0.entry(region).or_default();
        *known = deleted_ms.max(*known);
        if self.0.len() > Self::MOST
            && let Some((oldest, _)) = self.all().min_by_key(|(_, deleted_ms)| *deleted_ms)
        {
            self.0.remove(&oldest);
        }
    }
}
