//! Reading the keyspace.

use std::ops::Range;

use super::{Entry, Store};
use crate::cow::Item;
use crate::error::CommandError;
use crate::random::Random;
use crate::reply::Room;
use crate::stats::Stats;
use crate::value::Kind;

/// The state as seen at one time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    store: &'a Store,
    now_ms: u64,
    /// Determines all random choices, so that every member makes the same ones.
    seed: u64,
    stats: Option<&'a Stats>,
    /// For the reply of the command that reads.
    pub room: Room,
    /// How far the pair's time is ahead of the time of day.
    pub ahead_ms: i64,
}

impl<'a> View<'a> {
    pub(super) fn new(store: &'a Store, now_ms: u64) -> Self {
        Self {
            store,
            now_ms,
            seed: now_ms,
            stats: None,
            room: Room::ANY,
            ahead_ms: 0,
        }
    }

    /// The time of this view, in Unix milliseconds.
    pub(crate) fn now_ms(self) -> u64 {
        self.store.observed.raise(self.now_ms);
        self.now_ms
    }

    /// This moment of the pair's time as a [time of day](crate::time_of_day).
    pub(crate) fn time_of_day_ms(self, at_ms: u64) -> u64 {
        at_ms.saturating_sub_signed(self.ahead_ms)
    }

    /// The same view with another seed for random choices.
    pub(crate) fn seeded(self, seed: Option<u64>) -> Self {
        Self {
            seed: seed.unwrap_or(self.seed),
            ..self
        }
    }

    /// The same view, whose lookups count as hits and misses.
    pub(crate) fn counted_in(self, stats: &'a Stats) -> Self {
        Self {
            stats: Some(stats),
            ..self
        }
    }

    /// The seed for random choices.
    pub(crate) fn seed(self) -> u64 {
        self.seed
    }

    /// The key's entry, if it exists and has not expired.
    pub(crate) fn entry(self, key: &[u8]) -> Option<&'a Entry> {
        let found = self.live(self.store.keys.get(key));
        self.count(&[found]);
        found
    }

    /// The [`entry`](Self::entry) of each key, found faster than one by one.
    pub(crate) fn entries(self, keys: &[&[u8]]) -> Vec<Option<&'a Entry>> {
        let found = self.store.keys.get_each(keys);
        let found: Vec<_> = found.map(|entry| self.live(entry)).collect();
        self.count(&found);
        found
    }

    /// The memory of a key and its value, with its share of the keyspace's tables.
    pub(crate) fn usage(self, key: &[u8]) -> Option<usize> {
        let keys = &self.store.keys;
        Some(self.live(keys.get(key))?.value.heap_bytes() + keys.share_of(key))
    }

    /// The key's value, if it exists.
    ///
    /// # Errors
    /// [`CommandError::WrongType`].
    pub(crate) fn read<T: Kind>(self, key: &[u8]) -> Result<Option<&'a T>, CommandError> {
        match self.entry(key) {
            Some(entry) => T::of(&entry.value).map(Some).ok_or(CommandError::WrongType),
            None => Ok(None),
        }
    }

    /// Number of keys that have not expired.
    pub(crate) fn len(self) -> usize {
        let keys = &self.store.keys;
        keys.len() - keys.deadlines().len() + self.expiring().0
    }

    /// Number of keys with a deadline in the future, and their mean time to live in milliseconds.
    pub(crate) fn expiring(self) -> (usize, i64) {
        let (count, sum_ms, expired_ms) = self.store.keys.deadlines().after(self.now_ms);
        // The mean is only a statistic, and is not worth a commit.
        self.store.observed.raise(expired_ms);
        let mean_ms = sum_ms
            .checked_div(count as u128)
            .map_or(0, |ms| ms - u128::from(self.now_ms));
        (count, i64::try_from(mean_ms).unwrap_or(i64::MAX))
    }

    /// All keys that have not expired, with their entries.
    pub(crate) fn iter(self) -> impl Iterator<Item = (Item<'a>, &'a Entry)> {
        self.store
            .keys
            .iter()
            .filter(move |(_, entry)| self.is_live(entry))
    }

    /// Visits the next `count` places of an iteration. It begins with cursor 0. The returned cursor
    /// continues it, and is 0 at the end.
    ///
    /// The cursor is the number of places still to visit, and the iteration goes from the last
    /// place to the first. New keys are added at the end, and the last key takes the place of a
    /// removed one. A key that is not visited yet can therefore only move to a lower place. A key
    /// that exists during the whole iteration is always returned, but possibly twice.
    pub(crate) fn scan(
        self,
        cursor: usize,
        count: usize,
    ) -> (impl Iterator<Item = (Item<'a>, &'a Entry)>, usize) {
        let keys = &self.store.keys;
        let (places, next) = next_places(keys.len(), cursor, count);
        let found = places
            .rev()
            .filter_map(|place| keys.get_index(place))
            .filter(move |(_, entry)| self.is_live(entry));
        (found, next)
    }

    /// A random key, determined by the seed.
    pub(crate) fn random_key(self) -> Option<Item<'a>> {
        let keys = &self.store.keys;
        let from = Random::new(self.seed).below(keys.len());
        // Of expired keys, the next one that has not expired is taken.
        let found = (from..keys.len())
            .chain(0..from)
            .filter_map(|place| keys.get_index(place));
        let mut found = found.filter(|(_, entry)| self.is_live(entry));
        found.next().map(|(key, _)| key)
    }

    fn live(self, entry: Option<&Entry>) -> Option<&Entry> {
        entry.filter(|entry| self.is_live(entry))
    }

    fn is_live(self, entry: &Entry) -> bool {
        let expired_ms = entry.deadline_ms.filter(|_| entry.is_expired(self.now_ms));
        expired_ms.inspect(|ms| self.store.observed.raise(*ms)).is_none()
    }

    fn count(self, found: &[Option<&Entry>]) {
        if let Some(stats) = self.stats {
            let hits = found.iter().flatten().count();
            stats.hits.add(hits);
            stats.misses.add(found.len() - hits);
        }
    }
}

/// The places that the next step of an iteration visits, from the last one to the first, and the
/// cursor after it. See [`View::scan`].
pub(crate) fn next_places(len: usize, cursor: usize, count: usize) -> (Range<usize>, usize) {
    let end = if cursor == 0 { len } else { cursor.min(len) };
    let start = end.saturating_sub(count);
    (start..end, start)
}
