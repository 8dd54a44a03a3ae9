//! What connections share with the loader: the budget, and the regions that clients have asked for.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use outlive_proto::v1;

use super::{RegionCache, lock};

pub(super) struct Pool {
    pub(super) budget_bytes: u64,
    /// Only the loader raises it.
    pub(super) pinned_bytes: Arc<AtomicU64>,
    active: Mutex<Active>,
    changed: Condvar,
}

#[derive(Default)]
struct Active {
    /// Each region at most once, in the order of the first requests.
    regions: Vec<Arc<RegionCache>>,
    has_request: bool,
    is_closed: bool,
}

impl Pool {
    pub(super) fn new(budget_bytes: u64) -> Self {
        Self {
            budget_bytes,
            pinned_bytes: Arc::default(),
            active: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.budget_bytes - self.pinned_bytes.load(Ordering::Relaxed)
    }

    /// Has the loader look at a region, which must have a user.
    pub(super) fn request(&self, region: &Arc<RegionCache>) {
        let mut active = lock(&self.active);
        if !active.is_closed && !active.regions.iter().any(|known| Arc::ptr_eq(known, region)) {
            active.regions.push(Arc::clone(region));
        }
        active.has_request = true;
        self.changed.notify_one();
    }

    /// Forgets a region that has no memory, unless it has just got a new user.
    pub(super) fn forget(&self, region: &Arc<RegionCache>) {
        let regions = &mut lock(&self.active).regions;
        regions.retain(|known| !Arc::ptr_eq(known, region) || known.has_users());
    }

    /// Waits for a request, but at most for `pause` if any region is active. Returns the active
    /// regions, or `None` once the pool is closed.
    pub(super) fn await_regions(&self, pause: Duration) -> Option<Vec<Arc<RegionCache>>> {
        let mut active = lock(&self.active);
        let is_quiet = |active: &mut Active| !active.has_request && !active.is_closed;
        if active.regions.is_empty() {
            active = self
                .changed
                .wait_while(active, is_quiet)
                .unwrap_or_else(PoisonError::into_inner);
        } else if !pause.is_zero() {
            let waited = self.changed.wait_timeout_while(active, pause, is_quiet);
            active = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        active.has_request = false;
        (!active.is_closed).then(|| active.regions.clone())
    }

    pub(super) fn close(&self) {
        let mut active = lock(&self.active);
        active.is_closed = true;
        active.regions.clear();
        self.changed.notify_one();
    }

    pub(super) fn report(&self) -> v1::RdmaMemory {
        let regions = lock(&self.active).regions.clone();
        v1::RdmaMemory {
            budget_bytes: self.budget_bytes,
            regions: regions.iter().filter_map(|region| region.report()).collect(),
            pinned_bytes: self.pinned_bytes.load(Ordering::Relaxed),
        }
    }
}
