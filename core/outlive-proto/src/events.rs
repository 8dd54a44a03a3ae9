//! The events that servers and members log by default, besides errors.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use crate::v1::TakeoverCause;

/// The `tracing` target of these events.
pub const TARGET: &str = "outlive::events";

/// An outage that has lasted this long is always logged.
const BRIEF: Duration = Duration::from_secs(1);
/// A shorter one is logged only if no other one was within this time.
const BRIEF_ONES_EVERY: Duration = Duration::from_secs(60);

/// Why a takeover happened, in words.
#[must_use]
pub fn explain(cause: TakeoverCause) -> &'static str {
    match cause {
        TakeoverCause::Silent => "the owner's heartbeats stopped",
        TakeoverCause::Lost => "the owner's connections ended",
        TakeoverCause::Closed => "the owner closed the region",
        TakeoverCause::Asked => "the takeover was requested",
        TakeoverCause::Unspecified => "unknown",
    }
}

/// Decides which outages of one thing are logged, so that flapping does not flood the log. It has
/// no clock.
#[derive(Debug, Default)]
pub struct Outage {
    since: Option<Instant>,
    is_logged: bool,
    last_logged: Option<Instant>,
    unlogged: u32,
}

/// What to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// An outage has begun.
    Began {
        /// The brief outages since the last one that was logged.
        unlogged: Option<NonZeroU32>,
    },
    /// The outage that was logged is over.
    Ended {
        /// How long it has lasted.
        after: Duration,
    },
}

impl Outage {
    /// Takes the present state. Call it regularly, also while the state stays the same.
    pub fn observe(&mut self, is_well: bool, now: Instant) -> Option<Change> {
        if is_well {
            let after = now - self.since.take()?;
            self.unlogged = self.unlogged.saturating_add(u32::from(!self.is_logged));
            return std::mem::take(&mut self.is_logged).then_some(Change::Ended { after });
        }
        let is_brief = now - *self.since.get_or_insert(now) < BRIEF;
        let is_repeated = self.last_logged.is_some_and(|last| now - last < BRIEF_ONES_EVERY);
        if self.is_logged || is_brief && is_repeated {
            return None;
        }
        (self.is_logged, self.last_logged) = (true, Some(now));
        let unlogged = NonZeroU32::new(std::mem::take(&mut self.unlogged));
        Some(Change::Began { unlogged })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flapping_is_logged_once_a_minute_and_a_lasting_outage_always() {
        let (mut outage, start, step) = (Outage::default(), Instant::now(), BRIEF / 2);
        let states = [false, true]
            .repeat(70)
            .into_iter()
            .chain([false; 500])
            .chain([true; 9]);
        let changes = states
            .zip(0..)
            .filter_map(|(is_well, n)| outage.observe(is_well, start + n * step));
        let logged = [(0, 1), (59, 1), (9, 500)].map(|(unlogged, steps)| {
            let unlogged = NonZeroU32::new(unlogged);
            [Change::Began { unlogged }, Change::Ended { after: steps * step }]
        });
        assert_eq!(changes.collect::<Vec<_>>(), logged.concat());
    }
}
