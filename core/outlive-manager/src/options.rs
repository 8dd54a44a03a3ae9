//! Options of a manager.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use outlive_audit::Audit;
use outlive_fabric::tcp::{self, ConnectOptions};
use outlive_fabric::{Endpoint, FabricError, Ticket};
use outlive_identity::{Authority, ClientTls, Name, Serial};
use outlive_layout::catalog::UnitEntry;
use outlive_proto::{KnownHosts, UnitClient};

use crate::{HostLinks, limits};

/// Connects to a unit's data listener over the fabric: takes `(address, ticket, options)` and
/// returns an endpoint. Blocks for at most the provider's own time-out. The manager calls it from a
/// thread of its own, never from async code.
pub type CatalogConnector =
    Arc<dyn Fn(&str, &Ticket, &ConnectOptions) -> Result<Box<dyn Endpoint>, FabricError> + Send + Sync>;

/// Reaches the admin service of the unit at an address (`host:port`).
pub type UnitConnector = Arc<dyn Fn(&str) -> UnitClient + Send + Sync>;

/// How a manager reaches other units than its first one. They can then hold regions, too, and
/// mirrors of one region.
#[derive(Clone)]
#[non_exhaustive]
pub struct UnitNetwork {
    /// `host:port` of the first unit's admin service.
    pub first: String,
    /// Reaches the others.
    pub connect: UnitConnector,
    /// Proof that this manager may program them. Empty if its certificate proves that.
    pub proof: Vec<u8>,
    /// Generation of the manager whose place this one takes at the first unit. If another one has
    /// attached there since, this one fails. `None` to take over in any case.
    pub succeeds: Option<u64>,
    /// How long a unit with a mirror of a region may be unreachable before another one takes its
    /// place.
    pub mirror_away: Duration,
    /// The same for a unit that only votes.
    pub witness_away: Duration,
    /// `None` unless hosts can join the site.
    pub hosts: Option<HostNetwork>,
    /// Takes the place of `hosts`, with channels of any kind.
    pub host_links: Option<HostLinks>,
    /// Keeps the directory, and elects the manager. `None`: the units do both.
    #[cfg(feature = "etcd")]
    pub etcd: Option<crate::EtcdOptions>,
}

impl UnitNetwork {
    /// For units that know the manager by its certificate.
    #[must_use]
    pub fn new(first: impl Into<String>, connect: UnitConnector) -> Self {
        Self {
            first: first.into(),
            connect,
            proof: Vec::new(),
            succeeds: None,
            mirror_away: limits::MIRROR_AWAY,
            witness_away: limits::WITNESS_AWAY,
            hosts: None,
            host_links: None,
            #[cfg(feature = "etcd")]
            etcd: None,
        }
    }

    /// `None` unless hosts can join the site.
    pub(crate) fn links(&self) -> Option<HostLinks> {
        let over_tls = || self.hosts.as_ref().map(HostNetwork::links);
        self.host_links.clone().or_else(over_tls)
    }

    /// A host has made its own keys, so [`connect`](Self::connect) need not prepare any for it.
    pub(crate) fn client_of(&self, unit: &UnitEntry) -> UnitClient {
        match self.links().filter(|_| !unit.manager.is_empty()) {
            Some(hosts) => UnitClient::carried_by((hosts.connect)(&unit.address)),
            None => (self.connect)(&unit.address),
        }
    }
}

impl fmt::Debug for UnitNetwork {
    /// Never shows the proof.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnitNetwork")
            .field("first", &self.first)
            .finish_non_exhaustive()
    }
}

/// How a host and its manager reach the other hosts of a site.
#[derive(Clone, Debug)]
pub struct HostNetwork {
    /// What this process knows of them.
    pub known: KnownHosts,
    /// As for [`unit_at`](crate::unit_at).
    pub tls: ClientTls,
}

/// Options of a manager.
#[derive(Clone)]
pub struct ManagerOptions {
    /// The client of the unit's admin service. In `serve`, it calls the service directly
    /// (`Unit::admin_client`), otherwise over the network. A channel must reconnect by itself
    /// (tonic's do).
    pub unit: UnitClient,
    /// Proof that this manager may program the unit (development form: the unit's shared secret).
    pub proof: Vec<u8>,
    /// Name of this manager, for people: it appears in the unit's log.
    pub name: String,
    /// Makes the catalog's data connection.
    pub connect: CatalogConnector,
    /// Opens, reconnects and takeovers per second, all clients together.
    pub opens_per_second: u32,
    /// Opens in a burst after a quiet time.
    pub open_burst: u32,
    /// Opens, reconnects and takeovers per second of one identity.
    pub identity_opens_per_second: u32,
    /// Opens of one identity in a burst after a quiet time.
    pub identity_open_burst: u32,
    /// Identities that become administrators at an attachment if the catalog does not know them, so
    /// that the first administrator gets in. With a serial number, only that certificate is valid
    /// for the identity; without one, all are. An identity that was revoked or lost the role stays
    /// without it.
    pub administrators: Vec<(Name, Option<Serial>)>,
    /// Signs certificates for `IssueIdentity`. `None` if they come from an external authority.
    pub authority: Option<Arc<Authority>>,
    /// Where grants, refusals, fences and administrative acts are recorded.
    pub audit: Audit,
}

impl ManagerOptions {
    /// Options with the default connector (tcp).
    #[must_use]
    pub fn new(unit: UnitClient, proof: Vec<u8>) -> Self {
        Self {
            unit,
            proof,
            name: format!("manager of process {}", std::process::id()),
            connect: tcp_connector(),
            opens_per_second: limits::OPENS_PER_SECOND,
            open_burst: limits::OPEN_BURST,
            identity_opens_per_second: limits::IDENTITY_OPENS_PER_SECOND,
            identity_open_burst: limits::IDENTITY_OPEN_BURST,
            administrators: Vec::new(),
            authority: None,
            audit: Audit::off(),
        }
    }

    /// Makes `name` an administrator, with any certificate that a trusted authority signed for it.
    #[must_use]
    pub fn with_administrator(mut self, name: Name) -> Self {
        self.administrators.push((name, None));
        self
    }
}

impl fmt::Debug for ManagerOptions {
    /// Never shows the proof.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManagerOptions")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Connects to the catalog over the fabric's tcp provider.
#[must_use]
pub fn tcp_connector() -> CatalogConnector {
    Arc::new(|address, ticket, options| {
        let endpoint = tcp::connect(address, ticket, options)?;
        Ok(Box::new(endpoint) as Box<dyn Endpoint>)
    })
}
