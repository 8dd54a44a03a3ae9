//! Renews the certificates of clients when they ask, and those of units unasked.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use outlive_audit::Act;
use outlive_identity::{Caller, Certificate, Folder, Party, Validity, follow_authorities, misses_rotation};
use outlive_proto::ControlError;
use outlive_proto::v1::{
    CertificateHolder, CertifyResponse, RenewCertificateRequest, RenewCertificateResponse,
};
use tokio::time::Instant;

use super::{Membership, identity_entry};
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::error::invalid;
use crate::site::certificates::InUse;
use crate::site::majority::every;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Interval between two looks at the trust folder and the clock.
const LOOK_EVERY: Duration = Duration::from_secs(2);
const NO_KEY: &str = "the manager lacks the authority's key";

impl Membership {
    /// Renews the caller's certificate if that is due, or records why the caller cannot be renewed.
    ///
    /// # Errors
    /// `INVALID` if the certificate is not the caller's, or this manager cannot renew it.
    pub(crate) async fn renew_certificate(
        &self,
        caller: &Caller,
        request: &RenewCertificateRequest,
    ) -> Result<RenewCertificateResponse, ControlError> {
        let refused = |error: outlive_identity::IdentityError| invalid(error.to_string());
        let shown = Certificate::from_pem(&request.certificate).map_err(refused)?;
        if (&shown.name, &shown.serial) != (&caller.name, &caller.serial) {
            return Err(invalid("it is not the certificate of this connection"));
        }
        if caller.name.is_system() {
            // No administrator can revoke such a name, so a stolen key has to expire.
            return Err(invalid(format!(
                "{} is renewed only in its trust folder",
                caller.name
            )));
        }
        let certificates = &self.units.certificates;
        if !request.obstacle.is_empty() {
            let validity = Validity::of_pem(&request.certificate).map_err(refused)?;
            certificates.reported(caller, InUse::new(validity, &request.obstacle));
            if request.misses_rotation {
                certificates.faults.lags(caller, &request.obstacle);
            }
            return Ok(RenewCertificateResponse::default());
        }
        let signer = certificates.signer().ok_or_else(|| invalid(NO_KEY.to_owned()))?;
        let issuers = certificates.predecessors().authorities_pem() + signer.trusted_pem.as_str();
        let renewed = signer.authority.renew(&request.certificate, &issuers);
        let certificate = match renewed.map_err(refused)? {
            Some(renewed) => {
                let validity = Validity::of_pem(&renewed.certificate_pem).map_err(refused)?;
                self.record_renewal(caller, validity).await?;
                renewed.certificate_pem
            }
            None => request.certificate.clone(),
        };
        Ok(RenewCertificateResponse {
            certificate,
            authorities: signer.trusted_pem.clone(),
        })
    }

    async fn record_renewal(&self, caller: &Caller, validity: Validity) -> Result<(), ControlError> {
        let locked = self.identities_locked_for(caller, &Want::Answer).await?;
        let known = self.units.identity(caller.name.as_str());
        if let Some(known) = &known {
            let entry = identity_entry::renewed(known, &caller.serial, validity);
            self.set_identity(Some(known), entry).await?;
        }
        self.units.certificates.renewed(caller, validity, known.is_some());
        drop(locked);
        let done = call_audit::done(Act::RenewCertificate, caller).about(caller.name.as_str());
        self.units.audit.record(&done);
        Ok(())
    }

