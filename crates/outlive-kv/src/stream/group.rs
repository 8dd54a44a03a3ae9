//! A consumer group: how far it has read, and which entries its consumers have not acknowledged.

use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use super::Id;
use super::sorted::Sorted;
use crate::cow::{Blob, shared};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Group {
    /// New entries are those after this id.
    pub last_id: Id,
    /// How many entries were ever added up to `last_id`, if that is known.
    pub entries_read: Option<u64>,
    consumers: Sorted<Blob, Arc<Consumer>>,
    /// The consumer of each pending entry. It is an index, so snapshots do not have it.
    #[serde(skip)]
    owners: Sorted<Id, Blob>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Consumer {
    /// When it last read or claimed something, in Unix milliseconds.
    pub seen_ms: u64,
    /// These entries may have been deleted from the stream.
    pub pending: Sorted<Id, Delivery>,
}

/// When a pending entry was last delivered, and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub at_ms: u64,
    pub count: u64,
}

impl Delivery {
    pub(crate) fn first(at_ms: u64) -> Self {
        Self { at_ms, count: 1 }
    }

    pub(crate) fn idle_ms(self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.at_ms)
    }
}

impl Group {
    pub(crate) fn consumers(&self) -> &Sorted<Blob, Arc<Consumer>> {
        &self.consumers
    }

    pub(crate) fn owners(&self) -> &Sorted<Id, Blob> {
        &self.owners
    }

    /// The pending entries from this id on, each with its consumer.
    pub(crate) fn pending(&self, start: Id) -> impl Iterator<Item = (Id, &[u8], Delivery)> {
        self.owners.from(start).filter_map(|(id, name)| {
            let delivery = self.consumers.get(name)?.pending.get(id)?;
            Some((*id, &name[..], *delivery))
        })
    }

    /// Adds a consumer, unless it exists. Returns whether it did.
    pub(crate) fn add_consumer(&mut self, name: &[u8], seen_ms: u64) -> bool {
        let pending = Sorted::default();
        let new = || Arc::new(Consumer { seen_ms, pending });
        self.consumers.get(name).is_none() && self.consumers.add(name.into(), new())
    }

    /// Removes a consumer and its pending entries. Returns their number.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> usize {
        self.consumers.remove(name).map_or(0, |consumer| {
            let ids = consumer.pending.iter();
            ids.filter_map(|(id, _)| self.owners.remove(id)).count()
        })
    }

    /// Records that a consumer, which may be new, is active.
    pub(crate) fn touch(&mut self, name: &[u8], now_ms: u64) -> &Consumer {
        self.active(name, now_ms).1
    }

    /// Makes an entry pending for this consumer, and for no other.
    pub(crate) fn assign(&mut self, id: Id, name: &[u8], delivery: Delivery, now_ms: u64) {
        self.acknowledge(id);
        let (name, consumer) = self.active(name, now_ms);
        consumer.pending.add(id, delivery);
        self.owners.add(id, name);
    }

    /// Removes a pending entry. Returns whether there was one.
    pub(crate) fn acknowledge(&mut self, id: Id) -> bool {
        let owner = self
            .owners
            .remove(&id)
            .and_then(|name| self.consumers.get_mut(&name));
        owner.is_some_and(|(_, consumer)| Arc::make_mut(consumer).pending.remove(&id).is_some())
    }

    /// An estimate that does not visit the consumers.
    pub(super) fn heap_bytes(&self) -> usize {
        let consumers = self.consumers.heap_bytes() + self.consumers.len() * shared(size_of::<Consumer>());
        let pending = self.owners.heap_bytes() + self.owners.len() * size_of::<(Id, Delivery)>();
        consumers + pending
    }

    fn active(&mut self, name: &[u8], now_ms: u64) -> (Blob, &mut Consumer) {
        self.add_consumer(name, now_ms);
        let (name, consumer) = self.consumers.get_mut(name).expect("it is there by now");
        let consumer = Arc::make_mut(consumer);
        consumer.seen_ms = now_ms;
        (name.clone(), consumer)
    }
}

impl<'de> Deserialize<'de> for Group {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut group = Self::default();
        (group.last_id, group.entries_read, group.consumers) = Deserialize::deserialize(deserializer)?;
        for (name, consumer) in group.consumers.iter() {
            let mut pending = consumer.pending.iter();
            if !pending.all(|(id, _)| group.owners.add(*id, name.clone())) {
                return Err(D::Error::custom("an entry that is pending twice"));
            }
        }
        Ok(group)
    }
}
