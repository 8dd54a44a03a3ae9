//! A region's access lists: granting and taking away rights.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_layout::catalog::{AccessList, AccessRight, CatalogError, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::{self, ChangeAccessRequest, ErrorCode, Region};

use super::Regions;
use crate::access::call::Call;
use crate::access::call_audit;
use crate::access::rights::MayStay;
use crate::error::made;
use crate::names::subject;
use crate::ownership::locking::lock_and_refresh;
use crate::site::majority::on_majority;
use crate::site::parts::Part;

impl Regions {
    /// Adds an identity to one of a region's access lists, or removes it. When this returns, a
    /// removed right can no longer be used: the connections that relied on it were stopped and have
    /// confirmed it, and the tickets are void.
    ///
    /// # Errors
    /// `INVALID`; `LIMIT` when the lists are full; `FENCE_UNCONFIRMED` when the change is made but
    /// a connection did not confirm that it stopped: call again.
    pub(crate) async fn change_access(
        &self,
        caller: &Caller,
        request: &ChangeAccessRequest,
    ) -> Result<Region, ControlError> {
        let right = right(request.right())?;
        let identity = subject(&request.identity)?;
        let (_lock, mut region) = lock_and_refresh(&self.units, caller, &request.want()).await?;
        let parts = region.parts.clone();
        if region.access.names(identity.as_str(), right) != request.allow {
            let change = Record::AccessChanged {
                region: region.region,
                identity: identity.to_string(),
                right,
                allowed: request.allow,
            };
            let change = region.with_revision(change);
            let change = |part: Arc<Part>| {
                let change = change.clone();
                async move { part.commit_revision(change).await }
            };
            region.on_majority(change).await?;
            self.units.changed(&region.name);
        }
        // Also when the lists did not change: the previous call may have been interrupted before
        // this step.
        let confine = |part: Arc<Part>| {
            let (units, identity) = (Arc::clone(&self.units), identity.clone());
            // A task, so that a unit that is slow to answer does it, too.
            let confining = tokio::spawn(async move {
                let (attachment, region) = (&part.attachment, part.record.id);
                units.confine(attachment, identity.as_str(), region).await
            });
            async move {
                let broken_off = |_| ControlError::new(ErrorCode::UnitUnreachable, "it was broken off");
                confining.await.map_err(broken_off)?
            }
        };
        let confining = parts.into_iter().map(confine).collect();
        let confined = on_majority(region.majority(), confining).await;
        let stopped: u32 = confined.map_err(made)?.into_iter().flatten().sum();
        region
            .on_majority(|part| async move { part.renew_page().await })
            .await?;
        self.units.notify_if_owner_lost(region.id);
        let entry = call_audit::done(Act::ChangeAccess, caller)
            .region(&region.name)
            .about(identity.as_str())
            .right(changed(right, request.allow))
            .count(u64::from(stopped));
        self.units.audit.record(&entry);
        let known = self.units.refreshed(region)?;
        let mut region = self.inspector.region_of(&known);
        // The owner may have just been stopped, and the unit's event about it may still be on its
        // way.
        region.owner_alive &= self.units.may_stay(known.owner_identity(), Some(known.id)) == MayStay::All;
        Ok(region)
    }
}

/// The access lists of a new region.
///
/// # Errors
/// `INVALID` for an invalid name or one that is named twice; `LIMIT` for lists that are too long.
pub(crate) fn of(owners: Vec<String>, readers: Vec<String>) -> Result<AccessList, ControlError> {
    for identity in owners.iter().chain(&readers) {
        subject(identity)?;
    }
    AccessList::new(owners, readers).map_err(|error| {
        let code = match error {
            CatalogError::AccessFull => ErrorCode::Limit,
            _ => ErrorCode::Invalid,
        };
        ControlError::new(code, error.to_string())
    })
}

fn right(right: v1::AccessRight) -> Result<AccessRight, ControlError> {
    match right {
        v1::AccessRight::Reader => Ok(AccessRight::Reader),
        v1::AccessRight::Owner => Ok(AccessRight::Owner),
        v1::AccessRight::Unspecified => Err(ControlError::new(
            ErrorCode::Invalid,
            "the request names no right: owner or reader",
        )),
    }
}

/// The change, as the audit log writes it.
fn changed(right: AccessRight, allowed: bool) -> &'static str {
    match (right, allowed) {
        (AccessRight::Owner, true) => "+owner",
        (AccessRight::Owner, false) => "-owner",
        (AccessRight::Reader, true) => "+reader",
        (AccessRight::Reader, false) => "-reader",
    }
}
