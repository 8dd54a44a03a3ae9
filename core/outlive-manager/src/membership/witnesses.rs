//! Lets a host join that only votes. It gets a unit's certificate and never the authority's key, so
//! it has no manager.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_identity::{Caller, DEFAULT_VALIDITY, Party};
use outlive_layout::catalog::UnitEntry;
use outlive_proto::ControlError;
use outlive_proto::v1::{HostList, RedeemRequest, WitnessRequest, WitnessTrust};

use super::Membership;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::error::invalid;
use crate::label;

/// Begins the request for which a witness uses its token up. No other call takes such a request, so
/// the token cannot fetch the authority's key afterwards.
pub(super) const BY_WITNESS: &[u8] = b"a witness at ";

impl Membership {
    /// # Errors
    /// `TOKEN_REFUSED`; `INVALID` if no certificate can name the address.
    pub(crate) async fn certify_witness(
        &self,
        caller: &Caller,
        request: &WitnessRequest,
    ) -> Result<WitnessTrust, ControlError> {
        let (signer, network) = (self.signer()?, self.host_network()?);
        let (host, _) = request.address.rsplit_once(':').unwrap_or_default();
        let hosts = [host.trim_matches(['[', ']']).to_owned()];
        let issued = signer
            .authority
            .issue_server(&Party::Unit.name(), &hosts, DEFAULT_VALIDITY);
        let issued = issued.map_err(|error| invalid(error.to_string()))?;
        self.admit_witness(caller, request).await?;
        let done = call_audit::done(Act::IssueIdentity, caller).about("a witness");
        self.units.audit.record(&done);
        Ok(WitnessTrust {
            authorities: signer.trusted_pem.clone(),
            certificate: issued.certificate_pem.clone(),
            key: issued.key_pem.to_string(),
            hosts: Some(network.known.list()),
        })
    }

    /// # Errors
    /// `TOKEN_REFUSED`, and as for [`add_host`](Self::add_host).
    pub(crate) async fn add_witness(
        self: &Arc<Self>,
        caller: &Caller,
        request: &WitnessRequest,
    ) -> Result<HostList, ControlError> {
        self.admit_witness(caller, request).await?;
        let entry = UnitEntry {
            address: request.address.clone(),
            witness: true,
            ..UnitEntry::default()
        };
        self.enter_host(entry, &request.unit).await
    }

    /// Uses up the caller's token for this witness, or finds that it was.
    async fn admit_witness(&self, caller: &Caller, request: &WitnessRequest) -> Result<(), ControlError> {
        label::check("a host's address", &request.address)?;
        let _locked = self.identities_locked_for(caller, &Want::Redeem).await?;
        let use_up = RedeemRequest {
            request: [BY_WITNESS, request.address.as_bytes(), b" ", &request.nonce].concat(),
            ..RedeemRequest::default()
        };
        self.change_directory(vec![self.use_token(caller, &use_up)?], |_| {})
            .await
    }
}
