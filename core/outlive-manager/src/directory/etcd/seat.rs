//! The election: the active manager holds one key, the seat, under a lease.
//!
//! Each write compares the seat's revision and raises it. So a write takes effect only if this
//! manager still has the seat, and only before every later write. A lease does not stop a manager's
//! calls to units: they refuse it when its successor has attached.

use std::sync::Mutex;

use etcdrs::client::{TransactionCheck, TransactionCheckOp, TransactionOp};
use etcdrs::{Client, LeaseId, Metadata, Revision};

use super::cluster::{Cluster, EtcdError};
use super::keys::{self, Edit};
use crate::limits;
use crate::locks::lock;

/// One manager's claim to the seat.
pub(super) struct Seat {
    pub(super) cluster: Cluster,
    /// The seat's value while this manager has it.
    holder: Vec<u8>,
    lease: Mutex<Lease>,
}

/// The lease under which this manager has the seat, or is taking it.
#[derive(Default)]
struct Lease {
    id: Option<LeaseId>,
    /// The manager was stopped, but one of its operations may still want to claim the seat.
    is_last: bool,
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
        // The seat keeps its lease. With a second one, resigning might revoke the wrong one.
        let (check, lease) = match self.held_at().await? {
            None => (TransactionCheck::not_present(self.cluster.key(keys::SEAT)), None),
            Some(seat) => (self.is_at(seat.modified_revision), seat.lease),
        };
        let grant = |client: Client| client.grant_lease().ttl(limits::ETCD_LEASE).into_future();
        let lease = match lease {
            Some(lease) => lease,
            None => self.cluster.call(limits::ETCD_CALL, grant).await?.lease_id,
        };
        match &mut *lock(&self.lease) {
            Lease { is_last: true, .. } => {
                return Err(EtcdError::Unreachable("this manager was stopped".to_owned()));
            }
            Lease { id, .. } => *id = Some(lease),
        }
        self.commit(check, lease, &[]).await
    }

    /// Makes all edits or none.
    pub(super) async fn write(&self, turn: Turn, edits: &[Edit]) -> Result<Turn, EtcdError> {
        self.commit(self.is_at(turn.revision), turn.lease, edits).await
    }

    /// Extends the lease. Returns whether this manager has the seat; if not, it is vacant.
    pub(super) async fn renew(&self) -> Result<bool, EtcdError> {
        self.extend().await?;
        Ok(self.held_at().await?.is_some())
    }

    /// Extends the lease again and again. The next write shows whether that has succeeded.
    pub(super) async fn keep_extending(&self) -> ! {
        loop {
            tokio::time::sleep(limits::ETCD_RENEWAL).await;
            drop(self.extend().await);
        }
    }

    async fn extend(&self) -> Result<(), EtcdError> {
        let lease = lock(&self.lease).id;
        match lease {
            Some(lease) => self.cluster.renew(lease).await,
            None => Ok(()),
        }
    }

    /// Gives the seat up. If etcd does not hear of it, the lease runs out.
    pub(super) async fn resign(&self) {
        let lease = lock(&self.lease).id.take();
        if let Some(lease) = lease {
            let revoke = |client: Client| client.revoke_lease(lease).into_future();
            let revoked = self.cluster.call(limits::ETCD_CALL, revoke);
            drop(tokio::time::timeout(limits::ETCD_CALL, revoked).await);
        }
    }

    /// Gives the seat up permanently.
    pub(super) async fn retire(&self) {
        lock(&self.lease).is_last = true;
        self.resign().await;
    }

    /// The seat's revision and lease if this manager has it, `None` if it is vacant.
    async fn held_at(&self) -> Result<Option<Metadata>, EtcdError> {
        match self.cluster.get(keys::SEAT).await? {
            Some(seat) if *seat.value() != self.holder => {
                Err(EtcdError::Taken(keys::name_of_holder(seat.value())))
            }
            seat => Ok(seat.map(|seat| *seat.metadata())),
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
            return Err(EtcdError::Unreachable(
                "this manager's lease was interrupted".to_owned(),
            ));
        }
        let revision = answer.revision();
        Ok(Turn { lease, revision })
    }
}

#[cfg(test)]
mod tests {
    use outlive_chaos::etcd::Etcd;

    use super::*;
    use crate::EtcdOptions;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_seat_keeps_its_lease_and_a_stopped_manager_does_not_take_it_again() {
        let Some(etcd) = Etcd::start_or_skip(1) else {
            return;
        };
        let seat = |name| Seat::new(Cluster::new(&EtcdOptions::new(etcd.endpoints())).unwrap(), name);
        let (old, new) = (seat("old"), seat("new"));
        let first = old.claim().await.unwrap();
        assert_eq!(old.claim().await.unwrap().lease, first.lease);
        assert_eq!(new.claim().await.unwrap_err(), EtcdError::Taken("old".to_owned()));
        old.retire().await;
        assert!(matches!(old.claim().await, Err(EtcdError::Unreachable(_))));
        new.claim().await.unwrap();
    }
}
