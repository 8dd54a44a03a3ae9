//! Counts consecutive `QUEUED` replies, so that they take one place in the queue of replies.
//!
//! Libraries send a whole transaction before they read. If its replies stalled the connection, the
//! client would never learn that the transaction is too large.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::replies::{Due, Owed};

const QUEUED: &[u8] = b"+QUEUED\r\n";
/// Most replies in one place. They take 576 KiB while they are written.
const MAX_RUN: usize = 64 << 10;

/// The count in the last place of the queue. The writer resets it when it takes that place.
#[derive(Default)]
pub(super) struct QueuedRun(Option<Arc<AtomicUsize>>);

impl QueuedRun {
    /// Takes the next reply. Returns what needs a new place.
    pub(super) fn merge(&mut self, due: Due) -> Option<Due> {
        let last = self.0.take().filter(|count| count.load(Relaxed) < MAX_RUN);
        if due.is_muted || due.mark.is_some() || !matches!(&due.owed, Owed::Now(reply) if reply == QUEUED) {
            return Some(due);
        }
        let count = self.0.insert(last.unwrap_or_default());
        let count = (count.fetch_add(1, Relaxed) == 0).then(|| count.clone())?;
        let replies = async move { Ok(QUEUED.repeat(count.swap(0, Relaxed))) };
        Some(Owed::Later(0, Box::pin(replies)).into())
    }
}
