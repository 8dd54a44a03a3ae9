//! The keys that the latest writes have named. With them, a new primary can tell whether a watch
//! that began at its predecessor still holds.
//!
//! Every member notes the writes that it applies, so all agree on their positions. This log is not
//! part of the replicated state, and what it does not reach counts as changed.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};

use serde::{Deserialize, Serialize};

use crate::commands::{Call, each_named_key};
use crate::watches::Name;

/// Most keys in the log, which then takes 768 KiB.
const MAX_KEYS: usize = 1 << 15;
/// Stands for the hash of every key, as after `FLUSHALL`.
const EVERY_KEY: u64 = 0;

/// Identifies a journal entry that writes: its time, and how many earlier ones have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position(u64, u64);

#[derive(Clone, Debug)]
pub(crate) struct Changes {
    /// The hash of each key with its database, oldest first.
    log: VecDeque<(Position, u64)>,
    hasher: RandomState,
    /// A snapshot may hold some of the entries before this time, which can then not be counted.
    counts_from_ms: u64,
    /// The time of the entry that is being applied, until its first write.
    entry_ms: Option<u64>,
    position: Option<Position>,
}

impl Default for Changes {
    fn default() -> Self {
        let mut changes = Self {
            // It never moves, so no request waits for that. Unused pages take no memory.
            log: VecDeque::with_capacity(MAX_KEYS),
            hasher: RandomState::new(),
            counts_from_ms: 0,
            entry_ms: None,
            position: None,
        };
        changes.restart(0);
        changes
    }
}

impl Changes {
    /// Forgets all writes, because the state was replaced by one that has this time.
    pub(crate) fn restart(&mut self, state_ms: u64) {
        self.position = (state_ms == 0).then(Position::default);
        (self.counts_from_ms, self.entry_ms) = (state_ms.saturating_add(1), None);
        self.log.clear();
        self.log.extend(self.position.map(|start| (start, EVERY_KEY)));
    }

    /// The position of the last write, if that is known.
    pub(crate) fn position(&self) -> Option<Position> {
        self.position
    }

    pub(crate) fn begin_entry(&mut self, now_ms: u64) {
        self.entry_ms = Some(now_ms);
    }

    /// Notes a write, whether or not it will change anything.
    pub(crate) fn note(&mut self, write: &Call<'_>) {
        if let Some(now_ms) = self.entry_ms.take() {
            self.position = match self.position {
                Some(Position(last_ms, count)) if now_ms <= last_ms => Some(Position(last_ms, count + 1)),
                None if now_ms < self.counts_from_ms => None,
                _ => Some(Position(now_ms, 0)),
            };
        }
        let Some(position) = self.position else { return };
        let (log, hasher, mut names_any) = (&mut self.log, &self.hasher, false);
        let mut push = |hash| {
            if log.len() == MAX_KEYS {
                log.pop_front();
            }
            log.push_back((position, hash));
        };
        each_named_key(write, |key| {
            names_any = true;
            push(hasher.hash_one((write.database, key)));
        });
        if !names_any {
            push(EVERY_KEY);
        }
    }

    /// Whether it is certain that no write after this position has named one of these keys.
    pub(crate) fn spare(&self, names: &[Name], since: Position) -> bool {
        let later = self.log.partition_point(|(position, _)| *position <= since);
        // A region that was restored from a backup may have another history.
        if later == 0 || self.log[later - 1].0 != since {
            return false;
        }
        let hash = |name: &Name| self.hasher.hash_one((name.database, &name.key[..]));
        let hashes: HashSet<u64> = names.iter().map(hash).chain([EVERY_KEY]).collect();
        self.log.range(later..).all(|(_, hash)| !hashes.contains(hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::PackedKeys;

    fn write(changes: &mut Changes, now_ms: u64, words: &[&[u8]]) -> Option<Position> {
        changes.begin_entry(now_ms);
        changes.note(&Call::resolve(words).expect("a command"));
        changes.position()
    }

    #[test]
    fn only_a_later_write_of_the_key_or_of_all_keys_counts() {
        let mut packed = PackedKeys::default();
        packed.push(b"key");
        let writes: [(&[&[u8]], bool); 5] = [
            (&[b"INCR", b"other"], true),
            (&[b"outlive.in", b"1", b"INCR", b"key"], true),
            (&[b"RENAME", b"other", b"key"], false),
            (&packed.words(), false),
            (&[b"FLUSHALL"], false),
        ];
        for (words, spares) in writes {
            let mut changes = Changes::default();
            let since = write(&mut changes, 5, &[b"INCR", b"key"]).expect("it has seen all");
            write(&mut changes, 5, words);
            assert_eq!(changes.spare(&[Name::new(0, b"key")], since), spares, "{words:?}");
        }
    }

    #[test]
    fn what_the_log_does_not_reach_counts_as_changed() {
        let (mut changes, other): (_, &[&[u8]]) = (Changes::default(), &[b"INCR", b"other"]);
        changes.restart(5);
        assert_eq!(write(&mut changes, 5, other), None);
        let (since, names) = (
            write(&mut changes, 7, other).expect("later"),
            [Name::new(0, b"key")],
        );
        (1..MAX_KEYS).for_each(|_| _ = write(&mut changes, 9, other));
        assert!(changes.spare(&names, since));
        for unknown in [Position(5, 0), Position(8, 0), Position(10, 0)] {
            assert!(!changes.spare(&names, unknown));
        }
        write(&mut changes, 9, other);
        assert!(!changes.spare(&names, since));
    }
}
