//! The backups that are meant to follow regions. With this list, a new manager misses one that died
//! before it began.

use std::collections::{BTreeMap, BTreeSet};

use crate::RegionId;

/// The folders and URLs that each region is being backed up to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Followers(BTreeMap<RegionId, BTreeSet<String>>);

impl Followers {
    /// Targets of one region. Further ones are not listed.
    pub const MAX_TARGETS: usize = 4;
    /// Longest target.
    pub const MAX_TARGET_BYTES: usize = 200;

    /// Bytes that a target takes in a snapshot.
    pub fn entry_bytes(target: &str) -> u64 {
        (size_of::<RegionId>() + size_of::<u16>() + target.len()) as u64
    }

    /// The targets of a region.
    pub fn of(&self, region: RegionId) -> impl Iterator<Item = &str> {
        self.0.get(&region).into_iter().flatten().map(String::as_str)
    }

    /// All targets with their regions.
    pub fn all(&self) -> impl Iterator<Item = (RegionId, &str)> {
        let regions = self.0.keys();
        regions.flat_map(|region| self.of(*region).map(|target| (*region, target)))
    }

    /// Whether [`Record::FollowerSet`](super::Record::FollowerSet) would change the list.
    pub fn would_change(&self, region: RegionId, target: &str, follows: bool) -> bool {
        match self.of(region).any(|listed| listed == target) {
            true => !follows,
            false => {
                let has_room = self.of(region).count() < Self::MAX_TARGETS;
                follows && has_room && target.len() <= Self::MAX_TARGET_BYTES
            }
        }
    }

    pub(super) fn set(&mut self, region: RegionId, target: &str, follows: bool) {
        if !self.would_change(region, target, follows) {
            return;
        }
        let targets = self.0.entry(region).or_default();
        match follows {
            true => targets.insert(target.to_owned()),
            false => targets.remove(target),
        };
        if targets.is_empty() {
            self.remove(region);
        }
    }

    pub(super) fn remove(&mut self, region: RegionId) {
        self.0.remove(&region);
    }
}
