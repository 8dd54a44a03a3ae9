//! The callers' keys, each with the reply to its command.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// About the memory that a key takes beside its name and its reply.
const OVERHEAD_BYTES: usize = 128;

#[derive(Serialize, Deserialize)]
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
}

impl Keys {
    pub(super) fn find(&self, name: &str, at_ms: u64) -> Option<&Key> {
        self.by_name
            .get(name)
            .map(|key| &**key)
            .filter(|key| at_ms < key.until_ms)
    }

    pub(super) fn remember(&mut self, key: Arc<Key>) {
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
        key.is_some_and(|key| at_ms < key.until_ms)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_end.is_empty()
    }

    pub(super) fn freeze(&self) -> Vec<Arc<Key>> {
        self.by_end.iter().cloned().collect()
    }

    pub(super) fn restore(mut saved: Vec<Arc<Key>>) -> Self {
        saved.sort_by_key(|key| key.until_ms);
        let mut keys = Self::default();
        saved.into_iter().for_each(|key| keys.remember(key));
        keys
    }
}
