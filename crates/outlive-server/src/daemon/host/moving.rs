//! A host that has new addresses, or whose site has.
//!
//! The site knows a host by the id of its unit. The host writes its new addresses into its own copy
//! of the list, from which they spread with each exchange.

use std::future::pending;
use std::time::UNIX_EPOCH;

use futures_util::future::join_all;
use outlive_proto::v1::{Host, HostList};
use tokio::time::sleep;

use super::addresses::Addresses;
use super::asking::ask_hosts;
use super::membership::Membership;
use crate::SiteError;
use crate::election::joined_host::PAUSE;

impl Membership {
    /// Puts this host's addresses into the list. Its unit listens there.
    pub(super) async fn announce_move(&self, addresses: &Addresses) -> Result<(), SiteError> {
        let known = &self.host.links.known;
        let mut others = known.list();
        let before = others.host(&self.host.unit).ok_or(SiteError::Unknown)?.clone();
        others.hosts.retain(|host| host.unit != self.host.own.unit);
        let mut answers = ask_hosts(&self.host.links, &others).await;
        // The old name may still lead to this process.
        answers.retain(|answer| !addresses.is_own_unit(&answer.address));
        if answers.is_empty() && self.peers.is_empty() {
            tracing::warn!(
                "no other host answers: if they have moved too, one side needs the other as a peer"
            );
        }
        for answer in answers {
            if answer.unit == self.host.unit {
                return Err(SiteError::Elsewhere(answer.address));
            }
            known.offer(answer.list);
        }
        let list = known.list();
        // The clock orders this move after those that an old trust folder has forgotten.
        let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let later = list.hosts.iter().map(|host| host.moved.saturating_add(1));
        let own = Host {
            id: self.host.unit.to_vec(),
            moved: later.fold(now_s, u64::max),
            ..self.host.own.clone()
        };
        tracing::info!(from = before.unit, to = own.unit, "this host has moved");
        known.offer(HostList {
            hosts: vec![own],
            ..list
        });
        Ok(())
    }

    /// Exchanges lists with each peer, until it has answered or is listed.
    pub(super) async fn find_peers(&self) -> ! {
        join_all(self.peers.iter().map(|addresses| self.find_peer(addresses))).await;
        pending().await
    }

    async fn find_peer(&self, addresses: &[String]) {
        let is_listed = |host: &Host| addresses.contains(&host.unit) || addresses.contains(&host.manager);
        let mut is_logged = false;
        while !self.host.links.known.list().hosts.iter().any(is_listed) {
            for peer in addresses {
                let Err(error) = self.host.links.exchange(peer).await else {
                    return;
                };
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(peer, reason = error.message, "waiting for a peer");
                }
            }
            sleep(PAUSE).await;
        }
    }
}
