//! Successors: backups that hold the right to take their region over at the unit, without asking
//! the manager.
//!
//! A successor has a ticket for each of the next generations, and a unit admits the first successor
//! that shows one for a generation.
//!
//! The unit writes the new owner into the region's metadata page. The manager copies it
//! from there into the catalog when the unit reports the connection, and at the latest before the
//! manager itself grants or changes ownership. So each generation has one owner, whether the unit
//! or the manager admitted it.

use std::sync::Arc;

use outlive_fabric::{RegionId, Rights, Terms};
use outlive_identity::Caller;
use outlive_layout::bugs;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{LiveConnection, Opened, Region, Successor};

use crate::access::rights::Want;
use crate::label::owner_label;
use crate::limits;
use crate::ownership::locking::lock_for;
use crate::ownership::tickets::{hand_out, new_ticket, opened, together};
use crate::site::majority::every;
use crate::site::parts::Part;
use crate::site::units::Units;
use crate::status::Inspector;
use crate::unit::managed_unit::{Attachment, ManagedUnit};
use crate::unit::region_table::LockFor;

/// The tickets that a successor holds.
pub(crate) struct StandbyTickets {
    /// One for each generation, in their order.
    pub(crate) successors: Vec<Opened>,
    pub(crate) reader: Opened,
    /// Whether every unit of the region that is in reach has given its tickets.
    pub(crate) is_complete: bool,
}

/// Makes the tickets with which a caller can follow a region and become its owner without the
/// manager, and stores them at the region's units. For [`LockFor::Background`], also waits for slow
/// units, as long as that delays no other call.
///
/// # Errors
/// `NO_ACCESS` without the right to own the region; `LIMIT` when there are too many successors.
pub(crate) async fn issue_standby_tickets(
    units: &Units,
    inspector: &Inspector,
    caller: &Caller,
    name: &str,
    successor: Successor,
    reason: LockFor,
) -> Result<StandbyTickets, ControlError> {
    let owner = owner_label(&successor.owner, caller)?;
    let successor = Successor {
        owner: owner.clone(),
        ..successor
    };
    let want = Want::Own(name);
    let (lock, mut region) = lock_for(units, reason, caller, &want).await?;
    region.check_min_copies()?;
    let in_reach = region.parts.len();
    let enough = async || {
        if reason == LockFor::Background {
            lock.wanted().await;
        }
    };
    let program = |part: Arc<Part>| async move { part.ensure_programmed().await };
    region.on_majority_until(program, enough()).await?;
    // A successor may have been found and recorded just then.
    let mut region = units.refreshed(region)?;
    let (current, successor) = (region.generation, &successor);
    let admit = |part: Arc<Part>| async move { part.admit_successor(caller, current, successor).await };
    let issued = region.on_majority_until(admit, enough()).await?;
    let (mut writers, readers): (Vec<_>, Vec<_>) =
        issued.into_iter().flatten().partition(|opened| opened.writable);
    let told = inspector.region_of(&region);
    let successors = generations_after(current).filter_map(|generation| {
        let issued = writers.extract_if(.., |opened| opened.generation == generation);
        let issued: Vec<_> = issued.collect();
        (issued.len() >= region.majority()).then(|| Opened {
            region: Some(Region {
                generation,
                owner: owner.clone(),
                owner_alive: true,
                owner_identity: caller.name.to_string(),
                ..told.clone()
            }),
            fenced_generation: generation - 1,
            ..together(&region, issued)
        })
    });
    let successors = successors.collect();
    let reader = Opened {
        region: Some(told),
        ..together(&region, readers)
    };
    Ok(StandbyTickets {
        successors,
        reader: hand_out(units, caller, &want, &region, reader).await?,
        is_complete: region.parts.len() == in_reach,
    })
}

/// Records an owner that a unit has admitted and that its catalog does not know.
pub(crate) async fn on_successor_connected(
    units: Arc<Units>,
    unit: Arc<ManagedUnit>,
    attachment: Arc<Attachment>,
    region: RegionId,
    owner: LiveConnection,
) {
    tokio::time::sleep(limits::HEADSTART).await;
    let lock = units.regions.lock_region(region, LockFor::Change).await;
    let known = units.identified(region);
    let is_mirrored = known.as_ref().is_some_and(|known| known.members.is_some());
    let Some(part) = known.and_then(|known| Part::of(&unit, &attachment, &known)) else {
        // The region was deleted, which has stopped the connection.
        return;
    };
    let mut recording = std::pin::pin!(part.note_successor());
    let recorded = match tokio::time::timeout(limits::REST_OF_MIRRORS, &mut recording).await {
        Ok(recorded) => recorded,
        Err(_) => {
            // One hanging disk must not keep the region from its other members. A late record
            // is like the late answer to any call that went on with a majority.
            let _lock = (!is_mirrored).then_some(lock);
            recording.await
        }
    };
    let known = unit.catalog.identified(region).map(|record| record.generation);
    match recorded {
        Err(error) => tracing::warn!(%region, %error, "could not record a successor yet"),
        Ok(()) if known.is_some_and(|generation| generation >= owner.generation) => {
            units.regions.notify(region, Kind::OwnerConnected);
        }
        Ok(()) => {
            tracing::warn!(%region, "stopping connections of a generation that the region never had");
            // If this fails, the attachment ends, and the next one checks all connections
            // again.
            drop(attachment.checked(attachment.unit.withdraw(region).await));
        }
    }
}

/// The generations that a successor gets tickets for.
fn generations_after(current: u64) -> impl Iterator<Item = u64> {
    let count = match bugs::is_made("successor-has-one-ticket") {
        true => 1,
        false => limits::SUCCESSOR_GENERATIONS,
    };
    (1..=count).filter_map(move |ahead| current.checked_add(ahead))
}

impl Part {
    /// Makes the tickets of a successor of generation `current`, and stores them at the unit.
    async fn admit_successor(
        &self,
        caller: &Caller,
        current: u64,
        successor: &Successor,
    ) -> Result<Vec<Opened>, ControlError> {
        let admit = async |rights, generation| {
            let ticket = new_ticket(Terms {
                identity: caller.name.to_string(),
                region: self.record.id,
                generation,
                rights,
                incarnation: self.attachment.incarnation,
            })?;
            let admitted = self.attachment.unit.admit_successor(&ticket, successor.clone());
            self.attachment.checked(admitted.await)?;
            Ok(self.as_member(opened(&self.attachment, &ticket)))
        };
        // A successor that failed can have begun a generation at this unit alone.
        let generations = generations_after(current).filter(|next| *next > self.record.generation);
        let writers = generations.map(|generation| admit(Rights::ReadWrite, generation));
        let reader = admit(Rights::Read, self.record.generation);
        every(writers.chain([reader]).collect())
            .await
            .into_iter()
            .collect()
    }
}
