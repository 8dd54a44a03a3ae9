//! Reads any object that a head refers to: one that is stored by itself, one in a stored pack, or
//! one that so far only commits carry.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::OnceCell;

use super::Objects;
use crate::format::Id;
use crate::format::frame::{self, Kind};
use crate::format::pack::{self, Loose};
use crate::{Result, lock};

/// Packs that stay in memory, of about 1 MiB each. An image has layers in at most so many.
const CACHED_PACKS: usize = 16;

/// The store as one reader or writer sees it.
pub(crate) struct View {
    pub(super) objects: Arc<Objects>,
    pub(super) loose: Mutex<Loose>,
    /// Ends all work on this view.
    pub(super) is_abandoned: Arc<AtomicBool>,
    /// The one that was used last comes last.
    cached: Mutex<VecDeque<(Id, Arc<OnceCell<Bytes>>)>>,
    requests: AtomicU64,
    fetched_bytes: AtomicU64,
}

impl View {
    pub(super) fn new(objects: &Arc<Objects>, loose: Loose, is_abandoned: Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            objects: Arc::clone(objects),
            loose: loose.into(),
            is_abandoned,
            cached: Mutex::default(),
            requests: 0.into(),
            fetched_bytes: 0.into(),
        })
    }

    /// Reads an object, or at least its first bytes.
    pub(crate) async fn read(&self, id: Id, first_bytes: Option<usize>) -> Result<Bytes> {
        if !id.is_packed() {
            return self.fetch(id, first_bytes).await;
        }
        let stored = id.stored();
        if let Some(pack) = lock(&self.loose).get(&stored) {
            return Ok(Bytes::copy_from_slice(&pack[pack::locate(id, pack)?]));
        }
        let cell = self.cell_of(stored);
        let load = || async { frame::open(stored, Kind::Pack, &self.fetch(stored, None).await?) };
        let pack = cell.get_or_try_init(load).await?;
        Ok(pack.slice(pack::locate(id, pack)?))
    }

    /// The packs that are not stored yet.
    pub(crate) fn loose(&self) -> Loose {
        lock(&self.loose).clone()
    }

    /// How many reads have gone to the store.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// The bytes that those reads have returned.
    pub(crate) fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    async fn fetch(&self, id: Id, first_bytes: Option<usize>) -> Result<Bytes> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let object = self.objects.read(id, first_bytes).await?;
        self.fetched_bytes
            .fetch_add(object.len() as u64, Ordering::Relaxed);
        Ok(object)
    }

    fn cell_of(&self, pack: Id) -> Arc<OnceCell<Bytes>> {
        let mut cached = lock(&self.cached);
        let known = cached.iter().rposition(|(id, _)| *id == pack);
        let cell = known
            .and_then(|at| cached.remove(at))
            .map_or_else(Arc::default, |(_, cell)| cell);
        if cached.len() == CACHED_PACKS {
            cached.pop_front();
        }
        cached.push_back((pack, Arc::clone(&cell)));
        cell
    }
}
