//! The keys and their entries in the order of their history, with a hash index.
//!
//! A snapshot shares only the keys and entries. The index and the deadlines are therefore plain
//! hash tables and a plain heap, with the speed of those.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;

use serde::{Serialize, Serializer};

use super::Entry;
use super::deadlines::Deadlines;
use super::index::Index;
use super::names::Names;
use crate::cow::{Blob, Item, Pages};
use crate::items::collect_seq;
use crate::value::{Text, Value};

/// The keys, their entries and the indices.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    names: Names,
    entries: Pages<Entry>,
    index: Index,
    /// It affects only the search for a key, never the visible order.
    hasher: RandomState,
    deadlines: Deadlines,
    /// What the values point to, except the one at `lent`.
    value_bytes: usize,
    /// The place of the value that was last lent for a change. The next change counts it again.
    lent: Option<usize>,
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
        self.index.find(hash, is_at).ok_or(hash)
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
            let place = self.index.find(hash, |_| true)?;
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
        self.index.insert(hash, place);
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
        self.index.remove(self.hash(&self.names.get(place)?), place)?;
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
            self.index
                .relocate(self.hash(&self.names.get(place)?), last, place)?;
        }
        self.deadlines.shrink_to(last);
        Some(removed)
    }

    /// As [`swap_remove`](Self::swap_remove), but frees the value. Returns whether there was one.
    pub(super) fn delete(&mut self, place: usize) -> bool {
        self.swap_remove(place)
            .map(|entry| entry.value.discard())
            .is_some()
    }

    /// Removes all keys that are due at this time, by deadline and bytes. Returns their number.
    pub(super) fn remove_expired(&mut self, now_ms: u64) -> usize {
        let due = self.deadlines.take_due(now_ms, &self.names).filter_map(|place| {
            let deadline_ms = self.entries.get_mut(place)?.deadline_ms.take()?;
            Some((deadline_ms, Blob::from(self.names.get(place)?)))
        });
        let mut due = Vec::from_iter(due);
        due.sort_unstable();
        let delete = |(_, key): &(u64, Blob)| self.find(key).is_ok_and(|place| self.delete(place));
        due.into_iter().filter(delete).count()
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
        self.index.heap_bytes() + self.deadlines.heap_bytes() + self.entries.heap_bytes()
    }

    fn lent_bytes(&self) -> usize {
        let lent = self.lent.and_then(|place| self.entries.get(place));
        lent.map_or(0, |entry| entry.value.heap_bytes())
    }

    fn count_lent(&mut self) {
        self.value_bytes += self.lent_bytes();
        self.lent = None;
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
            keys.index.insert(hash, 0);
        }
        keys.push(b"second", keys.hash(b"second"), second.clone());
        let asked: [&[u8]; 3] = [b"second", b"missing", b"first"];
        assert_eq!(
            keys.get_each(&asked).collect::<Vec<_>>(),
            [Some(&second), None, Some(&first)]
        );
    }
}
