//! Grows the region, or changes which snapshots it keeps, while nothing is in flight.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive_layout::{Copied, CopyRange, ResizeError, ResizePlan, Seal, Wanted, Writer};

use super::engine::Engine;
use super::reconnect::in_flight;
use super::shared::PrimaryShared;
use crate::link::{CHUNK_BYTES, Link, LinkError};
use crate::mirror::CheckedSets;
use crate::{Error, Result};

/// Pauses appends, grows the region at the manager, reconnects, moves the wrapped part of the
/// journal, and seals the new geometry. The reconnect is needed because a connection keeps its
/// original length.
pub(super) fn resize(shared: &Arc<PrimaryShared>, size: u64) -> Result<()> {
    while_quiet(shared, || {
        // Check first, so that a size that cannot work takes no space.
        check(&shared.lock().writer.plan_resize(size))?;
        // The new space is zeroed before it is granted, which takes time. Meanwhile the connection
        // stays open and heartbeats continue.
        shared
            .session
            .resize_region(&shared.name, shared.id, size, shared.generation, shared.retry_for)?;
        change(shared, size, |writer, len| writer.plan_resize(len))
    })
}

/// Pauses appends and moves slots and journal, in a region that the manager has grown.
pub(super) fn rearrange(shared: &Arc<PrimaryShared>, wanted: &Wanted) -> Result<()> {
    while_quiet(shared, || {
        let mut has_moved = false;
        loop {
            let planned = shared.lock().writer.plan_move(wanted);
            let Some(plan) = planned.map_err(|error| refused(&error))? else {
                break;
            };
            change(shared, wanted.size, |_, _| Ok(plan.clone()))?;
            has_moved = true;
        }
        let geometry = shared.lock().writer.geometry().clone();
        if has_moved && (geometry.has_raw_part || geometry.size == wanted.size) {
            return Ok(());
        }
        change(shared, wanted.size, |writer, len| writer.plan_resize(len))
    })
}

/// Pauses appends and seals a geometry that spreads the snapshots over `seconds`.
pub(super) fn keep_for(shared: &Arc<PrimaryShared>, seconds: u32) -> Result<()> {
    while_quiet(shared, || {
        check(&shared.lock().writer.plan_retention(seconds))?;
        change(shared, 0, |writer, _| writer.plan_retention(seconds))
    })
}

pub(super) fn while_quiet(shared: &Arc<PrimaryShared>, act: impl FnOnce() -> Result<()>) -> Result<()> {
    pause(shared)?;
    let result = act();
    let mut engine = shared.lock();
    engine.paused = false;
    engine.reconnects_itself = false;
    drop(engine);
    shared.announce();
    result
}

fn pause(shared: &PrimaryShared) -> Result<()> {
    let ours = shared.wait_until(None, |engine| match PrimaryShared::check(engine) {
        Err(error) => Some(Err(error)),
        Ok(()) => (!engine.paused).then_some(Ok(())),
    });
    ours.unwrap_or(Err(Error::Closed))?;
    shared.lock().paused = true;
    let quiet = shared.wait_until(None, |engine| match PrimaryShared::check(engine) {
        Err(error) => Some(Err(error)),
        // Wait for a connection, so that the driver is not about to make one.
        Ok(()) if engine.is_busy() || !engine.is_connected() => None,
        Ok(()) => {
            engine.reconnects_itself = true;
            Some(Ok(()))
        }
    });
    quiet
        .unwrap_or(Err(Error::Closed))
        .inspect_err(|_| shared.lock().paused = false)
}

/// A writer's plan for a change, or why the change is not possible.
type Planned = std::result::Result<ResizePlan, ResizeError>;

fn change(shared: &PrimaryShared, least_len: u64, plan: impl Fn(&Writer, u64) -> Planned) -> Result<()> {
    // Keep the old connection open until the new one replaces it, though nothing more is sent over
    // it. If it closed earlier, every backup would conclude that this primary has died.
    let before = shared.lock().part_link();
    let mut begun = false;
    let changed = move_and_seal(shared, least_len, plan, &mut begun);
    drop(before);
    changed.inspect_err(|error| {
        // It is not known which of the two geometries is sealed now, and sets written with the
        // wrong one would be lost. So the primary ends, and the next owner reads the geometry.
        if begun {
            shared.lock().end(error.clone());
        }
    })
}

