//! Hosts: units that run with a manager, and the list of them that standby managers go by.
//!
//! The catalogs decide who belongs to the site. A standby cannot read them, so the active manager
//! hands out a copy, and the hosts pass it on. An outdated copy can delay a takeover or cause a
//! needless one, but a manager serves only with the units that the catalogs name.

use std::sync::Arc;
use std::time::Duration;

use outlive_layout::UnitId;
use outlive_layout::catalog::{Directory, Record, UnitEntry};
use outlive_proto::ControlError;
use outlive_proto::v1::{AddHostRequest, ErrorCode, Host, HostList};

use super::Membership;
use crate::error::{invalid, missed_changes};
use crate::site::majority::are_most;
use crate::{HostLinks, UnitNetwork, label};

/// Interval between two looks at the catalogs' list.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Membership {
    /// # Errors
    /// `INVALID` unless hosts can join this site.
    pub(super) fn host_network(&self) -> Result<HostLinks, ControlError> {
        let hosts = self.network.as_ref().and_then(UnitNetwork::links);
        hosts.ok_or_else(|| {
            invalid("hosts can join only a server that was started with `outlive serve --site`")
        })
    }

    /// Adds a host, unless it belongs to the site. One with a new medium takes the place of the
    /// earlier host at its address.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`; `WRONG_ADDRESS` if the address leads to another unit.
    pub(crate) async fn add_host(
        self: &Arc<Self>,
        request: AddHostRequest,
    ) -> Result<HostList, ControlError> {
        let host = request.host.filter(|host| !host.manager.is_empty());
        let host = host.ok_or_else(|| invalid("a host needs a manager"))?;
        self.enter_host(entry_of(UnitId::default(), &host), &request.unit)
            .await
    }

    /// Adds a host or a witness, if the `unit` with this id answers at its address.
    pub(super) async fn enter_host(
        self: &Arc<Self>,
        entry: UnitEntry,
        unit: &[u8],
    ) -> Result<HostList, ControlError> {
        let (network, host) = (self.host_network()?, host_of(entry.clone()));
        let address = &host.unit;
        label::check("a host's address", address)?;
        // Before attaching, which would supersede this manager at one of its own units.
        let answering = network.exchange(address).await.map_err(|error| ControlError {
            message: format!("the site's manager cannot reach this host at {address}: {error}"),
            ..error
        })?;
        if answering != unit {
            return Err(ControlError::new(
                ErrorCode::WrongAddress,
                format!("for the site's manager, {address} leads to another host than this one"),
            ));
        }
        if let Some(known) = network.other_address(address, &answering).await {
            return Err(ControlError::new(
                ErrorCode::WrongAddress,
                format!(
                    "the site reaches this host's unit at {known}, and would take it for another host at {address}"
                ),
            ));
        }
        self.add_entry(entry).await?;
        self.announce_hosts(None).await;
        let listed = self.units.directory().unwrap_or_default().units;
        let list = network.known.list();
        if listed.iter().any(|unit| unit.unit[..] == answering) && list.has_host_at(&host) {
            return Ok(list);
        }
        let message = format!("this host has not yet taken the place of the earlier one at {address}");
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }

    /// Writes the site's first list, on the only unit that is attached.
    pub(crate) async fn found_site(self: &Arc<Self>, hosts: &[(UnitId, Host)]) -> Result<(), ControlError> {
        let directory = Directory {
            revision: self.host_network()?.known.list().revision + 1,
            units: hosts.iter().map(|(id, host)| entry_of(*id, host)).collect(),
        };
        let _locked = self.directory_lock.lock().await;
        let unit = self.units.first();
        let attachment = unit.presence().await?;
        unit.commit(&attachment, Record::DirectorySet { directory })
            .await?;
        self.follow_directory();
        Ok(())
    }

    /// Records the addresses of the host whose unit is `id`.
    pub(crate) async fn describe_host(&self, id: UnitId, host: &Host) -> Result<(), ControlError> {
        let listed = self.units.directory().unwrap_or_default().units;
        let is_recorded = listed
            .into_iter()
            .any(|it| it.unit == id && host_of(it).is_at(host));
        let Some(unit) = self.units.unit(id).filter(|_| !is_recorded) else {
            return Ok(());
        };
        self.units.ready().await?;
        let _locked = self.directory_lock.lock().await;
        let entry = UnitEntry {
            address: host.unit.clone(),
            manager: host.manager.clone(),
            ..unit.entry()
        };
        let changed = self.change_directory(Vec::new(), |units| {
            let known = units.iter_mut().filter(|known| known.unit == id);
            known.for_each(|known| known.clone_from(&entry));
        });
        changed.await?;
        unit.set_entry(entry);
        Ok(())
    }

    /// Tells the hosts about a change before it is reported as done: after that, an operator may
    /// rely on the new majority. `removed` learns that it is to end.
    pub(super) async fn announce_hosts(&self, removed: Option<UnitEntry>) {
        if let Ok(network) = self.host_network() {
            network.known.offer(self.agreed_hosts().unwrap_or_default());
            network.exchange_with_all(removed.map(host_of)).await;
        }
    }

    /// Keeps the list of this process up to date.
    pub(crate) async fn keep_hosts(&self) -> ! {
        loop {
            if let Err(error) = self.record_moves().await {
                tracing::debug!(%error, "the new addresses of a host are not recorded yet");
            }
            if let (Ok(network), Some(agreed)) = (self.host_network(), self.agreed_hosts()) {
                let heard = network.known.list();
                let agreed = agreed.with_moves_of(&heard);
                let differs = heard.units() != agreed.units() || heard.managers() != agreed.managers();
                // A list of a later epoch ends this host, and is never overtaken.
                let is_ahead =
                    heard.epoch() == agreed.epoch() && heard.revision >= agreed.revision && differs;
                if is_ahead && let Err(error) = self.overtake(heard.revision).await {
                    tracing::debug!(%error, "the hosts' list is newer than the catalogs'");
                }
                network.known.offer(agreed);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// `units`, each at the addresses that its host has announced last.
    pub(super) fn located(&self, units: Vec<UnitEntry>) -> Vec<UnitEntry> {
        let Ok(network) = self.host_network() else {
            return units;
        };
        let hosts = units.iter().cloned().map(host_of).collect();
        let moved = HostList { revision: 0, hosts }.with_moves_of(&network.known.list());
        let locate = |(entry, host): (UnitEntry, Host)| UnitEntry {
            address: host.unit,
            manager: host.manager,
            ..entry
        };
        units.into_iter().zip(moved.hosts).map(locate).collect()
    }

    /// Whether any host has announced new addresses.
    pub(super) fn has_moves(&self) -> bool {
        let list = self.host_network().map(|network| network.known.list());
        list.is_ok_and(|list| list.hosts.iter().any(|host| host.moved > 0))
    }

    /// Writes announced addresses into the catalogs, from which clients and tokens get them.
    async fn record_moves(&self) -> Result<(), ControlError> {
        let listed = self.units.directory().unwrap_or_default().units;
        if self.located(listed.clone()) == listed {
            return Ok(());
        }
        self.reconcile.notify_one();
        // Without the lock, which the manager needs to turn to the new addresses.
        self.units.ready().await?;
        let _locked = self.directory_lock.lock().await;
        self.change_directory(Vec::new(), |units| *units = self.located(units.clone()))
            .await
    }

    /// Makes the catalogs' list count again after all media were restored from copies. While a unit
    /// is absent, it may hold the list that the hosts have heard of.
    async fn overtake(&self, heard: u64) -> Result<(), ControlError> {
        let _locked = self.directory_lock.lock().await;
        if self.units.all().iter().any(|unit| unit.present().is_none()) {
            return Err(missed_changes());
        }
        self.restate_directory(heard).await
    }

    /// The newest list, once enough of its units have it that no manager can overlook it.
    fn agreed_hosts(&self) -> Option<HostList> {
        let directory = self.units.directory()?;
        let has_it = |entry: &UnitEntry| {
            let unit = self
                .units
                .unit(entry.unit)
                .filter(|unit| unit.present().is_some());
            unit.is_some_and(|unit| unit.catalog.directory().as_ref() == Some(&directory))
        };
        let is_agreed = are_most(&directory.units, has_it) && directory.managers().next().is_some();
        is_agreed.then(|| HostList {
            revision: directory.revision,
            hosts: directory.units.into_iter().map(host_of).collect(),
        })
    }
}

fn host_of(entry: UnitEntry) -> Host {
    Host {
        unit: entry.address,
        manager: entry.manager,
        id: entry.unit.to_vec(),
        moved: 0,
    }
}

fn entry_of(unit: UnitId, host: &Host) -> UnitEntry {
    UnitEntry {
        unit,
        address: host.unit.clone(),
        manager: host.manager.clone(),
        ..UnitEntry::default()
    }
}
