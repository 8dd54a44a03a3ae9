//! Who owns a region: whether its owner is alive, and whether a caller means the present
//! generation.

use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{ErrorCode, LiveConnection};

use crate::access::rights::{MANAGER, MayStay};
use crate::catalog::RegionRecord;
use crate::limits;
use crate::names::no_such_region;
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;

impl KnownRegion {
    /// Whether the owner is connected or may still connect: its ticket is valid, or the time to
    /// reconnect after this manager's attachment is not over.
    pub(crate) fn owner_is_alive(&self) -> bool {
        if !self.is_open() || self.is_owned_by_manager() {
            return false;
        }
        let is_connected = |unit: &Arc<ManagedUnit>| unit.live.presence(self.id, self.generation).connected;
        self.units_that_see_owner().any(is_connected) || self.owner_may_come()
    }

    /// Whether a manager owns the region, to resync its mirrors. It yields to any client.
    pub(crate) fn is_owned_by_manager(&self) -> bool {
        self.owner_identity() == MANAGER
    }

    /// The units that can tell whether the owner lives. What is known of a unit that is unreachable
    /// does not count: the owner may have been lost together with that unit. But it does if most
    /// are unreachable. Then this manager may be the one that is cut off, and the owner lives on
    /// with them.
    fn units_that_see_owner(&self) -> impl Iterator<Item = &Arc<ManagedUnit>> {
        let is_reached = |unit: &&Arc<ManagedUnit>| unit.attached().is_some();
        let most = self.units.iter().filter(is_reached).count() >= self.majority();
        self.units.iter().filter(move |unit| !most || is_reached(unit))
    }

    /// Whether an owner that is not connected may still connect.
    fn owner_may_come(&self) -> bool {
        self.units_that_see_owner().any(|unit| {
            unit.catalog.may_stay(self.owner_identity(), Some(self.id)) == MayStay::All
                && (unit.live.presence(self.id, self.generation).expected || self.is_in_grace(unit))
        })
    }

    /// Whether an owner from before the present attachment to a unit still has time to reconnect.
    fn is_in_grace(&self, unit: &ManagedUnit) -> bool {
        let Some(attachment) = unit.attached() else {
            return true;
        };
        attachment.since.elapsed() < limits::RECONNECT_GRACE
            && !unit.live.owner_was_seen(self.id, attachment.manager_generation())
    }
}

impl ReachedRegion {
    /// Checks that the region has no owner that is alive or may still connect.
    pub(crate) async fn check_unowned(&mut self) -> Result<(), ControlError> {
        self.check_no_owner_heard(Duration::MAX).await
    }

    /// As [`check_unowned`](Self::check_unowned), for a caller that fences the owner and keeps its
    /// sets. For that, an owner whose host is silent need not be certainly dead.
    pub(crate) async fn check_free_to_open(&mut self) -> Result<(), ControlError> {
        if !self.is_open() {
            return Ok(());
        }
        self.check_no_owner_heard(limits::OWNER_HOST_SILENT).await
    }

    async fn check_no_owner_heard(&mut self, within: Duration) -> Result<(), ControlError> {
        if self.is_owned_by_manager() {
            return Ok(());
        }
        // Read this before asking the unit: an owner that connects in between would otherwise be in
        // neither answer.
        let may_come = self.owner_may_come();
        // Ask the unit, because its events may still be on their way.
        let connections = self
            .on_majority(|part| async move { part.connections().await })
            .await?;
        let writes = |connection: &LiveConnection| {
            let is_heard = Duration::from_millis(connection.host_silent_ms) < within;
            connection.writable && connection.generation >= self.generation && is_heard
        };
        if !self.is_open() || !(connections.iter().flatten().any(writes) || may_come) {
            return Ok(());
        }
        let message = format!(
            "region {:?} is owned by {} (generation {}), which is alive: stop it, or take the region over by name",
            self.name,
            self.owner_label(),
            self.generation
        );
        let error = ControlError::new(ErrorCode::Owned, message).at_generation(self.generation);
        Err(error.owned_by(self.owner_label()))
    }
}

impl Units {
    /// Notifies a region's watchers if its owner is lost.
    pub(crate) fn notify_if_owner_lost(&self, region: RegionId) {
        if let Some(known) = self.identified(region)
            && known.is_open()
            && !known.is_owned_by_manager()
            && !known.owner_is_alive()
        {
            self.regions.notify(region, Kind::OwnerLost);
        }
    }
}

impl Part {
    /// The region's live connections.
    pub(crate) async fn connections(&self) -> Result<Vec<LiveConnection>, ControlError> {
        let connections = self.attachment.unit.connections(self.record.id).await;
        self.attachment.checked(connections)
    }
}

/// Checks that the region is still at the generation that the caller wants to take over.
pub(crate) fn check_expected(region: &KnownRegion, expected: u64) -> Result<(), ControlError> {
    // The next owner may not know of the generation that several successors have tried to get.
    let is_before_contest = region.is_contested && region.generation == expected + 1;
    // A manager that resyncs the region yields, also to a backup that has not heard of it yet.
    let is_before_resync = region.is_owned_by_manager() && expected.checked_add(1) == Some(region.generation);
    if region.generation == expected || region.highest == expected || is_before_contest || is_before_resync {
        return Ok(());
    }
    let record = &region.record;
    let message = format!(
        "region {:?} is at generation {}, not {expected}: another takeover won",
        record.name, record.generation
    );
    let error = ControlError::new(ErrorCode::LostRace, message).at_generation(record.generation);
    Err(error.owned_by(record.owner_label()))
}

/// Checks that the region has the id that the caller names, if it names one.
pub(crate) fn check_meant(record: &RegionRecord, region_id: &[u8]) -> Result<(), ControlError> {
    if region_id.is_empty() || region_id == record.id.0 {
        Ok(())
    } else {
        Err(no_such_region(&record.name))
    }
}

pub(crate) fn check_generation(record: &RegionRecord, generation: u64) -> Result<(), ControlError> {
    let message = if record.generation != generation {
        format!(
            "region {:?} is at generation {}, owned by {}: generation {generation} is fenced",
            record.name,
            record.generation,
            if record.is_open() {
                record.owner_label()
            } else {
                "nobody"
            }
        )
    } else if !record.is_open() {
        format!(
            "generation {generation} of region {:?} was closed: open the region again",
            record.name
        )
    } else {
        return Ok(());
    };
    let error = ControlError::new(ErrorCode::Fenced, message).at_generation(record.generation);
    Err(error.owned_by(record.owner_label()))
}

/// Refuses an owner whose generation was given again, after the medium was restored from a copy.
pub(crate) fn check_label(record: &RegionRecord, label: &str) -> Result<(), ControlError> {
    let (name, generation, owner) = (&record.name, record.generation, record.owner_label());
    if label.is_empty() || label == owner {
        return Ok(());
    }
    let message = format!("region {name:?} has given generation {generation} again, to {owner}");
    let error = ControlError::new(ErrorCode::Fenced, message).at_generation(generation);
    Err(error.owned_by(owner))
}
