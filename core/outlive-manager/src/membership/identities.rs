//! Identities: their roles, valid certificates and revocations.

use std::future::Future;
use std::sync::Arc;

use outlive_audit::{Act, Entry};
use outlive_identity::{Caller, DEFAULT_VALIDITY, INVITATION, Name, fixed_end};
use outlive_layout::catalog::{IdentityEntry, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::{
    self, AdmitIdentityRequest, ErrorCode, IssueIdentityRequest, IssueIdentityResponse,
    ListIdentitiesResponse, RevokeIdentityRequest, RevokeIdentityResponse,
};
use tokio::sync::MutexGuard;

use super::Membership;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::catalog::now_ms;
use crate::error::{invalid, made};
use crate::limits;
use crate::membership::identity_entry::{check_issue, is_active_administrator, issued_to, unknown};
use crate::names::subject;
use crate::site::majority::every;
use crate::unit::managed_unit::Attachment;

impl Membership {
    /// The caller's identity, as the catalog knows it.
    pub(crate) fn who_am_i(&self, caller: &Caller) -> v1::Identity {
        let known = self.units.identity(caller.name.as_str());
        to_proto(known.unwrap_or_else(|| unknown(&caller.name)))
    }

    /// Every identity that the catalog knows.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` while the manager has no catalog to read.
    pub(crate) async fn list_identities(&self) -> Result<ListIdentitiesResponse, ControlError> {
        self.units.attachment().await?;
        let mut identities = self.units.identities();
        identities.retain(|entry| !entry.name.starts_with(INVITATION));
        Ok(ListIdentitiesResponse {
            identities: identities.into_iter().map(to_proto).collect(),
        })
    }

    /// Gives an identity the administrator role or takes it away. Also lifts a revocation.
    ///
    /// # Errors
    /// `INVALID` for an invalid name, and when the last administrator would lose the role.
    pub(crate) async fn admit_identity(
        &self,
        caller: &Caller,
        request: &AdmitIdentityRequest,
    ) -> Result<v1::Identity, ControlError> {
        let name = subject(&request.name)?;
        self.units.ready().await?;
        let locked = self.identities_locked(caller).await?;
        let known = self.units.identity(name.as_str());
        if !request.administrator {
            self.check_not_last(&name)?;
            if known.as_ref().is_some_and(|known| known.administrator) {
                self.void_tokens().await?;
            }
        }
        let entry = IdentityEntry {
            administrator: request.administrator,
            revoked: false,
            ..known.clone().unwrap_or_else(|| unknown(&name))
        };
        self.set_identity(known.as_ref(), entry.clone()).await?;
        drop(locked);
        let confined = self
            .on_present_units(|attachment| {
                let name = name.as_str();
                async move {
                    let catalog = attachment.catalog_region;
                    self.units.confine(&attachment, name, catalog).await
                }
            })
            .await;
        let stopped = confined.map_err(made)?;
        let done = self.administrative(Act::AdmitIdentity, caller, &name);
        let right = if request.administrator {
            "+administrator"
        } else {
            "-administrator"
        };
        self.units
            .audit
            .record(&done.right(right).count(u64::from(stopped)));
        Ok(to_proto(entry))
    }

    /// Revokes an identity: it may do nothing from now on. Its connections are stopped before this
    /// returns.
    ///
    /// # Errors
    /// `INVALID` for an invalid name, and for the last administrator; `FENCE_UNCONFIRMED` when the
    /// identity is revoked but a connection did not confirm that it stopped: call again.
    pub(crate) async fn revoke_identity(
        &self,
        caller: &Caller,
        request: &RevokeIdentityRequest,
    ) -> Result<RevokeIdentityResponse, ControlError> {
        let name = subject(&request.name)?;
        self.units.ready().await?;
        let locked = self.identities_locked(caller).await?;
        let known = self.units.identity(name.as_str());
        self.check_not_last(&name)?;
        self.void_tokens().await?;
        let entry = IdentityEntry {
            administrator: false,
            revoked: true,
            ..known.clone().unwrap_or_else(|| unknown(&name))
        };
        self.set_identity(known.as_ref(), entry).await?;
        self.units.certificates.forget(name.as_str());
        drop(locked);
        // Also when the entry did not change: the previous call may have been interrupted before
        // this step.
        let revoked = self
            .on_present_units(|attachment| {
                let name = name.as_str();
                async move {
                    let revoked = attachment.unit.revoke(None, name, false).await;
                    attachment.checked(revoked)
                }
            })
            .await;
        let stopped = revoked.map_err(made)?;
        for region in self.units.listing(name.as_str()) {
            self.units.notify_if_owner_lost(region);
        }
        let done = self.administrative(Act::RevokeIdentity, caller, &name);
        self.units.audit.record(&done.count(u64::from(stopped)));
        Ok(RevokeIdentityResponse { stopped })
    }

    /// Signs a certificate and makes it valid. It is the only valid one of a name that is new or
    /// was revoked. With `renew`, the earlier certificates stay valid, too.
    ///
    /// # Errors
    /// `INVALID` if the manager has no authority's key, the identity exists (or does not, with
    /// `renew`), or the request cannot be signed; `LIMIT` when the catalog is full.
    pub(crate) async fn issue_identity(
        &self,
        caller: &Caller,
        request: &IssueIdentityRequest,
    ) -> Result<IssueIdentityResponse, ControlError> {
        let name = subject(&request.name)?;
        let Some(signer) = self.units.certificates.signer() else {
            return Err(invalid(format!(
                "this manager holds no authority's key: have your own authority sign a certificate for {name}, \
                 then: outlive access admit {name}"
            )));
        };
        let authority = &signer.authority;
        self.units.ready().await?;
        let locked = self.identities_locked(caller).await?;
        let known = self.units.identity(name.as_str());
        check_issue(known.as_ref(), &name, request.renew)?;
        let issued = match fixed_end::from_request(request.valid_s) {
            Some(lifetime) if !request.self_renewing => {
                authority.sign_request_with_end(&request.signing_request, &name, lifetime)
            }
            lifetime => authority.sign_request(
                &request.signing_request,
                &name,
                lifetime.unwrap_or(DEFAULT_VALIDITY),
            ),
        };
        let issued = issued.map_err(|error| invalid(error.to_string()))?;
        let entry = issued_to(known.as_ref(), &name, request.administrator, &issued);
        self.set_identity(known.as_ref(), entry.clone()).await?;
        self.units.certificates.forget(name.as_str());
        drop(locked);
        let done = self.administrative(Act::IssueIdentity, caller, &name);
        let done = if entry.administrator {
            done.right("administrator")
        } else {
            done
        };
        self.units.audit.record(&done);
        Ok(IssueIdentityResponse {
            identity: Some(to_proto(entry)),
            certificate: issued.certificate_pem,
            authority: signer.for_clients_pem.clone(),
        })
    }

    pub(super) async fn set_identity(
        &self,
        known: Option<&IdentityEntry>,
        entry: IdentityEntry,
    ) -> Result<(), ControlError> {
        if known == Some(&entry) {
            return Ok(());
        }
        let change = Record::IdentitySet { identity: entry };
        self.change_directory(vec![change], |_| {}).await
    }

    /// Stops connections at all units that can be reached, and adds up how many.
    async fn on_present_units<F>(&self, stop: impl Fn(Arc<Attachment>) -> F) -> Result<u32, ControlError>
    where
        F: Future<Output = Result<u32, ControlError>>,
    {
        let all = self.units.all();
        let stops = all.iter().filter_map(|unit| unit.attached()).map(stop);
        let stopped = every(stops.collect()).await;
        stopped.into_iter().sum()
    }

    /// Locks the identities against other changes. Then checks the caller's right again: the
    /// previous holder of the lock may have taken it away.
    async fn identities_locked(&self, caller: &Caller) -> Result<MutexGuard<'_, ()>, ControlError> {
        self.identities_locked_for(caller, &Want::Administer).await
    }

    /// As [`identities_locked`](Self::identities_locked), for any right.
    pub(super) async fn identities_locked_for(
        &self,
        caller: &Caller,
        want: &Want<'_>,
    ) -> Result<MutexGuard<'_, ()>, ControlError> {
        let locked = tokio::time::timeout(limits::REGION_WAIT, self.directory_lock.lock()).await;
        let locked = locked.map_err(|_elapsed| {
            let waited = limits::REGION_WAIT.as_secs();
            let message = format!("others have changed identities for {waited} s: try again");
            ControlError::new(ErrorCode::UnitUnreachable, message)
        })?;
        self.units.authorise(caller, want)?;
        Ok(locked)
    }

    /// Checks that an administrator remains without `name`.
    fn check_not_last(&self, name: &Name) -> Result<(), ControlError> {
        let now = now_ms();
        let (own, others): (Vec<_>, Vec<_>) = self
            .units
            .identities()
            .into_iter()
            .filter(|entry| is_active_administrator(entry, now))
            .partition(|entry| entry.name == name.as_str());
        if own.is_empty() || !others.is_empty() {
            return Ok(());
        }
        Err(invalid(format!(
            "{name} is the last administrator: make another one first: outlive access admit NAME --administrator"
        )))
    }

    fn administrative(&self, act: Act, caller: &Caller, about: &Name) -> Entry {
        call_audit::done(act, caller).about(about.as_str())
    }
}

pub(super) fn to_proto(entry: IdentityEntry) -> v1::Identity {
    v1::Identity {
        name: entry.name,
        administrator: entry.administrator,
        revoked: entry.revoked,
        serials: entry.serials,
        issued_unix_ms: entry.issued_ms,
        expires_unix_ms: entry.expires_ms,
    }
}
