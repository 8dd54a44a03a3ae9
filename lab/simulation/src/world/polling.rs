//! Waits for a state of the site, as an operator does.

use std::time::Duration;

use super::judge::violation;
use crate::machine;

/// The limit of each wait. The world of hosts judges how soon the service returns.
pub(super) const PATIENCE: Duration = Duration::from_secs(40);
/// Polls begin this far apart, to meet the short states right after an event.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

pub(super) fn ensure(holds: bool, state: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(state)
}

/// Polls until `check` succeeds. If it never does, the run ends with a violation of this kind.
pub(super) fn await_that(kind: &str, check: impl Fn() -> Result<(), String>) {
    let (deadline, mut pause) = (machine::now() + PATIENCE, FIRST_PAUSE);
    while let Err(state) = check() {
        if machine::now() > deadline {
            violation(kind, format!("after {PATIENCE:?}: {state}"));
        }
        std::thread::sleep(pause);
        pause = LONGEST_PAUSE.min(pause + pause / 4);
    }
}
