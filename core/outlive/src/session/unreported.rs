//! Notices that no manager takes the reports of a pair's member.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::locks::lock;

/// Longer than a change of managers takes.
const PATIENCE: Duration = Duration::from_secs(15);

/// Since when reports have failed, and whether that was said.
#[derive(Debug, Default)]
pub(super) struct Unreported(Mutex<Option<(Instant, bool)>>);

impl Unreported {
    /// Notes the outcome of a report. Returns true once for each failure that lasts.
    pub(super) fn lasts(&self, has_failed: bool, now: Instant) -> bool {
        let mut failing = lock(&self.0);
        if !has_failed {
            *failing = None;
            return false;
        }
        let (since, was_said) = failing.get_or_insert((now, false));
        now - *since >= PATIENCE && !std::mem::replace(was_said, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_that_lasts_is_said_once() {
        let (unreported, start) = (Unreported::default(), Instant::now());
        let outcomes = [true, true, true, false, true, true].into_iter().zip(0..);
        let said = outcomes.map(|(has_failed, at)| unreported.lasts(has_failed, start + at * PATIENCE));
        assert_eq!(Vec::from_iter(said), [false, true, false, false, false, true]);
    }
}
