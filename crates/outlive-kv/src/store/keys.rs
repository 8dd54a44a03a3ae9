//! The keys and their entries in the order of their history, with a hash index.
//!
//! A snapshot shares only the entries and needs no index. The index is therefore a plain hash
//! table, with the speed of one.

use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;

use hashbrown::HashTable;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::Entry;
use crate::cow::{Blob, Pages};
use crate::value::{Text, Value};

/// The keys, their entries and the index.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    entries: Pages<(Blob, Entry)>,
    index: HashTable<Slot>,
    /// It affects only the search for a key, never the visible order.
    hasher: RandomState,
}

/// The place of a key. The hash is stored so that a growing table need not read the keys again.
#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u32,
    place: u32,
}

impl Slot {
    /// Spreads the hash over 64 bits: the table selects a slot by the lowest bits, and
    /// distinguishes entries by the highest.
    fn spread(hash: u32) -> u64 {
        u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

/// The state in a snapshot: the time, and the keys in their order.
#[derive(Clone, Debug)]
pub(crate) struct Frozen {
    now_ms: u64,
    entries: Pages<(Blob, Entry)>,
}

impl PartialEq for Keys {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl Keys {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<usize> {
        let hash = self.hash(key);
        let is_it = |slot: &Slot| {
            slot.hash == hash
                && self
                    .entries
                    .get(slot.place as usize)
                    .is_some_and(|(there, _)| **there == *key)
        };
        let slot = self.index.find(Slot::spread(hash), is_it)?;
        Some(slot.place as usize)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.get(self.find(key)?).map(|(_, entry)| entry)
    }

    /// As [`get`](Self::get) for each key. A lookup mostly waits for memory: for the index, then
    /// the entry, then its bytes. Each step is taken for all keys, so that those waits overlap.
    pub(super) fn get_each<'a>(&'a self, keys: &[&[u8]]) -> impl Iterator<Item = Option<&'a Entry>> {
        let hashes: Vec<u32> = keys.iter().map(|key| self.hash(key)).collect();
        let candidate = |hash: u32| {
            let slot = self.index.find(Slot::spread(hash), |slot| slot.hash == hash)?;
            self.entries.get(slot.place as usize)
        };
        let candidates: Vec<_> = hashes.into_iter().map(candidate).collect();
        for (key, entry) in candidates.iter().flatten() {
            prefetch(key);
            if let Value::Text(Text::Short(value)) = &entry.value {
                prefetch(value);
            }
        }
        candidates.into_iter().zip(keys).map(|(candidate, key)| {
            let (there, entry) = candidate?;
            // Another key may have the same hash.
            if **there == **key {
                Some(entry)
            } else {
                self.get(key)
            }
        })
    }

    pub(super) fn get_index(&self, place: usize) -> Option<(&Blob, &Entry)> {
        self.entries.get(place).map(|(key, entry)| (key, entry))
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.entries.get_mut(self.find(key)?).map(|(_, entry)| entry)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Blob, &Entry)> {
        self.entries.iter().map(|(key, entry)| (key, entry))
    }

    /// Sets a key and returns its old entry. An existing key keeps its place; a new one comes last.
    pub(super) fn insert(&mut self, key: Blob, entry: Entry) -> Option<Entry> {
        if let Some(there) = self.get_mut(&key) {
            return Some(std::mem::replace(there, entry));
        }
        let hash = self.hash(&key);
        let place = u32::try_from(self.len()).expect("the keys alone would take hundreds of gigabytes");
        self.entries.push((key, entry));
        self.index
            .insert_unique(Slot::spread(hash), Slot { hash, place }, |slot| {
                Slot::spread(slot.hash)
            });
        None
    }

    /// Removes a key and moves the last one to its place.
    pub(super) fn swap_remove(&mut self, key: &[u8]) -> Option<(Blob, Entry)> {
        let place = self.find(key)?;
        let last = self.len() - 1;
        self.take_slot(self.hash(key), place);
        let removed = self.entries.swap_remove(place)?;
        if let Some((moved, _)) = self.entries.get(place) {
            let hash = self.hash(moved);
            if let Some(mut slot) = self.take_slot(hash, last) {
                slot.place = u32::try_from(place).expect("a lower place");
                self.index
                    .insert_unique(Slot::spread(hash), slot, |slot| Slot::spread(slot.hash));
            }
        }
        Some(removed)
    }

    /// The current state for a snapshot.
    pub(super) fn freeze(&self, now_ms: u64) -> Frozen {
        Frozen {
            now_ms,
            entries: self.entries.clone(),
        }
    }

    fn take_slot(&mut self, hash: u32, place: usize) -> Option<Slot> {
        let is_it = |slot: &Slot| slot.place as usize == place;
        let found = self.index.find_entry(Slot::spread(hash), is_it);
        found.ok().map(|entry| entry.remove().0)
    }

    fn hash(&self, key: &[u8]) -> u32 {
        let hash = self.hasher.hash_one(key);
        u32::try_from(hash >> 32).expect("32 bits")
    }
}

/// Brings both ends of the bytes into the processor's cache.
fn prefetch(bytes: &[u8]) {
    black_box((bytes.first().copied(), bytes.last().copied()));
}

impl Serialize for Frozen {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Entries<'a>(&'a Pages<(Blob, Entry)>);
        impl Serialize for Entries<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut map = serializer.serialize_map(Some(self.0.len()))?;
                for (key, entry) in self.0.iter() {
                    map.serialize_entry(key, entry)?;
                }
                map.end()
            }
        }
        (self.now_ms, Entries(&self.entries)).serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_not_taken_for_another_with_the_same_hash() {
        let mut keys = Keys::default();
        let [first, second] = [b"1", b"2"].map(|text| Entry::lasting(Text::from(&text[..])));
        keys.insert(b"first"[..].into(), first.clone());
        // As if both had the hash of the first key.
        for hash in [keys.hash(b"second"), keys.hash(b"missing")] {
            let rehash = |slot: &Slot| Slot::spread(slot.hash);
            keys.index
                .insert_unique(Slot::spread(hash), Slot { hash, place: 0 }, rehash);
        }
        keys.insert(b"second"[..].into(), second.clone());
        let asked: [&[u8]; 3] = [b"second", b"missing", b"first"];
        assert_eq!(
            keys.get_each(&asked).collect::<Vec<_>>(),
            [Some(&second), None, Some(&first)]
        );
    }
}
