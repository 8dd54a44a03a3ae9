//! The first steps of every call that changes a region: take its lock, check the right again, and
//! void the tickets with which a backup could take it over meanwhile.

use std::sync::Arc;

use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::rights::Want;
use crate::limits;
use crate::ownership::forgotten_owner::restore_forgotten_owner;
use crate::site::parts::{Part, ReachedRegion};
use crate::site::units::Units;
use crate::unit::region_table::{LockFor, RegionLock};

/// Locks the region that the call names, then looks it up again: the previous holder of the
/// lock may have deleted it, given its name to another region, or taken the caller's right
/// away. If the caller names a later generation than the catalog has, this also voids the
/// standby tickets and records the successor.
///
/// # Errors
/// `NO_SUCH_REGION`, `NO_ACCESS`; `UNIT_UNREACHABLE` when too few of the region's units can be
/// reached, or when other calls hold the lock for too long.
pub(crate) async fn lock_and_refresh(
    units: &Units,
    caller: &Caller,
    want: &Want<'_>,
) -> Result<(RegionLock, ReachedRegion), ControlError> {
    let reason = match want {
        Want::Read(_) => LockFor::Read,
        _ => LockFor::Change,
    };
    lock_for(units, reason, caller, want).await
}

/// As [`lock_and_refresh`], for a purpose that the call does not show.
///
/// # Errors
/// As there.
pub(crate) async fn lock_for(
    units: &Units,
    reason: LockFor,
    caller: &Caller,
    want: &Want<'_>,
) -> Result<(RegionLock, ReachedRegion), ControlError> {
    let name = want.region().unwrap_or_default();
    let locking = async {
        loop {
            let reached = units.authorised(caller, want)?.reached().await?;
            let id = reached.id;
            let lock = units.regions.lock_region(id, reason).await;
            if units.identified(id).is_none() {
                units.regions.forget(id);
            }
            // Another region may take this one's place between the two steps.
            if units.authorised(caller, want)?.id == id
                && let Ok(region) = units.refreshed(reached)
            {
                return Ok::<_, ControlError>((lock, region));
            }
        }
    };
    let locked = tokio::time::timeout(limits::REGION_WAIT, locking).await;
    let (lock, region) = locked.map_err(|_elapsed| {
        let waited = limits::REGION_WAIT.as_secs();
        let message = format!("others have worked on region {name:?} for {waited} s: try again");
        ControlError::new(ErrorCode::UnitUnreachable, message)
    })??;
    let authorised_in = region.generation;
    let mut region = restore_forgotten_owner(units, region).await?;
    // A successor can call before the unit's event about its takeover arrives.
    let is_ahead = want
        .generation()
        .is_some_and(|generation| generation > region.generation);
    if is_ahead {
        region = void_standby_tickets(units, region).await?;
    }
    if is_ahead || region.generation != authorised_in {
        units.authorise(caller, want)?;
    }
    Ok((lock, region))
}

/// Voids the tickets of a region's successors, and programs the region if necessary. If a
/// successor has taken the region over already, records it in the catalog. Returns the region
/// as it is then. The caller holds the region's lock.
pub(crate) async fn void_standby_tickets(
    units: &Units,
    mut region: ReachedRegion,
) -> Result<ReachedRegion, ControlError> {
    let void = async |part: Arc<Part>| part.program_and_recall().await;
    region.on_majority(void).await?;
    units.refreshed(region)
}

/// Like [`void_standby_tickets`], but does not program a region
/// that is about to be removed.
pub(crate) async fn void_standby_tickets_if_programmed(
    units: &Units,
    mut region: ReachedRegion,
) -> Result<ReachedRegion, ControlError> {
    let void = async |part: Arc<Part>| part.recall_successors().await;
    region.on_majority(void).await?;
    units.refreshed(region)
}