    /// Follows the trust folder, and has the units follow it.
    pub(crate) async fn keep_certificates(&self, trust: &Folder) -> ! {
        let mut read = None;
        // The edition of the folder, and the attachment, for which a unit needs nothing more.
        let mut served: HashMap<_, (u64, Instant)> = HashMap::new();
        loop {
            let edition = trust.edition();
            if read.replace(edition) != Some(edition)
                && let Err(error) = self.units.certificates.read(trust)
            {
                tracing::error!(%error, "the authority cannot be read: the previous one still signs, but only those in authority.pem are trusted");
            }
            let is_host = self.host_network().is_ok();
            self.units.certificates.faults.check_own(trust, is_host);
            let all = self.units.all();
            let serve = async |unit: &Arc<ManagedUnit>| {
                let Some(attachment) = unit.attached() else {
                    return Ok(None);
                };
                let state = (edition, attachment.since);
                let is_served =
                    served.get(&unit.id()) == Some(&state) || self.certify(unit, &attachment).await?;
                Ok::<_, ControlError>(is_served.then(|| (unit.id(), state)))
            };
            let outcomes = every(all.iter().map(serve).collect()).await;
            served = outcomes.into_iter().flatten().flatten().collect();
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Learns a unit's certificate, and renews it if that is due. Returns whether it needs nothing
    /// more. A failure must not end the attachment: the unit serves all the same.
    async fn certify(&self, unit: &ManagedUnit, attachment: &Attachment) -> Result<bool, ControlError> {
        let mut held = attachment.unit.certify(CertifyResponse::default()).await?;
        if held.certificate.is_empty() {
            return Ok(true);
        }
        self.share_predecessors(unit, &std::mem::take(&mut held.predecessors))
            .await?;
        let obstacle = match self.offer(&held, &unit.entry().address) {
            Ok(offer) if offer == held => None,
            Ok(offer) => {
                let installed = attachment.unit.certify(offer).await;
                installed.map(|now| held = now).err().map(|error| error.message)
            }
            Err(obstacle) => Some(obstacle),
        };
        let validity = Validity::of_pem(&held.certificate).map_err(|error| invalid(error.to_string()))?;
        let certificate = InUse::new(validity, obstacle.as_deref().unwrap_or_default());
        let is_ending = validity.is_ending(SystemTime::now());
        if self.units.certificates.set_unit(unit.id(), certificate) && is_ending {
            let unit = unit.entry().address;
            tracing::warn!(unit, obstacle, "a unit's certificate expires soon");
        }
        // A host with the authority's key names no obstacle. Its standby speaks for it.
        let certificates = &self.units.certificates;
        let signer = certificates.signer();
        let lags = signer.is_some_and(|it| misses_rotation(&it.marks, &held.authorities, &held.certificate));
        let why = obstacle.as_deref().filter(|_| lags);
        certificates
            .faults
            .set_server(CertificateHolder::Unit, &unit.entry().address, why);
        Ok(!is_ending && why.is_none())
    }

    /// What a unit should hold instead of `held`, or why this manager cannot say.
    fn offer(&self, held: &CertifyResponse, address: &str) -> Result<CertifyResponse, String> {
        let signer = self.units.certificates.signer().ok_or(NO_KEY)?;
        check_units_own(&held.certificate, address)?;
        let renewed = signer.authority.renew(&held.certificate, &signer.trusted_pem);
        let renewed = renewed.map_err(|error| error.to_string())?;
        let authorities = follow_authorities(&held.authorities, &signer.trusted_pem);
        Ok(CertifyResponse {
            certificate: renewed.map_or_else(|| held.certificate.clone(), |it| it.certificate_pem),
            authorities: authorities.map_err(|error| error.to_string())?,
            predecessors: String::new(),
        })
    }
}

/// A unit can show any certificate, for example a client's that has expired. Only its own renews.
fn check_units_own(certificate_pem: &str, address: &str) -> Result<(), String> {
    let shown = Certificate::from_pem(certificate_pem).map_err(|error| error.to_string())?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    let host = host
        .parse()
        .map_or_else(|_| host.to_owned(), |ip: IpAddr| ip.to_string());
    if shown.name == Party::Unit.name() && shown.covers(&[host]) {
        return Ok(());
    }
    Err(format!("this site did not issue it to a unit at {address}"))
}

#[cfg(test)]
mod tests {
    use outlive_identity::{Authority, DEFAULT_VALIDITY};

    use super::*;

    #[test]
    fn a_unit_has_only_its_own_certificate_renewed() {
        let authority = Authority::generate().unwrap();
        let of = |party: Party, host: &str| {
            let issued = authority.issue_server(&party.name(), &[host.to_owned()], DEFAULT_VALIDITY);
            issued.unwrap().certificate_pem
        };
        check_units_own(&of(Party::Unit, "a.example"), "A.example:7782").unwrap();
        check_units_own(&of(Party::Unit, "::1"), "[0::1]:7782").unwrap();
        let client = authority.issue_client(&Party::Manager.name(), DEFAULT_VALIDITY);
        for other in [
            of(Party::Unit, "b.example"),
            of(Party::Server, "a.example"),
            client.unwrap().certificate_pem,
        ] {
            check_units_own(&other, "a.example:7782").unwrap_err();
        }
    }
}
