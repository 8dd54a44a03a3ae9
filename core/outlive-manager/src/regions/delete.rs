//! Deleting regions.

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_layout::catalog::Record;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{DeleteRegionRequest, DeleteRegionResponse};

use super::Regions;
use crate::access::call::Call;
use crate::access::call_audit;
use crate::ownership::locking::{lock_and_refresh, void_standby_tickets_if_programmed};
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::unit::region_table::{LockFor, RegionLock};

impl Regions {
    /// Deletes a region: stops every connection, removes it from the catalog, and frees its space.
    ///
    /// # Errors
    /// `NO_SUCH_REGION`; `OWNED` while its owner is alive; `FENCE_UNCONFIRMED` when a connection
    /// did not confirm that it stopped.
    pub(crate) async fn delete(
        &self,
        caller: &Caller,
        request: &DeleteRegionRequest,
    ) -> Result<DeleteRegionResponse, ControlError> {
        let (_lock, mut region) = match self.lock_remains(caller, request).await? {
            Some(remains) => remains,
            None => {
                let (lock, region) = lock_and_refresh(&self.units, caller, &request.want()).await?;
                (
                    lock,
                    void_standby_tickets_if_programmed(&self.units, region).await?,
                )
            }
        };
        region.check_unowned().await?;
        region
            .on_majority(|part| async move { part.delete().await })
            .await?;
        self.units.list_deletion(&region).await;
        self.units.regions.notify(region.id, Kind::Deleted);
        self.units.regions.forget(region.id);
        self.creations.forget(&region.name);
        self.units.changed(&region.name);
        // A later region of this name must not see, or ask, the members of this one's pair.
        self.pairs.forget(&region.name);
        tracing::info!(name = region.name, region = %region.id, "deleted a region");
        let entry = call_audit::done(Act::DeleteRegion, caller).region(&region.name);
        self.units
            .audit
            .record(&entry.generation(region.generation).len(region.size));
        Ok(DeleteRegionResponse {})
    }

    /// Locks a region of which most members were given up, or have no part. It can never be opened
    /// again, so the remaining members decide alone.
    async fn lock_remains(
        &self,
        caller: &Caller,
        request: &DeleteRegionRequest,
    ) -> Result<Option<(RegionLock, ReachedRegion)>, ControlError> {
        let remains = |mut region: KnownRegion| {
            let (needed, listed) = (region.majority(), self.units.directory()?.units);
            let without_part = region
                .units
                .iter()
                .filter(|unit| unit.in_reach().is_some() && unit.catalog.identified(region.id).is_none());
            let without_part: Vec<_> = without_part.map(|unit| unit.id()).collect();
            let left = &mut region.members.as_mut()?.units;
            left.retain(|(id, _)| listed.iter().any(|entry| entry.unit == *id) && !without_part.contains(id));
            (left.len() < needed).then_some(region)
        };
        let Some(seen) = remains(self.units.authorised(caller, &request.want())?) else {
            return Ok(None);
        };
        let lock = self.units.regions.lock_region(seen.id, LockFor::Change).await;
        match remains(self.units.authorised(caller, &request.want())?) {
            Some(region) if region.id == seen.id => Ok(Some((lock, region.reached().await?))),
            _ => Ok(None),
        }
    }
}

impl Part {
    /// Stops every connection, removes the region from the unit's catalog, and frees its space.
    pub(crate) async fn delete(&self) -> Result<(), ControlError> {
        self.withdraw().await?;
        let region = self.record.region;
        self.commit(Record::Deleted { region }).await?;
        self.unit.live.forget(self.record.id);
        Ok(())
    }
}
