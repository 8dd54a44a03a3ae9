//! Turns Ctrl-C and SIGTERM into a flag that loops check.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::exit::Exit;
use crate::failure::Failure;

/// Longest delay until Ctrl-C is noticed.
const NOTICE: Duration = Duration::from_millis(50);

/// Set when a signal asks the process to end. A second signal ends it immediately.
#[derive(Clone, Debug)]
pub(crate) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Makes SIGINT, SIGTERM and SIGHUP set the flag from now on.
    pub(crate) fn catch() -> Result<Self, Failure> {
        let interrupt = Self::new();
        // Order matters: this handler must check the flag before the next one sets it for the same
        // signal.
        interrupt.end_if_set()?;
        interrupt.set_by_signals()?;
        Ok(interrupt)
    }

    /// As [`catch`](Self::catch), but a second signal does not end the process either until
    /// [`release`](Self::release). For work that must clean up after itself.
    pub(crate) fn hold() -> Result<Self, Failure> {
        let interrupt = Self::new();
        interrupt.set_by_signals()?;
        Ok(interrupt)
    }

    /// Makes the next signal end the process immediately. An earlier signal has set the flag.
    pub(crate) fn release(&self) -> Result<(), Failure> {
        // Runs after the handler that sets the flag, so it sees the flag set by the same signal.
        self.end_if_set()
    }

    fn new() -> Self {
        Self(Arc::new(AtomicBool::new(false)))
    }

    fn set_by_signals(&self) -> Result<(), Failure> {
        for_each_signal(|signal| signal_hook::flag::register(signal, self.0.clone()))?;
        crate::first_process::signals_are_handled();
        Ok(())
    }

    fn end_if_set(&self) -> Result<(), Failure> {
        let code = i32::from(Exit::Interrupted.code());
        for_each_signal(|signal| {
            signal_hook::flag::register_conditional_shutdown(signal, code, self.0.clone())
        })
    }

    /// The flag, for a library that checks it itself.
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Sleeps for `time`, or until the flag is set.
    pub(crate) fn pause(&self, time: Duration) {
        let until = Instant::now() + time;
        while !self.is_set() {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            thread::sleep(left.min(NOTICE));
        }
    }

    /// Fails if the flag is set.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.is_set() {
            Err(Failure::new(Exit::Interrupted, "interrupted"))
        } else {
            Ok(())
        }
    }
}

/// The signals that ask a command to end.
pub(crate) fn ending_signals() -> impl Iterator<Item = i32> {
    let hangup = (!is_started_by_nohup()).then_some(SIGHUP);
    [SIGINT, SIGTERM].into_iter().chain(hangup)
}

fn for_each_signal<T>(mut register: impl FnMut(i32) -> io::Result<T>) -> Result<(), Failure> {
    ending_signals()
        .try_for_each(|signal| register(signal).map(drop))
        .map_err(|error| Failure::new(Exit::Failure, format!("cannot catch signals: {error}")))
}

/// Whether the process was started with SIGHUP ignored, as `nohup` does. It must then survive its
/// terminal.
fn is_started_by_nohup() -> bool {
    static STARTED_BY_NOHUP: OnceLock<bool> = OnceLock::new();
    // Read once, before the first handler replaces the original setting.
    *STARTED_BY_NOHUP.get_or_init(|| {
        let status = outlive_procfs::read::<outlive_procfs::Status>("self", "status");
        status.is_ok_and(|status| status.sigign >> (SIGHUP - 1) & 1 == 1)
    })
}
