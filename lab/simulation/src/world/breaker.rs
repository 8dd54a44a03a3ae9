//! Cuts the power right after a chosen event of the units' media.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Counts the events of all media. After one of them, a unit or the whole site is without power:
/// its media keep what they have, and no client gets an answer from it.
#[derive(Default)]
pub(super) struct Breaker {
    state: Mutex<State>,
    tripped: Condvar,
}

#[derive(Default)]
struct State {
    counts: bool,
    events: u64,
    /// Trips after this event.
    after: Option<(u64, Reach)>,
    off: Option<Off>,
    has_tripped: bool,
}

/// Who loses power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// The unit whose medium had the event.
    Unit,
    /// All units.
    Site,
}

/// Who has no power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Off {
    Unit(u8),
    Site,
}

impl Off {
    pub(super) fn reaches(self, unit: u8) -> bool {
        self == Self::Site || self == Self::Unit(unit)
    }
}

impl Breaker {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts events from now on. Trips after this one, if any; the first one is event 0.
    pub(super) fn count(&self, after: Option<(u64, Reach)>) {
        let mut state = self.lock();
        state.counts = true;
        state.after = after;
    }

    /// Counts no more. Returns how many events there were until the power failed, if it did.
    pub(super) fn stop(&self) -> u64 {
        let mut state = self.lock();
        state.counts = false;
        state.events
    }

    /// Records an event of a unit's medium.
    pub(super) fn happened(&self, unit: u8) {
        let mut state = self.lock();
        if !state.counts {
            return;
        }
        let event = state.events;
        state.events += 1;
        if let Some((_, reach)) = state.after.take_if(|(after, _)| *after == event) {
            (state.counts, state.has_tripped) = (false, true);
            state.off = Some(match reach {
                Reach::Unit => Off::Unit(unit),
                Reach::Site => Off::Site,
            });
            self.tripped.notify_all();
        }
    }

    pub(super) fn is_off(&self, unit: u8) -> bool {
        self.lock().off.is_some_and(|off| off.reaches(unit))
    }

    pub(super) fn has_tripped(&self) -> bool {
        self.lock().has_tripped
    }

    /// Waits until the power fails.
    pub(super) fn await_trip(&self) -> Off {
        let state = self.tripped.wait_while(self.lock(), |state| state.off.is_none());
        let state = state.unwrap_or_else(PoisonError::into_inner);
        state.off.expect("awaited")
    }

    /// The power is back.
    pub(super) fn close(&self) {
        self.lock().off = None;
    }
}
