//! What each call needs. It is declared beside the request's type, so that no call can be served
//! without an access check.

use outlive_audit::Act;
use outlive_layout::catalog::WHOLE_SITE;
use outlive_proto::v1::{
    AddHostRequest, AddUnitRequest, AddressContextRequest, AdmitIdentityRequest, ArchiveStatus,
    AwaitStartRequest, ChangeAccessRequest, CloseRegionRequest, CreateRegionRequest, DeleteRegionRequest,
    DescribeRegionRequest, DescribeSiteRequest, DirectRequest, DrainUnitRequest, FinishUpgradeRequest,
    FormatLevelRequest, InviteRequest, IssueIdentityRequest, ListDataPortsRequest, ListIdentitiesRequest,
    ListRegionsRequest, MirrorRegionRequest, MoveMemberRequest, OpenCatalogRequest, OpenRegionRequest,
    ReconnectRegionRequest, RedeemRequest, RehomeRequest, RemoveUnitRequest, RenameRegionRequest,
    RenewCertificateRequest, ReportDamageRequest, ReportMemberRequest, ReportTakeoverRequest,
    ResizeRegionRequest, RestartRequest, RestoreIdentityRequest, RestorePurposeRequest, RestoreTrustRequest,
    RevokeIdentityRequest, Role, ScrubRegionRequest, StartRequest, StatusRequest, SwitchoverRequest,
    TakeoverRegionRequest, TendRequest, WatchRegionRequest, WhoAmIRequest, WitnessRequest,
};

use crate::access::rights::Want;

/// A request to the manager.
pub(crate) trait Call {
    /// Its name in the audit log.
    const ACT: Act;

    /// Whether the call is about members of a pair, which continue after their region is gone. In
    /// that case administrators may make it.
    const OUTLIVES_REGION: bool = false;

    /// What the caller wants to do.
    fn want(&self) -> Want<'_>;

    /// The identity, or the new name, that the call is about.
    fn subject(&self) -> Option<&str> {
        None
    }
}

impl Call for CreateRegionRequest {
    const ACT: Act = Act::CreateRegion;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for DeleteRegionRequest {
    const ACT: Act = Act::DeleteRegion;

    fn want(&self) -> Want<'_> {
        Want::Manage(&self.name)
    }
}

impl Call for ResizeRegionRequest {
    const ACT: Act = Act::ResizeRegion;

    fn want(&self) -> Want<'_> {
        Want::Hold(&self.name, self.generation)
    }
}

impl Call for RenameRegionRequest {
    const ACT: Act = Act::RenameRegion;

    fn want(&self) -> Want<'_> {
        Want::Manage(&self.name)
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.new_name)
    }
}

impl Call for ListRegionsRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for DescribeRegionRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::See(&self.name)
    }
}

impl Call for OpenRegionRequest {
    const ACT: Act = Act::Open;

    fn want(&self) -> Want<'_> {
        match self.role() {
            Role::Primary => Want::Own(&self.name),
            // A request without a role needs the reader's right; the operation then refuses it as
            // invalid.
            Role::Backup | Role::Unspecified => Want::Read(&self.name),
        }
    }
}

impl Call for ReconnectRegionRequest {
    const ACT: Act = Act::Reconnect;

    fn want(&self) -> Want<'_> {
        match self.role() {
            Role::Primary => Want::Hold(&self.name, self.generation),
            Role::Backup | Role::Unspecified => Want::Read(&self.name),
        }
    }
}

impl Call for TakeoverRegionRequest {
    const ACT: Act = Act::Takeover;

    fn want(&self) -> Want<'_> {
        Want::Own(&self.name)
    }
}

impl Call for CloseRegionRequest {
    const ACT: Act = Act::Close;

    fn want(&self) -> Want<'_> {
        Want::Hold(&self.name, self.generation)
    }
}

impl Call for WatchRegionRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::See(&self.name)
    }
}

impl Call for AddressContextRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::See(&self.name)
    }
}

impl Call for OpenCatalogRequest {
    const ACT: Act = Act::OpenCatalog;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for StatusRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for ReportMemberRequest {
    const ACT: Act = Act::Inspect;
    const OUTLIVES_REGION: bool = true;

    fn want(&self) -> Want<'_> {
        // A pair has the name of its region.
        Want::Own(&self.pair)
    }
}

