//! Every unit lists the mirrored regions that were deleted, so that no old disk brings one back.
//!
//! Invariants:
//! - A region is listed only after most of its members have deleted it. So one entry on any unit
//!   is proof, and a deletion that has failed leaves none.
//! - A region with one copy is never listed. Its disk goes back as a whole, and the old region may
//!   be all that is left of its successor.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_layout::catalog::{Deletions, Record};
use outlive_proto::ControlError;

use crate::catalog::now_ms;
use crate::names::layout_id;
use crate::site::majority::every;
use crate::site::parts::KnownRegion;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;

/// Records of one change of a catalog: a few, so that others get in between.
const RECORDS_PER_COMMIT: usize = 64;

impl Units {
    /// Lists a region that most of its members have just deleted. A failure does not undo that, and
    /// any unit that got the entry [spreads](Self::spread_deletions) it.
    pub(crate) async fn list_deletion(&self, deleted: &KnownRegion) {
        if deleted.members.is_none() {
            return;
        }
        let (region, deleted_ms) = (deleted.region, now_ms());
        let list = |unit: Arc<ManagedUnit>| async move {
            match unit.in_reach() {
                Some(attachment) => {
                    attachment
                        .try_commit(Record::DeletionListed { region, deleted_ms })
                        .await
                }
                None => Ok(()),
            }
        };
        if let Err(error) = self.on_most(list).await {
            tracing::warn!(region = deleted.name, %error, "some units do not list a deletion yet");
        }
    }

    /// Gives each unit in reach the deletions that another one lists.
    ///
    /// # Errors
    /// Errors of the units.
    pub(crate) async fn spread_deletions(&self) -> Result<(), ControlError> {
        let (all, deletions) = (self.all(), self.deletions());
        let spreads: Vec<_> = all.iter().map(|unit| complete(unit, &deletions)).collect();
        every(spreads).await.into_iter().collect()
    }

    /// The deleted regions of which a unit still has a part.
    pub(crate) fn returned(&self) -> Vec<RegionId> {
        let (all, deletions) = (self.all(), self.deletions());
        let ids = deletions.all().map(|(region, _)| RegionId(region.0));
        ids.filter(|id| all.iter().any(|unit| unit.catalog.identified(*id).is_some()))
            .collect()
    }

    fn deletions(&self) -> Deletions {
        let mut merged = Deletions::default();
        for unit in self.all().iter() {
            unit.catalog.deletions(|listed| {
                listed
                    .all()
                    .for_each(|(region, deleted_ms)| merged.add(region, deleted_ms));
            });
        }
        merged
    }
}

/// Whether any of these units lists the region as deleted.
pub(super) fn is_deleted(all: &[Arc<ManagedUnit>], id: RegionId) -> bool {
    let lists = |unit: &Arc<ManagedUnit>| unit.catalog.deletions(|listed| listed.contains(layout_id(id)));
    all.iter().any(lists)
}

/// Gives a unit the deletions that it lacks, if it is in reach.
async fn complete(unit: &ManagedUnit, deletions: &Deletions) -> Result<(), ControlError> {
    let Some(attachment) = unit.in_reach() else {
        return Ok(());
    };
    let records: Vec<_> = unit.catalog.deletions(|known| {
        let missing = deletions.all().filter(|(region, _)| !known.contains(*region));
        missing
            .map(|(region, deleted_ms)| Record::DeletionListed { region, deleted_ms })
            .collect()
    });
    for some in records.chunks(RECORDS_PER_COMMIT) {
        attachment.try_commit(some.to_vec()).await?;
    }
    Ok(())
}
