//! Pinned memory in front of a medium that RDMA adapters cannot reach: a write-through cache of
//! whole regions. See `docs/internals/pinned-memory.md`.
//!
//! Invariants:
//!
//! - A write is acknowledged only once both the medium and the cache have it. So flushes, the redo
//!   log and the unit's own readers need not know about the cache.
//! - Adapters get only memory that is completely loaded.
//! - Bytes that an adapter wrote and the medium refused reach the medium before any later write or
//!   persist of the region succeeds. Only heartbeats may pass them.
//! - One thread, the loader, pins, loads and releases memory. It holds no lock of the data path
//!   while it pins memory or reads the medium.

mod addresses;
mod content;
mod loader;
mod pool;
mod region;
mod segment;

pub(crate) use loader::Loader;
pub(crate) use region::{ConnectionCache, RegionCache};

use std::sync::{Mutex, MutexGuard, PoisonError};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics between two changes that belong together.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
