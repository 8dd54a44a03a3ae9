//! Keeps a pair whose members have ended in good order from being forgotten at format level 1.
//! At later levels the region's purpose does that.
//!
//! Only the present manager has heard of them, and the last one has closed the region. So the
//! manager takes a mirrored region in that member's place, as for a resync. Every later manager
//! finds a lost owner, until a client opens the region or an operator stops the pair.

use std::sync::Arc;

use outlive_layout::catalog::Record;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::{ControlError, formats};

use crate::access::rights::MANAGER;
use crate::mirrors::unused::{UnusedRegions, label_in_place_of};
use crate::ownership::locking::void_standby_tickets;
use crate::pairs::Absence;
use crate::site::parts::{KnownRegion, Part};
use crate::unit::region_table::LockFor;

/// Makes the catalogs say whether the pair of this name is missed. `was_stopped`: an operator has
/// just stopped it, so it may be forgotten already.
///
/// # Errors
/// Those of the region's units. The next round of reconciliation tries again.
pub(crate) async fn record_absence(
    unused: &UnusedRegions,
    name: &str,
    was_stopped: bool,
) -> Result<(), ControlError> {
    let UnusedRegions { units, pairs, .. } = unused;
    if units.highest_format_level() >= formats::PURPOSES {
        return Ok(());
    }
    let due = |region: &KnownRegion| match pairs.absence(&region.name) {
        // A backup that only the manager misses needs its tickets.
        Some(Absence::Missed { has_silent: true, .. }) if unused.is_used(region) => None,
        Some(absence) => change(region, absence),
        None => change(region, Absence::Intended).filter(|_| was_stopped && !pairs.has(name)),
    };
    let Some(known) = units.named(name).filter(|region| due(region).is_some()) else {
        return Ok(());
    };
    let reached = known.reached().await?;
    let _lock = units.regions.lock_region(reached.id, LockFor::Change).await;
    let mut region = void_standby_tickets(units, units.refreshed(reached)?).await?;
    let Some((generation, record)) = due(&region) else {
        return Ok(());
    };
    let commit = |part: Arc<Part>| {
        let record = record.clone();
        async move {
            part.commit(record).await?;
            let fenced = part.attachment.unit.fence(part.record.id, generation, true).await;
            part.attachment.checked(fenced)?;
            part.write_page().await
        }
    };
    let committed = region.on_majority(commit).await;
    units.regions.notify(region.id, Kind::Generation);
    committed.map(drop)
}

/// The record that the catalogs lack, with the generation after it.
fn change(known: &KnownRegion, absence: Absence) -> Option<(u64, Record)> {
    known.members.as_ref()?;
    let (region, generation) = (known.region, known.generation);
    match absence {
        Absence::Missed { member, .. } if !known.is_open() => {
            let generation = known.highest.checked_add(1)?;
            let opened = Record::Opened {
                region,
                generation,
                owner: label_in_place_of(&member),
                identity: MANAGER.to_owned(),
            };
            Some((generation, opened))
        }
        Absence::Intended if known.is_owned_by_manager() && !known.lost_owner().is_empty() => {
            Some((generation, Record::Closed { region, generation }))
        }
        _ => None,
    }
}
