//! The backups that are meant to follow regions. With this list, a new manager misses one that died
//! before it began.

use std::collections::{BTreeMap, BTreeSet};

/// Where a backup lies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupPlace {
    /// The folder or URL.
    pub target: String,
    /// Tells equal targets on different hosts apart. May be empty.
    pub host: String,
}

/// The places that each name is being backed up to. A backup follows a name, so its entry outlasts
/// the region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Followers(BTreeMap<String, BTreeSet<BackupPlace>>);

impl Followers {
    /// Places of one name. Further ones are not listed.
    pub const MAX_TARGETS: usize = 8;
    /// Longest target, and longest host.
    pub const MAX_TARGET_BYTES: usize = 200;

    /// Bytes that an entry takes in a snapshot.
    pub fn entry_bytes(name: &str, place: &BackupPlace) -> u64 {
        (3 * size_of::<u16>() + name.len() + place.target.len() + place.host.len()) as u64
    }

    /// Bytes that all entries take in a snapshot.
    pub fn bytes(&self) -> u64 {
        self.all()
            .map(|(name, place)| Self::entry_bytes(name, place))
            .sum()
    }

    /// The places of a name.
    pub fn of(&self, name: &str) -> impl Iterator<Item = &BackupPlace> {
        self.0.get(name).into_iter().flatten()
    }

    /// All places with their names.
    pub fn all(&self) -> impl Iterator<Item = (&str, &BackupPlace)> {
        let names = self.0.iter();
        names.flat_map(|(name, places)| places.iter().map(move |place| (name.as_str(), place)))
    }

    /// Whether the list can hold this entry.
    pub fn has_room(&self, name: &str, place: &BackupPlace) -> bool {
        self.of(name).filter(|listed| *listed != place).count() < Self::MAX_TARGETS
            && place.target.len().max(place.host.len()) <= Self::MAX_TARGET_BYTES
            && (super::valid_name(name) || name == super::WHOLE_SITE)
    }

    pub(super) fn set(&mut self, name: &str, place: &BackupPlace, follows: bool) {
        if !self.has_room(name, place) {
            return;
        }
        let places = self.0.entry(name.to_owned()).or_default();
        match follows {
            true => places.insert(place.clone()),
            false => places.remove(place),
        };
        if places.is_empty() {
            self.0.remove(name);
        }
    }
}
