//! The keyspace: keys, their values and their deadlines.
//!
//! The time comes from the pair's journal, which records it with each request, and never from this
//! host's clock. A key is expired if its deadline is at or before that time. An expired key is
//! invisible immediately. [`Store::advance`] frees the memory of a bounded number of expired keys
//! at a time.
//!
//! [`Store::freeze`] returns the current state for a snapshot. It costs only some reference counts.

mod chunked;
mod deadlines;
mod index;
mod keys;
mod names;
mod observed;
mod view;

use serde::{Deserialize, Serialize};

pub(crate) use keys::Frozen;
use keys::Keys;
use observed::ObservedTime;
pub(crate) use view::{View, next_places};

use crate::cow::Blob;
use crate::error::CommandError;
use crate::items::each_entry;
use crate::memory::{discard, in_slabs};
use crate::value::{Kind, Value};

/// Most expired keys that one request removes, besides the key that it names. This keeps up even if
/// every request sets a time-out, and hardly affects latency.
pub(crate) const REAP_PER_REQUEST: usize = 20;

/// The whole state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    /// In order of insertion. The last key takes the place of a removed one (see [`View::scan`]).
    keys: Keys,
    now_ms: u64,
    /// Expired keys that were removed since [`Store::take_expired`]. Not part of the state.
    expired: usize,
    pub observed: ObservedTime,
}

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        self.now_ms == other.now_ms && self.keys == other.keys
    }
}

/// A key's value and deadline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The key's value.
    pub value: Value,
    /// Expiry time in Unix milliseconds. The key is expired from this time on.
    pub deadline_ms: Option<u64>,
}

impl Store {
    /// A state without keys at this time.
    pub(crate) fn empty_at(now_ms: u64) -> Self {
        Self {
            now_ms,
            ..Self::default()
        }
    }

