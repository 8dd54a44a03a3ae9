//! Finds out whether a member could make the connections that a takeover may need.
//!
//! A member has no connection to standby managers, and a firewall may refuse new ones to a unit
//! while it lets the open ones go on. Both would otherwise show only when a host is lost.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive_proto::PROBED_ADDRESSES;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use crate::locks::lock;

/// Pause after a probe that has connected. Each member of a site probes each of its hosts.
const PAUSE: Duration = Duration::from_secs(8);
/// Pause after one that has not. A server that returns is reached before the site counts on it.
const AGAIN_AFTER: Duration = Duration::from_millis(200);
/// How long probes must fail. That allows for a lost packet, and a server that has died is known
/// as missing by then.
const MISSED_AFTER: Duration = Duration::from_secs(2);
/// An address that no manager has named for this long is no longer probed.
const FORGET_AFTER: Duration = Duration::from_secs(10);

/// What an address leads to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Unit,
    Manager,
    /// A manager's address that only the context has, such as a proxy's.
    Alias,
}

struct Probe {
    port: Port,
    wanted_at: Instant,
    /// `None` until the first attempt has ended.
    is_reached: Option<bool>,
}

/// The probes of a session's members, by address. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Probes(Arc<Mutex<BTreeMap<String, Probe>>>);

impl Probes {
    /// Begins to probe an address in the background, or goes on with it.
    pub(super) fn want(&self, runtime: &Handle, port: Port, address: &str) {
        let (mut probes, wanted_at) = (lock(&self.0), Instant::now());
        if let Some(probe) = probes.get_mut(address) {
            (probe.port, probe.wanted_at) = (port, wanted_at);
        } else if probes.len() < PROBED_ADDRESSES {
            probes.insert(
                address.to_owned(),
                Probe {
                    port,
                    wanted_at,
                    is_reached: None,
                },
            );
            runtime.spawn(self.clone().keep_probing(address.to_owned()));
        }
    }

    /// The site's addresses that take no connection from here.
    pub(super) fn missed(&self) -> Vec<String> {
        let probes = lock(&self.0);
        let reaches = |port| {
            probes
                .values()
                .any(|it| it.port == port && it.is_reached == Some(true))
        };
        let counts = |port| match port {
            Port::Unit => true,
            // Behind a proxy or a tunnel, the managers' own addresses say nothing.
            Port::Manager => reaches(Port::Manager) || !reaches(Port::Alias),
            Port::Alias => false,
        };
        let missed = probes
            .iter()
            .filter(|(_, it)| it.is_reached == Some(false) && counts(it.port));
        missed.map(|(address, _)| address.clone()).collect()
    }

    async fn keep_probing(self, address: String) {
        let mut failing_since = None;
        loop {
            let began = Instant::now();
            let connected = timeout(MISSED_AFTER, outlive_identity::connect_tcp(&address)).await;
            let is_reached = connected.is_ok_and(|stream| stream.is_ok());
            failing_since = failing_since.or(Some(began)).filter(|_| !is_reached);
            match self.note(&address, failing_since) {
                Some(pause) => sleep(pause).await,
                None => return,
            }
        }
    }

    /// Returns the pause before the next attempt, if the address is still wanted.
    fn note(&self, address: &str, failing_since: Option<Instant>) -> Option<Duration> {
        let mut probes = lock(&self.0);
        let probe = probes.get_mut(address)?;
        if probe.wanted_at.elapsed() >= FORGET_AFTER {
            probes.remove(address);
            return None;
        }
        let is_brief = |since: Instant| probe.is_reached == Some(true) && since.elapsed() < MISSED_AFTER;
        probe.is_reached = Some(failing_since.is_none_or(is_brief));
        // An alias may be a host that has left the site long ago.
        let is_urgent = failing_since.is_some() && probe.port != Port::Alias;
        Some(if is_urgent { AGAIN_AFTER } else { PAUSE })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[test]
    fn a_closed_port_is_missed_unless_only_an_alias_leads_to_the_managers() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(async {
            let ports = [Port::Unit, Port::Manager, Port::Manager, Port::Alias];
            let sockets = ports.map(|_| TcpSocket::new_v4().unwrap());
            let addresses = [0, 1, 2, 3].map(|at: u8| {
                let socket = &sockets[usize::from(at)];
                socket.bind(([127, 0, 0, at + 1], 0).into()).unwrap();
                socket.local_addr().unwrap().to_string()
            });
            let probes = Probes::default();
            let until_missed = async |wanted: &[String]| {
                let began = Instant::now();
                while probes.missed() != wanted {
                    assert!(began.elapsed() < Duration::from_secs(60), "{wanted:?}");
                    for (port, address) in ports.iter().zip(&addresses) {
                        probes.want(&Handle::current(), *port, address);
                    }
                    sleep(AGAIN_AFTER).await;
                }
            };
            let [unit, _standby, active, alias] = sockets;
            until_missed(&addresses[..3]).await;
            let _alias = alias.listen(128).unwrap();
            until_missed(&addresses[..1]).await;
            let [unit, _active] = [unit, active].map(|it| it.listen(128).unwrap());
            until_missed(&addresses[1..2]).await;
            drop(unit);
            until_missed(&addresses[..2]).await;
        });
    }
}
