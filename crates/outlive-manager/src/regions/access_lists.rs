//! A region's access lists: granting and taking away rights.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_fabric::RegionId;
use outlive_identity::{Caller, Name};
use outlive_layout::catalog::{AccessList, AccessRight, CatalogError, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::{self, ChangeAccessRequest, ErrorCode, Region};

use crate::access::call::Call;
use crate::access::call_audit;
use crate::access::rights::MayStay;
use crate::site::majority::on_majority;
use crate::site::parts::Part;
use crate::state::ManagerState;
use crate::unit::managed_unit::Attachment;

impl ManagerState {
    /// Adds an identity to one of a region's access lists, or removes it. When this returns, a
    /// removed right can no longer be used: the connections that relied on it were stopped and have
    /// confirmed it, and the tickets are void.
    ///
    /// # Errors
    /// `INVALID`; `LIMIT` when the lists are full; `FENCE_UNCONFIRMED` when the change is made but
    /// a connection did not confirm that it stopped: call again.
    pub(crate) async fn change_access(
        self: &Arc<Self>,
        caller: &Caller,
        request: &ChangeAccessRequest,
    ) -> Result<Region, ControlError> {
        let right = right(request.right())?;
        let identity = subject(&request.identity)?;
        let (_lock, mut region) = self.lock_and_refresh(caller, &request.want()).await?;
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
            let (shared, identity) = (Arc::clone(self), identity.clone());
            // A task, so that a unit that is slow to answer does it, too.
            let confining = tokio::spawn(async move {
                let (attachment, region) = (&part.attachment, part.record.id);
                shared.confine(attachment, identity.as_str(), region).await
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
        self.tell_if_lost(region.id);
        let entry = call_audit::done(Act::ChangeAccess, caller)
            .region(&region.name)
            .about(identity.as_str())
            .right(changed(right, request.allow))
            .count(u64::from(stopped));
        self.options.audit.record(&entry);
        let known = self.refreshed(region)?;
        let mut region = self.region_of(&known);
        // The owner may have just been stopped, and the unit's event about it may still be on its
        // way.
        region.owner_alive &= self.units.may_stay(known.owner_identity(), Some(known.id)) == MayStay::All;
        Ok(region)
    }

    /// Stops an identity's connections to a region, or to the catalog, that its rights do not
    /// allow, and voids such tickets. Returns how many connections were stopped, after each has
    /// confirmed it.
    pub(crate) async fn confine(
        &self,
        attachment: &Attachment,
        identity: &str,
        region: RegionId,
    ) -> Result<u32, ControlError> {
        let listed = (region != attachment.catalog_region).then_some(region);
        let keep_readers = match self.units.may_stay(identity, listed) {
            MayStay::All => return Ok(0),
            MayStay::Readers => true,
            MayStay::Nobody => false,
        };
        let revoked = attachment.unit.revoke(Some(region), identity, keep_readers).await;
        attachment.checked(revoked)
    }
}

/// The error for a change that was made, but that could not stop everything that it forbids.
pub(crate) fn made(error: ControlError) -> ControlError {
    if error.code != ErrorCode::FenceUnconfirmed {
        return error;
    }
    let message = format!("the change is made, but {}: ask for it again", error.message);
    ControlError { message, ..error }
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

/// Checks the name of an identity that may be given rights.
///
/// # Errors
/// `INVALID` for an invalid name, and for the names of Outlive's own processes.
pub(crate) fn subject(name: &str) -> Result<Name, ControlError> {
    let invalid = |message: String| ControlError::new(ErrorCode::Invalid, message);
    let name: Name = name
        .parse()
        .map_err(|error: outlive_identity::NameError| invalid(error.to_string()))?;
    if name.is_system() {
        let message =
            format!("{name} is one of Outlive's own processes: those have no roles and no rights to regions");
        return Err(invalid(message));
    }
    Ok(name)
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
