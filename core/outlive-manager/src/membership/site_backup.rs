//! Gives a backup what a restored site needs to admit this site's clients, and takes that from the
//! backup of a lost site. See [`outlive_identity::Predecessors`].

use outlive_audit::Act;
use outlive_identity::{Caller, fixed_end};
use outlive_layout::catalog::IdentityEntry;
use outlive_proto::ControlError;
use outlive_proto::v1::{self, CertifyResponse, ErrorCode, RestoreTrustResponse, SiteDescription};

use super::Membership;
use super::identities::to_proto;
use super::identity_entry::restored;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::error::invalid;
use crate::names::subject;
use crate::site::majority::every;
use crate::unit::managed_unit::ManagedUnit;

impl Membership {
    /// # Errors
    /// `INVALID` if the request cannot be signed; `NO_ACCESS` if the caller may have no deputy.
    pub(crate) fn describe_site(
        &self,
        caller: &Caller,
        deputy_request: &[u8],
    ) -> Result<SiteDescription, ControlError> {
        let certificates = &self.units.certificates;
        let mut site = SiteDescription {
            has_own_authority: true,
            max_backup_age_s: self.units.site_purpose().max_backup_age_s,
            ..SiteDescription::default()
        };
        let Some(signer) = certificates.signer().filter(|it| it.authority.is_generated()) else {
            return Ok(site);
        };
        let count = |pem: &str| pem.matches("-----BEGIN").count();
        site.has_own_authority = count(&signer.trusted_pem) > count(&signer.for_clients_pem);
        site.signer = signer.authority.certificate_pem().into();
        site.authorities.clone_from(&signer.for_clients_pem);
        site.predecessors = certificates.predecessors().pem();
        if deputy_request.is_empty() {
            return Ok(site);
        }
        if fixed_end::is_in_serial(&caller.serial.0) {
            let message = format!(
                "{} has access for a fixed time, and the key in a site's backup would outlast that: use an administrator that was issued without --valid",
                caller.name
            );
            return Err(ControlError::new(ErrorCode::NoAccess, message));
        }
        site.deputy = signer
            .authority
            .sign_deputy(deputy_request)
            .map_err(|error| invalid(error.to_string()))?;
        self.units
            .audit
            .record(&call_audit::done(Act::IssueIdentity, caller).about("a backup's deputy"));
        Ok(site)
    }

    /// # Errors
    /// `INVALID`; `LIMIT` when the catalog is full.
    pub(crate) async fn restore_identity(
        &self,
        caller: &Caller,
        stored: v1::Identity,
    ) -> Result<v1::Identity, ControlError> {
        let name = subject(&stored.name)?;
        let _locked = self.identities_locked_for(caller, &Want::Administer).await?;
        let stored = IdentityEntry {
            name: stored.name,
            administrator: stored.administrator,
            revoked: stored.revoked,
            serials: stored.serials,
            issued_ms: stored.issued_unix_ms,
            expires_ms: stored.expires_unix_ms,
            spans: Vec::new(),
        };
        let known = self.units.identity(name.as_str());
        let entry = restored(
            known.as_ref(),
            stored,
            (name == caller.name).then_some(&caller.serial),
        );
        self.set_identity(known.as_ref(), entry.clone()).await?;
        let act = if entry.revoked {
            Act::RevokeIdentity
        } else {
            Act::AdmitIdentity
        };
        let right = if entry.administrator {
            "+administrator"
        } else {
            "-administrator"
        };
        self.units
            .audit
            .record(&call_audit::done(act, caller).about(name.as_str()).right(right));
        Ok(to_proto(entry))
    }

    /// # Errors
    /// `INVALID` if a host cannot store the predecessors; errors of the units.
    pub(crate) async fn restore_trust(
        &self,
        caller: &Caller,
        predecessors: &str,
    ) -> Result<RestoreTrustResponse, ControlError> {
        self.set_predecessors(predecessors)?;
        self.units.certificates.faults.forget_refusals();
        self.units
            .audit
            .record(&call_audit::done(Act::AdmitIdentity, caller).about("a lost site's authority"));
        let all = self.units.all();
        let shared = every(all.iter().map(|unit| self.share_predecessors(unit, "")).collect()).await;
        shared.into_iter().collect::<Result<(), _>>()?;
        let managers = self.units.manager_group().unwrap_or_default().listed;
        Ok(RestoreTrustResponse {
            has_separate_managers: managers.len() > self.units.joined_managers().len().max(1),
        })
    }

    /// Gives a host this manager's predecessors in place of those that it has `held`. A manager
    /// that has missed the restore takes the host's. A unit that is no host has no say in that.
    pub(super) async fn share_predecessors(
        &self,
        unit: &ManagedUnit,
        held: &str,
    ) -> Result<(), ControlError> {
        let predecessors = self.units.certificates.predecessors().pem();
        match unit
            .in_reach()
            .filter(|_| !unit.entry().manager.is_empty() && predecessors != held)
        {
            None => Ok(()),
            Some(_) if predecessors.is_empty() => self.set_predecessors(held),
            Some(attachment) => {
                let offer = CertifyResponse {
                    predecessors,
                    ..CertifyResponse::default()
                };
                attachment.unit.certify(offer).await.map(drop)
            }
        }
    }

    fn set_predecessors(&self, pem: &str) -> Result<(), ControlError> {
        let listener = self.units.certificates.listener.get();
        let listener = listener.ok_or_else(|| invalid("this manager has no trust folder"))?;
        listener
            .set_predecessors(pem)
            .map_err(|error| invalid(outlive_proto::with_causes(&error)))
    }
}
