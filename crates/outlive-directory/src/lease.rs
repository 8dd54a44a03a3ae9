//! Keeps the host's other processes out of the directory while the owner's lease is over.
//!
//! The program is frozen then, but they are not, and the kernel would answer them from its cache.
//! So it may keep a folder's attributes only until the lease ends. It needs them for every path
//! through that folder, and asks again.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::locks::lock;
use crate::{clock, processes};

/// The kernel counts from the moment when it handles a reply, and rounds up to its ticks.
const KERNEL_IS_LATE: Duration = Duration::from_millis(100);

/// An owner's lease, as its file system sees it.
#[derive(Clone)]
pub struct Lease {
    /// The time from which the lease counts; see [`clock`].
    confirmed: Arc<Mutex<Duration>>,
    /// Zero: the owner needs no lease.
    length: Duration,
}

impl Lease {
    pub(crate) fn new(length: Duration) -> Self {
        Self {
            confirmed: Arc::default(),
            length,
        }
    }

    /// The unit has confirmed a question that was asked at this time.
    pub(crate) fn confirm(&self, asked: Duration) {
        let mut confirmed = lock(&self.confirmed);
        *confirmed = asked.max(*confirmed);
    }

    /// The unit has heard this owner after this time, but may not have placed its heartbeats. That
    /// is worth half a lease: a standby sees it only in the owner's pulse, which it watches during
    /// the second half of a silence.
    pub(crate) fn note_contact(&self, time: Duration) {
        self.confirm(time.saturating_sub(self.length / 2));
    }

    pub(crate) fn confirmed(&self) -> Duration {
        *lock(&self.confirmed)
    }

    /// For how long this host is known to be the owner.
    pub fn left(&self) -> Duration {
        match self.length {
            Duration::ZERO => Duration::MAX,
            length => (self.confirmed() + length).saturating_sub(clock::now()),
        }
    }

    /// For how long the kernel may keep a folder's attributes.
    pub fn cached_for(&self) -> Duration {
        self.left().saturating_sub(KERNEL_IS_LATE)
    }

    /// Whether this thread of some process must wait for the next lease. The hooks must not, and
    /// the program must not get an error for a call that it made just before it was frozen.
    pub fn holds_back(&self, thread: u32) -> bool {
        self.left().is_zero() && processes::is_foreign(thread).unwrap_or(false)
    }
}
