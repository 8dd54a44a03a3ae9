//! One of several managers of the same units: stands by, and takes the place of the one at work.
//!
//! Only the manager at work listens for clients, which know the addresses of all managers.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use outlive_identity::Folder;
use outlive_manager::{Manager, Standby};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::remote_units::RemoteUnits;
use super::signals::{Asked, Signals};
use super::{LOOK_AFTER, control, control_runtime, metrics};
use crate::failure::Failure;

/// How often the manager at work checks whether it still reaches its units.
const CHECK: Duration = Duration::from_millis(250);
/// After this time without most of its units, it looks for another manager. None takes over
/// sooner.
const CUT_OFF: Duration = Duration::from_secs(1);
/// A manager on another host accepts a connection within this time, or at a later attempt.
const ACCEPT: Duration = Duration::from_millis(500);

/// The managers of the same units.
pub(crate) struct Succession {
    /// Control addresses (`host:port`) of all managers. Empty for a single manager.
    pub(crate) managers: Vec<String>,
    /// Otherwise the units elect the manager at work.
    pub(crate) is_elected_by_etcd: bool,
    /// Where this manager listens when it is at work.
    pub(crate) control: SocketAddr,
    /// Address for metrics while this manager stands by.
    pub(crate) metrics: Option<SocketAddr>,
}

impl Succession {
    /// Whether this manager takes charge as soon as it starts, and never stands by.
    pub(crate) fn is_alone(&self) -> bool {
        self.managers.is_empty() && !self.is_elected_by_etcd
    }

    /// Stands by until the units need a manager. Returns those that have none, as [`RemoteUnits`]
    /// takes them, or `None` if this process was asked to end before that. `tell` gets the address
    /// of the metrics, once they are served, and `look_after` is called every few seconds.
    pub(crate) fn stand_by(
        &self,
        units: &RemoteUnits,
        trust: &Folder,
        tell: impl FnOnce(Option<SocketAddr>) -> Result<(), Failure>,
        look_after: impl Fn(),
    ) -> Result<Option<HashMap<String, u64>>, Failure> {
        let runtime = control_runtime()?;
        runtime.block_on(async {
            let mut signals = Signals::catch()?;
            // An address that cannot be used must not show only when this manager is needed.
            drop(control::bind(self.control)?);
            // Whoever is told may copy the trust folder, with what the units need.
            let (tls, mut waiting) = units.prepare(trust);
            tell(self.metrics.map(metrics::serve_standby).transpose()?)?;
            let standby = Standby::new(&tls, &units.addresses);
            let tell = |unit: &str, why: &str| waiting.tell(unit, why.to_owned());
            let waiting = async {
                match &units.etcd {
                    None => Ok(standby.wait(tell).await),
                    Some(etcd) => standby.wait_in(etcd, tell).await,
                }
            };
            tokio::pin!(waiting);
            let mut pause = tokio::time::interval(LOOK_AFTER);
            pause.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    vacant = &mut waiting => return vacant.map(Some).map_err(|why| Failure::usage(why.message)),
                    // Certificates are read at each connect.
                    asked = signals.next() => if asked == Asked::End { return Ok(None) },
                    _ = pause.tick() => look_after(),
                }
            }
        })
    }

    /// Returns when another manager has taken the place of this one, which serves at `control`.
    pub(super) async fn ended(&self, manager: &Manager, control: SocketAddr) {
        if self.is_alone() {
            return std::future::pending().await;
        }
        tokio::select! {
            _ = manager.superseded() => {}
            () = self.is_cut_off(manager, control) => {
                tracing::error!("most units cannot be reached from here, and another manager is at work");
            }
        }
    }

    /// Returns when this manager has lost most of its units, and another one serves clients. It
    /// cannot know from its units that it was replaced, and clients may still reach it.
    async fn is_cut_off(&self, manager: &Manager, control: SocketAddr) {
        let mut checks = tokio::time::interval(CHECK);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reached = Instant::now();
        loop {
            checks.tick().await;
            if manager.reaches_units() {
                reached = Instant::now();
            } else if reached.elapsed() >= CUT_OFF && self.another_serves(control).await {
                return;
            }
        }
    }

    async fn another_serves(&self, control: SocketAddr) -> bool {
        let mut attempts = JoinSet::new();
        for address in &self.managers {
            attempts.spawn(tokio::time::timeout(ACCEPT, TcpStream::connect(address.clone())));
        }
        while let Some(connected) = attempts.join_next().await {
            if let Ok(Ok(Ok(stream))) = connected
                && !is_here(&stream, control)
            {
                return true;
            }
        }
        false
    }
}

/// Whether a connection leads to this process's own listener.
fn is_here(stream: &TcpStream, control: SocketAddr) -> bool {
    let (Ok(ours), Ok(theirs)) = (stream.local_addr(), stream.peer_addr()) else {
        return false;
    };
    ours.ip() == theirs.ip() && theirs.port() == control.port()
}
