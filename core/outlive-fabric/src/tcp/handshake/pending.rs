//! Bounds the connections that are not admitted yet: the [`Unfinished`] handshakes and their
//! threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::unfinished::{Source, Stage, Unfinished};
use crate::ConnectionId;

/// Additional threads, for handshakes that were evicted for a new connection and have not ended
/// yet. They end as soon as they run.
const EVICTED_THREADS: usize = 16;
/// How soon the end of the listener is noticed while there is no free slot.
const PAUSE: Duration = Duration::from_millis(20);

/// Bounds the number of handshakes and their threads, whatever clients send.
pub(in crate::tcp) struct PendingHandshakes {
    state: Mutex<State>,
    changed: Condvar,
    bound: usize,
}

struct State {
    unfinished: Unfinished,
    threads: usize,
}

impl PendingHandshakes {
    pub(in crate::tcp) fn new(handshakes: usize, handshakes_per_source: usize) -> Self {
        Self {
            state: Mutex::new(State {
                unfinished: Unfinished::new(handshakes, handshakes_per_source),
                threads: 0,
            }),
            changed: Condvar::new(),
            bound: handshakes.max(1) + EVICTED_THREADS,
        }
    }

    /// Waits for a free slot for a new connection and its thread. [`leave`](Self::leave) returns
    /// the slot. The result names the connection that was evicted, which the caller must stop.
    /// `None` when the listener closes.
    pub(in crate::tcp) fn enter(
        &self,
        connection: ConnectionId,
        source: Source,
        closing: &AtomicBool,
    ) -> Option<Option<ConnectionId>> {
        let mut state = self.state();
        loop {
            if closing.load(Ordering::SeqCst) {
                return None;
            }
            let now = Instant::now();
            let mut pause = PAUSE;
            if state.threads < self.bound {
                match state.unfinished.begin(connection, source, now) {
                    Ok(driven_out) => {
                        state.threads += 1;
                        return Some(driven_out);
                    }
                    Err(again) => pause = again.saturating_duration_since(now).min(PAUSE),
                }
            }
            let waited = self.changed.wait_timeout(state, pause);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Records that a handshake has reached `stage`.
    pub(in crate::tcp) fn reach(&self, connection: ConnectionId, stage: Stage) {
        self.state().unfinished.reach(connection, stage);
        self.changed.notify_one();
    }

    /// Finishes a handshake, which can then no longer be evicted. Returns false if it was evicted
    /// already.
    pub(in crate::tcp) fn finish(&self, connection: ConnectionId) -> bool {
        let finished = self.state().unfinished.end(connection);
        self.changed.notify_one();
        finished
    }

    /// Returns the slot of a connection that was admitted or has ended. Its thread no longer counts
    /// here.
    pub(in crate::tcp) fn leave(&self, connection: ConnectionId) {
        let mut state = self.state();
        state.unfinished.end(connection);
        state.threads -= 1;
        self.changed.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::thread;

    use super::*;

    #[test]
    fn threads_that_were_driven_out_are_bounded_too() {
        let pending = PendingHandshakes::new(1, 1);
        let source = Source::of(IpAddr::from([10, 0, 0, 1]));
        let closing = AtomicBool::new(false);
        let most = 1 + EVICTED_THREADS as u64;
        for number in 1..=most {
            let entered = pending.enter(ConnectionId(number), source, &closing);
            let before = (number > 1).then(|| ConnectionId(number - 1));
            assert_eq!(entered, Some(before));
            pending.reach(ConnectionId(number), Stage::Refused);
        }
        thread::scope(|scope| {
            let waiting = scope.spawn(|| pending.enter(ConnectionId(0), source, &closing));
            // The thread of a connection that was evicted earlier ends.
            pending.leave(ConnectionId(1));
            assert_eq!(waiting.join().expect("entered"), Some(Some(ConnectionId(most))));
        });
        closing.store(true, Ordering::SeqCst);
        assert_eq!(pending.enter(ConnectionId(99), source, &closing), None);
    }
}
