//! The clocks of the member's host.

use std::time::{Duration, UNIX_EPOCH};

use nix::time::ClockId;

use crate::machine::Clock;

pub(super) fn read() -> Clock {
    Clock {
        mono_ms: boot_ms(),
        unix_ms: whole_ms(UNIX_EPOCH.elapsed().unwrap_or_default()),
    }
}

/// The clock of leases and of the pair's time. It cannot be set, and goes on in a suspend.
pub(super) fn since_boot() -> Duration {
    // It is read through the C library, which the simulation replaces.
    ClockId::CLOCK_BOOTTIME
        .now()
        .expect("Linux has this clock")
        .into()
}

pub(super) fn boot_ms() -> u64 {
    whole_ms(since_boot())
}

fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
