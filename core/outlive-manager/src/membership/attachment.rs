//! Keeps the manager attached: follows the unit's events, and attaches again after the unit was
//! lost.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_layout::UnitId;
use outlive_proto::events::TARGET;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::unit_event::Event;
use outlive_proto::v1::{ErrorCode, LiveConnection, UnitEvent};
use outlive_proto::{ControlError, UnitEvents, with_causes};
use tokio_stream::StreamExt;

use super::Membership;
use crate::membership::attach::{Attached, Claim, Verdict, attach, is_final, verdict};
use crate::ownership::successors::on_successor_connected;
use crate::unit::link;
use crate::unit::live::region_of;
use crate::unit::managed_unit::{Attachment, ManagedUnit};
use crate::unit::trimming::keep_trimmed;
use crate::{AttachError, limits};

/// Keeps the manager attached to a unit, in a task, until it is superseded or stopped. `attached`
/// is the first attachment, if it was made already.
pub(crate) fn keep_attached(
    membership: &Arc<Membership>,
    unit: &Arc<ManagedUnit>,
    attached: Option<Attached>,
) {
    let events = attached.map(|attached| enter(membership, unit, attached));
    let task = tokio::spawn(keep(Arc::clone(membership), Arc::clone(unit), events));
    unit.set_task(Some(task.abort_handle()));
}

async fn keep(membership: Arc<Membership>, unit: Arc<ManagedUnit>, first: Option<UnitEvents>) {
    let first = match first {
        Some(events) => Some(events),
        None => attach_again(&membership, &unit, 0).await,
    };
    let Some(mut events) = first else {
        return;
    };
    loop {
        let Some(attachment) = unit.attached() else {
            return;
        };
        let why = tokio::select! {
            why = follow(&membership, &unit, &attachment, &mut events) => why,
            why = attachment.loss.wait() => why,
            never = keep_trimmed(&unit, &attachment) => match never {},
            () = attachment.writer.room_again() => {
                ControlError::new(ErrorCode::UnitUnreachable, "its disk was full, and has room again")
            }
        };
        let manager_generation = attachment.manager_generation();
        // Ends the waits for the catalog's connection, which would notice a silent unit much later.
        attachment.loss.report(why.clone());
        drop(attachment);
        if is_final(&why, manager_generation) {
            tracing::error!(%why, "another manager has superseded this one");
            membership.units.set_superseded(&unit, why);
            return;
        }
        let address = unit.entry().address;
        tracing::warn!(target: TARGET, unit = address, %why, "a unit is lost: attaching again");
        unit.set_unreachable(&why);
        match attach_again(&membership, &unit, manager_generation).await {
            Some(new) => events = new,
            None => return,
        }
        tracing::info!(target: TARGET, unit = address, "a unit is back");
    }
}

