//! Whether a manager is active on the unit. Standby managers ask for it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use outlive_proto::v1::ManagerStateResponse;

/// A manager is active while it follows the unit's events.
#[derive(Debug)]
pub(crate) struct ManagerPresence(Mutex<State>);

#[derive(Debug)]
struct State {
    /// Of the last manager that attached. Streams of earlier managers do not count.
    generation: u64,
    /// Which manager that is. Empty until one has attached since the unit started.
    instance: Vec<u8>,
    /// When it attached.
    attached: Option<Instant>,
    streams: usize,
    /// When the last stream ended. Before the first one: when the unit started, or a manager
    /// attached.
    since: Instant,
}

/// One event stream of a manager, until it is dropped.
#[derive(Debug)]
pub(crate) struct EventStreamGuard {
    presence: Arc<ManagerPresence>,
    generation: u64,
}

impl ManagerPresence {
    /// `generation` is that of the last manager that attached before the unit started.
    pub(crate) fn new(generation: u64) -> Self {
        Self(Mutex::new(State {
            generation,
            instance: Vec::new(),
            attached: None,
            streams: 0,
            since: Instant::now(),
        }))
    }

    /// Whether another manager than `instance` was the last one to attach since the unit started.
    pub(crate) fn is_succeeded(&self, instance: &[u8]) -> bool {
        let state = self.lock();
        !state.instance.is_empty() && state.instance != instance
    }

    /// A manager has attached. It will ask for the events next.
    pub(crate) fn expect(&self, generation: u64, instance: Vec<u8>) {
        let now = Instant::now();
        *self.lock() = State {
            generation,
            instance,
            attached: Some(now),
            streams: 0,
            since: now,
        };
    }

    /// The manager of `generation` follows the events.
    pub(crate) fn begin(self: &Arc<Self>, generation: u64) -> EventStreamGuard {
        let mut state = self.lock();
        if state.generation == generation {
            state.streams += 1;
        }
        EventStreamGuard {
            presence: Arc::clone(self),
            generation,
        }
    }

    pub(crate) fn state(&self) -> ManagerStateResponse {
        let state = self.lock();
        let ms = |since: Instant| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        ManagerStateResponse {
            manager_generation: state.generation,
            absent_ms: (state.streams == 0).then(|| ms(state.since)),
            attached_ms: state.attached.map(ms),
            ..ManagerStateResponse::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Every change leaves the state valid, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EventStreamGuard {
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }
}

impl Drop for EventStreamGuard {
    fn drop(&mut self) {
        let mut state = self.presence.lock();
        if state.generation == self.generation {
            state.streams -= 1;
            state.since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_is_active_while_it_follows_the_events() {
        let presence = Arc::new(ManagerPresence::new(4));
        let is_absent = || presence.state().absent_ms.is_some();
        assert!(is_absent());
        assert!(!presence.is_succeeded(b"one"));
        presence.expect(5, b"one".to_vec());
        assert!(!presence.is_succeeded(b"one") && presence.is_succeeded(b"two"));
        let (first, second) = (presence.begin(5), presence.begin(5));
        drop(first);
        assert!(!is_absent());
        // The stream of a manager that was superseded can end later.
        presence.expect(6, b"two".to_vec());
        assert!(is_absent());
        let next = presence.begin(6);
        drop(second);
        assert!(!is_absent());
        drop(next);
        assert_eq!(presence.state().manager_generation, 6);
        assert!(is_absent());
    }
}
