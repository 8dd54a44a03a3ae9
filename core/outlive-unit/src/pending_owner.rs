//! A region's new owner, while its name is being made durable. Meanwhile it can read the region,
//! but changes nothing.
//!
//! The flush takes about as long as reading the updates that a backup has not read yet. Doing both
//! concurrently saves one of the two times in a takeover.

use std::mem::take;
use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use outlive_media::{Medium, Persistence};

/// A successor waits for this before it changes anything: its name must be as durable as the medium
/// allows.
///
/// Dropping it also waits, so that no thread still uses the medium of a unit that was closed.
pub(crate) struct PendingOwner {
    medium: Arc<Medium>,
    /// Sends the ranges to the thread that flushes them. `None` if there is no such thread, or the
    /// ranges were sent.
    flusher: Option<Sender<Vec<Range<u64>>>>,
    ended: LazyLock<(), Box<dyn FnOnce() + Send>>,
    /// Is disconnected when the flushing thread ends.
    running: Option<Mutex<Receiver<()>>>,
}

impl PendingOwner {
    /// Starts the flushing thread early, if flushing takes time on this medium. Then it is running
    /// when there is something to flush: waking a processor for it takes as long as fencing the
    /// previous owner.
    pub(crate) fn prepare(medium: &Arc<Medium>) -> Self {
        let mut prepared = Self {
            medium: Arc::clone(medium),
            flusher: None,
            ended: LazyLock::new(Box::new(|| {})),
            running: None,
        };
        if let Persistence::PlacedOnly | Persistence::WhenPlaced(_) = medium.persistence() {
            return prepared;
        }
        let (flusher, receiver) = channel();
        let medium = Arc::clone(medium);
        let (runs, running) = channel();
        let wait = move || {
            let _runs = runs;
            // If the takeover is refused, the channel closes without ranges.
            if let Ok(ranges) = receiver.recv() {
                flush(&medium, ranges);
            }
        };
        let thread = thread::Builder::new().name("outlive-owner".to_owned());
        // If no thread can be started, the takeover only takes longer.
        if let Ok(thread) = thread.spawn(wait) {
            prepared.flusher = Some(flusher);
            prepared.running = Some(Mutex::new(running));
            prepared.ended = LazyLock::new(Box::new(move || drop(thread.join())));
        }
        prepared
    }

    /// Starts to make what was placed in these ranges as durable as the medium allows.
    pub(crate) fn begin(&mut self, ranges: Vec<Range<u64>>) {
        match take(&mut self.flusher) {
            // The thread is waiting for the ranges.
            Some(flusher) => drop(flusher.send(ranges)),
            None => flush(&self.medium, ranges),
        }
    }

    /// Whether the flush ends within `patience`.
    pub(crate) fn ends_within(&self, patience: Duration) -> bool {
        self.running.as_ref().is_none_or(|running| {
            let running = running.lock().unwrap_or_else(PoisonError::into_inner);
            running.recv_timeout(patience) != Err(RecvTimeoutError::Timeout)
        })
    }

    /// Waits until the flush has succeeded or failed. After a failure, the medium refuses every
    /// operation.
    pub(crate) fn await_end(&self) {
        LazyLock::force(&self.ended);
    }
}

fn flush(medium: &Medium, ranges: Vec<Range<u64>>) {
    if let Err(error) = medium.settle_ranges(ranges) {
        tracing::error!(%error, "a region's new owner is not durable");
    }
}

impl Drop for PendingOwner {
    fn drop(&mut self) {
        // Ends the thread if it never received any ranges.
        self.flusher = None;
        self.await_end();
    }
}