    /// Advances the store's time, which never goes back, and removes a bounded number of expired
    /// keys.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        for _ in 0..REAP_PER_REQUEST {
            match self.keys.deadlines().first() {
                Some((deadline_ms, place)) if deadline_ms <= self.now_ms => in_slabs(|| self.expire(place)),
                _ => break,
            }
        }
    }

    /// Advances the store's time and removes all expired keys.
    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.expired += in_slabs(|| self.keys.remove_expired(self.now_ms));
    }

    /// The time of the request that is being applied, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// The earliest deadline of a key that uses memory.
    pub(crate) fn first_deadline_ms(&self) -> Option<u64> {
        self.keys.deadlines().first().map(|(deadline_ms, _)| deadline_ms)
    }

    /// Whether the key uses memory, even if it has expired.
    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        self.keys.find(key).is_ok()
    }

    /// Whether no key uses memory.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.len() == 0
    }

    /// The memory that keys, values and indices take.
    pub(crate) fn heap_bytes(&self) -> usize {
        // This is asked after each write, and most databases are empty.
        if self.is_empty() {
            0
        } else {
            self.keys.heap_bytes()
        }
    }

    /// Number of expired keys that were removed since the last call.
    pub(crate) fn take_expired(&mut self) -> usize {
        std::mem::take(&mut self.expired)
    }

    /// The current state, for use by another thread. Later changes copy the small parts that they
    /// touch.
    pub(crate) fn freeze(&self) -> Frozen {
        self.keys.freeze(self.now_ms)
    }

    /// A view at the store's current time.
    pub(crate) fn view(&self) -> View<'_> {
        self.view_at(self.now_ms)
    }

    /// A view at this time, or at the store's own time if that is later.
    pub(crate) fn view_at(&self, now_ms: u64) -> View<'_> {
        View::new(self, now_ms.max(self.now_ms))
    }

    /// The value for a change, if the key exists.
    ///
    /// # Errors
    /// [`CommandError::WrongType`].
    pub(crate) fn change<T: Kind>(&mut self, key: &[u8]) -> Result<Option<&mut T>, CommandError> {
        let value = self.find_live(key).ok().map(|place| self.keys.value_mut(place));
        value
            .map(|value| T::of_mut(value).ok_or(CommandError::WrongType))
            .transpose()
    }

    /// The value for a change. If the key does not exist, an empty value is created, and the caller
    /// must add something to it.
    ///
    /// # Errors
    /// [`CommandError::WrongType`].
    pub(crate) fn change_or_make<T: Kind>(&mut self, key: &[u8]) -> Result<&mut T, CommandError> {
        let place = self.find_live(key);
        let place = place.unwrap_or_else(|hash| self.keys.push(key, hash, Entry::lasting(T::default())));
        T::of_mut(self.keys.value_mut(place)).ok_or(CommandError::WrongType)
    }

    /// Sets a key's value and deadline, whatever it held. An overwritten key keeps its place.
    pub(crate) fn put(&mut self, key: &[u8], entry: Entry) {
        let place = match self.keys.find(key) {
            Ok(place) => place,
            Err(hash) => {
                self.keys.push(key, hash, entry);
                return;
            }
        };
        std::mem::replace(self.keys.value_mut(place), entry.value).discard();
        let old_ms = self.keys.set_deadline(place, entry.deadline_ms);
        self.expired += usize::from(old_ms.is_some_and(|old_ms| old_ms <= self.now_ms));
    }

    /// Removes a key. Returns its entry, unless it had expired.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let place = self.find_live(key).ok()?;
        self.keys.swap_remove(place)
    }

    /// Removes a key and frees its value. Returns whether it existed and had not expired.
    pub(crate) fn delete(&mut self, key: &[u8]) -> bool {
        self.find_live(key).is_ok_and(|place| self.keys.delete(place))
    }

    /// Removes the key if its value is an empty container.
    pub(crate) fn remove_if_empty(&mut self, key: &[u8]) {
        if let Ok(place) = self.keys.find(key)
            && let Some(entry) = self.keys.entry(place)
            && entry.value.is_empty_container()
        {
            self.keys.swap_remove(place);
        }
    }

    /// Sets or removes the deadline of an existing key. A deadline that has passed removes the key.
    pub(crate) fn set_deadline(&mut self, key: &[u8], deadline_ms: Option<u64>) {
        let Ok(place) = self.keys.find(key) else {
            return;
        };
        if deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.now_ms) {
            self.keys.delete(place);
        } else {
            self.keys.set_deadline(place, deadline_ms);
        }
    }

    /// Removes every key.
    pub(crate) fn clear(&mut self) {
        let bytes = self.heap_bytes();
        discard(std::mem::take(&mut self.keys), bytes);
    }

    /// As [`Keys::find`], but an expired key is removed first.
    fn find_live(&mut self, key: &[u8]) -> Result<usize, u32> {
        let place = self.keys.find(key)?;
        if matches!(self.keys.entry(place), Some(entry) if entry.is_expired(self.now_ms)) {
            self.expire(place);
            return self.keys.find(key);
        }
        Ok(place)
    }

    fn expire(&mut self, place: usize) {
        self.keys.delete(place);
        self.expired += 1;
    }
}

impl Entry {
    /// An entry without a deadline.
    pub(crate) fn lasting(value: impl Kind) -> Self {
        Self {
            value: value.into_value(),
            deadline_ms: None,
        }
    }

    fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= now_ms)
    }
}

