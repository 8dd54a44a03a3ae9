//! Ends a manager whose audit log hangs, so that one that stands by takes its place.
//!
//! Each act waits for its line. Such a manager still holds its units, and serves nobody.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{io, process, thread};

use outlive_audit::Audit;

use crate::exit::Exit;

/// Interval between two looks at the log.
const LOOK: Duration = Duration::from_secs(1);
/// The log hangs if one write is seen in so many looks.
const LOOKS: u32 = 5;

/// Watches until it is dropped.
pub(super) struct Watchdog {
    _stop: Sender<()>,
}

impl Watchdog {
    /// Has a thread of its own, because those of the runtime may all wait for the log.
    pub(super) fn start(audit: Audit) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let is_wanted = move || stopped.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout);
        let looks = std::iter::from_fn(move || is_wanted().then(|| audit.write_under_way()));
        let thread = thread::Builder::new().name("watchdog".to_owned());
        thread.spawn(move || {
            if hangs(looks) {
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
    thread::sleep(LOOK / 10);
    process::exit(Exit::Failure.code().into());
}

/// Looks until the same write was under way [`LOOKS`] times in a row, or there are no more looks.
fn hangs(mut looks: impl Iterator<Item = Option<u64>>) -> bool {
    let (mut last, mut times) = (None, 0);
    looks.any(|write| {
        times = if write == last { times + 1 } else { 1 };
        last = write;
        write.is_some() && times >= LOOKS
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
