//! The gRPC services for mirrored regions and for the manager's units.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_layout::catalog::Record;
use outlive_layout::view::{View, WITNESS_BYTES};
use outlive_layout::{MemberRole, RegionKind};
use outlive_proto::ControlError;
use outlive_proto::v1::mirrors_server::Mirrors;
use outlive_proto::v1::units_server::Units;
use outlive_proto::v1::{
    AddUnitRequest, DrainUnitRequest, DrainUnitResponse, ErrorCode, MirrorRegionRequest, Region,
    RemoveUnitRequest, RemoveUnitResponse, TendRequest, TendResponse, UnitMember,
};
use tonic::{Request, Response, Status, async_trait};

use crate::call::Call;
use crate::call_audit;
use crate::directory::Listing;
use crate::names::hex;
use crate::new_part::{members, view_writes};
use crate::placement::place;
use crate::service::Service;
use crate::shared::ManagerState;

#[async_trait]
impl Mirrors for Service {
    async fn tend(&self, request: Request<TendRequest>) -> Result<Response<TendResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.tend(&caller, &request).await
        })
        .await
    }

    async fn mirror_region(&self, request: Request<MirrorRegionRequest>) -> Result<Response<Region>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.mirror(&caller, &request).await
        })
        .await
    }
}

#[async_trait]
impl Units for Service {
    async fn add_unit(&self, request: Request<AddUnitRequest>) -> Result<Response<UnitMember>, Status> {
        self.run(request, |shared, caller, request| async move {
            let added = shared.add_unit(&request).await?;
            shared.record_unit(&caller, &request.address);
            Ok(added)
        })
        .await
    }

    async fn drain_unit(
        &self,
        request: Request<DrainUnitRequest>,
    ) -> Result<Response<DrainUnitResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            let drained = shared.drain_unit(&request.unit).await?;
            shared.record_unit(&caller, &hex(&request.unit));
            Ok(drained)
        })
        .await
    }

    async fn remove_unit(
        &self,
        request: Request<RemoveUnitRequest>,
    ) -> Result<Response<RemoveUnitResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.remove_unit(&request).await?;
            shared.record_unit(&caller, &hex(&request.unit));
            Ok(RemoveUnitResponse {})
        })
        .await
    }
}

impl ManagerState {
    fn record_unit(&self, caller: &Caller, about: &str) {
        let entry = call_audit::done(Act::ChangeUnits, caller).about(about);
        self.options.audit.record(&entry);
    }

    /// Gives a region on one unit a second copy, while it is in use.
    ///
    /// # Errors
    /// `INVALID`; `NO_SPACE` if there are too few units or hosts.
    async fn mirror(
        self: &Arc<Self>,
        caller: &Caller,
        request: &MirrorRegionRequest,
    ) -> Result<Region, ControlError> {
        let invalid = |message: &str| Err(ControlError::new(ErrorCode::Invalid, message));
        let want = request.want();
        let region = self.units.authorised(caller, &want)?.reached().await?;
        let has: u32 = if region.members.is_some() { 2 } else { 1 };
        match request.copies {
            copies if copies == has => return Ok(self.region_of(&region)),
            1 => return invalid("a mirrored region cannot go back to one copy: copy it to another region"),
            2 => {}
            _ => return invalid("a region has 1 copy or 2"),
        }
        if region.kind != RegionKind::Checkpoint {
            return invalid("only checkpoint regions can have several copies");
        }
        let part = region.only_part()?;
        let all = self.units.all();
        let mirror = place(&all, &[Arc::clone(&part.unit)], MemberRole::Mirror, region.size)?;
        let taken = [Arc::clone(&part.unit), Arc::clone(&mirror)];
        let witness = place(&all, &taken, MemberRole::Witness, WITNESS_BYTES)?;
        let units = [
            (part.unit.id(), MemberRole::Mirror),
            (mirror.id(), MemberRole::Mirror),
            (witness.id(), MemberRole::Witness),
        ];
        let members = members(0, units);
        let view = View::growing(part.unit.id(), units);
        let places = [(mirror, MemberRole::Mirror), (witness, MemberRole::Witness)];
        let places = places.map(|(unit, role)| (unit, role, view_writes(region.region, &view).collect()));
        let listing = Listing::new(region.entry(), units);
        let _listed = self.units.reserve(&region.name, &listing).await?;
        // The region's own unit is the last one to know. Until then it still is the whole region
        // there, and the view says that it is the only source.
        let _lock = self
            .make_parts(caller, &want, region.entry(), places.into(), &members)
            .await?;
        let change = Record::MembersSet {
            region: region.region,
            members,
        };
        part.commit(change).await?;
        self.make_clients_reconnect(part, &region).await?;
        tracing::info!(region = region.name, "a region gets a second copy");
        self.record_unit(caller, &region.name);
        let region = self.units.identified(region.id);
        let region = region.ok_or_else(|| crate::names::no_such_region(&request.name))?;
        Ok(self.region_of(&region))
    }
}