impl<'de> Deserialize<'de> for Store {
    /// Reads the format of [`Frozen`]. The index of deadlines is rebuilt from the keys.
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Filled(Store);
        impl<'de> Deserialize<'de> for Filled {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut store = Store::default();
                each_entry(deserializer, |key: Blob, entry| store.put(&key, entry))?;
                Ok(Self(store))
            }
        }

        let (now_ms, Filled(store)) = Deserialize::deserialize(deserializer)?;
        Ok(Self { now_ms, ..store })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::value::Text;

    fn text(value: &str) -> Text {
        Text::from(value.as_bytes())
    }

    fn until(value: &str, deadline_ms: u64) -> Entry {
        Entry {
            value: text(value).into_value(),
            deadline_ms: Some(deadline_ms),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn keys_expire_by_deadline_and_bytes_and_the_last_takes_their_place(
            steps in proptest::collection::vec((0_u8..8, 0_u8..120, 1_u64..4), 1..600),
        ) {
            let (mut store, mut model) = (Store::default(), indexmap::IndexMap::new());
            for (what, key, ttl_ms) in steps {
                let now_ms = store.now_ms() + u64::from(key < 2);
                let tidies = key == 0;
                if tidies { store.tidy(now_ms) } else { store.advance(now_ms) }
                let due = model.iter().filter_map(|(key, ms): (&Vec<u8>, &Option<u64>)| {
                    Some((ms.filter(|ms| *ms <= now_ms)?, key.clone()))
                });
                for (_, key) in due.collect::<BTreeSet<_>>().iter().take(if tidies { usize::MAX } else { REAP_PER_REQUEST }) {
                    model.swap_remove(key);
                }
                let key = format!("{key:02}").into_bytes();
                if what == 0 {
                    store.remove(&key);
                    model.swap_remove(&key);
                } else {
                    let deadline_ms = (what > 1).then_some(now_ms + ttl_ms);
                    store.put(&key, Entry { deadline_ms, ..until("v", 0) });
                    model.insert(key, deadline_ms);
                }
                let live = model.values().filter(|ms| ms.is_none_or(|ms| ms > now_ms + 1));
                prop_assert_eq!(store.view_at(now_ms + 1).len(), live.count());
            }
            prop_assert!(store.keys.iter().map(|(key, entry)| (key.to_vec(), entry.deadline_ms)).eq(model));
        }
    }

    #[test]
    fn a_key_is_gone_from_its_deadline_on() {
        let mut store = Store::default();
        store.advance(100);
        store.put(b"k", until("v", 200));
        assert!(store.view_at(199).entry(b"k").is_some());
        assert!(store.view_at(200).entry(b"k").is_none());
        assert_eq!((store.view_at(199).len(), store.view_at(200).len()), (1, 0));
        store.advance(200);
        assert_eq!(store.remove(b"k"), None);
        // The store's time never goes back, so an expired key stays expired.
        assert!(store.view_at(150).entry(b"k").is_none());
    }

    #[test]
    fn reaping_is_bounded_and_gets_everything() {
        let mut store = Store::default();
        for n in 0..REAP_PER_REQUEST * 2 + 1 {
            store.put(n.to_string().as_bytes(), until("v", 10));
        }
        store.advance(10);
        assert_eq!(store.keys.len(), REAP_PER_REQUEST + 1);
        assert_eq!(store.view().len(), 0);
        store.tidy(10);
        assert_eq!((store.keys.len(), store.keys.deadlines().len()), (0, 0));
    }

    #[test]
    fn a_scan_returns_whatever_stays_while_others_come_and_go() {
        let mut store = Store::default();
        let key = |n: usize| n.to_string().into_bytes();
        (0..1000).for_each(|n| store.put(&key(n), Entry::lasting(text("v"))));
        let (mut seen, mut cursor, mut step) = (BTreeSet::new(), 0, 0);
        loop {
            let (found, next) = store.view().scan(cursor, 7);
            seen.extend(found.map(|(key, _)| key.to_vec()));
            // Odd keys are removed and new keys are added. Even keys stay, though some are
            // overwritten.
            store.put(&key(step * 2 % 1000), Entry::lasting(text("w")));
            store.remove(&key((step * 2 + 1) % 1000));
            store.remove(&key((1999 - step * 2) % 1000));
            store.put(&key(5000 + step), Entry::lasting(text("v")));
            (cursor, step) = (next, step + 1);
            if cursor == 0 {
                break;
            }
        }
        assert!((0..1000).step_by(2).all(|n| seen.contains(&key(n)[..])));
    }

    #[test]
    fn a_new_deadline_replaces_the_old() {
        let mut store = Store::default();
        store.put(b"k", until("v", 10));
        store.set_deadline(b"k", Some(20));
        store.advance(10);
        assert!(store.view().entry(b"k").is_some());
        store.set_deadline(b"k", None);
        store.advance(30);
        assert!(store.view().entry(b"k").is_some());
        store.set_deadline(b"k", Some(30));
        assert!(store.view().entry(b"k").is_none());
        assert_eq!((store.keys.len(), store.keys.deadlines().len()), (0, 0));
    }
}
