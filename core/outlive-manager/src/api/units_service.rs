//! The gRPC services for mirrored regions, for the manager's units, and for joining the site.

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_proto::v1::mirrors_server::Mirrors;
use outlive_proto::v1::site_server::Site;
use outlive_proto::v1::{
    AddHostRequest, AddUnitRequest, DrainUnitRequest, DrainUnitResponse, FinishUpgradeRequest,
    FormatLevelRequest, FormatLevelResponse, HostList, InviteRequest, InviteResponse, ListDataPortsRequest,
    ListDataPortsResponse, MirrorRegionRequest, MoveMemberRequest, RedeemRequest, RedeemResponse, Region,
    RemoveUnitRequest, RemoveUnitResponse, ReportDamageRequest, ReportDamageResponse, ScrubRegionRequest,
    ScrubRegionResponse, TendRequest, TendResponse, UnitMember, WitnessRequest, WitnessTrust, units_server,
};
use tonic::{Request, Response, Status, async_trait};

use crate::access::call_audit;
use crate::api::service::Service;
use crate::site::units::Units;

#[async_trait]
impl Mirrors for Service {
    async fn tend(&self, request: Request<TendRequest>) -> Result<Response<TendResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.tend(&caller, &request).await
        })
        .await
    }

    async fn mirror_region(&self, request: Request<MirrorRegionRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.regions.mirror(&caller, &request).await
        })
        .await
    }

    async fn move_member(&self, request: Request<MoveMemberRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.regions.move_member(&caller, &request).await
        })
        .await
    }

    async fn scrub_region(
        &self,
        request: Request<ScrubRegionRequest>,
    ) -> Result<Response<ScrubRegionResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.scrubs.scrub_region(&caller, &request).await
        })
        .await
    }

    async fn report_damage(
        &self,
        request: Request<ReportDamageRequest>,
    ) -> Result<Response<ReportDamageResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.damages.report_damage(&caller, &request).await?;
            Ok(ReportDamageResponse {})
        })
        .await
    }
}

#[async_trait]
impl units_server::Units for Service {
    async fn add_unit(&self, request: Request<AddUnitRequest>) -> Result<Response<UnitMember>, Status> {
        self.run(request, |shared, caller, request| async move {
            let added = shared.membership.add_unit(&request).await?;
            audit_unit_change(&shared.units, &caller, &request.address);
            Ok(added)
        })
        .await
    }

    async fn drain_unit(
        &self,
        request: Request<DrainUnitRequest>,
    ) -> Result<Response<DrainUnitResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            let drained = shared.membership.drain_unit(&request.unit).await?;
            audit_unit_change(&shared.units, &caller, &hex::encode(&request.unit));
            Ok(drained)
        })
        .await
    }

    async fn remove_unit(
        &self,
        request: Request<RemoveUnitRequest>,
    ) -> Result<Response<RemoveUnitResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.membership.remove_unit(&request).await?;
            audit_unit_change(&shared.units, &caller, &hex::encode(&request.unit));
            Ok(RemoveUnitResponse {})
        })
        .await
    }

    async fn list_data_ports(
        &self,
        request: Request<ListDataPortsRequest>,
    ) -> Result<Response<ListDataPortsResponse>, Status> {
        self.run(request, |shared, caller, _| async move {
            let ports = shared.inspector.data_ports(&caller).await?;
            Ok(ListDataPortsResponse { ports })
        })
        .await
    }

    async fn format_level(
        &self,
        request: Request<FormatLevelRequest>,
    ) -> Result<Response<FormatLevelResponse>, Status> {
        self.run(request, |shared, _, _| async move {
            let format_level = shared.membership.format_level().await?;
            Ok(FormatLevelResponse { format_level })
        })
        .await
    }

    async fn finish_upgrade(
        &self,
        request: Request<FinishUpgradeRequest>,
    ) -> Result<Response<FormatLevelResponse>, Status> {
        self.run(request, |shared, caller, _| async move {
            let format_level = shared.membership.finish_upgrade(&shared.inspector).await?;
            let entry = call_audit::done(Act::FinishUpgrade, &caller);
            shared
                .units
                .audit
                .record(&entry.about(format!("format level {format_level}")));
            Ok(FormatLevelResponse { format_level })
        })
        .await
    }
}

#[async_trait]
impl Site for Service {
    async fn invite(&self, request: Request<InviteRequest>) -> Result<Response<InviteResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.membership.invite(&caller, request).await
        })
        .await
    }

    async fn redeem(&self, request: Request<RedeemRequest>) -> Result<Response<RedeemResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            // Each call can cost a signature and a change of the catalogs.
            shared.grants.open_rate.check(&caller)?;
            shared.membership.redeem(&caller, &request).await
        })
        .await
    }

    async fn add_host(&self, request: Request<AddHostRequest>) -> Result<Response<HostList>, Status> {
        self.run(request, |shared, caller, request| async move {
            let address = request.host.clone().unwrap_or_default().unit;
            let hosts = shared.membership.add_host(request).await?;
            audit_unit_change(&shared.units, &caller, &address);
            Ok(hosts)
        })
        .await
    }

    async fn certify_witness(
        &self,
        request: Request<WitnessRequest>,
    ) -> Result<Response<WitnessTrust>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.open_rate.check(&caller)?;
            shared.membership.certify_witness(&caller, &request).await
        })
        .await
    }

    async fn add_witness(&self, request: Request<WitnessRequest>) -> Result<Response<HostList>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.grants.open_rate.check(&caller)?;
            let hosts = shared.membership.add_witness(&caller, &request).await?;
            audit_unit_change(&shared.units, &caller, &request.address);
            Ok(hosts)
        })
        .await
    }
}

fn audit_unit_change(units: &Units, caller: &Caller, about: &str) {
    let entry = call_audit::done(Act::ChangeUnits, caller).about(about);
    units.audit.record(&entry);
}
