//! The backups that are meant to follow regions, and the places that have held one. With these
//! lists, a new manager misses a follower that died before it began, and a vanished backup.

use std::collections::{BTreeMap, BTreeSet};

use crate::checksum::Checksum;

/// Where a backup lies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupPlace {
    /// The folder or URL.
    pub target: String,
    /// Tells equal targets on different hosts apart. May be empty.
    pub host: String,
}

/// The places that have held a backup of one region or site, the oldest first. Each is known by the
/// checksum of its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsedPlaces(Vec<[u8; 4]>);

impl UsedPlaces {
    /// As many as fit into one field of a purpose. Older ones are forgotten.
    const MOST: usize = 63;

    /// Whether this place has held a backup.
    pub fn contains(&self, place: &BackupPlace) -> bool {
        self.0.contains(&Self::sum(place))
    }

    /// Adds a place. One that stays in use is moved up before newer ones can push it out.
    pub fn insert(&mut self, place: &BackupPlace) {
        let sum = Self::sum(place);
        if !self.0.iter().rev().take(Self::MOST / 2).any(|it| *it == sum) {
            self.remove(place);
            self.0.push(sum);
            self.0.drain(..self.0.len().saturating_sub(Self::MOST));
        }
    }

    /// Forgets a place.
    pub fn remove(&mut self, place: &BackupPlace) {
        let sum = Self::sum(place);
        self.0.retain(|it| *it != sum);
    }

    /// Adds the places of another list.
    pub fn extend(&mut self, other: &Self) {
        self.0.retain(|it| !other.0.contains(it));
        self.0.extend(&other.0);
        self.0.drain(..self.0.len().saturating_sub(Self::MOST));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.0.as_flattened().to_vec()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (sums, rest) = bytes.as_chunks();
        rest.is_empty().then(|| Self(sums.to_vec()))
    }

    fn sum(place: &BackupPlace) -> [u8; 4] {
        let name = format!("{}\0{}", place.target, place.host);
        Checksum::unseeded().with(name.as_bytes()).value().to_le_bytes()
    }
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

#[test]
fn a_place_in_use_outlasts_any_number_of_places_that_were_used_once() {
    let place = |target: String| BackupPlace {
        target,
        host: String::new(),
    };
    let (mut used, daily) = (UsedPlaces::default(), place("daily".to_owned()));
    for day in 0..200 {
        used.insert(&daily);
        used.insert(&place(day.to_string()));
        assert!(used.contains(&daily) && used.encode().len() <= u8::MAX.into());
    }
    assert!(!used.contains(&place("0".to_owned())));
    assert_eq!(UsedPlaces::decode(&used.encode()), Some(used));
}
