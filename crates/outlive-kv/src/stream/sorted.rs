//! A copy-on-write map in the order of its keys.

use std::borrow::Borrow;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cow::{Position, Runs};
use crate::items::{collect_seq, each_entry};

#[derive(Clone, Debug)]
pub(crate) struct Sorted<K, V>(Runs<(K, V)>);

impl<K, V> Default for Sorted<K, V> {
    fn default() -> Self {
        Self(Runs::default())
    }
}

impl<K: Clone + Ord, V: Clone> Sorted<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Without what the items point to.
    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &(K, V)> {
        self.0.iter()
    }

    /// The items from this key on.
    pub(crate) fn from(&self, start: K) -> impl Iterator<Item = &(K, V)> {
        self.0.from(self.0.find(|(key, _)| *key < start))
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(self.search(key).ok()?).map(|(_, value)| value)
    }

    /// The map's own copy of the key, and the value for a change.
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(&K, &mut V)>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.0.get_mut(self.search(key).ok()?)?;
        Some((key, value))
    }

    /// Adds an item, unless its key exists. Returns whether it did.
    pub(crate) fn add(&mut self, key: K, value: V) -> bool {
        let Err(place) = self.search(&key) else {
            return false;
        };
        self.0.insert(place, (key, value));
        true
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.0.remove(self.search(key).ok()?).map(|(_, value)| value)
    }

    /// Where the key is, or else where it belongs.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let place = self.0.find(|(there, _)| there.borrow() < key);
        match self.0.get(place) {
            Some((there, _)) if there.borrow() == key => Ok(place),
            _ => Err(place),
        }
    }
}

impl<K: Eq, V: Eq> PartialEq for Sorted<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0.has_items_of(&other.0)
    }
}

impl<K: Eq, V: Eq> Eq for Sorted<K, V> {}

impl<K: Serialize, V: Serialize> Serialize for Sorted<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        collect_seq(serializer, self.0.len(), self.0.iter())
    }
}

impl<'de, K: Clone + Ord + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for Sorted<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (mut map, mut is_valid) = (Self::default(), true);
        each_entry(deserializer, |key, value| is_valid &= map.add(key, value))?;
        is_valid
            .then_some(map)
            .ok_or_else(|| serde::de::Error::custom("a repeated key"))
    }
}
