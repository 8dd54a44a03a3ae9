//! What has become of a name: when its region was empty, replaced or removed.

use serde::{Deserialize, Serialize};

/// Empty stretches, and heirs, that a head remembers. Each region with the name can add one.
const MOST_REGIONS: usize = 64;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Presence {
    /// The last time at which there was nothing to store. For a site: when it was last described.
    pub(crate) seen_ms: u64,
    /// The region held nothing when it was last read.
    pub(crate) is_empty: bool,
    /// First and last times at which it held nothing, in order.
    pub(crate) empty: Vec<(u64, u64)>,
    /// When a site's backup found that no region has the name.
    pub(crate) removed_ms: Option<u64>,
    /// The regions that a restore or a resize has filled with the data of the one before.
    pub(crate) heirs: Vec<[u8; 16]>,
}

impl Presence {
    pub(crate) fn note_empty(&mut self, since_ms: u64, until_ms: u64) {
        self.empty.pop_if(|(first, _)| *first == since_ms);
        self.empty.push((since_ms, until_ms));
        self.empty.drain(..self.empty.len().saturating_sub(MOST_REGIONS));
        (self.seen_ms, self.is_empty) = (until_ms, true);
    }

    pub(crate) fn note_heir(&mut self, region: [u8; 16]) {
        self.heirs.insert(0, region);
        self.heirs.truncate(MOST_REGIONS);
    }

    /// Since when the region holds nothing, if it still does.
    pub(crate) fn empty_since_ms(&self) -> Option<u64> {
        self.empty
            .last()
            .filter(|_| self.is_empty)
            .map(|(first, _)| *first)
    }

    /// A time after the last read counts as that read.
    pub(crate) fn was_empty(&self, at_ms: Option<u64>) -> bool {
        let has = |at_ms| {
            self.empty
                .iter()
                .any(|&(first, last)| (first..=last).contains(&at_ms))
                || self.is_empty && at_ms > self.seen_ms
        };
        at_ms.map_or(self.is_empty, has)
    }
}
