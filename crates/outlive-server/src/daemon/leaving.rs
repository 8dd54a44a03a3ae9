//! A unit that is asked to end first waits until its mirrored regions are safe without it.

use std::time::Duration;

use outlive_unit::Unit;

use super::service;
use super::signals::{Asked, Signals};

/// How long a unit waits for that. `TimeoutStopSec` of the service files leaves time beyond it for
/// the last flush.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// Returns when no region needs the unit, when waiting does not help, after [`LONGEST_WAIT`], or at
/// the next signal to end.
pub(super) async fn await_dispensable(unit: &Unit, signals: &mut Signals) {
    let announce = |awaited: &[String]| {
        let awaited = awaited.join("; ");
        let longest_s = LONGEST_WAIT.as_secs();
        // As an error, because nothing else is logged by default.
        tracing::error!(
            awaited,
            longest_s,
            "waiting before the unit ends; another signal ends it immediately"
        );
        service::status(&format!("waiting for {awaited}"));
    };
    let asked_again = async { while signals.next().await != Asked::End {} };
    tokio::select! {
        waited = tokio::time::timeout(LONGEST_WAIT, unit.await_dispensable(announce)) => if waited.is_err() {
            tracing::error!("the unit ends although regions need it: they may wait until it is back");
        },
        () = asked_again => {}
    }
}
