//! The commands that wait for their time.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// First and longest wait before a timer that has failed is tried again; it doubles in between.
/// Each failure makes the primary load its state again.
const RETRY_MS: (u64, u64) = (1000, 600_000);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Timer {
    pub(super) name: Arc<str>,
    pub(super) due_ms: u64,
    pub(super) failures: u32,
    #[serde(with = "serde_bytes")]
    pub(super) command: Vec<u8>,
}

/// A timer's time, and a number that keeps those of the same time in the order of their setting.
type Place = (u64, u64);

#[derive(Default)]
pub(super) struct Timers {
    queue: BTreeMap<Place, Arc<Timer>>,
    by_name: HashMap<Arc<str>, Place>,
    last_number: u64,
    failing: usize,
}

impl Timers {
    pub(super) fn set(&mut self, timer: Arc<Timer>) {
        self.remove(&timer.name);
        self.last_number += 1;
        let place = (timer.due_ms, self.last_number);
        self.failing += usize::from(timer.failures > 0);
        self.by_name.insert(Arc::clone(&timer.name), place);
        self.queue.insert(place, timer);
    }

    pub(super) fn remove(&mut self, name: &str) {
        let timer = self
            .by_name
            .remove(name)
            .and_then(|place| self.queue.remove(&place));
        self.failing -= usize::from(timer.is_some_and(|it| it.failures > 0));
    }

    /// The timer that fires next.
    pub(super) fn first(&self) -> Option<&Arc<Timer>> {
        self.queue.values().next()
    }

    /// Moves the first timer, which has failed, out of the way of the others.
    pub(super) fn postpone_first(&mut self, at_ms: u64) {
        if let Some(timer) = self.first() {
            let wait_ms = RETRY_MS.0.saturating_mul(2_u64.saturating_pow(timer.failures));
            self.set(Arc::new(Timer {
                due_ms: at_ms.saturating_add(wait_ms.min(RETRY_MS.1)),
                failures: timer.failures.saturating_add(1),
                ..Timer::clone(timer)
            }));
        }
    }

    /// The number of timers that wait for another attempt.
    pub(super) fn failing(&self) -> usize {
        self.failing
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn freeze(&self) -> Vec<Arc<Timer>> {
        self.queue.values().cloned().collect()
    }

    pub(super) fn restore(saved: Vec<Arc<Timer>>) -> Self {
        let mut timers = Self::default();
        saved.into_iter().for_each(|timer| timers.set(timer));
        timers
    }
}
