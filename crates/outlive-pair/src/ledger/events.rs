//! The newest events, and the positions of their consumers. All numbers here are
//! [places](super::ids).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::ids::Ids;

/// About the memory that an event takes beside its bytes.
const OVERHEAD_BYTES: u64 = 64;

#[derive(Clone, Default)]
pub(super) struct Events {
    pub(super) ids: Ids,
    /// The last event that was dropped.
    dropped: u64,
    /// Each with the value that `emitted_bytes` had before it.
    kept: VecDeque<(u64, Arc<ByteBuf>)>,
    emitted_bytes: u64,
    /// The last event that each consumer has handled. It is never below `dropped`.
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
        let handled = self.slowest().map_or(self.last(), |(_, place)| place);
        while self.dropped < handled && self.bytes_after(self.dropped) > limit_bytes {
            self.kept.pop_front();
            self.dropped += 1;
            self.ids.forget_before(self.dropped);
        }
    }

    /// Gives the next event an id above this one.
    pub(super) fn skip_to(&mut self, id: u64) {
        let step = id.saturating_sub(self.last());
        self.ids.skip(self.last(), step);
        self.dropped += step;
        self.consumers.values_mut().for_each(|place| *place += step);
    }

    /// The place of the event with this id, if a reader can go on behind it.
    pub(super) fn place_of(&self, id: u64) -> Option<u64> {
        let place = self.ids.place_up_to(id);
        (self.ids.at(place) == id && (self.dropped..=self.last()).contains(&place)).then_some(place)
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

    /// The events that follow this one, as far as their ids are consecutive. There are none if the
    /// next one was dropped.
    pub(super) fn after(&self, place: u64) -> impl Iterator<Item = &ByteBuf> {
        let first = self.index_after(place).unwrap_or(self.kept.len());
        let count = usize::try_from(self.ids.consecutive_from(place + 1)).unwrap_or(usize::MAX);
        self.kept.range(first..).take(count).map(|(_, event)| &**event)
    }

    pub(super) fn position(&self, consumer: &str) -> Option<u64> {
        self.consumers.get(consumer).copied()
    }

    /// Each consumer, with its position.
    pub(super) fn consumers(&self) -> impl Iterator<Item = (&str, u64)> {
        self.consumers.iter().map(|(name, place)| (name.as_str(), *place))
    }

    /// A position never goes back. A new consumer begins with the oldest event that is kept.
    pub(super) fn note_handled(&mut self, consumer: &str, place: u64) {
        let place = place.clamp(self.position(consumer).unwrap_or(self.dropped), self.last());
        self.consumers.insert(consumer.to_owned(), place);
    }

    pub(super) fn forget(&mut self, consumer: &str) {
        self.consumers.remove(consumer);
    }

    /// A consumer whose unhandled events take at least this size.
    pub(super) fn consumer_behind(&self, bytes: u64) -> Option<&str> {
        let (name, place) = self.slowest()?;
        (self.bytes_after(place) >= bytes.max(1)).then_some(name)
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

    /// `None` for places that no pair can have reached.
    pub(super) fn restore(saved: SavedEvents, ids: Ids) -> Option<Self> {
        let mut events = Self {
            ids,
            dropped: Some(saved.dropped).filter(|place| *place < u64::MAX / 2)?,
            ..Self::default()
        };
        saved.kept.into_iter().for_each(|event| events.emit(event));
        for (consumer, place) in saved.consumers {
            events.note_handled(&consumer, place);
        }
        Some(events)
    }

    fn slowest(&self) -> Option<(&str, u64)> {
        self.consumers().min_by_key(|(_, place)| *place)
    }

    fn bytes_after(&self, place: u64) -> u64 {
        self.index_after(place)
            .map_or(0, |index| self.emitted_bytes - self.kept[index].0)
    }

    fn index_after(&self, place: u64) -> Option<usize> {
        let index = usize::try_from(place.checked_sub(self.dropped)?).ok()?;
        (index < self.kept.len()).then_some(index)
    }
}
