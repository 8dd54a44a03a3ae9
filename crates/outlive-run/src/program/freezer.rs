//! Stops every process of the program when its lease ends, and lets them go on when it is renewed.
//!
//! The init does this, so that it also happens while the supervisor hangs.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

use super::init::EVERY_OTHER;
use crate::clock;

/// Readable when the lease has ended.
pub(super) struct Freezer {
    timer: OwnedFd,
    /// By the [`clock`]. `None`: the program needs no lease.
    until: Option<Duration>,
    is_frozen: bool,
}

impl Freezer {
    pub(super) fn new() -> io::Result<Self> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC)?;
        Ok(Self {
            timer,
            until: None,
            is_frozen: false,
        })
    }

    pub(super) fn renew(&mut self, until: Duration) -> io::Result<()> {
        self.until = Some(until);
        self.enforce()
    }

    /// Call this when the lease has ended, and after a start.
    pub(super) fn enforce(&mut self) -> io::Result<()> {
        let Some(until) = self.until else { return Ok(()) };
        let is_over = until <= clock::now();
        // An error means that there is no process.
        let _ = match (is_over, std::mem::replace(&mut self.is_frozen, is_over)) {
            (true, _) => kill(EVERY_OTHER, Signal::SIGSTOP),
            (false, true) => kill(EVERY_OTHER, Signal::SIGCONT),
            (false, false) => Ok(()),
        };
        // Zero turns the timer off.
        let rings_at = if is_over { Duration::ZERO } else { until };
        let setting = Itimerspec {
            it_interval: Timespec::default(),
            it_value: rings_at.try_into().map_err(io::Error::other)?,
        };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &setting)?;
        Ok(())
    }
}

impl AsFd for Freezer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_fd()
    }
}
