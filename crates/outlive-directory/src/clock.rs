//! The clock of leases. It goes on while the host is suspended, and all processes have the same.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time since the host started.
pub fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}
