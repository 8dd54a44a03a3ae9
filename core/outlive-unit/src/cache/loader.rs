//! The thread that pins, loads and releases the memory of regions.
//!
//! Regions take turns in small steps. So a small one is not loaded only after a large one, and the
//! disk gets one read at a time beside the flushes of commits.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_media::Medium;
use outlive_proto::{v1, with_causes};

use super::RegionCache;
use super::content::{Content, STEP_BYTES};
use super::pool::Pool;
use super::segment::Segment;
use crate::translation::Translation;

/// How often the loader looks for unused memory and for room, while any region is active.
const PERIOD: Duration = Duration::from_secs(1);
/// How long unused memory stays, so that a takeover or a reconnect finds it loaded.
const KEPT_UNUSED: Duration = Duration::from_secs(10);
/// The pause after pinning or loading has failed. An attempt can read gigabytes.
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// Dropping it waits for the thread's current step, so that the medium can be opened again.
pub(crate) struct Loader {
    pool: Arc<Pool>,
    thread: Option<JoinHandle<()>>,
}

impl Loader {
    pub(crate) fn start(budget_bytes: u64) -> io::Result<Self> {
        let pool = Arc::new(Pool::new(budget_bytes));
        let served = Arc::clone(&pool);
        let thread = thread::Builder::new().name("outlive-cache".to_owned());
        let thread = Some(thread.spawn(move || run(&served))?);
        Ok(Self { pool, thread })
    }

    /// The empty cache of a region that has no connections yet.
    pub(crate) fn new_cache(
        &self,
        id: RegionId,
        medium: &Arc<Medium>,
        translation: &Arc<Translation>,
    ) -> Arc<RegionCache> {
        let content = Content::new(Arc::clone(medium), Arc::clone(translation));
        Arc::new(RegionCache::new(id, content, Arc::clone(&self.pool)))
    }

    pub(crate) fn report(&self) -> v1::RdmaMemory {
        self.pool.report()
    }
}

impl Drop for Loader {
    fn drop(&mut self) {
        self.pool.close();
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been reported already.
            let _ = thread.join();
        }
    }
}

fn run(pool: &Pool) {
    let (mut buffer, mut pause) = (vec![0; STEP_BYTES], PERIOD);
    while let Some(regions) = pool.await_regions(pause) {
        pause = PERIOD;
        for region in &regions {
            match region.unused_for() {
                _ if region.content.is_retired() => release(pool, region),
                Some(unused) if unused >= KEPT_UNUSED => release(pool, region),
                Some(_) => {}
                None => match advance(pool, region, &regions, &mut buffer) {
                    Ok(false) => {}
                    Ok(true) => {
                        region.note_progress();
                        pause = Duration::ZERO;
                    }
                    Err((reason, retry_after)) => {
                        region.refuse(&reason, retry_after);
                        // The first part of a region that has grown is of no use to new clients.
                        region.content.release();
                    }
                },
            }
        }
    }
}

/// Takes the next step for a region, and returns whether there was one. Fails with the reason for
/// users, and the time until the next attempt.
fn advance(
    pool: &Pool,
    region: &RegionCache,
    all: &[Arc<RegionCache>],
    buffer: &mut [u8],
) -> Result<bool, (String, Duration)> {
    let pinned = region.content.pinned();
    if region.content.loaded() < pinned {
        return region.content.load_step(buffer).map(|()| true).map_err(|error| {
            let reason = format!(
                "the region cannot be read from the medium: {}",
                with_causes(&error)
            );
            (reason, AFTER_FAILURE)
        });
    }
    let Some((len, pin)) = region.wanted().filter(|(len, _)| *len > pinned) else {
        return Ok(false);
    };
    let others = all
        .iter()
        .filter(|other| !std::ptr::eq(Arc::as_ptr(other), region));
    if !make_room(pool, len - pinned, others) {
        let left_bytes = pool.free_bytes() + pinned;
        return Err((shortage(len, left_bytes, pool.budget_bytes), PERIOD));
    }
    let segment = Segment::pin(pinned..len, &pin, &pool.pinned_bytes);
    region
        .content
        .push(segment.map_err(|error| (error.to_string(), AFTER_FAILURE))?);
    Ok(true)
}

/// Releases unused regions early, if that frees enough. Returns whether `bytes` are free.
fn make_room<'a>(pool: &Pool, bytes: u64, others: impl Iterator<Item = &'a Arc<RegionCache>>) -> bool {
    let unused: Vec<_> = others.filter(|region| !region.has_users()).collect();
    let unused_bytes: u64 = unused.iter().map(|region| region.content.pinned()).sum();
    if pool.free_bytes() + unused_bytes >= bytes {
        let needed = unused.into_iter().take_while(|_| pool.free_bytes() < bytes);
        needed.for_each(|region| release(pool, region));
    }
    pool.free_bytes() >= bytes
}

fn release(pool: &Pool, region: &Arc<RegionCache>) {
    if region.content.release() {
        pool.forget(region);
    }
}

fn shortage(needed_bytes: u64, left_bytes: u64, budget_bytes: u64) -> String {
    let (needed, left, budget) = (
        needed_bytes.div_ceil(1 << 20),
        left_bytes >> 20,
        budget_bytes >> 20,
    );
    let limit = match needed_bytes > budget_bytes {
        true => format!("the unit may pin only {budget} MiB"),
        false => format!("other regions leave only {left} of {budget} MiB"),
    };
    format!("the region needs {needed} MiB of pinned memory, but {limit}: raise the unit's --rdma-memory")
}
