//! The last time at which a target is known to have heard its initiator.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// A time after which the target has received something on a connection that it had not stopped.
/// That has changed the connection's [`Pulse`](crate::Pulse). Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct Contact(Arc<Mutex<Option<Instant>>>);

impl Contact {
    /// The latest such time, or `None` if none is known.
    pub fn last(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records such a time, unless a later one is known.
    pub fn note(&self, time: Instant) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *last = Some(time).max(*last);
    }
}
