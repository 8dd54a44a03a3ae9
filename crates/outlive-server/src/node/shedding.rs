//! How a manager that has lost most of its units sends its clients to the other managers.
//!
//! It can answer them nothing but that the units are unreachable. If it is cut off from the other
//! managers too, it cannot learn that one of them has replaced it, while a client may reach both.
//! Clients take the first manager that answers, so this one answers late, and makes them choose
//! again from time to time. Where no other manager is active, they still learn what is wrong.

use std::time::Duration;

use outlive_manager::{Manager, limits};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Delay of a new connection. A client tries a further manager every 100 ms.
const LATE: Duration = Duration::from_millis(500);
/// How long a connection lasts without the units. A call has got its answer by then.
const KEPT: Duration = limits::UNIT_AWAY.saturating_add(CHECK);
/// How often the manager is checked.
const CHECK: Duration = Duration::from_secs(1);

/// Decides when a manager's connections begin and end.
#[derive(Clone)]
pub(super) struct Shedding {
    /// `None` for a single manager, whose clients have no choice.
    manager: Option<Manager>,
    /// Changes whenever a check finds the units unreachable. Idle connections need no timer then.
    alarms: watch::Receiver<()>,
}

impl Shedding {
    /// Must be called inside a tokio runtime.
    pub(super) fn new(manager: &Manager, has_peers: bool) -> Self {
        let (alarm, alarms) = watch::channel(());
        let manager = has_peers.then(|| manager.clone());
        if let Some(manager) = manager.clone() {
            tokio::spawn(async move {
                while timeout(CHECK, alarm.closed()).await.is_err() {
                    if !manager.reaches_units() {
                        alarm.send_replace(());
                    }
                }
            });
        }
        Self { manager, alarms }
    }

    /// Returns when a new connection may be served.
    pub(super) async fn admits(&self) {
        if self.manager.as_ref().is_some_and(|it| !it.reaches_units()) {
            sleep(LATE).await;
        }
    }

    /// Returns when a connection should end.
    pub(super) async fn sheds(mut self) {
        let Some(manager) = self.manager else {
            return std::future::pending().await;
        };
        let mut cut_off = Duration::ZERO;
        while cut_off <= KEPT {
            sleep(CHECK).await;
            if manager.reaches_units() {
                self.alarms.mark_unchanged();
                // It fails only when the runtime ends.
                let _ = self.alarms.changed().await;
                cut_off = Duration::ZERO;
            }
            cut_off += CHECK;
        }
    }
}
