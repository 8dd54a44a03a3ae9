//! The election: the manager at work holds one key, the seat, under a lease.
//!
//! Each write compares the seat's revision and raises it. So a write takes effect only if this
//! manager still has the seat, and only before every later write. A lease does not stop a manager's
//! calls to units: they refuse it when its successor has attached.

use std::sync::{Mutex, PoisonError};

use etcdrs::client::{TransactionCheck, TransactionCheckOp, TransactionOp};
use etcdrs::{Client, KeepAliveError, LeaseId, Revision};
use tokio_stream::StreamExt;

use super::cluster::{Cluster, EtcdError};
use super::keys::{self, Edit};
use crate::limits;

/// One manager's claim to the seat.
pub(super) struct Seat {
    pub(super) cluster: Cluster,
    /// The seat's value while this manager has it.
    holder: Vec<u8>,
    lease: Mutex<Option<LeaseId>>,
}

/// Allows the next write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    lease: LeaseId,
    revision: Revision,
}

impl Seat {
    pub(super) fn new(cluster: Cluster, name: &str) -> Self {
        Self {
            cluster,
            holder: keys::holder(name),
            lease: Mutex::default(),
        }
    }

    /// Takes the seat if it is vacant, or this manager's already. No earlier write that is still on
    /// its way takes effect afterwards.
    pub(super) async fn claim(&self) -> Result<Turn, EtcdError> {
        let check = match self.held_at().await? {
            None => TransactionCheck::not_present(self.cluster.key(keys::SEAT)),
            Some(revision) => self.is_at(revision),
        };
        let grant = |client: Client| client.grant_lease().ttl(limits::ETCD_LEASE).into_future();
        let lease = self.cluster.call(limits::ETCD_CALL, grant).await?.lease_id;
        *self.lease() = Some(lease);
        self.commit(check, lease, &[]).await
    }

    /// Makes all edits or none.
    pub(super) async fn write(&self, turn: Turn, edits: &[Edit]) -> Result<Turn, EtcdError> {
        self.commit(self.is_at(turn.revision), turn.lease, edits).await
    }

    /// Extends the lease. Returns whether this manager has the seat; if not, it is vacant.
    pub(super) async fn renew(&self) -> Result<bool, EtcdError> {
        let lease = *self.lease();
        if let Some(lease) = lease {
            let renew = |client: Client| async move {
                let mut keeper = client.lease_keeper();
                keeper.keep_alive(lease);
                keeper.try_next().await.map(drop) as Result<(), KeepAliveError>
            };
            self.cluster.call(limits::ETCD_CALL, renew).await?;
        }
        Ok(self.held_at().await?.is_some())
    }

    /// Gives the seat up. If etcd does not hear of it, the lease runs out.
    pub(super) async fn resign(&self) {
        let lease = self.lease().take();
        if let Some(lease) = lease {
            let revoke = |client: Client| client.revoke_lease(lease).into_future();
            let revoked = self.cluster.call(limits::ETCD_CALL, revoke);
            drop(tokio::time::timeout(limits::ETCD_CALL, revoked).await);
        }
    }

    /// The seat's revision if this manager has it, `None` if it is vacant.
    async fn held_at(&self) -> Result<Option<Revision>, EtcdError> {
        match self.cluster.get(keys::SEAT).await? {
            Some(seat) if *seat.value() != self.holder => {
                Err(EtcdError::Taken(keys::name_of_holder(seat.value())))
            }
            seat => Ok(seat.map(|seat| seat.metadata().modified_revision)),
        }
    }

    fn is_at(&self, revision: Revision) -> TransactionCheck {
        TransactionCheck::modified_revision(self.cluster.key(keys::SEAT), TransactionCheckOp::Equal, revision)
    }

    async fn commit(
        &self,
        check: TransactionCheck,
        lease: LeaseId,
        edits: &[Edit],
    ) -> Result<Turn, EtcdError> {
        let commit = |client: Client| {
            let operation = |(key, value): &Edit| -> TransactionOp {
                match value {
                    Some(value) => client.put(self.cluster.key(key)).value(&value[..]).into(),
                    None => client.delete(self.cluster.key(key)).into(),
                }
            };
            let seat = client.put(self.cluster.key(keys::SEAT)).value(&self.holder[..]);
            let transaction = client.transaction().when([check.clone()]);
            let transaction = transaction.and_then_do(seat.lease(lease));
            transaction.and_then(edits.iter().map(operation)).commit()
        };
        let answer = self.cluster.call(limits::ETCD_CALL, commit).await?;
        if !answer.succeeded() {
            // Tells another manager's claim from a lease that has run out.
            self.held_at().await?;
            return Err(EtcdError::Away("this manager's lease was interrupted".to_owned()));
        }
        let revision = answer.revision();
        Ok(Turn { lease, revision })
    }

    fn lease(&self) -> std::sync::MutexGuard<'_, Option<LeaseId>> {
        self.lease.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
