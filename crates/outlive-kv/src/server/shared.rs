//! The state that all connections of a server share.

use std::sync::Arc;
use std::time::Instant;

use outlive_pair::{Member, Role, RoleView};
use tokio::sync::watch;

use super::clients::Clients;
use super::moves::PATIENCE;
use super::others::Others;
use super::password::Password;
use super::pulse::Pulse;
use super::role::without_itself;
use super::tls::Tls;
use crate::channels::Channels;
use crate::stats::{Counter, Stats};
use crate::step::Local;
use crate::watches::Watches;

pub(super) struct Shared {
    pub(super) member: Member,
    /// The pair's name. Sentinel-aware clients use it to ask for the primary.
    pub(super) pair: String,
    /// The address under which clients know this member.
    pub(super) advertise: String,
    pub(super) clients: Clients,
    pub(super) max_clients: usize,
    pub(super) password: Option<Password>,
    pub(super) tls: Option<Tls>,
    pub(super) watches: Watches,
    pub(super) local: Local,
    /// The subscriptions to the sentinel's events. Those to data are in `local`.
    pub(super) events: Channels,
    /// Changes when clients have to look for the primary again.
    pub(super) dismissals: watch::Sender<()>,
    pub(super) others: Others,
    pub(super) pulse: Pulse,
    /// Longest request that the pair takes.
    pub(super) max_request_bytes: usize,
    /// Reads that the pair has not counted, because a series is one request to it.
    pub(super) further_reads: Counter,
    pub(super) stats: Arc<Stats>,
    pub(super) started: Instant,
    /// The port for data commands.
    pub(super) port: u16,
}

impl Shared {
    /// This member's role. It names itself as primary only if it is.
    pub(super) fn role(&self) -> RoleView {
        without_itself(self.member.role(), &self.advertise)
    }

    /// Waits until a client that has been refused since this time should connect anew, because its
    /// balancer or name may lead to the primary by now. The delay lets a pipeline or a transaction
    /// get all its replies, and keeps a client from reconnecting in a tight loop.
    pub(super) async fn await_turning_away(&self, refused_since: Option<Instant>) {
        let Some(since) = refused_since else {
            return std::future::pending().await;
        };
        tokio::time::sleep_until((since + PATIENCE).into()).await;
        let mut changes = self.member.changes();
        // An error means that the member has ended.
        let _ = changes.wait_for(|view| view.role == Role::Backup).await;
    }

    /// Waits until it is known which member is primary, but not for long.
    pub(super) async fn await_primary(&self) {
        let mut changes = self.member.changes();
        let known = changes.wait_for(|view| without_itself(view.clone(), &self.advertise).primary.is_some());
        // Without an answer, clients have to find the primary by themselves.
        let _ = tokio::time::timeout(PATIENCE, known).await;
    }
}
