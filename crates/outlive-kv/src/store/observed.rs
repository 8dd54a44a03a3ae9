//! The latest time on which a read has relied.
//!
//! A successor's clock may be behind, so the pair's journal must have this time before the reply
//! leaves. A key that is found has also been alive at every earlier time. So only an expired key
//! counts, with its deadline, and a reply that is computed from the time itself.

use std::sync::atomic::{AtomicU64, Ordering};

/// See the module. It is no part of the state.
#[derive(Debug, Default)]
pub(crate) struct ObservedTime(AtomicU64);

impl ObservedTime {
    pub(crate) fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Notes that a reply would have been different before this time.
    pub(crate) fn raise(&self, unix_ms: u64) {
        self.0.fetch_max(unix_ms, Ordering::Relaxed);
    }
}

impl Clone for ObservedTime {
    fn clone(&self) -> Self {
        Self(self.unix_ms().into())
    }
}
