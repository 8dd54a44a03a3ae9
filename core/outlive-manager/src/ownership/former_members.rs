//! Units that hold a region and are no members any more.
//!
//! Only a region's owner knows which mirrors are in sync. It tells the manager, but perhaps not in
//! time: a unit that was replaced while it was unreachable can be the only one with the newest
//! sets. So it keeps what it has until an owner says that no view names it (see
//! `Replacement::can_forget`). Until then a client that opens the region gets access to it, too.

use std::future::Future;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, Opened};

use crate::limits;
use crate::site::majority::every;
use crate::site::units::Units;

/// Access for the region's present owner to the units that were members. Those that do not
/// answer soon are left out.
pub(crate) async fn admit_to_former_members(units: &Units, caller: &Caller, region: RegionId) -> Vec<Opened> {
    let parts = units.former_parts(region);
    let Some(known) = units.identified(region).filter(|_| !parts.is_empty()) else {
        return Vec::new();
    };
    let joining = parts.iter().map(|part| soon(part.rejoin_owner(caller, &known)));
    every(joining.collect()).await.into_iter().flatten().collect()
}

/// As [`admit_to_former_members`], for a reader.
pub(crate) async fn admit_reader_to_former_members(
    units: &Units,
    caller: &Caller,
    region: RegionId,
) -> Vec<Opened> {
    let parts = units.former_parts(region);
    let reading = parts.iter().map(|part| soon(part.admit_reader(caller)));
    every(reading.collect()).await.into_iter().flatten().collect()
}

async fn soon<T>(call: impl Future<Output = Result<T, ControlError>>) -> Result<T, ControlError> {
    let answered = tokio::time::timeout(limits::REST_OF_UNITS, call).await;
    answered.unwrap_or_else(|_| Err(ControlError::new(ErrorCode::UnitUnreachable, "no answer")))
}
