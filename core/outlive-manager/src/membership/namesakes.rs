//! Gives a region another name if an old disk has brought it back, and its name is taken.
//!
//! The [list of deletions](outlive_layout::catalog::Deletions) does not cover a region with one
//! copy, nor one that was deleted long ago or below its format level. Such a region is kept, since
//! only a person can tell that it is worthless. With a name of its own it can be read and deleted,
//! and no remedy for it names the other region.

use std::sync::Arc;

use outlive_layout::UnitId;
use outlive_layout::catalog::{MAX_NAME_BYTES, Record};
use outlive_proto::{ControlError, events};

use crate::access::rights::Sight;
use crate::site::parts::{KnownRegion, Part};
use crate::site::store::Listing;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::LockFor;

/// Characters of the region's id in its new name.
const ID_CHARACTERS: usize = 8;

/// See the module.
#[derive(Default)]
pub(super) struct Namesakes {
    /// The attachments at the last search. Only a unit that is attached anew can bring a region.
    searched: Vec<(UnitId, u64)>,
}

impl Namesakes {
    /// # Errors
    /// Errors of the units.
    pub(super) async fn separate(&mut self, units: &Units) -> Result<(), ControlError> {
        let attached = |unit: &Arc<ManagedUnit>| Some((unit.id(), unit.in_reach()?.manager_generation()));
        let attachments: Vec<_> = units.all().iter().filter_map(attached).collect();
        if attachments == self.searched || !units.reaches_most() {
            return Ok(());
        }
        let regions = units.page_in(Sight::All, "", usize::MAX);
        let namesakes = regions.chunk_by(|one, other| one.name == other.name);
        let namesakes: Vec<_> = namesakes.filter(|all| all.len() > 1).flatten().collect();
        for region in namesakes {
            set_aside_if_hidden(units, region).await?;
        }
        self.searched = attachments;
        Ok(())
    }
}

async fn set_aside_if_hidden(units: &Units, seen: &KnownRegion) -> Result<(), ControlError> {
    // A renaming that replaces a region leaves two with one name while it holds their locks.
    let _lock = units.regions.lock_region(seen.id, LockFor::Change).await;
    // While members of the other region are unread, that one can still turn out to be a remnant.
    let is_hidden = |region: &KnownRegion| {
        let named = units.named(&region.name);
        named.is_some_and(|it| it.id != region.id && it.is_held_by_majority() == it.may_be_held_by_majority())
    };
    let Some(region) = units.identified(seen.id).filter(is_hidden) else {
        return Ok(());
    };
    let suffix = format!("+old-{:.ID_CHARACTERS$}", region.id.to_string());
    let name = format!("{:.*}{suffix}", MAX_NAME_BYTES - suffix.len(), region.name);
    let _claimed = units.claim(&name)?;
    let _listed = units.reserve(&name, &Listing::of(&region)).await?;
    let change = region.with_revision(Record::Renamed {
        region: region.region,
        name: name.clone(),
    });
    // Most members may be gone. The highest revision counts, so one part is enough.
    let part = |unit: &Arc<ManagedUnit>| Part::of(unit, &unit.in_reach()?, &region);
    let parts: Vec<_> = region.units.iter().filter_map(part).collect();
    for part in &parts {
        part.commit_revision(change.clone()).await?;
    }
    units.changed(&name);
    units.changed(&region.name);
    if !parts.is_empty() {
        tracing::warn!(target: events::TARGET, region = name, "an earlier region has returned with an old disk, and was renamed because its name is taken");
    }
    Ok(())
}
