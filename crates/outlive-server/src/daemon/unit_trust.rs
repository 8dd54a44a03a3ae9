//! How a manager reaches units in other processes: over mutual TLS, with its trust folder.

use std::sync::Arc;

use outlive_identity::{ClientTls, Folder, Name, Party};
use outlive_manager::{EtcdOptions, HostLinks, HostNetwork, Manager, UnitNetwork, try_unit, unit_at};
use outlive_proto::{Epoch, KnownHosts, with_causes};

use super::unit_folders;
use crate::election::{Obstacle, WaitLog};
use crate::node::ControlOptions;

/// How a manager and the units in other processes authenticate each other.
#[derive(Clone)]
pub(super) struct UnitTrust {
    /// The manager's trust folder.
    folder: Folder,
    /// The identity that the certificates of the units must have.
    name: Name,
    /// `None` unless hosts can join the site.
    hosts: Option<HostLinks>,
    /// As at the start: a host that hears of a later epoch does not belong to it.
    epoch: Epoch,
}

impl UnitTrust {
    pub(super) fn new(folder: &Folder, name: Name) -> Self {
        Self {
            folder: folder.clone(),
            name,
            hosts: None,
            epoch: Epoch::FIRST,
        }
    }

    /// For a manager of hosts, which make their own keys.
    pub(super) fn of_hosts(folder: &Folder, hosts: HostLinks, epoch: Epoch) -> Self {
        Self {
            epoch,
            hosts: Some(hosts),
            ..Self::new(folder, Party::Unit.name())
        }
    }

    /// How the host with this trust folder reaches the others.
    pub(super) fn host_links(folder: &Folder, known: KnownHosts) -> HostLinks {
        let tls = Self::new(folder, Party::Unit.name()).tls();
        HostNetwork { known, tls }.links()
    }

    /// How the manager of the unit at `first` reaches others. `first` is empty for a unit in the
    /// manager's own process.
    pub(super) fn network(&self, first: &str) -> UnitNetwork {
        let trust = self.clone();
        let connect = move |address: &str| {
            trust.prepare(address);
            unit_at(trust.tls(), address)
        };
        let mut network = UnitNetwork::new(first, Arc::new(connect));
        network.host_links.clone_from(&self.hosts);
        network.proof = self.epoch.proof();
        network
    }

    /// Creates the missing trust folders of several units. Returns a log that names them. A single
    /// unit has no folder of its own.
    pub(super) fn prepare_all(&self, addresses: &[String]) -> WaitLog {
        if addresses.len() <= 1 || self.hosts.is_some() {
            return WaitLog::default();
        }
        addresses.iter().for_each(|address| self.prepare(address));
        let trust = self.folder.path().to_owned();
        WaitLog::with_folders(move |address| trust.join(unit_folders::folder_of(address)))
    }

    /// Creates what the manager and the unit need to trust each other, if that is missing. Without
    /// it the connection fails, and says why.
    fn prepare(&self, address: &str) {
        if let Err(error) = unit_folders::prepare(&self.folder, address) {
            let reason = with_causes(&error);
            tracing::error!(unit = address, reason, "cannot make the unit's certificate");
        }
    }

    /// Makes one attempt to attach. `succeeds` and `etcd` are as for [`UnitNetwork`].
    pub(super) async fn attach_to(
        &self,
        address: &str,
        succeeds: Option<u64>,
        etcd: Option<EtcdOptions>,
        options: &ControlOptions,
    ) -> Result<Manager, Obstacle> {
        try_unit(self.tls(), address)
            .await
            .map_err(Obstacle::of_connect)?;
        // No secret is needed: the manager's certificate proves its identity.
        let options = options.manager(unit_at(self.tls(), address), self.epoch.proof());
        let mut network = self.network(address);
        (network.succeeds, network.etcd) = (succeeds, etcd);
        let attached = Manager::attach_in(options, network).await;
        attached.map_err(|error| Obstacle::of_attach(address, error))
    }

    pub(super) fn tls(&self) -> ClientTls {
        self.folder
            .client_tls(Party::Manager)
            .expecting(self.name.clone())
    }
}
