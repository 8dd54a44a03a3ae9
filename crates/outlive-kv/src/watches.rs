//! Which clients watch which keys (`WATCH`), and whether these have changed since.
//!
//! The primary reports each change here, and looks here before it carries out a transaction. No
//! value is read for that, so `WATCH` and `EXEC` cost the same for any size of value.
//!
//! This table is not part of the replicated state. A client's connection ends with the member's
//! time as primary, and its watches with it. A proxy brings the next primary a [`Renewal`].

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::changes::Position;

/// `outlive.rewatch WATCHER RENEWAL` is the request that continues a watch.
pub(crate) const RENEW: &str = "outlive.rewatch";

/// What another primary needs to continue a watch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Renewal {
    pub names: Vec<Name>,
    pub basis: Basis,
}

/// What is known of a watch's keys.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Basis {
    /// They had not changed after this write.
    pub since: Option<Position>,
    /// When the first of them expires, which is a change that no request makes.
    pub expires_ms: Option<u64>,
}

/// A key in its database.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Name {
    pub database: usize,
    pub key: Box<[u8]>,
}

impl Name {
    pub(crate) fn new(database: usize, key: &[u8]) -> Self {
        Self {
            database,
            key: key.into(),
        }
    }
}

/// The table that the service and the connections share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watches(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Number of watched keys. Lets requests skip the lock, because usually there are none.
    keys: AtomicUsize,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    last_id: u64,
    watchers: HashMap<u64, Watcher>,
    /// The watchers of each key that has not changed yet.
    keys: HashMap<Name, Vec<u64>>,
}

#[derive(Debug, Default)]
struct Watcher {
    keys: Vec<Name>,
    has_changed: bool,
    basis: Basis,
}

/// The keys that one connection watches. They are forgotten when this is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    id: u64,
    watches: Watches,
}

impl Watches {
    /// Registers a connection, which watches no key yet.
    pub(crate) fn open(&self) -> Watch {
        let mut table = self.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.watchers.insert(id, Watcher::default());
        drop(table);
        Watch {
            id,
            watches: self.clone(),
        }
    }

    /// Adds keys to what a connection watches. Ignored if the connection has ended.
    pub(crate) fn add(&self, id: u64, names: impl Iterator<Item = Name>, basis: Basis) {
        let mut table = self.lock();
        let Table {
            watchers,
            keys: index,
            ..
        } = &mut *table;
        let Some(watcher) = watchers.get_mut(&id) else {
            return;
        };
        watcher.basis.expires_ms = watcher.basis.expires_ms.into_iter().chain(basis.expires_ms).min();
        if watcher.has_changed {
            return;
        }
        watcher.basis.since = basis.since;
        for name in names {
            let known = index.entry(name.clone()).or_default();
            if !known.contains(&id) {
                known.push(id);
                watcher.keys.push(name);
            }
        }
        self.0.keys.store(index.len(), Ordering::Relaxed);
    }

    /// Notes that one of a connection's keys may have changed.
    pub(crate) fn spoil(&self, id: u64) {
        if let Some(watcher) = self.lock().watchers.get_mut(&id) {
            watcher.has_changed = true;
        }
    }

    /// Whether no key is watched.
    pub(crate) fn is_idle(&self) -> bool {
        self.0.keys.load(Ordering::Relaxed) == 0
    }

    /// Those of the keys that are watched.
    pub(crate) fn watched_among(&self, names: impl Iterator<Item = Name>) -> Vec<Name> {
        let table = self.lock();
        names.filter(|name| table.keys.contains_key(name)).collect()
    }

    /// Every watched key.
    pub(crate) fn all(&self) -> Vec<Name> {
        self.lock().keys.keys().cloned().collect()
    }

    /// Tells the watchers of these keys that they have changed.
    pub(crate) fn report<'a>(&self, names: impl IntoIterator<Item = &'a Name>) {
        let mut names = names.into_iter().peekable();
        if names.peek().is_none() {
            return;
        }
        let mut table = self.lock();
        let Table {
            watchers,
            keys: index,
            ..
        } = &mut *table;
        for id in names.filter_map(|name| index.remove(name)).flatten() {
            if let Some(watcher) = watchers.get_mut(&id) {
                watcher.has_changed = true;
            }
        }
        self.0.keys.store(index.len(), Ordering::Relaxed);
    }

    /// Ends a connection's watch. Returns whether all its keys are unchanged at this time.
    pub(crate) fn finish(&self, id: u64, now_ms: u64) -> bool {
        self.remove(id).is_some_and(|watcher| {
            !watcher.has_changed
                && watcher
                    .basis
                    .expires_ms
                    .is_none_or(|expires_ms| expires_ms > now_ms)
        })
    }

    fn remove(&self, id: u64) -> Option<Watcher> {
        let mut table = self.lock();
        let watcher = table.watchers.remove(&id)?;
        for key in &watcher.keys {
            if let Some(others) = table.keys.get_mut(key) {
                others.retain(|other| *other != id);
                if others.is_empty() {
                    table.keys.remove(key);
                }
            }
        }
        self.0.keys.store(table.keys.len(), Ordering::Relaxed);
        Some(watcher)
    }

    /// Ignores lock poisoning: a panic ends the member, and its connections with it.
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Watch {
    /// The number that [`Watches::add`] takes.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn basis(&self) -> Option<Basis> {
        Some(self.watches.lock().watchers.get(&self.id)?.basis)
    }

    /// Whether one of the keys has changed since it was added.
    pub(crate) fn has_changed(&self) -> bool {
        let table = self.watches.lock();
        table
            .watchers
            .get(&self.id)
            .is_none_or(|watcher| watcher.has_changed)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.watches.remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchers_learn_of_changes_until_they_end() {
        let name = |key: &str| Name::new(0, key.as_bytes());
        let watches = Watches::default();
        let (one, other) = (watches.open(), watches.open());
        assert!(watches.is_idle());
        watches.add(one.id(), ["a", "b", "a"].map(name).into_iter(), Basis::default());
        watches.add(other.id(), [name("b")].into_iter(), Basis::default());
        assert_eq!(
            watches.watched_among(["a", "c"].map(name).into_iter()),
            [name("a")]
        );
        watches.report(&[name("a"), name("c")]);
        assert_eq!((one.has_changed(), other.has_changed()), (true, false));
        let id = one.id();
        drop(one);
        watches.add(id, [name("late")].into_iter(), Basis::default());
        assert_eq!(watches.all(), [name("b")]);
        drop(other);
        assert!(watches.is_idle() && watches.lock().watchers.is_empty());
    }
}
