//! Which connections want a region's cache, and what they are answered.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outlive_fabric::RegionId;
use outlive_fabric::verbs::{Cached, ExposedRange, Pin, Uncached};
use outlive_proto::v1;

use super::addresses::overlap;
use super::content::Content;
use super::lock;
use super::pool::Pool;
use super::segment::Segment;

/// How long a connection's first request waits for the loader. That is enough for a small region,
/// and far below the time after which a silent primary is replaced.
const FIRST_WAIT: Duration = Duration::from_millis(20);

/// The cache of one region. It has no memory until a client asks for it.
pub(crate) struct RegionCache {
    id: RegionId,
    pub(crate) content: Content,
    pool: Arc<Pool>,
    /// Locked after the pool's lock, and before those of the content.
    demand: Mutex<Demand>,
    answered: Condvar,
}

#[derive(Default)]
struct Demand {
    /// The greatest length that a connection has asked for.
    len: u64,
    pin: Option<Pin>,
    users: usize,
    last_use: Option<Instant>,
    /// Why that length is not pinned, and when to try again.
    refusal: Option<(String, Instant)>,
}

/// A connection that has the memory, or waits for it.
struct User(Arc<RegionCache>);

/// A region's cache as one connection uses it.
pub(crate) struct ConnectionCache {
    region: Arc<RegionCache>,
    /// The region's length when the connection was admitted.
    len: u64,
    waiting: Mutex<Option<User>>,
}

impl ConnectionCache {
    pub(crate) fn new(region: Arc<RegionCache>, len: u64) -> Self {
        Self {
            region,
            len,
            waiting: Mutex::default(),
        }
    }

    pub(crate) fn content(&self) -> &Content {
        &self.region.content
    }

    /// Leases the memory of these ranges, whose `at` is a virtual address. If there is none yet,
    /// the loader works on it for as long as the connection lives.
    pub(crate) fn lease(
        &self,
        ranges: impl Iterator<Item = ExposedRange>,
        pin: &Pin,
    ) -> Result<Cached, Uncached> {
        let mut waiting = lock(&self.waiting);
        let patience = if waiting.is_none() {
            FIRST_WAIT
        } else {
            Duration::ZERO
        };
        waiting.get_or_insert_with(|| self.region.add_user(self.len, pin));
        let segments = self.region.await_segments(self.len, patience)?;
        let mut cached = Vec::new();
        for range in ranges {
            cached.extend(segments.iter().filter_map(|segment| {
                let part = overlap(&segment.range, &(range.at..range.at + range.len))?;
                let part = ExposedRange {
                    offset: range.offset + (part.start - range.at),
                    at: part.start - segment.range.start,
                    len: part.end - part.start,
                    ..range
                };
                Some((Arc::clone(&segment.memory), part))
            }));
        }
        Ok(Cached {
            ranges: cached,
            lease: Box::new((segments, waiting.take())),
        })
    }
}

impl RegionCache {
    pub(super) fn new(id: RegionId, content: Content, pool: Arc<Pool>) -> Self {
        Self {
            id,
            content,
            pool,
            demand: Mutex::default(),
            answered: Condvar::new(),
        }
    }

    fn add_user(self: &Arc<Self>, len: u64, pin: &Pin) -> User {
        let mut demand = lock(&self.demand);
        if demand.users == 0 {
            demand.refusal = None;
        }
        demand.users += 1;
        demand.len = demand.len.max(len);
        demand.pin = Some(Arc::clone(pin));
        drop(demand);
        self.pool.request(self);
        User(Arc::clone(self))
    }

    fn await_segments(&self, len: u64, patience: Duration) -> Result<Vec<Arc<Segment>>, Uncached> {
        let mut demand = lock(&self.demand);
        if !patience.is_zero() {
            let is_loading =
                |demand: &mut Demand| demand.refusal.is_none() && self.content.lease(len).is_none();
            let waited = self.answered.wait_timeout_while(demand, patience, is_loading);
            demand = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        self.content.lease(len).ok_or_else(|| match &demand.refusal {
            Some((reason, _)) => Uncached::Refused(reason.clone()),
            None => Uncached::Loading,
        })
    }

    pub(super) fn has_users(&self) -> bool {
        lock(&self.demand).users > 0
    }

    /// `None` while it has users.
    pub(super) fn unused_for(&self) -> Option<Duration> {
        let demand = lock(&self.demand);
        demand
            .last_use
            .filter(|_| demand.users == 0)
            .map(|last| last.elapsed())
    }

    /// The length to pin, and the means for it. `None` while a refusal stands.
    pub(super) fn wanted(&self) -> Option<(u64, Pin)> {
        let demand = lock(&self.demand);
        let is_due = demand
            .refusal
            .as_ref()
            .is_none_or(|(_, retry)| *retry <= Instant::now());
        Some((demand.len, demand.pin.clone().filter(|_| is_due)?))
    }

    pub(super) fn note_progress(&self) {
        lock(&self.demand).refusal = None;
        if self.content.loaded() == self.content.pinned() {
            tracing::info!(region = %self.id, bytes = self.content.pinned(), "region pinned for RDMA");
            self.answered.notify_all();
        }
    }

    pub(super) fn refuse(&self, reason: &str, retry_after: Duration) {
        let refusal = (reason.to_owned(), Instant::now() + retry_after);
        let before = lock(&self.demand).refusal.replace(refusal);
        self.answered.notify_all();
        if before.is_none() {
            tracing::warn!(region = %self.id, reason, "a region is not pinned for RDMA");
        }
    }

    pub(super) fn report(&self) -> Option<v1::RdmaRegion> {
        let demand = lock(&self.demand);
        (!self.content.is_retired()).then(|| v1::RdmaRegion {
            id: self.id.0.to_vec(),
            name: String::new(),
            bytes: demand.len,
            loaded_bytes: self.content.loaded(),
            refusal: demand
                .refusal
                .clone()
                .map(|(reason, _)| reason)
                .unwrap_or_default(),
        })
    }
}

impl Drop for User {
    fn drop(&mut self) {
        let mut demand = lock(&self.0.demand);
        demand.users -= 1;
        demand.last_use = Some(Instant::now());
    }
}

impl std::fmt::Debug for RegionCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RegionCache")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
