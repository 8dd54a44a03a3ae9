//! The form of a large [`Table`](super::Table): entries in pages, and an index.

use std::cmp::Reverse;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use super::{Blob, Packable, Pages, Position, Runs, shared};

/// One hasher for all tables. It affects only the search for a key, never the visible order.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Clone, Debug)]
pub(crate) struct Indexed<V: Packable> {
    pub(super) entries: Pages<(Blob, V)>,
    /// Hashes of the keys with their places, sorted. A new key is the first with its hash.
    index: Runs<(u64, Reverse<usize>)>,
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

    pub(super) fn find(&self, key: &[u8]) -> Option<(usize, &V)> {
        self.search(HASHER.hash_one(key), key).1
    }

    /// Sets a key and returns whether it is new.
    pub(super) fn insert(&mut self, key: &[u8], value: V) -> bool {
        let hash = HASHER.hash_one(key);
        self.entry_bytes += value.heap_bytes();
        let (at, found) = self.search(hash, key);
        let Some((key, old)) = found
            .map(|(place, _)| place)
            .and_then(|place| self.entries.get_mut(place))
        else {
            self.index.insert(at, (hash, Reverse(self.entries.len())));
            let key = Blob::from(key);
            self.entry_bytes += key.heap_bytes();
            value.enter(&key, &mut self.order);
            self.entries.push((key, value));
            return true;
        };
        self.entry_bytes -= old.heap_bytes();
        old.leave(key, &mut self.order);
        value.enter(key, &mut self.order);
        *old = value;
        false
    }

    pub(super) fn swap_remove(&mut self, place: usize) -> Option<Blob> {
        let (key, value) = self.entries.swap_remove(place)?;
        self.entry_bytes -= key.heap_bytes() + value.heap_bytes();
        value.leave(&key, &mut self.order);
        self.index.remove(self.position(HASHER.hash_one(&*key), place));
        if let Some((moved, _)) = self.entries.get(place) {
            let hash = HASHER.hash_one(&**moved);
            self.index.remove(self.position(hash, self.entries.len()));
            self.index
                .insert(self.position(hash, place), (hash, Reverse(place)));
        }
        Some(key)
    }

    /// Where the hash begins in the index, and the key's place and value.
    fn search(&self, hash: u64, key: &[u8]) -> (Position, Option<(usize, &V)>) {
        let at = self.index.find(|(there, _)| *there < hash);
        let mut alike = self.index.from(at).take_while(|(there, _)| *there == hash);
        let found = alike.find_map(|&(_, Reverse(place))| {
            let (there, value) = self.entries.get(place)?;
            (**there == *key).then_some((place, value))
        });
        (at, found)
    }

    fn position(&self, hash: u64, place: usize) -> Position {
        self.index.find(|there| *there < (hash, Reverse(place)))
    }
}
