//! How long small writes to the catalog of a unit take.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The timed writes of one attachment.
#[derive(Debug, Default)]
pub(crate) struct Probes(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    /// When the write began that is under way.
    began: Option<Instant>,
    last: Duration,
}

impl Probes {
    /// How long the last write took, or the one under way if that is longer.
    pub(crate) fn write_time(&self) -> Duration {
        let last = self.lock().last;
        last.max(self.waiting_for())
    }

    /// Notes that a write begins at `began`. Returns false if another one is under way.
    pub(crate) fn begin(&self, began: Instant) -> bool {
        *self.lock().began.get_or_insert(began) == began
    }

    /// Notes that the write has ended, and took `last`.
    pub(crate) fn end(&self, last: Duration) {
        *self.lock() = Times { began: None, last };
    }

    /// How long the write under way has taken so far; zero without one.
    pub(crate) fn waiting_for(&self) -> Duration {
        self.lock().began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, Times> {
        // Every change leaves the times valid, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
