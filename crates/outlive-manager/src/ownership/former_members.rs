//! Units that hold a region and are no members any more.
//!
//! Only a region's owner knows which copies are in sync. It tells the manager, but perhaps not in
//! time: a unit that was replaced while it was away can be the only one with the newest sets. So it
//! keeps what it has until an owner says that no view names it (see `ManagerState::can_forget`).
//! Until then whoever opens the region gets access to it, too.

use std::future::Future;
use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::MemberRole;
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, Opened};

use crate::limits;
use crate::site::majority::every;
use crate::site::parts::Part;
use crate::state::ManagerState;
use crate::unit::managed_unit::ManagedUnit;

impl ManagerState {
    /// Access for the region's present owner to the units that were members. Those that do not
    /// answer soon are left out.
    pub(crate) async fn let_into_former(&self, caller: &Caller, region: RegionId) -> Vec<Opened> {
        let parts = self.former_parts(region);
        let Some(known) = self.units.identified(region).filter(|_| !parts.is_empty()) else {
            return Vec::new();
        };
        let joining = parts.iter().map(|part| soon(part.let_join(caller, &known)));
        every(joining.collect()).await.into_iter().flatten().collect()
    }

    /// As [`let_into_former`](Self::let_into_former), for a reader.
    pub(crate) async fn let_read_former(&self, caller: &Caller, region: RegionId) -> Vec<Opened> {
        let parts = self.former_parts(region);
        let reading = parts.iter().map(|part| soon(part.let_read(caller)));
        every(reading.collect()).await.into_iter().flatten().collect()
    }

    /// What units hold of a region although they are no members.
    pub(crate) fn former_parts(&self, region: RegionId) -> Vec<Part> {
        let Some(known) = self
            .units
            .identified(region)
            .filter(|known| known.members.is_some())
        else {
            return Vec::new();
        };
        let part = |unit: &Arc<ManagedUnit>| {
            let (record, members) = unit.catalog.part(region)?;
            let units = members.map(|members| members.units).unwrap_or_default();
            let role = units.iter().find(|(member, _)| *member == unit.id());
            Some(Part {
                unit: Arc::clone(unit),
                attachment: unit.present()?,
                record,
                // Without members it held the region alone.
                role: Some(role.map_or(MemberRole::Mirror, |(_, role)| *role)),
            })
        };
        let all = self.units.all();
        let former = all.iter().filter(|unit| known.role_of(unit.id()).is_none());
        former.filter_map(part).collect()
    }
}

async fn soon<T>(call: impl Future<Output = Result<T, ControlError>>) -> Result<T, ControlError> {
    let answered = tokio::time::timeout(limits::REST_OF_UNITS, call).await;
    answered.unwrap_or_else(|_| Err(ControlError::new(ErrorCode::UnitUnreachable, "no answer")))
}
