//! When one of several managers becomes the active one, and when it steps down.
//!
//! A standby manager waits in [`outlive_manager::Standby`] until the units have no manager. It then
//! takes over with [`Candidates::attach`], serves until [`replaced`] returns, and is a standby
//! again. Only the active manager accepts clients, which know the addresses of all managers.
//!
//! A [`JoinedHost`] does the same with a list of hosts that changes.
//!
//! Callers pass in how to reach units and other managers, so the simulation runs this code, too.

mod candidates;
pub(crate) mod joined_host;
pub(crate) mod roles;
mod wait_log;

use std::time::Duration;

use outlive_manager::Manager;
use outlive_proto::timing;
use tokio::time::{Instant, MissedTickBehavior};

pub use self::candidates::{Candidates, Obstacle};
pub use self::joined_host::JoinedHost;
pub use self::roles::{Ended, Roles};
pub use self::wait_log::WaitLog;

/// How often the active manager checks whether it still reaches its units.
const CHECK: Duration = Duration::from_millis(250);
/// After this time without most of its units, it looks for another active manager. No standby takes
/// over sooner.
const CUT_OFF: Duration = timing::UNMANAGED;

/// Returns when another manager has replaced this one. `another_is_active` says whether another
/// manager accepts clients.
pub async fn replaced(manager: &Manager, another_is_active: impl AsyncFn() -> bool) {
    tokio::select! {
        biased;
        _ = manager.superseded() => {}
        () = cut_off(manager, another_is_active) => {
            tracing::error!("most units cannot be reached from here, and another manager is active");
        }
    }
}

/// Returns when this manager has lost most of its units, and another one serves clients. Its units
/// cannot tell it that it was replaced, and clients may still reach it.
async fn cut_off(manager: &Manager, another_is_active: impl AsyncFn() -> bool) {
    let mut checks = tokio::time::interval(CHECK);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reached = Instant::now();
    loop {
        checks.tick().await;
        if manager.reaches_units() {
            reached = Instant::now();
        } else if reached.elapsed() >= CUT_OFF && another_is_active().await {
            return;
        }
    }
}
