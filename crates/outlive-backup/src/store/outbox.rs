//! What the uploads of all regions share: ids, memory, and the packs that are not stored yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use object_store::PutMode;
use tokio::sync::Semaphore;

use super::{IN_FLIGHT, Store, Task};
use crate::format::commit::Format;
use crate::format::frame::{self, Kind};
use crate::format::{Id, pack};
use crate::{Result, lock};

/// Larger objects are stored by themselves.
pub(crate) const SMALL_BYTES: usize = 256 << 10;
/// A pack is stored at this size, or at this age. A day of slow writes then takes 48 packs.
const PACK_BYTES: usize = 1 << 20;
const PACK_AGE: Duration = Duration::from_secs(3600);
/// A whole commit carries all loose packs. Beyond the first size the largest one is stored early.
/// Beyond the second, as during an outage, nothing more is packed.
const LOOSE_BYTES: (usize, usize) = (6 << 20, 12 << 20);
/// Bytes of the objects that are under way, unless it is only one.
const IN_FLIGHT_BYTES: u32 = 25 << 20;
/// An object counts as at least this large, which bounds the connections.
const LEAST_BYTES: u32 = 512 << 10;

pub(crate) type Frames = Vec<(Kind, Vec<u8>)>;

pub(crate) struct Outbox {
    pub(super) store: Store,
    pub(crate) format: Format,
    room: Arc<Semaphore>,
    /// Locked before the view's loose packs.
    ids: Mutex<Ids>,
    /// The packs that are being stored. Locked before `ids`.
    storing: Mutex<BTreeMap<Id, Task<bool>>>,
}

struct Ids {
    next: Id,
    /// The packs that take more objects, each with the time of its first one.
    open: BTreeMap<Id, Instant>,
    /// Objects and packs that a region's next head may need, though its last one does not.
    unpublished: BTreeSet<Id>,
}

impl Outbox {
    /// The loose packs that `store` has from an earlier writer are stored first.
    pub(crate) fn new(store: &Store, format: Format, epoch: u64) -> Arc<Self> {
        // An epoch is used again if its head is removed. Its objects must still get other names.
        let number = fastrand::u64(..1 << 40);
        let ids = Ids {
            next: Id { epoch, number },
            open: BTreeMap::new(),
            unpublished: BTreeSet::new(),
        };
        Arc::new(Self {
            store: store.clone(),
            format,
            room: Arc::new(Semaphore::new(IN_FLIGHT_BYTES as usize)),
            ids: ids.into(),
            storing: Mutex::default(),
        })
    }

    /// All stored objects so far, also those of earlier writers, have lower ids.
    pub(crate) fn next_id(&self) -> Id {
        lock(&self.ids).next
    }

    /// The objects that no published head knows yet, and the next id.
    pub(crate) fn unpublished(&self) -> (BTreeSet<Id>, Id) {
        let ids = lock(&self.ids);
        (ids.unpublished.clone(), ids.next)
    }

    pub(super) fn release(&self, objects: &BTreeSet<Id>) {
        lock(&self.ids).unpublished.retain(|id| !objects.contains(id));
    }

    /// Adds an object to `pack`, or to a new one that replaces it. `None` if it must be sent.
    pub(super) fn pack(&self, pack: &mut Id, frames: &Frames) -> Option<Id> {
        if self.format == Format::One || bytes_of(frames) > SMALL_BYTES {
            return None;
        }
        let (mut ids, mut loose) = (lock(&self.ids), lock(&self.store.view().loose));
        if loose.values().map(|bytes| bytes.len()).sum::<usize>() >= LOOSE_BYTES.1 {
            return None;
        }
        if !ids.open.contains_key(pack) {
            *pack = ids.take();
            ids.open.insert(*pack, self.store.now());
        }
        ids.unpublished.insert(*pack);
        let bytes = Arc::make_mut(loose.entry(*pack).or_default());
        let id = pack::append(*pack, bytes, |id| {
            Vec::from_iter(frames.iter().map(|(kind, plain)| frame::seal(id, *kind, plain))).concat()
        });
        if bytes.len() >= PACK_BYTES {
            ids.open.remove(pack);
        }
        Some(id)
    }

    /// Begins to store an object by itself. Regions get the memory for that in turn.
    pub(super) fn send(&self, frames: Frames) -> Result<(Id, Task<bool>)> {
        let bytes = u32::try_from(bytes_of(&frames)).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.room).acquire_many_owned(bytes.clamp(LEAST_BYTES, IN_FLIGHT_BYTES));
        let room = self.store.wait(async { Ok(room.await) })?;
        let id = lock(&self.ids).take();
        let task = self.store.spawn(|view| async move {
            let _room = room;
            let sealed = frames
                .into_iter()
                .map(|(kind, plain)| frame::seal(id, kind, &plain))
                .collect();
            view.objects.write(id, sealed, PutMode::Overwrite).await
        });
        Ok((id, task))
    }

    /// Stores the packs that are due, in the background. Commits carry a pack until it is durable.
    pub(crate) fn tend(&self) -> Result<()> {
        self.advance(|task| task.0.is_finished())
    }

    /// Returns when all packs are durable. No region may add objects meanwhile.
    pub(crate) fn drain(&self) -> Result<()> {
        lock(&self.ids).open.clear();
        while !lock(&self.store.view().loose).is_empty() {
            self.advance(|_| true)?;
        }
        Ok(())
    }

    fn advance(&self, is_awaited: impl Fn(&Task<bool>) -> bool) -> Result<()> {
        let (mut storing, view) = (lock(&self.storing), self.store.view());
        for (pack, task) in storing.extract_if(.., |_, task| is_awaited(task)) {
            self.store.join(task)?;
            lock(&view.loose).remove(&pack);
        }
        let (mut ids, loose, now) = (lock(&self.ids), lock(&view.loose), self.store.now());
        ids.open.retain(|_, since| now < *since + PACK_AGE);
        let sizes = ids.open.keys().map(|pack| (loose[pack].len(), *pack));
        if sizes.clone().map(|(bytes, _)| bytes).sum::<usize>() > LOOSE_BYTES.0
            && let Some((_, largest)) = sizes.max()
        {
            ids.open.remove(&largest);
        }
        for (&pack, bytes) in loose.iter().filter(|(pack, _)| !ids.open.contains_key(pack)) {
            if storing.len() < IN_FLIGHT && !storing.contains_key(&pack) {
                let bytes = Arc::clone(bytes);
                // A fenced writer may store this pack, too. Its copy can only be longer.
                let task = self.store.spawn(|view| async move {
                    let sealed = frame::seal(pack, Kind::Pack, &bytes);
                    view.objects.write(pack, sealed.into(), PutMode::Overwrite).await
                });
                storing.insert(pack, task);
            }
        }
        Ok(())
    }
}

impl Ids {
    fn take(&mut self) -> Id {
        let id = self.next;
        self.next.number += 1;
        self.unpublished.insert(id);
        id
    }
}

fn bytes_of(frames: &Frames) -> usize {
    frames.iter().map(|(_, plain)| plain.len()).sum()
}
