//! Stops every process of the program when its lease ends, and lets them go on when it is renewed.
//!
//! The init or a guard does this, so that it also happens while the supervisor hangs.

use std::io;
use std::time::Duration;

use nix::sys::signal::{SigEvent, SigevNotify, Signal, kill};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use nix::unistd::Pid;
use outlive_directory::clock;

/// To `kill`, every process of the namespace except the caller.
pub(super) const EVERY_OTHER: Pid = Pid::from_raw(-1);
/// What the kernel sends the init when the lease ends. Only this signal wakes a stopped process.
pub(crate) const ALARM: Signal = Signal::SIGCONT;
/// Interval at which a frozen program is stopped again, since anybody may continue it.
const AGAIN_EVERY: Duration = Duration::from_millis(100);

pub(crate) struct Freezer<F> {
    /// Freezes the program with `true`, and thaws it with `false`.
    freeze: F,
    timer: Timer,
    /// By the [`clock`]. `None`: the program needs no lease.
    until: Option<Duration>,
    is_frozen: bool,
}

/// Freezes or thaws all other processes of the init's namespace.
pub(super) fn freeze_others(is_frozen: bool) -> io::Result<()> {
    let signal = if is_frozen {
        Signal::SIGSTOP
    } else {
        Signal::SIGCONT
    };
    // An error means that there is no process.
    let _ = kill(EVERY_OTHER, signal);
    Ok(())
}

impl<F: Fn(bool) -> io::Result<()>> Freezer<F> {
    pub(crate) fn new(freeze: F) -> io::Result<Self> {
        let alarm = SigEvent::new(SigevNotify::SigevSignal {
            signal: ALARM,
            si_value: 0,
        });
        Ok(Self {
            freeze,
            timer: Timer::new(ClockId::CLOCK_BOOTTIME, alarm)?,
            until: None,
            is_frozen: false,
        })
    }

    pub(crate) fn renew(&mut self, until: Duration) -> io::Result<()> {
        self.until = Some(until);
        self.enforce()
    }

    /// Call this at each [`ALARM`], and after a start. After an error nothing enforces the lease,
    /// so the caller must kill the program.
    pub(crate) fn enforce(&mut self) -> io::Result<()> {
        let Some(until) = self.until else { return Ok(()) };
        let now = clock::now();
        let is_over = until <= now;
        // Before the program goes on, in case this process is stopped in between.
        let rings_at = if is_over { now + AGAIN_EVERY } else { until };
        self.timer.set(
            Expiration::IntervalDelayed(rings_at.into(), AGAIN_EVERY.into()),
            TimerSetTimeFlags::TFD_TIMER_ABSTIME,
        )?;
        if std::mem::replace(&mut self.is_frozen, is_over) || is_over {
            (self.freeze)(is_over)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_or_a_thaw_that_fails_is_reported() {
        let mut freezer = Freezer::new(|_| Err(io::Error::other("refused"))).unwrap();
        assert!(freezer.renew(Duration::ZERO).is_err());
        assert!(freezer.renew(clock::now() + Duration::from_secs(1000)).is_err());
    }
}
