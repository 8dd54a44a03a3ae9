//! A standby manager's process, and how an active manager finds out that there is another one.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use outlive_manager::Standby;
use outlive_proto::v1::ManagerProcess;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::manager::SiteConfig;
use super::signals::{Asked, Signals};
use super::unit_trust::UnitTrust;
use super::{ControlConfig, maintenance_ticks};
use crate::node::{control, control_runtime};
use crate::{ServerError, metrics};

/// A manager on another host accepts a connection within this time, or at a later attempt.
const ACCEPT: Duration = Duration::from_millis(500);

/// Waits until the units need a manager. Returns the [vacant](crate::election::Candidates::vacant)
/// ones, or `None` if this process was asked to end first. `announce` gets the address of the
/// metrics, once they are served, and `maintain` is called every few seconds.
pub(super) fn wait<E: From<ServerError>>(
    site: &SiteConfig,
    config: &ControlConfig,
    trust: &UnitTrust,
    process: ManagerProcess,
    announce: impl FnOnce(Option<SocketAddr>) -> Result<(), E>,
    maintain: impl Fn(),
) -> Result<Option<HashMap<String, u64>>, E> {
    control_runtime()?.block_on(async {
        let mut signals = Signals::catch()?;
        // An address that cannot be used must not show only when this manager is needed.
        drop(control::bind(config.address)?);
        // Before the announcement, after which an operator may copy the units' trust folders.
        let mut log = trust.prepare_all(&site.units);
        announce(config.metrics.map(metrics::serve_standby).transpose()?)?;
        let standby = Standby::new(&trust.tls(), &site.units).known_as(process);
        let record = |unit: &str, why: &str| log.record(unit, why.to_owned());
        let waiting = async {
            match &site.etcd {
                None => Ok(standby.wait(record).await),
                Some(etcd) => standby.wait_in(etcd, record).await,
            }
        };
        tokio::pin!(waiting);
        let mut ticks = maintenance_ticks();
        loop {
            tokio::select! {
                vacant = &mut waiting => return Ok(Some(vacant.map_err(ServerError::Misconfigured)?)),
                // Certificates are read at each connect.
                asked = signals.next() => if asked == Asked::End { return Ok(None) },
                _ = ticks.tick() => maintain(),
            }
        }
    })
}

/// Whether one of `managers` accepts connections, other than this process at `control`.
pub(super) async fn another_is_active(managers: &[String], control: SocketAddr) -> bool {
    let mut attempts = JoinSet::new();
    for address in managers {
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

/// Whether a connection leads to this process's own listener.
fn is_here(stream: &TcpStream, control: SocketAddr) -> bool {
    let (Ok(ours), Ok(theirs)) = (stream.local_addr(), stream.peer_addr()) else {
        return false;
    };
    ours.ip() == theirs.ip() && theirs.port() == control.port()
}
