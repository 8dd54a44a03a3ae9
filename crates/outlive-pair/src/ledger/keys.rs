//! The callers' keys, each with the reply to its command.
//!
//! Keys expire by a clock that stands still during an outage, because no caller can repeat its
//! command then.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use serde_bytes::Bytes;

/// About the memory that a key takes beside its name and its reply.
const OVERHEAD_BYTES: usize = 128;

#[derive(Deserialize)]
pub(super) struct Key {
    pub(super) name: Arc<str>,
    pub(super) command_hash: u64,
    /// Each key has its own end, so that code with a shorter time does not forget it early.
    pub(super) until_ms: u64,
    #[serde(with = "serde_bytes")]
    pub(super) reply: Vec<u8>,
}

impl Key {
    fn bytes(&self) -> usize {
        self.name.len() + self.reply.len() + OVERHEAD_BYTES
    }
}

#[derive(Default)]
pub(super) struct Keys {
    /// In the order of their ends, which differs from that of their arrival after a deploy.
    by_end: VecDeque<Arc<Key>>,
    by_name: HashMap<Arc<str>, Arc<Key>>,
    bytes: usize,
    /// How far the keys' clock is behind the pair's. The ends of the keys above are by the former.
    paused_ms: u64,
    /// The latest time of the pair that was passed on.
    seen_ms: Option<u64>,
}

/// It is stored as a list of keys, whose ends are in the pair's time.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct SavedKeys {
    keys: Vec<Arc<Key>>,
    #[serde(skip)]
    paused_ms: u64,
}

impl Serialize for SavedKeys {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.keys.iter().map(|key| {
            let until_ms = key.until_ms.saturating_add(self.paused_ms);
            (&key.name, key.command_hash, until_ms, Bytes::new(&key.reply))
        }))
    }
}

impl Keys {
    /// The pair's time has reached `at_ms`. A step of more than `longest_ms` was an outage.
    pub(super) fn pass_time(&mut self, at_ms: u64, longest_ms: u64) {
        let seen_ms = self.seen_ms.get_or_insert(at_ms);
        let step_ms = at_ms.saturating_sub(*seen_ms);
        *seen_ms += step_ms;
        if step_ms > longest_ms {
            self.paused_ms += step_ms;
        }
    }

    /// When the last key ends, in the pair's time. It is 0 without keys.
    pub(super) fn last_end_ms(&self) -> u64 {
        let last = self.by_end.back();
        last.map_or(0, |key| key.until_ms.saturating_add(self.paused_ms))
    }

    pub(super) fn find(&self, name: &str, at_ms: u64) -> Option<&Key> {
        self.by_name
            .get(name)
            .map(|key| &**key)
            .filter(|key| self.clock_ms(at_ms) < key.until_ms)
    }

    /// Takes a key whose end is in the pair's time.
    pub(super) fn remember(&mut self, key: Key) {
        let until_ms = self.clock_ms(key.until_ms);
        self.insert(Arc::new(Key { until_ms, ..key }));
    }

    fn insert(&mut self, key: Arc<Key>) {
        self.bytes += key.bytes();
        self.by_name.insert(Arc::clone(&key.name), Arc::clone(&key));
        let ends_first = |other: &Arc<Key>| other.until_ms <= key.until_ms;
        let place = match self.by_end.back().is_none_or(ends_first) {
            true => self.by_end.len(),
            false => self.by_end.partition_point(ends_first),
        };
        self.by_end.insert(place, key);
    }

    /// Frees the room of keys that [`find`](Self::find) no longer returns.
    pub(super) fn expire(&mut self, at_ms: u64) {
        let at_ms = self.clock_ms(at_ms);
        while let Some(key) = self.by_end.pop_front_if(|key| key.until_ms <= at_ms) {
            self.bytes -= key.bytes();
            // The name may have been used again.
            if self
                .by_name
                .get(&key.name)
                .is_some_and(|it| Arc::ptr_eq(it, &key))
            {
                self.by_name.remove(&key.name);
            }
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether three quarters of the keys are still valid. An idle pair expires none.
    pub(super) fn are_mostly_valid(&self, at_ms: u64) -> bool {
        let key = self.by_end.get(self.by_end.len() / 4);
        key.is_some_and(|key| self.clock_ms(at_ms) < key.until_ms)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_end.is_empty()
    }

    pub(super) fn freeze(&self) -> SavedKeys {
        SavedKeys {
            keys: self.by_end.iter().cloned().collect(),
            paused_ms: self.paused_ms,
        }
    }

    pub(super) fn restore(SavedKeys { mut keys, paused_ms }: SavedKeys) -> Self {
        keys.sort_by_key(|key| key.until_ms);
        let mut restored = Self {
            paused_ms,
            ..Self::default()
        };
        keys.into_iter().for_each(|key| restored.insert(key));
        restored
    }

    fn clock_ms(&self, at_ms: u64) -> u64 {
        at_ms.saturating_sub(self.paused_ms)
    }
}
