//! The clocks of the member's host.

use std::time::{Duration, UNIX_EPOCH};

use crate::machine::Clock;

pub(super) fn read() -> Clock {
    Clock {
        mono_ms: boot_ms(),
        unix_ms: whole_ms(UNIX_EPOCH.elapsed().unwrap_or_default()),
    }
}

/// The clock of leases and of the pair's time. It cannot be set, and goes on in a suspend.
pub(super) fn since_boot() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::try_from(time).expect("the host has started before now")
}

pub(super) fn boot_ms() -> u64 {
    whole_ms(since_boot())
}

fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
