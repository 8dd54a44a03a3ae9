//! What the manager keeps in memory about each region, whichever units hold it: its lock and its
//! watchers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use outlive_fabric::RegionId;
use outlive_layout::bugs;
use outlive_proto::v1::region_event::Kind;
use tokio::sync::{OwnedMutexGuard, broadcast, watch};

use crate::limits;
use crate::locks::lock;

/// All regions that were used since the manager started. It has at most one entry per region of the
/// catalogs, since a region's entry goes with the region.
#[derive(Debug, Default)]
pub(crate) struct RegionTable {
    regions: Mutex<HashMap<RegionId, Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    /// Held during every operation that changes the region, so that races have one winner.
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Taken before `lock` by operations that only give read access. So at most one of them waits
    /// ahead of a takeover.
    readers: Arc<tokio::sync::Mutex<()>>,
    /// Held while the owner of this generation extends the region. Taken before `lock`.
    extending: (u64, Arc<tokio::sync::Mutex<()>>),
    /// How many operations wait for `lock`, apart from background work.
    waiting: watch::Sender<usize>,
    /// Changes when a unit has voided the tickets of successors.
    recalls: watch::Sender<()>,
    watchers: Option<broadcast::Sender<Kind>>,
}

/// What a region is locked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockFor {
    /// To give read access.
    Read,
    /// For work that no client waits for, and that is repeated. It may wait for a slow unit, but
    /// only until the lock is [wanted](RegionLock::wanted).
    Background,
    /// Anything else.
    Change,
}

/// While this is held, no other operation changes the region.
#[derive(Debug)]
#[must_use]
pub(crate) struct RegionLock {
    // The first field is released first, so that a waiting change gets the lock before the next
    // reader.
    _lock: OwnedMutexGuard<()>,
    _turn: Option<OwnedMutexGuard<()>>,
    waiting: watch::Sender<usize>,
}

impl RegionLock {
    /// Returns when another operation waits for the lock.
    pub(crate) async fn wanted(&self) {
        if bugs::is_made("upkeep-keeps-lock") {
            return std::future::pending().await;
        }
        // Cannot fail: `self` has a sender.
        drop(self.waiting.subscribe().wait_for(|waiting| *waiting > 0).await);
    }
}

/// Counts an operation that waits for a lock, until it is dropped.
struct Waiting<'a>(&'a watch::Sender<usize>);

impl<'a> Waiting<'a> {
    fn begin(waiting: &'a watch::Sender<usize>) -> Self {
        waiting.send_modify(|waiting| *waiting += 1);
        Self(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|waiting| *waiting -= 1);
    }
}

impl RegionTable {
    /// Takes the lock of a region.
    pub(crate) async fn lock_region(&self, region: RegionId, reason: LockFor) -> RegionLock {
        let (lock, readers, waiting) = {
            let mut regions = self.lock();
            let entry = regions.entry(region).or_default();
            (
                Arc::clone(&entry.lock),
                Arc::clone(&entry.readers),
                entry.waiting.clone(),
            )
        };
        let counted = (reason != LockFor::Background).then(|| Waiting::begin(&waiting));
        let turn = match reason {
            LockFor::Read => Some(readers.lock_owned().await),
            LockFor::Change | LockFor::Background => None,
        };
        let lock = lock.lock_owned().await;
        drop(counted);
        RegionLock {
            _lock: lock,
            _turn: turn,
            waiting,
        }
    }

    /// Waits for the other extensions of a region by the owner of `generation`.
    pub(crate) async fn turn_to_extend(&self, region: RegionId, generation: u64) -> OwnedMutexGuard<()> {
        let turn = {
            let mut regions = self.lock();
            let extending = &mut regions.entry(region).or_default().extending;
            if extending.0 < generation {
                *extending = (generation, Arc::default());
            }
            Arc::clone(&extending.1)
        };
        turn.lock_owned().await
    }

    /// Watches a region.
    pub(crate) fn watch(&self, region: RegionId) -> broadcast::Receiver<Kind> {
        let mut regions = self.lock();
        let watchers = &mut regions.entry(region).or_default().watchers;
        watchers
            .get_or_insert_with(|| broadcast::channel(limits::WATCH_LAG).0)
            .subscribe()
    }

    /// Notifies a region's watchers, if there are any.
    pub(crate) fn notify(&self, region: RegionId, kind: Kind) {
        let mut regions = self.lock();
        if let Some(entry) = regions.get_mut(&region)
            && let Some(watchers) = &entry.watchers
            && watchers.send(kind).is_err()
        {
            entry.watchers = None;
        }
    }

    /// Notifies of every time that a unit voids the tickets of a region's successors.
    pub(crate) fn recalls(&self, region: RegionId) -> watch::Receiver<()> {
        self.lock().entry(region).or_default().recalls.subscribe()
    }

    /// Whether a region has a successor. Only successors follow its [`recalls`](Self::recalls).
    pub(crate) fn has_successor(&self, region: RegionId) -> bool {
        let regions = self.lock();
        let entry = regions.get(&region);
        entry.is_some_and(|entry| entry.recalls.receiver_count() > 0)
    }

    /// See [`recalls`](Self::recalls).
    pub(crate) fn notify_recall(&self, region: RegionId) {
        if let Some(entry) = self.lock().get(&region) {
            entry.recalls.send_replace(());
        }
    }

    /// The regions that have watchers.
    pub(crate) fn watched(&self) -> Vec<RegionId> {
        let mut regions = self.lock();
        for entry in regions.values_mut() {
            entry.watchers.take_if(|watchers| watchers.receiver_count() == 0);
        }
        regions
            .iter()
            .filter(|(_, entry)| entry.watchers.is_some())
            .map(|(region, _)| *region)
            .collect()
    }

    /// Forgets a deleted region; its watchers' streams end.
    pub(crate) fn forget(&self, region: RegionId) {
        self.lock().remove(&region);
    }

    /// Forgets every region for which `exists` returns false, unless its lock is in use. A region
    /// that is being created does not exist yet: with a second lock, its parts would be removed.
    pub(crate) fn forget_unless(&self, exists: impl Fn(RegionId) -> bool) {
        let is_in_use = |entry: &Entry| Arc::strong_count(&entry.lock) > 1;
        self.lock()
            .retain(|region, entry| is_in_use(entry) || exists(*region));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RegionId, Entry>> {
        lock(&self.regions)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_region_that_is_being_created_keeps_its_lock() {
        let (table, region) = (RegionTable::default(), RegionId([1; 16]));
        let creating = table.lock_region(region, LockFor::Change).await;
        table.forget_unless(|_| false);
        let second = tokio::time::timeout(Duration::ZERO, table.lock_region(region, LockFor::Change));
        assert!(second.await.is_err());
        drop(creating);
        table.forget_unless(|_| false);
        assert!(table.lock().is_empty());
    }
}
