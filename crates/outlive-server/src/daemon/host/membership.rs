//! A running host's membership: it has itself added, and follows the site's list of hosts.

use std::convert::Infallible;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive_identity::{Folder, Party};
use outlive_layout::UnitId;
use outlive_manager::HostNetwork;
use outlive_proto::v1::site_client::SiteClient;
use outlive_proto::v1::{AddHostRequest, Host, HostList};
use outlive_proto::with_causes;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::enrolment::NONCE;
use super::record::{Record, Stage};
use crate::daemon::tokens;
use crate::{ServerError, SiteError};

/// Pause between two exchanges of lists with the other hosts, and between attempts to save one.
pub(super) const PAUSE: Duration = Duration::from_secs(2);

/// This host, and what it knows of the others.
pub(super) struct Membership {
    pub(super) own: Host,
    pub(super) unit: UnitId,
    pub(super) network: HostNetwork,
    /// See [`Enrolment::peers`](super::enrolment::Enrolment::peers).
    pub(super) peers: Vec<Vec<String>>,
    pub(super) trust: Folder,
    pub(super) record: Mutex<Record>,
}

impl Membership {
    pub(super) fn stage(&self) -> Stage {
        self.record().stage
    }

    /// Checks that this host's name leads to its own unit, before a site depends on that name.
    pub(super) async fn check_name(&self) -> Result<(), SiteError> {
        let address = &self.own.unit;
        let why = match self.network.exchange(address).await {
            Ok(unit) if unit == self.unit => return Ok(()),
            Ok(_) => "another unit answers".to_owned(),
            Err(error) => error.message,
        };
        Err(SiteError::Address(format!(
            "{address} does not lead to this host: {why}"
        )))
    }

    /// Has the active manager add this host, whose unit listens.
    pub(super) async fn join(&self, retry_for: Duration) -> Result<(), ServerError> {
        let request = AddHostRequest {
            host: Some(self.own.clone()),
            unit: self.unit.to_vec(),
        };
        let add = async |mut site: SiteClient<Channel>| site.add_host(request.clone()).await;
        // The site may have changed since an earlier attempt.
        self.network.exchange_with_all(None).await;
        let (tls, managers) = (
            self.trust.client_tls(Party::Manager),
            self.network.known.list().managers(),
        );
        let list = tokens::call(&tls, &managers, retry_for, add).await?;
        self.network.known.offer(list);
        self.become_member()
    }

    pub(super) fn become_member(&self) -> Result<(), ServerError> {
        // Without it, a host that is removed later cannot return with the same token.
        let _ = std::fs::remove_file(self.trust.path().join(NONCE));
        self.record().stage = Stage::Member;
        self.save()
    }

    /// Whether the site has removed this host.
    pub(super) fn is_removed(&self) -> bool {
        self.list_with_own().is_none()
    }

    /// The site's hosts, as long as this is one of them.
    pub(super) fn list_with_own(&self) -> Option<HostList> {
        Some(self.network.known.list()).filter(|list| list.has_host_at(&self.own))
    }

    /// For a host that the list no longer names: fails unless an administrator has removed it.
    pub(super) fn check_removal(&self) -> Result<(), SiteError> {
        let list = self.network.known.list();
        match list.host(&self.unit) {
            _ if list.is_superseded() => Err(SiteError::Superseded(list.epoch())),
            Some(elsewhere) => Err(SiteError::Elsewhere(elsewhere.unit.clone())),
            None => Ok(()),
        }
    }

    /// Passes the list on, and saves each new one. A record that was deleted is written again.
    pub(super) async fn follow(&self) -> Infallible {
        let exchange = async {
            loop {
                self.network.exchange_with_all(None).await;
                sleep(PAUSE).await;
            }
        };
        let save = async {
            let mut has_failed = false;
            loop {
                let hosts = self.network.known.list().hosts;
                let saved = self.save();
                if let Err(error) = &saved
                    && !has_failed
                {
                    tracing::error!(reason = with_causes(error), "the site's hosts cannot be recorded");
                }
                has_failed = saved.is_err();
                let _ = timeout(PAUSE, self.network.known.changed(&hosts)).await;
            }
        };
        tokio::select! {
            never = exchange => never,
            never = self.find_peers() => never,
            never = save => never,
        }
    }

    /// Writes the record, with the newest list.
    pub(super) fn save(&self) -> Result<(), ServerError> {
        let mut record = self.record();
        let list = self.network.known.list();
        // The revision also rises with each change of an identity, which is not worth a write.
        if list.hosts != record.list().hosts {
            record.set_list(list);
            record.id = self.unit.to_vec();
        }
        record.save(&self.trust)
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        // Every change leaves the record valid, so a poisoned lock is harmless.
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