/// Carries out the change on a new connection, if that reaches `least_len` bytes. `plan` gets its
/// length. `begun` tells whether a control block may have been written.
fn move_and_seal(
    shared: &PrimaryShared,
    least_len: u64,
    plan: impl Fn(&Writer, u64) -> Planned,
    begun: &mut bool,
) -> Result<()> {
    let mut began = Instant::now();
    loop {
        let left = shared.retry_left(&mut began);
        let mut link = shared
            .session
            .reconnect_primary(&shared.name, shared.id, (shared.generation, &shared.owner), left)?
            .link;
        let plan = {
            let engine = shared.lock();
            PrimaryShared::check(&engine)?;
            let planned = plan(&engine.writer, link.len().max(least_len));
            planned.map_err(|error| refused(&error))?
        };
        let level = shared.lock().level;
        link.keep_mirrors(|| in_flight(shared));
        link.own(level, false).map_err(|error| link.error(error))?;
        // R13: the mirror that has grown may be lost, and another one still in sync.
        if link.len() < least_len {
            let error = Error::Unreachable {
                what: "the unit",
                address: link.address.clone(),
                tried: began.elapsed(),
                reason: "its mirror has not grown yet".to_owned(),
            };
            resume(&mut shared.lock(), link);
            return Err(error);
        }
        // On a slow disk, one flush can outlast a backup's patience.
        link.heartbeat = shared.heartbeat;
        let carried_out = carry_out(&mut link, &plan, begun);
        link.heartbeat = Duration::ZERO;
        match carried_out {
            Ok(false) => {
                resume(&mut shared.lock(), link);
                let reason = "what would have to move does not verify: try again after the next two snapshots, and run `outlive scrub`";
                shared
                    .session
                    .report_damage(&shared.name, "growth has found sets that do not verify");
                return Err(Error::Invalid {
                    reason: reason.to_owned(),
                });
            }
            Ok(true) => {
                let mut engine = shared.lock();
                engine.writer.resized(&plan);
                resume(&mut engine, link);
                return Ok(());
            }
            // Safe to repeat: the phases write the same bytes at the same places.
            Err(LinkError::Lost(_)) if !left.is_zero() => {}
            Err(error) => return Err(link.error(error)),
        }
    }
}

/// Goes on over a new connection. Nothing is in flight, so no set is sent again.
fn resume(engine: &mut Engine, link: Link) {
    engine.resume(link, engine.window.committed() + 1);
}

/// Makes each phase as durable as the medium can before the next one begins, whatever the region's
/// level. A loss of power may take sets that were only placed, but not the region. Returns false,
/// and seals nothing, if what it has to copy is damaged: another mirror may have it intact, but
/// only at the old offset.
fn carry_out(link: &mut Link, plan: &ResizePlan, begun: &mut bool) -> std::result::Result<bool, LinkError> {
    for (range, copied) in plan.copies().iter().zip(plan.copied()) {
        if !copy_verified(link, range, copied)? {
            return Ok(false);
        }
    }
    link.persist_if_possible()?;
    *begun = true;
    for (offset, bytes) in [plan.first_control(), plan.second_control()] {
        link.write(*offset, bytes)?;
        link.persist_if_possible()?;
    }
    Ok(true)
}

fn copy_verified(
    link: &mut Link,
    range: &CopyRange,
    copied: &Copied,
) -> std::result::Result<bool, LinkError> {
    let region = link.layout_id();
    Ok(match copied {
        Copied::Snapshot(seal) => {
            let mut sum = Seal::payload_checksum(region, seal.generation, seal.sequence);
            copy(link, range, |bytes| {
                sum.update(bytes);
                true
            })? && sum.value() == seal.payload_crc
        }
        Copied::Sets(logical) => {
            let mut sets = CheckedSets::from(region, *logical);
            copy(link, range, |bytes| sets.add(bytes))? && sets.are_whole()
        }
        _ => false,
    })
}

/// Returns false as soon as `accepts` does.
fn copy(
    link: &mut Link,
    range: &CopyRange,
    mut accepts: impl FnMut(&[u8]) -> bool,
) -> std::result::Result<bool, LinkError> {
    let mut chunk = vec![0; CHUNK_BYTES as usize];
    let mut done = 0;
    while done < range.len {
        let now = usize::try_from(range.len - done).map_or(chunk.len(), |left| left.min(chunk.len()));
        link.read(range.from + done, &mut chunk[..now])?;
        if !accepts(&chunk[..now]) {
            return Ok(false);
        }
        link.write(range.to + done, &chunk[..now])?;
        done += now as u64;
    }
    Ok(true)
}

fn check(planned: &Planned) -> Result<()> {
    planned.as_ref().map(drop).map_err(refused)
}

fn refused(error: &ResizeError) -> Error {
    Error::Invalid {
        reason: error.to_string(),
    }
}
