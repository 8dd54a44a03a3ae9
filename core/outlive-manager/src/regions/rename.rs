//! Renaming a region, which can replace the region that has the new name.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::catalog::Record;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{ErrorCode, Region, RenameRegionRequest};

use super::Regions;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::error::missed_changes;
use crate::names::check_name;
use crate::ownership::locking::{lock_and_refresh, void_standby_tickets_if_programmed};
use crate::site::owner::{check_generation, check_meant};
use crate::site::parts::{Part, ReachedRegion};
use crate::site::store::Listing;
use crate::unit::region_table::RegionLock;

impl Regions {
    /// Renames a region. A region that has the new name already is deleted in the same step. So a
    /// region of that name exists at every moment, and it is completely the old or completely the
    /// new one.
    ///
    /// # Errors
    /// `OWNED` while the region's owner is alive; `REGION_EXISTS` if another region has the name
    /// and is not to be replaced; `FENCED` if the caller's generation of that other region has
    /// passed.
    pub(crate) async fn rename(
        &self,
        caller: &Caller,
        request: &RenameRegionRequest,
    ) -> Result<Region, ControlError> {
        check_name(&request.new_name)?;
        let ((_lock, region), replaced) = self.locked_for_renaming(caller, request).await?;
        let mut region = void_standby_tickets_if_programmed(&self.units, region).await?;
        region.check_unowned().await?;
        let _name = match replaced {
            None => Some(self.units.claim(&request.new_name)?),
            Some(_) => None,
        };
        let listing = Listing::of(&region);
        let _listed = self.units.reserve(&request.new_name, &listing).await?;
        let replaced = match replaced {
            None => None,
            Some((lock, replaced)) => {
                let mut replaced = void_standby_tickets_if_programmed(&self.units, replaced).await?;
                check_meant(&replaced, &request.replaced_id)?;
                check_generation(&replaced, request.replaced_generation)?;
                replaced
                    .on_majority(|part| async move { part.withdraw().await })
                    .await?;
                Some((lock, replaced))
            }
        };
        let change = Record::Renamed {
            region: region.region,
            name: request.new_name.clone(),
        };
        let change = region.with_revision(change);
        let replaced_id = replaced.as_ref().map(|(_, replaced)| replaced.id);
        let purpose = replaced.as_ref().map(|(_, replaced)| replaced.purpose.clone());
        let purpose = region.renamed(&purpose.unwrap_or_default());
        let rename = |part: Arc<Part>| {
            let (mut change, new_name) = (change.clone(), &request.new_name);
            change.extend(part.unit.catalog.purpose_change(part.record.id, &purpose));
            async move { part.rename(change, new_name, replaced_id).await }
        };
        region.on_majority(rename).await?;
        if let Some((_lock, mut replaced)) = replaced {
            // On the units of both regions, it went with the renaming.
            replaced
                .on_majority(|part| async move { part.delete_rest().await })
                .await?;
            self.units.list_deletion(&replaced).await;
            self.units.regions.notify(replaced.id, Kind::Deleted);
            self.units.regions.forget(replaced.id);
        }
        for name in [&request.name, &request.new_name] {
            self.creations.forget(name);
            self.units.changed(name);
            self.pairs.forget(name);
        }
        // A page that still has the previous name is renewed when the region is programmed next.
        region
            .on_majority(|part| async move { part.renew_page().await })
            .await?;
        let (from, to) = (&request.name, &request.new_name);
        tracing::info!(from, to, region = %region.id, replaces = replaced_id.is_some(), "renamed a region");
        let entry = call_audit::done(Act::RenameRegion, caller).region(from);
        self.units.audit.record(&entry.about(to));
        let region = self.units.refreshed(region)?;
        Ok(self.inspector.region_of(&region))
    }

    /// Locks the region, and the one that it replaces, in the order of their names. So two calls
    /// that swap names cannot deadlock.
    async fn locked_for_renaming(
        &self,
        caller: &Caller,
        request: &RenameRegionRequest,
    ) -> Result<(Locked, Option<Locked>), ControlError> {
        let (name, new_name) = (&request.name, &request.new_name);
        if name == new_name {
            let message = format!("region {name:?} has that name already");
            return Err(ControlError::new(ErrorCode::Invalid, message));
        }
        if self.units.named(new_name).is_none() {
            return Ok((
                lock_and_refresh(&self.units, caller, &Want::Manage(name)).await?,
                None,
            ));
        }
        if request.replaced_generation == 0 {
            return Err(crate::catalog::exists(new_name));
        }
        let replaced = Want::Hold(new_name, request.replaced_generation);
        if name < new_name {
            let region = lock_and_refresh(&self.units, caller, &Want::Manage(name)).await?;
            Ok((
                region,
                Some(lock_and_refresh(&self.units, caller, &replaced).await?),
            ))
        } else {
            let replaced = lock_and_refresh(&self.units, caller, &replaced).await?;
            Ok((
                lock_and_refresh(&self.units, caller, &Want::Manage(name)).await?,
                Some(replaced),
            ))
        }
    }
}

impl Part {
    /// Gives the part another name. The region `replaced` is deleted in the same step, if this unit
    /// has it.
    async fn rename(
        &self,
        change: Vec<Record>,
        name: &str,
        replaced: Option<RegionId>,
    ) -> Result<(), ControlError> {
        if let Some(other) = self.unit.catalog.named(name) {
            // The renaming would delete any other region, too. A unit that was unreachable can have
            // one.
            if Some(other.id) != replaced {
                return Err(missed_changes());
            }
            // The renaming frees its space, and only a majority is known to have withdrawn it.
            let withdrawn = self.attachment.unit.withdraw(other.id).await;
            self.attachment.checked(withdrawn)?;
        }
        self.commit_revision(change).await
    }

    /// Deletes a region that was replaced, if its unit still has it.
    async fn delete_rest(&self) -> Result<(), ControlError> {
        let region = self.record.region;
        if self.unit.catalog.identified(self.record.id).is_some() {
            self.commit(Record::Deleted { region }).await?;
        }
        self.unit.live.forget(self.record.id);
        Ok(())
    }
}

/// A region with its lock held.
type Locked = (RegionLock, ReachedRegion);
