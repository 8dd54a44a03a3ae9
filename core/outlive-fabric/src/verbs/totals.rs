//! What all RDMA endpoints of this process have copied and registered.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static COPIED_BYTES: AtomicU64 = AtomicU64::new(0);
pub(super) static REGISTRATIONS: AtomicU64 = AtomicU64::new(0);
pub(super) static PINNED_BYTES: AtomicU64 = AtomicU64::new(0);

/// What all RDMA endpoints of this process have done. Tests hold these counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// Bytes that endpoints have copied, mostly to and from their staging memory.
    pub copied_bytes: u64,
    /// How often other memory than that was registered.
    pub registrations: u64,
    /// The bytes of those registrations that still exist.
    pub pinned_bytes: u64,
}

impl Totals {
    /// The counts so far.
    pub fn now() -> Self {
        Self {
            copied_bytes: COPIED_BYTES.load(Relaxed),
            registrations: REGISTRATIONS.load(Relaxed),
            pinned_bytes: PINNED_BYTES.load(Relaxed),
        }
    }
}

pub(super) fn count_copy(bytes: usize) {
    COPIED_BYTES.fetch_add(bytes as u64, Relaxed);
}
