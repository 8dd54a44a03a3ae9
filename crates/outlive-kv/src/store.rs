//! The keyspace: keys, their values and their deadlines.
//!
//! The time comes from the pair's journal, which records it with each request, and never from this
//! host's clock. A key is expired if its deadline is at or before that time. An expired key is
//! invisible immediately. [`Store::advance`] frees the memory of a bounded number of expired keys
//! at a time.
//!
//! [`Store::freeze`] returns the current state for a snapshot. It costs only some reference counts.

mod keys;
mod view;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub(crate) use keys::Frozen;
use keys::Keys;
pub(crate) use view::{View, next_places};

use crate::cow::Blob;
use crate::error::CommandError;
use crate::items::each_entry;
use crate::value::{Kind, Value};

/// Most expired keys that one request removes, besides the key that it names. This keeps up even if
/// every request sets a time-out, and hardly affects latency.
pub(crate) const REAP_PER_REQUEST: usize = 20;

/// The whole state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Store {
    /// In order of insertion. The last key takes the place of a removed one (see [`View::scan`]).
    keys: Keys,
    /// The pair (deadline, key) of every key that has a deadline.
    deadlines: BTreeSet<(u64, Blob)>,
    now_ms: u64,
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
        self.reap(now_ms, REAP_PER_REQUEST);
    }

    /// Advances the store's time and removes all expired keys.
    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.reap(now_ms, usize::MAX);
    }

    fn reap(&mut self, now_ms: u64, limit: usize) {
        self.now_ms = self.now_ms.max(now_ms);
        for _ in 0..limit {
            match self.deadlines.first() {
                Some((deadline_ms, _)) if *deadline_ms <= self.now_ms => {
                    let (_, key) = self.deadlines.pop_first().expect("there is a first");
                    self.keys.swap_remove(&key);
                }
                _ => break,
            }
        }
    }

    /// The time of the request that is being applied, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether the key uses memory, even if it has expired.
    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        self.keys.find(key).is_some()
    }

    /// Whether no key uses memory.
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.len() == 0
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
        self.drop_if_expired(key);
        match self.keys.get_mut(key) {
            Some(entry) => T::of_mut(&mut entry.value)
                .map(Some)
                .ok_or(CommandError::WrongType),
            None => Ok(None),
        }
    }

    /// The value for a change. If the key does not exist, an empty value is created, and the caller
    /// must add something to it.
    ///
    /// # Errors
    /// [`CommandError::WrongType`].
    pub(crate) fn change_or_make<T: Kind>(&mut self, key: &[u8]) -> Result<&mut T, CommandError> {
        self.drop_if_expired(key);
        if self.keys.find(key).is_none() {
            self.keys.insert(key.into(), Entry::lasting(T::default()));
        }
        let entry = self.keys.get_mut(key).expect("it is there by now");
        T::of_mut(&mut entry.value).ok_or(CommandError::WrongType)
    }

    /// Sets a key's value and deadline, whatever it held. An overwritten key keeps its place.
    pub(crate) fn put(&mut self, key: &[u8], entry: Entry) {
        let key = Blob::from(key);
        let deadline_ms = entry.deadline_ms;
        let old = self.keys.insert(key.clone(), entry);
        if let Some(old_ms) = old.and_then(|old| old.deadline_ms) {
            self.deadlines.remove(&(old_ms, key.clone()));
        }
        if let Some(deadline_ms) = deadline_ms {
            self.deadlines.insert((deadline_ms, key));
        }
    }

    /// Removes a key. Returns its entry, unless it had expired.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let (key, entry) = self.keys.swap_remove(key)?;
        if let Some(deadline_ms) = entry.deadline_ms {
            self.deadlines.remove(&(deadline_ms, key));
        }
        entry
            .deadline_ms
            .is_none_or(|deadline_ms| deadline_ms > self.now_ms)
            .then_some(entry)
    }

    /// Removes the key if its value is an empty container.
    pub(crate) fn remove_if_empty(&mut self, key: &[u8]) {
        if self
            .keys
            .get(key)
            .is_some_and(|entry| entry.value.is_empty_container())
        {
            self.remove(key);
        }
    }

    /// Sets or removes the deadline of an existing key. A deadline that has passed removes the key.
    pub(crate) fn set_deadline(&mut self, key: &[u8], deadline_ms: Option<u64>) {
        let Some(entry) = self.keys.get_mut(key) else {
            return;
        };
        let key = Blob::from(key);
        if let Some(old_ms) = std::mem::replace(&mut entry.deadline_ms, deadline_ms) {
            self.deadlines.remove(&(old_ms, key.clone()));
        }
        match deadline_ms {
            Some(deadline_ms) if deadline_ms <= self.now_ms => {
                self.keys.swap_remove(&key);
            }
            Some(deadline_ms) => {
                self.deadlines.insert((deadline_ms, key));
            }
            None => {}
        }
    }

    /// Removes every key.
    pub(crate) fn clear(&mut self) {
        self.keys = Keys::default();
        self.deadlines.clear();
    }

    fn drop_if_expired(&mut self, key: &[u8]) {
        let now_ms = self.now_ms;
        if self.keys.get(key).is_some_and(|entry| entry.is_expired(now_ms)) {
            self.remove(key);
        }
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
        #[derive(Deserialize)]
        struct Written(u64, Filled);

        struct Filled(Store);
        impl<'de> Deserialize<'de> for Filled {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let mut store = Store::default();
                each_entry(deserializer, |key: &[u8], entry| store.put(key, entry))?;
                Ok(Self(store))
            }
        }

        let Written(now_ms, Filled(store)) = Written::deserialize(deserializer)?;
        Ok(Self { now_ms, ..store })
    }
}

#[cfg(test)]
mod tests {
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
        assert_eq!((store.keys.len(), store.deadlines.len()), (0, 0));
    }

    #[test]
    fn a_scan_returns_whatever_stays_while_others_come_and_go() {
        let mut store = Store::default();
        let key = |n: usize| n.to_string().into_bytes();
        (0..1000).for_each(|n| store.put(&key(n), Entry::lasting(text("v"))));
        let (mut seen, mut cursor, mut step) = (BTreeSet::new(), 0, 0);
        loop {
            let (found, next) = store.view().scan(cursor, 7);
            seen.extend(found.into_iter().map(|(key, _)| key.clone()));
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
        assert_eq!((store.keys.len(), store.deadlines.len()), (0, 0));
    }
}
