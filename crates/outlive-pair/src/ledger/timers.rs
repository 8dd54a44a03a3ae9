//! The commands that wait for their time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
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

impl Timer {
    /// The time for which it was set, or a later one if its attempts have come late.
    pub(super) fn first_due_ms(&self) -> u64 {
        let doubling = self.failures.min(u64::BITS);
        let longest_ms = u64::from(self.failures - doubling) * RETRY_MS.1;
        let waited_ms = (0..doubling).map(wait_ms).sum::<u64>() + longest_ms;
        self.due_ms.saturating_sub(waited_ms)
    }
}

/// The wait after a failure that follows so many others.
fn wait_ms(failures: u32) -> u64 {
    RETRY_MS
        .0
        .saturating_mul(2_u64.saturating_pow(failures))
        .min(RETRY_MS.1)
}

/// A timer's time, and a number that keeps those of the same time in the order of their setting.
type Place = (u64, u64);

#[derive(Default)]
pub(super) struct Timers {
    queue: BTreeMap<Place, Arc<Timer>>,
    by_name: HashMap<Arc<str>, Place>,
    last_number: u64,
    /// The timers that wait for another attempt.
    failing: BTreeSet<Place>,
}

impl Timers {
    pub(super) fn set(&mut self, timer: Arc<Timer>) {
        self.remove(&timer.name);
        self.last_number += 1;
        let place = (timer.due_ms, self.last_number);
        self.failing.extend((timer.failures > 0).then_some(place));
        self.by_name.insert(Arc::clone(&timer.name), place);
        self.queue.insert(place, timer);
    }

    pub(super) fn remove(&mut self, name: &str) {
        if let Some(place) = self.by_name.remove(name) {
            self.queue.remove(&place);
            self.failing.remove(&place);
        }
    }

    /// Gives each timer the command that `replacement` returns for its present one, if any.
    pub(super) fn replace_commands(&mut self, mut replacement: impl FnMut(&[u8]) -> Option<Vec<u8>>) {
        for timer in self.queue.values_mut() {
            if let Some(command) = replacement(&timer.command) {
                Arc::make_mut(timer).command = command;
            }
        }
    }

    /// The timer that fires next.
    pub(super) fn first(&self) -> Option<&Arc<Timer>> {
        self.queue.values().next()
    }

    /// Moves the first timer, which has failed, out of the way of the others.
    pub(super) fn postpone_first(&mut self, at_ms: u64) {
        if let Some(timer) = self.first() {
            self.set(Arc::new(Timer {
                due_ms: at_ms.saturating_add(wait_ms(timer.failures)),
                failures: timer.failures.saturating_add(1),
                ..Timer::clone(timer)
            }));
        }
    }

    /// All timers. Those that have failed come first, and each part is in the order of its firing.
    pub(super) fn failed_first(&self) -> impl Iterator<Item = &Timer> {
        let failed = self.failing.iter().map(|place| &self.queue[place]);
        let others = self.queue.values().filter(|timer| timer.failures == 0);
        failed.chain(others).map(|timer| &**timer)
    }

    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.by_name
            .get(name)
            .is_some_and(|place| self.failing.contains(place))
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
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
