//! The clock of leases. It goes on while the host is suspended, and all processes have the same.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The time since the host started.
pub fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// One moment by this clock and as an [`Instant`], which stands still while the host is suspended.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) time: Duration,
    instant: Instant,
}

impl Reading {
    pub(crate) fn now() -> Self {
        Self {
            time: now(),
            instant: Instant::now(),
        }
    }

    /// What this clock showed at least at a later instant. `None` for an earlier one, since the
    /// host may have been suspended in between.
    pub(crate) fn time_of(self, later: Instant) -> Option<Duration> {
        Some(self.time + later.checked_duration_since(self.instant)?)
    }
}
