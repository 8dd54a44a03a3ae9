//! A running host's membership: it has itself added, and follows the site's list of hosts.

use std::sync::Mutex;
use std::time::Duration;

use outlive_identity::{Folder, Party};
use outlive_proto::v1::AddHostRequest;
use outlive_proto::v1::site_client::SiteClient;
use outlive_proto::with_causes;
use tonic::transport::Channel;

use super::enrolment::NONCE;
use super::record::{Record, Stage};
use super::recovery::former_hosts;
use crate::daemon::tokens;
use crate::election::JoinedHost;
use crate::locks::lock;
use crate::{ServerError, SiteError};

/// This host, and what it knows of the others.
pub(super) struct Membership {
    pub(super) host: JoinedHost,
    /// See [`Enrolment::peers`](super::enrolment::Enrolment::peers).
    pub(super) peers: Vec<Vec<String>>,
    pub(super) trust: Folder,
    pub(super) record: Mutex<Record>,
    /// Whether a site that begins here needs no second host for its first region.
    pub(super) founds_alone: bool,
}

impl Membership {
    pub(super) fn stage(&self) -> Stage {
        lock(&self.record).stage
    }

    pub(super) fn awaits_second_host(&self) -> bool {
        !self.founds_alone && self.stage() == Stage::Founding
    }

    /// Checks that this host's name leads to its own unit, before a site depends on that name.
    pub(super) async fn check_name(&self) -> Result<(), SiteError> {
        let address = &self.host.own.unit;
        let why = match self.host.links.exchange(address).await {
            Ok(unit) if unit == self.host.unit => return Ok(()),
            Ok(_) => "another unit answers".to_owned(),
            Err(error) => error.message,
        };
        Err(SiteError::Address(format!(
            "{address} does not lead to this host: {why}"
        )))
    }

    /// Has the active manager add this host, whose unit listens.
    pub(super) async fn join(&self, retry_for: Duration) -> Result<(), ServerError> {
        let tls = self.trust.client_tls(Party::Manager);
        let call = async |managers: Vec<String>, request: AddHostRequest| {
            let add = async |mut site: SiteClient<Channel>| site.add_host(request.clone()).await;
            tokens::call(&tls, &managers, retry_for, add).await
        };
        self.host.join(call).await?;
        self.become_member()
    }

    pub(super) fn become_member(&self) -> Result<(), ServerError> {
        // Without it, a host that is removed later cannot return with the same token.
        let _ = std::fs::remove_file(self.trust.path().join(NONCE));
        lock(&self.record).stage = Stage::Member;
        self.save()
    }

    /// Whether the site has removed this host.
    pub(super) fn is_removed(&self) -> bool {
        self.host.list_with_own().is_none()
    }

    /// For a host that the list no longer names: fails unless an administrator has removed it.
    pub(super) fn check_removal(&self) -> Result<(), SiteError> {
        let list = self.host.links.known.list();
        match list.host(&self.host.unit) {
            _ if list.is_superseded() => Err(SiteError::Superseded(list.epoch())),
            Some(elsewhere) => Err(SiteError::Elsewhere(elsewhere.unit.clone())),
            None => Ok(()),
        }
    }

    /// Passes the list on, and saves each new one. A record that was deleted is written again.
    pub(super) async fn follow(&self) -> ! {
        let given_up = lock(&self.record).given_up.clone();
        let mut has_failed = false;
        let save = || {
            let saved = self.save();
            if let Err(error) = &saved
                && !has_failed
            {
                tracing::error!(reason = with_causes(error), "the site's hosts cannot be recorded");
            }
            has_failed = saved.is_err();
        };
        tokio::select! {
            never = self.host.follow(save) => never,
            never = self.find_peers() => never,
            never = former_hosts::dismiss(&self.host, &given_up) => never,
        }
    }

    /// Writes the record, with the newest list.
    pub(super) fn save(&self) -> Result<(), ServerError> {
        let mut record = lock(&self.record);
        let list = self.host.links.known.list();
        if record.stage == Stage::Founding && list.hosts.len() > 1 {
            record.stage = Stage::Member;
        }
        // The revision also rises with each change of an identity, which is not worth a write.
        if list.hosts != record.list().hosts {
            record.set_list(list);
            record.id = self.host.unit.to_vec();
        }
        record.save(&self.trust)
    }
}