impl Call for WhoAmIRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for ChangeAccessRequest {
    const ACT: Act = Act::ChangeAccess;

    fn want(&self) -> Want<'_> {
        Want::Manage(&self.name)
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.identity)
    }
}

impl Call for ListIdentitiesRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for IssueIdentityRequest {
    const ACT: Act = Act::IssueIdentity;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Call for RenewCertificateRequest {
    const ACT: Act = Act::RenewCertificate;

    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for AdmitIdentityRequest {
    const ACT: Act = Act::AdmitIdentity;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Call for RevokeIdentityRequest {
    const ACT: Act = Act::RevokeIdentity;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Call for TendRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Hold(&self.name, self.generation)
    }
}

impl Call for ReportDamageRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        // Readers, and administrators: their scrub covers regions that they may not read.
        Want::See(&self.name)
    }
}

impl Call for ScrubRegionRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Manage(&self.name)
    }
}

impl Call for MirrorRegionRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Manage(&self.name)
    }
}

impl Call for MoveMemberRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Manage(&self.name)
    }
}

impl Call for ListDataPortsRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for AddUnitRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.address)
    }
}

impl Call for InviteRequest {
    const ACT: Act = Act::IssueIdentity;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Call for RedeemRequest {
    const ACT: Act = Act::IssueIdentity;

    fn want(&self) -> Want<'_> {
        Want::Redeem
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.name)
    }
}

impl Call for WitnessRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Redeem
    }

    fn subject(&self) -> Option<&str> {
        Some(&self.address)
    }
}

impl Call for AddHostRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Join
    }

    fn subject(&self) -> Option<&str> {
        self.host.as_ref().map(|host| host.unit.as_str())
    }
}

impl Call for DrainUnitRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for RemoveUnitRequest {
    const ACT: Act = Act::ChangeUnits;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for FormatLevelRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for FinishUpgradeRequest {
    const ACT: Act = Act::FinishUpgrade;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for SwitchoverRequest {
    const ACT: Act = Act::Switchover;

    fn want(&self) -> Want<'_> {
        Want::HandOver(&self.pair)
    }
}

impl Call for DirectRequest {
    const ACT: Act = Act::Switchover;
    const OUTLIVES_REGION: bool = true;

    fn want(&self) -> Want<'_> {
        Want::HandOver(&self.pair)
    }
}

impl Call for RehomeRequest {
    const ACT: Act = Act::Switchover;
    const OUTLIVES_REGION: bool = true;

    fn want(&self) -> Want<'_> {
        Want::HandOver(&self.pair)
    }
}

impl Call for RestartRequest {
    const ACT: Act = Act::Switchover;

    fn want(&self) -> Want<'_> {
        Want::HandOver(&self.pair)
    }
}

impl Call for StartRequest {
    const ACT: Act = Act::Switchover;

    fn want(&self) -> Want<'_> {
        Want::HandOver(&self.pair)
    }
}

impl Call for AwaitStartRequest {
    const ACT: Act = Act::Inspect;

    /// The operation itself requires the owner's right before it records the caller or tells it of
    /// an order. A refusal would fill the audit log while the region is deleted or being restored.
    fn want(&self) -> Want<'_> {
        Want::Answer
    }
}

impl Call for ReportTakeoverRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Own(&self.name)
    }
}

impl Call for ArchiveStatus {
    const ACT: Act = Act::Inspect;
    const OUTLIVES_REGION: bool = true;

    fn want(&self) -> Want<'_> {
        match self.region.as_str() {
            WHOLE_SITE => Want::Administer,
            region => Want::See(region),
        }
    }
}

impl Call for DescribeSiteRequest {
    const ACT: Act = Act::Inspect;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for RestoreIdentityRequest {
    const ACT: Act = Act::AdmitIdentity;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}

impl Call for RestorePurposeRequest {
    const ACT: Act = Act::CreateRegion;

    fn want(&self) -> Want<'_> {
        match self.name.as_str() {
            WHOLE_SITE => Want::Administer,
            region => Want::Manage(region),
        }
    }
}

impl Call for RestoreTrustRequest {
    const ACT: Act = Act::AdmitIdentity;

    fn want(&self) -> Want<'_> {
        Want::Administer
    }
}
