//! The newest events, and the positions of their consumers. Ids count from 1 without gaps.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

/// About the memory that an event takes beside its bytes.
const OVERHEAD_BYTES: u64 = 64;

#[derive(Default)]
pub(super) struct Events {
    /// The id of the last event that was dropped.
    dropped: u64,
    /// Each with the value that `emitted_bytes` had before it.
    kept: VecDeque<(u64, Arc<ByteBuf>)>,
    emitted_bytes: u64,
    /// The id of the last event that each consumer has handled. It is never below `dropped`.
    consumers: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedEvents {
    dropped: u64,
    kept: Vec<Arc<ByteBuf>>,
    consumers: BTreeMap<String, u64>,
}

impl Events {
    pub(super) fn emit(&mut self, event: Arc<ByteBuf>) {
        let bytes = event.len() as u64 + OVERHEAD_BYTES;
        self.kept.push_back((self.emitted_bytes, event));
        self.emitted_bytes += bytes;
    }

    /// Drops the oldest events above this size, unless a consumer has not handled them.
    pub(super) fn trim(&mut self, limit_bytes: u64) {
        let handled = self.slowest().map_or(self.last(), |(_, id)| id);
        while self.dropped < handled && self.bytes_after(self.dropped) > limit_bytes {
            self.kept.pop_front();
            self.dropped += 1;
        }
    }

    /// The size of the events that are kept.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes_after(self.dropped)
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(super) fn last(&self) -> u64 {
        self.dropped + self.kept.len() as u64
    }

    /// The events that follow this id. There are none if the next one was dropped.
    pub(super) fn after(&self, id: u64) -> impl Iterator<Item = &ByteBuf> {
        let first = self.index_after(id).unwrap_or(self.kept.len());
        self.kept.range(first..).map(|(_, event)| &**event)
    }

    pub(super) fn position(&self, consumer: &str) -> Option<u64> {
        self.consumers.get(consumer).copied()
    }

    /// Each consumer, with its position.
    pub(super) fn consumers(&self) -> impl Iterator<Item = (&str, u64)> {
        self.consumers.iter().map(|(name, id)| (name.as_str(), *id))
    }

    /// A position never goes back. A new consumer begins with the oldest event that is kept.
    pub(super) fn note_handled(&mut self, consumer: &str, id: u64) {
        let id = id.clamp(self.position(consumer).unwrap_or(self.dropped), self.last());
        self.consumers.insert(consumer.to_owned(), id);
    }

    pub(super) fn forget(&mut self, consumer: &str) {
        self.consumers.remove(consumer);
    }

    /// A consumer whose unhandled events take at least this size.
    pub(super) fn consumer_behind(&self, bytes: u64) -> Option<&str> {
        let (name, id) = self.slowest()?;
        (self.bytes_after(id) >= bytes.max(1)).then_some(name)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.last() == 0 && self.consumers.is_empty()
    }

    pub(super) fn freeze(&self) -> SavedEvents {
        SavedEvents {
            dropped: self.dropped,
            kept: self.kept.iter().map(|(_, event)| Arc::clone(event)).collect(),
            consumers: self.consumers.clone(),
        }
    }

    /// `None` for ids that no pair can have reached.
    pub(super) fn restore(saved: SavedEvents) -> Option<Self> {
        let mut events = Self {
            dropped: Some(saved.dropped).filter(|id| *id < u64::MAX / 2)?,
            ..Self::default()
        };
        saved.kept.into_iter().for_each(|event| events.emit(event));
        for (consumer, id) in saved.consumers {
            events.note_handled(&consumer, id);
        }
        Some(events)
    }

    fn slowest(&self) -> Option<(&str, u64)> {
        self.consumers().min_by_key(|(_, id)| *id)
    }

    fn bytes_after(&self, id: u64) -> u64 {
        self.index_after(id)
            .map_or(0, |index| self.emitted_bytes - self.kept[index].0)
    }

    fn index_after(&self, id: u64) -> Option<usize> {
        let index = usize::try_from(id.checked_sub(self.dropped)?).ok()?;
        (index < self.kept.len()).then_some(index)
    }
}
