//! The objects that are added for one region. They are packed, or sent in the background.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use serde::Serialize;

use super::outbox::{Frames, Outbox};
use super::{IN_FLIGHT, Store, Task, stripes};
use crate::Result;
use crate::format::frame::{self, Kind};
use crate::format::layer::Sums;
use crate::format::{Id, Layer, Stripe};

/// Stripes whose sums stay in memory, so that frequent small snapshots need no reads.
const KNOWN_STRIPES: usize = 8;

/// After an error some object is missing, so the writer must begin again from the last head.
pub(crate) struct Uploads {
    pub(crate) store: Store,
    outbox: Arc<Outbox>,
    /// The packs for records and for data. They are apart, since a sweep reads all records.
    packs: (Id, Id),
    running: VecDeque<Task<bool>>,
    unpublished: BTreeSet<Id>,
    known: VecDeque<(Vec<Layer>, Vec<Sums>)>,
}

impl Uploads {
    pub(crate) fn new(outbox: &Arc<Outbox>) -> Self {
        Self {
            store: outbox.store.clone(),
            outbox: Arc::clone(outbox),
            packs: (Id::NONE, Id::NONE),
            running: VecDeque::new(),
            unpublished: BTreeSet::new(),
            known: VecDeque::new(),
        }
    }

    /// Adds an object, to a pack if it is small.
    pub(crate) fn add(&mut self, frames: Frames) -> Result<Id> {
        let pack = match frames[..] {
            [(Kind::Entries | Kind::Span | Kind::Image, _)] => &mut self.packs.0,
            _ => &mut self.packs.1,
        };
        let Some(id) = self.outbox.pack(pack, &frames) else {
            return self.send(frames);
        };
        self.unpublished.insert(id.stored());
        Ok(id)
    }

    pub(crate) fn add_record(&mut self, kind: Kind, record: &impl Serialize) -> Result<Id> {
        self.add(vec![(kind, frame::encode(record))])
    }

    /// Adds an object that is stored by itself.
    pub(crate) fn send(&mut self, frames: Frames) -> Result<Id> {
        self.wait_until(IN_FLIGHT - 1)?;
        let (id, task) = self.outbox.send(frames)?;
        self.running.push_back(task);
        self.unpublished.insert(id);
        Ok(id)
    }

    /// Returns when each object is durable, or will be with the next commit.
    pub(crate) fn finish(&mut self) -> Result<()> {
        self.wait_until(0)
    }

    pub(crate) fn has_unpublished(&self) -> bool {
        !self.unpublished.is_empty()
    }

    /// Lets sweeps remove those objects so far that no published head needs.
    pub(crate) fn release(&mut self) {
        self.outbox.release(&std::mem::take(&mut self.unpublished));
    }

    /// Returns an id that parts the stored objects so far from all later ones.
    pub(crate) fn begin_new_packs(&mut self) -> Id {
        self.packs = (Id::NONE, Id::NONE);
        self.outbox.next_id()
    }

    /// The sums of each layer of a stripe that is about to change.
    pub(crate) fn take_sums(&mut self, stripe: &Stripe) -> Result<Vec<Sums>> {
        let known = self.known.iter().position(|(layers, _)| *layers == stripe.layers);
        match known.and_then(|at| self.known.remove(at)) {
            Some((_, sums)) => Ok(sums),
            None => self.store.wait(stripes::sums(self.store.view(), stripe)),
        }
    }

    pub(crate) fn keep_sums(&mut self, stripe: &Stripe, sums: Vec<Sums>) {
        self.known.push_front((stripe.layers.clone(), sums));
        self.known.truncate(KNOWN_STRIPES);
    }

    fn wait_until(&mut self, left: usize) -> Result<()> {
        let count = self.running.len().saturating_sub(left);
        self.running
            .drain(..count)
            .try_for_each(|task| self.store.join(task).map(drop))
    }
}

impl Drop for Uploads {
    fn drop(&mut self) {
        self.release();
    }
}