/// Attaches again, with growing pauses between attempts. `None` when another manager has taken
/// over. `before` is the generation of the last attachment, or 0.
async fn attach_again(
    membership: &Arc<Membership>,
    unit: &Arc<ManagedUnit>,
    before: u64,
) -> Option<UnitEvents> {
    let mut pause = limits::ATTACH_PAUSE_MIN;
    let claim = if before > 0 { Claim::Again } else { Claim::Any };
    loop {
        let attached = attach(&membership.options, unit, claim).await;
        match attached.and_then(|attached| membership.refuse_older(attached).map_err(AttachError::Unit)) {
            Ok(attached) => return Some(enter(membership, unit, attached)),
            Err(AttachError::Unit(why)) if is_final(&why, before) => {
                membership.units.set_superseded(unit, why);
                return None;
            }
            Err(error) => {
                let medium_failed =
                    matches!(&error, AttachError::Unit(why) if why.code == ErrorCode::MediaFailed);
                let why = with_causes(&error);
                if matches!(error, AttachError::Catalog(_) | AttachError::Newer(_))
                    && unit.outage().is_none_or(|(known, _)| known != why)
                {
                    tracing::error!(unit = unit.entry().address, why, "cannot read a unit's catalog");
                }
                unit.set_still_unreachable(why, medium_failed);
                let error: &dyn std::error::Error = &error;
                tracing::debug!(error, "attaching failed; trying again");
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(limits::ATTACH_PAUSE_MAX);
    }
}

/// Starts work under a new attachment.
fn enter(membership: &Arc<Membership>, unit: &Arc<ManagedUnit>, attached: Attached) -> UnitEvents {
    if unit.id() == UnitId::default() || membership.units.is_one() {
        let mut entry = unit.entry();
        entry.unit = attached
            .attachment
            .unit_id
            .as_slice()
            .try_into()
            .unwrap_or_default();
        unit.set_entry(entry);
    }
    unit.live
        .forget_unless(|region| unit.catalog.identified(region).is_some());
    membership
        .units
        .regions
        .forget_unless(|region| membership.units.identified(region).is_some());
    if let Ok(id) = attached.attachment.unit_id.as_slice().try_into() {
        membership.damages.recall(id, unit.catalog.damaged());
    }
    let manager_generation = attached.attachment.manager_generation();
    unit.live
        .replace_connections(manager_generation, attached.connections);
    unit.set_up(Arc::new(attached.attachment));
    membership.reconcile.notify_one();
    for region in membership.units.regions.watched() {
        membership.units.regions.notify(region, Kind::Present);
    }
    tokio::spawn(end_grace(Arc::clone(membership), Arc::clone(unit)));
    attached.events
}

/// At the end of the time to reconnect, notifies the watchers of regions whose owners did not
/// return.
async fn end_grace(membership: Arc<Membership>, unit: Arc<ManagedUnit>) {
    let generation = || Some(unit.attached()?.manager_generation());
    let Some(attached) = generation() else {
        return;
    };
    tokio::time::sleep(limits::RECONNECT_GRACE).await;
    if generation() != Some(attached) {
        return;
    }
    for region in membership.units.regions.watched() {
        membership.units.notify_if_owner_lost(region);
    }
}

/// Processes the unit's events until the stream ends. Returns why it ended.
async fn follow(
    membership: &Arc<Membership>,
    unit: &Arc<ManagedUnit>,
    attachment: &Arc<Attachment>,
    events: &mut UnitEvents,
) -> ControlError {
    loop {
        match events.next().await {
            Some(Ok(UnitEvent { event: Some(event) })) => handle_event(membership, unit, attachment, event),
            Some(Ok(UnitEvent { event: None })) => {}
            None => return ControlError::new(ErrorCode::UnitUnreachable, "the unit ended its events"),
            Some(Err(status)) => {
                let why = link::reason(&status);
                // Only a running unit ends a stream with `SUPERSEDED`, so a later manager has
                // attached.
                let is_superseded = why.code == ErrorCode::Superseded;
                let later = attachment.manager_generation() + u64::from(is_superseded);
                return why.at_generation(later);
            }
        }
    }
}

fn handle_event(
    membership: &Arc<Membership>,
    unit: &Arc<ManagedUnit>,
    attachment: &Arc<Attachment>,
    event: Event,
) {
    match event {
        Event::Opened(connection) => {
            let Some(region) = region_of(&connection) else {
                return;
            };
            opened(membership, unit, attachment, region, connection);
        }
        Event::Closed(connection) => {
            let Some(region) = region_of(&connection) else {
                return;
            };
            if unit.live.closed(region, connection.connection) && connection.writable {
                membership.units.notify_if_owner_lost(region);
            }
        }
        Event::Leaving(_) => {
            tokio::spawn(Arc::clone(membership).advise_leaving(Arc::clone(unit), Arc::clone(attachment)));
        }
        Event::MediaFailed(why) => tracing::error!(
            why,
            "the unit's medium failed: it refuses everything until restarted"
        ),
    }
}

fn opened(
    membership: &Arc<Membership>,
    unit: &Arc<ManagedUnit>,
    attachment: &Arc<Attachment>,
    region: RegionId,
    connection: LiveConnection,
) {
    let is_of_catalog = region == attachment.catalog_region;
    let verdict = verdict(&unit.catalog, attachment.catalog_region, region, &connection);
    let is_owner = connection.writable && !is_of_catalog;
    if !is_of_catalog && !matches!(verdict, Verdict::Unknown) {
        unit.live
            .opened(region, attachment.manager_generation(), connection.clone());
    }
    match verdict {
        Verdict::Successor => {
            let (units, unit, attachment) = (
                Arc::clone(&membership.units),
                Arc::clone(unit),
                Arc::clone(attachment),
            );
            tokio::spawn(on_successor_connected(
                units, unit, attachment, region, connection,
            ));
        }
        Verdict::Allowed if is_owner => membership.units.regions.notify(region, Kind::OwnerConnected),
        Verdict::Allowed => {}
        Verdict::NoRight { keep_readers } => {
            let link = attachment.unit.clone();
            let identity = connection.identity;
            tokio::spawn(async move { link.revoke(Some(region), &identity, keep_readers).await });
        }
        Verdict::Unknown => {
            // The ticket outlived its region. Withdrawing waits for connections, so it runs in its
            // own task.
            let link = attachment.unit.clone();
            tokio::spawn(async move { link.withdraw(region).await });
        }
        Verdict::Stale { generation } => {
            let link = attachment.unit.clone();
            tokio::spawn(async move { link.fence(region, generation, false).await });
        }
    }
}
