//! The keys and their entries in the order of their history, with a hash index.
//!
//! A snapshot shares only the keys and entries. The index and the deadlines are therefore a plain
//! hash table and a plain heap, with the speed of those.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;

use hashbrown::hash_table::{HashTable, OccupiedEntry};
use serde::{Serialize, Serializer};

use super::Entry;
use super::deadlines::Deadlines;
use super::names::Names;
use crate::cow::{Blob, Item, Pages};
use crate::items::collect_seq;
use crate::value::{Text, Value};

/// The index shrinks when it has room for this many times its keys, and for more than `FEW` keys.
const SPARSE: usize = 8;
const FEW: usize = 1024;

/// The keys, their entries and the indices.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    names: Names,
    entries: Pages<Entry>,
    index: HashTable<Slot>,
    /// It affects only the search for a key, never the visible order.
    hasher: RandomState,
    deadlines: Deadlines,
    /// What the values point to, except the one at `lent`.
    value_bytes: usize,
    /// The place of the value that was last lent for a change. The next change counts it again.
    lent: Option<usize>,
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
    names: Names,
    entries: Pages<Entry>,
}

impl Frozen {
    /// Whether any key holds a stream. It looks at each key.
    pub(crate) fn has_streams(&self) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|entry| matches!(entry.value, Value::Stream(_)))
    }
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

    pub(super) fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.table_bytes() + self.names.heap_bytes() + self.value_bytes + self.lent_bytes()
    }

    /// The part of [`heap_bytes`](Self::heap_bytes) that an existing key takes without its value.
    pub(super) fn share_of(&self, key: &[u8]) -> usize {
        self.table_bytes() / self.len() + Names::share_of(key)
    }

    /// A key's place, or else its hash for [`push`](Self::push).
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, u32> {
        let hash = self.hash(key);
        let is_at = |place: usize| {
            self.prefetch(place);
            self.names.has_at(place, key)
        };
        let is_it = |slot: &Slot| slot.hash == hash && is_at(slot.place as usize);
        let slot = self.index.find(Slot::spread(hash), is_it).ok_or(hash)?;
        Ok(slot.place as usize)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.entry(self.find(key).ok()?)
    }

    pub(super) fn entry(&self, place: usize) -> Option<&Entry> {
        self.entries.get(place)
    }

    /// As [`get`](Self::get) for each key. A lookup mostly waits for memory: for the index, then
    /// the entry, then its bytes. Each step is taken for all keys, so that those waits overlap.
    pub(super) fn get_each<'a>(&'a self, keys: &[&[u8]]) -> impl Iterator<Item = Option<&'a Entry>> {
        let hashes: Vec<u32> = keys.iter().map(|key| self.hash(key)).collect();
        let candidate = |hash: u32| {
            let slot = self.index.find(Slot::spread(hash), |slot| slot.hash == hash)?;
            let place = slot.place as usize;
            self.prefetch(place);
            Some((place, self.entries.get(place)?))
        };
        let candidates: Vec<_> = hashes.into_iter().map(candidate).collect();
        for (_, entry) in candidates.iter().flatten() {
            if let Value::Text(Text::Short(value)) = &entry.value {
                prefetch(value);
            }
        }
        candidates.into_iter().zip(keys).map(|(candidate, key)| {
            let (place, entry) = candidate?;
            // Another key may have the same hash.
            if self.names.has_at(place, key) {
                Some(entry)
            } else {
                self.get(key)
            }
        })
    }

    /// Begins to load a key and its entry, so that the waits for their memory overlap.
    fn prefetch(&self, place: usize) {
        self.names.pack(place).inspect(|names| names.prefetch());
        black_box(self.entries.get(place).map(|entry| entry.deadline_ms));
    }

    pub(super) fn get_index(&self, place: usize) -> Option<(Item<'_>, &Entry)> {
        self.names.get(place).zip(self.entries.get(place))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Item<'_>, &Entry)> {
        self.names.iter().zip(self.entries.iter())
    }

    /// The value at a place that exists.
    pub(super) fn value_mut(&mut self, place: usize) -> &mut Value {
        self.count_lent();
        let value = &mut self.entries.get_mut(place).expect("the place exists").value;
        self.value_bytes -= value.heap_bytes();
        self.lent = Some(place);
        value
    }

    /// Sets the deadline at a place and returns the old one.
    pub(super) fn set_deadline(&mut self, place: usize, deadline_ms: Option<u64>) -> Option<u64> {
        let old_ms = self.entries.get(place)?.deadline_ms;
        if old_ms != deadline_ms {
            self.entries.get_mut(place)?.deadline_ms = deadline_ms;
            if old_ms.is_some() {
                self.deadlines.remove(place, &self.names);
            }
            if let Some(deadline_ms) = deadline_ms {
                self.deadlines.insert(place, deadline_ms, &self.names);
            }
        }
        old_ms
    }

    /// Adds a key that does not exist yet, and returns its place, which is the last.
    pub(super) fn push(&mut self, key: &[u8], hash: u32, entry: Entry) -> usize {
        let place = self.len();
        self.names.push(place, key);
        self.add_slot(hash, place);
        if let Some(deadline_ms) = entry.deadline_ms {
            self.deadlines.insert(place, deadline_ms, &self.names);
        }
        self.value_bytes += entry.value.heap_bytes();
        self.entries.push(entry);
        place
    }

    /// Removes the key at a place and moves the last one there.
    pub(super) fn swap_remove(&mut self, place: usize) -> Option<Entry> {
        self.count_lent();
        let (slot, _) = self.slot(place, place)?.remove();
        let removed = self.entries.swap_remove(place)?;
        self.value_bytes -= removed.value.heap_bytes();
        if removed.deadline_ms.is_some() {
            self.deadlines.remove(place, &self.names);
        }
        let last = self.len();
        self.names.swap_remove(place, last)?;
        if let Some(moved) = self.entries.get(place) {
            if moved.deadline_ms.is_some() {
                self.deadlines.relocate(last, place);
            }
            self.slot(place, last)?.get_mut().place = slot.place;
        }
        if self.index.num_buckets() > FEW.max(SPARSE * last) {
            self.index.shrink_to_fit(|slot| Slot::spread(slot.hash));
            self.deadlines.shrink_to(last);
        }
        Some(removed)
    }

    /// Removes all keys that are due at this time, by deadline and bytes. Returns their number.
    pub(super) fn remove_expired(&mut self, now_ms: u64) -> usize {
        let due = self.deadlines.take_due(now_ms, &self.names).filter_map(|place| {
            let deadline_ms = self.entries.get_mut(place)?.deadline_ms.take()?;
            Some((deadline_ms, Blob::from(self.names.get(place)?)))
        });
        let mut due = Vec::from_iter(due);
        due.sort_unstable();
        let remove = |(_, key): (u64, Blob)| self.swap_remove(self.find(&key).ok()?);
        due.into_iter().filter_map(remove).count()
    }

    /// The current state for a snapshot.
    pub(super) fn freeze(&self, now_ms: u64) -> Frozen {
        Frozen {
            now_ms,
            names: self.names.clone(),
            entries: self.entries.clone(),
        }
    }

    fn table_bytes(&self) -> usize {
        self.index.allocation_size() + self.deadlines.heap_bytes() + self.entries.heap_bytes()
    }

    fn lent_bytes(&self) -> usize {
        let lent = self.lent.and_then(|place| self.entries.get(place));
        lent.map_or(0, |entry| entry.value.heap_bytes())
    }

    fn count_lent(&mut self) {
        self.value_bytes += self.lent_bytes();
        self.lent = None;
    }

    fn add_slot(&mut self, hash: u32, place: usize) {
        let place = u32::try_from(place).expect("the keys alone would take hundreds of gigabytes");
        let rehash = |slot: &Slot| Slot::spread(slot.hash);
        self.index
            .insert_unique(Slot::spread(hash), Slot { hash, place }, rehash);
    }

    /// The slot of the key at `place`, which the index knows at `indexed`.
    fn slot(&mut self, place: usize, indexed: usize) -> Option<OccupiedEntry<'_, Slot>> {
        let hash = Slot::spread(self.hash(&self.names.get(place)?));
        let is_it = |slot: &Slot| slot.place as usize == indexed;
        self.index.find_entry(hash, is_it).ok()
    }

    fn hash(&self, key: &[u8]) -> u32 {
        // `hash_one` would hash the length first, which a single string does not need.
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key);
        u32::try_from(hasher.finish() >> 32).expect("32 bits")
    }
}

/// Brings both ends of the bytes into the processor's cache.
fn prefetch(bytes: &[u8]) {
    black_box((bytes.first().copied(), bytes.last().copied()));
}

impl Serialize for Frozen {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Entries<'a>(&'a Frozen);
        impl Serialize for Entries<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Frozen { names, entries, .. } = self.0;
                collect_seq(serializer, entries.len(), names.iter().zip(entries.iter()))
            }
        }
        (self.now_ms, Entries(self)).serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_not_taken_for_another_with_the_same_hash() {
        let mut keys = Keys::default();
        let [first, second] = [b"1", b"2"].map(|text| Entry::lasting(Text::from(&text[..])));
        keys.push(b"first", keys.hash(b"first"), first.clone());
        // As if both had the hash of the first key.
        for hash in [keys.hash(b"second"), keys.hash(b"missing")] {
            keys.add_slot(hash, 0);
        }
        keys.push(b"second", keys.hash(b"second"), second.clone());
        let asked: [&[u8]; 3] = [b"second", b"missing", b"first"];
        assert_eq!(
            keys.get_each(&asked).collect::<Vec<_>>(),
            [Some(&second), None, Some(&first)]
        );
    }
}
