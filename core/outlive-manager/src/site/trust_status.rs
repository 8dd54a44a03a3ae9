//! Joins what the manager has noted about certificates with what its units and catalogs say.

use outlive_identity::{Caller, INVITATION};
use outlive_proto::v1::{CertificateEnd, ReportMemberRequest, Role, TrustFault};

use crate::access::call::Call;
use crate::site::trust_faults::is_of;
use crate::site::units::Units;

impl Units {
    /// Records a primary that calls under a name without the right, as after a new login. No report
    /// of its pair may arrive then. The fault counts only if the owner is connected from there.
    pub(crate) fn note_renamed_primary(&self, caller: &Caller, report: &ReportMemberRequest) {
        if report
            .member
            .as_ref()
            .is_some_and(|it| it.role() == Role::Primary)
            && let Some(region) = self.named(&report.pair)
            && region.owner_identity() != caller.name.as_str()
            && region.owner_is_alive()
            && self.authorise(caller, &report.want()).is_err()
        {
            let why = format!(
                "its context is for {} now, who may not own region {} without a `region grant`",
                caller.name, region.name
            );
            self.certificates
                .faults
                .refused(region.owner_identity(), caller.source, &why);
        }
    }

    /// The faults for an administrator's status.
    pub(crate) fn trust_faults(&self) -> Vec<TrustFault> {
        self.certificates.faults.lasting(
            |who| self.all().iter().any(|unit| unit.live.has(|it| is_of(it, who))),
            |name| self.identity(name).is_some_and(|it| !it.revoked),
        )
    }

    /// The certificates for a status: all, or `only` those of one identity.
    pub(crate) fn certificate_ends(&self, only: Option<&str>) -> Vec<CertificateEnd> {
        if let Some(name) = only {
            return self.certificates.ends_of(name, self.identity(name).as_slice());
        }
        let units = self.all().iter().map(|unit| unit.entry()).collect::<Vec<_>>();
        let mut identities = self.identities();
        identities.retain(|entry| !entry.name.starts_with(INVITATION));
        self.certificates.ends(&units, &identities)
    }
}
