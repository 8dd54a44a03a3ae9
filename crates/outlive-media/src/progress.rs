//! Tells a disk that hangs from one that is busy.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The flushes that callers wait for.
#[derive(Debug, Default)]
pub(crate) struct Progress(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    waiting: usize,
    /// When the last flush ended, or the first caller began to wait. `None` while none waits.
    since: Option<Instant>,
}

impl Progress {
    pub(crate) fn during<T>(&self, flush: impl FnOnce() -> T) -> T {
        let mut state = self.lock();
        state.waiting += 1;
        state.since.get_or_insert_with(Instant::now);
        drop(state);
        let outcome = flush();
        let mut state = self.lock();
        state.waiting -= 1;
        state.since = (state.waiting > 0).then(Instant::now);
        outcome
    }

    pub(crate) fn stalled_for(&self) -> Duration {
        self.lock().since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Every change leaves the state valid, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
