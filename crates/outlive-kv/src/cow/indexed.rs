//! The form of a large [`Table`](super::Table): entries in pages, and an index.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::{Blob, Packable, Pages, Runs, shared};

/// One hasher for all tables. It affects only the search for a key, never the visible order.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Clone, Debug)]
pub(crate) struct Indexed<V: Packable> {
    pub(super) entries: Pages<(Blob, V)>,
    /// Hashes of the keys with their places, sorted.
    index: Runs<(u64, usize)>,
    pub(super) order: V::Order,
    /// What the entries point to.
    entry_bytes: usize,
}

impl<V: Packable> Indexed<V> {
    pub(super) fn new() -> Self {
        Self {
            entries: Pages::default(),
            index: Runs::default(),
            order: V::Order::default(),
            entry_bytes: 0,
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        shared(size_of::<Self>()) + self.entries.heap_bytes() + self.index.heap_bytes() + self.entry_bytes
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<usize> {
        let hash = HASHER.hash_one(key);
        let alike = self.index.from(self.index.find(|(there, _)| *there < hash));
        let mut alike = alike.take_while(|(there, _)| *there == hash);
        let is_there = |place: &usize| self.entries.get(*place).is_some_and(|(there, _)| **there == *key);
        alike.find_map(|(_, place)| Some(*place).filter(is_there))
    }

    pub(super) fn push(&mut self, key: &[u8], value: V) {
        self.note(HASHER.hash_one(key), self.entries.len());
        let key = Blob::from(key);
        self.entry_bytes += key.heap_bytes() + value.heap_bytes();
        value.enter(&key, &mut self.order);
        self.entries.push((key, value));
    }

    pub(super) fn set(&mut self, place: usize, value: V) {
        if let Some((key, old)) = self.entries.get_mut(place) {
            self.entry_bytes = self.entry_bytes - old.heap_bytes() + value.heap_bytes();
            old.leave(key, &mut self.order);
            value.enter(key, &mut self.order);
            *old = value;
        }
    }

    pub(super) fn swap_remove(&mut self, place: usize) -> Option<Blob> {
        let (key, value) = self.entries.swap_remove(place)?;
        self.entry_bytes -= key.heap_bytes() + value.heap_bytes();
        value.leave(&key, &mut self.order);
        self.forget(HASHER.hash_one(&*key), place);
        if let Some((moved, _)) = self.entries.get(place) {
            let hash = HASHER.hash_one(&**moved);
            self.forget(hash, self.entries.len());
            self.note(hash, place);
        }
        Some(key)
    }

    fn note(&mut self, hash: u64, place: usize) {
        let at = self.index.find(|there| *there < (hash, place));
        self.index.insert(at, (hash, place));
    }

    fn forget(&mut self, hash: u64, place: usize) {
        let at = self.index.find(|there| *there < (hash, place));
        let forgotten = self.index.remove(at);
        debug_assert_eq!(forgotten, Some((hash, place)), "the index has each entry");
    }
}
