//! How long small writes to the catalog of a unit take.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::locks::lock;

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
        let last = lock(&self.0).last;
        last.max(self.waiting_for())
    }

    /// Notes that a write begins at `began`. Returns false if another one is under way.
    pub(crate) fn begin(&self, began: Instant) -> bool {
        *lock(&self.0).began.get_or_insert(began) == began
    }

    /// Notes that the write has ended, and took `last`.
    pub(crate) fn end(&self, last: Duration) {
        *lock(&self.0) = Times { began: None, last };
    }

    /// How long the write under way has taken so far; zero without one.
    pub(crate) fn waiting_for(&self) -> Duration {
        lock(&self.0)
            .began
            .map_or(Duration::ZERO, |began| began.elapsed())
    }
}
