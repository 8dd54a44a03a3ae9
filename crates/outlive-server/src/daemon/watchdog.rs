//! Ends a manager whose audit log hangs, so that a standby manager takes over.
//!
//! Each call waits for its audit entry. Such a manager still holds its units, but serves no client.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{io, process, thread};

use outlive_audit::Audit;

/// Interval between two samples of the log.
const INTERVAL: Duration = Duration::from_secs(1);
/// The log hangs if one write is seen in so many samples.
const SAMPLES: u32 = 5;

/// Watches until it is dropped.
pub(super) struct Watchdog {
    _stop: Sender<()>,
}

impl Watchdog {
    /// Has a thread of its own, because those of the runtime may all wait for the log.
    pub(super) fn start(audit: Audit) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let is_wanted = move || stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout);
        let samples = std::iter::from_fn(move || is_wanted().then(|| audit.write_under_way()));
        let thread = thread::Builder::new().name("watchdog".to_owned());
        thread.spawn(move || {
            if hangs(samples) {
                end_process();
            }
        })?;
        Ok(Self { _stop: stop })
    }
}

fn end_process() {
    // In another thread, since the program's log may lie on the same disk.
    drop(thread::Builder::new().spawn(|| {
        tracing::error!("the disk of the audit log hangs: ending, so that another manager takes over");
    }));
    thread::sleep(INTERVAL / 10);
    process::exit(1);
}

/// Whether the same write is in progress in [`SAMPLES`] samples in a row. Stops at the first such.
fn hangs(mut samples: impl Iterator<Item = Option<u64>>) -> bool {
    let (mut last, mut times) = (None, 0);
    samples.any(|write| {
        times = if write == last { times + 1 } else { 1 };
        last = write;
        write.is_some() && times >= SAMPLES
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_write_that_lasts_is_a_hang() {
        assert!(!hangs([None; 20].into_iter()));
        assert!(!hangs((0..20).map(Some)));
        assert!(!hangs(
            [Some(1), Some(1), Some(1), None, Some(3), Some(3), Some(3)].into_iter()
        ));
        assert!(hangs([None].into_iter().chain([Some(1); 5])));
    }
}
