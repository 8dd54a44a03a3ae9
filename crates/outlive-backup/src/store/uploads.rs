//! The objects that one writer adds. They are compressed and sent in the background.

use std::collections::VecDeque;

use object_store::PutMode;
use serde::Serialize;

use super::{IN_FLIGHT, Store, Task};
use crate::Result;
use crate::format::Id;
use crate::format::frame::{self, Kind};

/// Bytes of the objects that are under way, unless it is only one.
const IN_FLIGHT_BYTES: usize = 25 << 20;

/// After an error some object is missing, so the writer must begin again from the last head.
pub(crate) struct Uploads {
    pub(crate) store: Store,
    next: Id,
    /// Each with its bytes.
    running: VecDeque<(Task<bool>, usize)>,
}

impl Uploads {
    pub(crate) fn new(store: &Store, epoch: u64) -> Self {
        // An epoch is used again if its head is removed. Its objects must still get other names.
        let number = fastrand::u64(..1 << 40);
        Self {
            store: store.clone(),
            next: Id { epoch, number },
            running: VecDeque::new(),
        }
    }

    /// All objects so far, also those of earlier writers, have lower ids.
    pub(crate) fn next_id(&self) -> Id {
        self.next
    }

    pub(crate) fn add(&mut self, frames: Vec<(Kind, Vec<u8>)>) -> Result<Id> {
        let bytes = frames.iter().map(|(_, plain)| plain.len()).sum();
        let mut total = bytes;
        let fitting = self.running.iter().rev().take_while(|(_, more)| {
            total += more;
            total <= IN_FLIGHT_BYTES
        });
        self.wait_until(fitting.count().min(IN_FLIGHT - 1))?;
        let id = self.next;
        self.next.number += 1;
        let task = self.store.spawn(|objects| async move {
            let sealed = frames
                .into_iter()
                .map(|(kind, plain)| frame::seal(id, kind, &plain))
                .collect();
            objects.write(id, sealed, PutMode::Overwrite).await
        });
        self.running.push_back((task, bytes));
        Ok(id)
    }

    pub(crate) fn add_record(&mut self, kind: Kind, record: &impl Serialize) -> Result<Id> {
        self.add(vec![(kind, frame::encode(record))])
    }

    /// Returns when all objects are durable.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.wait_until(0)
    }

    fn wait_until(&mut self, left: usize) -> Result<()> {
        let count = self.running.len().saturating_sub(left);
        self.running
            .drain(..count)
            .try_for_each(|(task, _)| self.store.join(task).map(drop))
    }
}
