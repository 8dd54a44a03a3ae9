//! Grows the region, or changes which snapshots it keeps, while no set is in flight.

use std::time::Duration;

use outlive_layout::{
    Copied, CopyRange, ExtentMap, ResizeError, ResizePlan, Seal, Source as _, Wanted, Writer,
};

use super::pause::Pause;
use crate::link::{CHUNK_BYTES, Link, LinkError};
use crate::mirror::CheckedSets;
use crate::primary::shared::PrimaryShared;
use crate::{Error, Result};

/// Pauses appends, grows the region at the manager, reconnects, moves the wrapped part of the
/// journal, and seals the new geometry. The reconnect is needed because a connection keeps its
/// original length.
pub(in crate::primary) fn resize(shared: &PrimaryShared, size: u64) -> Result<()> {
    let pause = Pause::begin(shared)?;
    // Check first, so that a size that cannot work takes no space.
    check(&shared.lock().writer.plan_resize(size))?;
    // The new space is zeroed before it is granted, which takes time. Meanwhile the connection
    // stays open and heartbeats continue.
    shared
        .session
        .resize_region(&shared.name, shared.id, size, shared.generation, shared.retry_for)?;
    change(shared, &pause, size, |writer, len| writer.plan_resize(len))
}

/// Pauses appends and moves slots and journal, in a region that the manager has grown.
pub(in crate::primary) fn rearrange(shared: &PrimaryShared, wanted: &Wanted) -> Result<()> {
    let pause = Pause::begin(shared)?;
    let mut has_moved = false;
    loop {
        let planned = shared.lock().writer.plan_move(wanted);
        let Some(plan) = planned.map_err(|error| refused(&error))? else {
            break;
        };
        change(shared, &pause, wanted.size, |_, _| Ok(plan.clone()))?;
        has_moved = true;
    }
    let geometry = shared.lock().writer.geometry().clone();
    if has_moved && (geometry.has_raw_part || geometry.size == wanted.size) {
        return Ok(());
    }
    change(shared, &pause, wanted.size, |writer, len| writer.plan_resize(len))
}

/// Pauses appends and seals a geometry with further extents, in a region that the manager has
/// grown.
pub(in crate::primary) fn expand(shared: &PrimaryShared, mut wanted: Wanted) -> Result<()> {
    let pause = Pause::beside_save(shared)?;
    wanted.unused_from = shared.lock().data_len;
    // Also if the plan is refused: the new connection gives a raw part the new space.
    change(shared, &pause, wanted.size, |writer, _| {
        writer.plan_expansion(&wanted)
    })
}

/// Pauses appends and seals a geometry that spreads the snapshots over `seconds`.
pub(in crate::primary) fn keep_for(shared: &PrimaryShared, seconds: u32) -> Result<()> {
    let pause = Pause::begin(shared)?;
    check(&shared.lock().writer.plan_retention(seconds))?;
    change(shared, &pause, 0, |writer, _| writer.plan_retention(seconds))
}

/// A writer's plan for a change, or why the change is not possible.
type Planned = std::result::Result<ResizePlan, ResizeError>;

/// Carries out a change on a new connection, if that reaches `least_len` bytes. `plan` gets its
/// length.
fn change(
    shared: &PrimaryShared,
    pause: &Pause<'_>,
    least_len: u64,
    plan: impl Fn(&Writer, u64) -> Planned,
) -> Result<()> {
    // Whether a control block may have been written.
    let mut begun = false;
    // Safe to repeat: the phases write the same bytes at the same places.
    let outcome = pause.over_new_link(|link| {
        let planned = plan(&shared.lock().writer, link.len().max(least_len));
        Ok(match planned {
            Err(error) => Outcome::Refused(refused(&error)),
            // R13: the mirror that has grown may be lost, and another one still in sync.
            Ok(_) if link.len() < least_len => Outcome::Refused(Error::Unreachable {
                what: "the unit",
                address: link.address.clone(),
                tried: Duration::ZERO,
                reason: "its mirror has not grown yet".to_owned(),
            }),
            Ok(plan) => match carry_out(link, &plan, &mut begun)? {
                true => {
                    shared.lock().resized(&plan, link.len());
                    Outcome::Sealed
                }
                false => Outcome::Damaged,
            },
        })
    });
    let engine = shared.lock();
    if engine.saves.run.is_none() {
        engine.footprint.forget_unsealed();
    }
    drop(engine);
    let error = match outcome {
        Ok(Outcome::Sealed) => return Ok(()),
        Ok(Outcome::Damaged) => report_damage(shared),
        Ok(Outcome::Refused(error)) | Err(error) => error,
    };
    // It is not known which of the two geometries is sealed now, and sets written with the wrong
    // one would be lost. So the primary ends, and the next owner reads the geometry.
    if begun {
        shared.lock().end(error.clone());
    }
    Err(error)
}

/// How a change has ended, if its connection still works.
enum Outcome {
    Sealed,
    Damaged,
    Refused(Error),
}

/// Tells the manager of the damage, and returns the error for the caller.
fn report_damage(shared: &PrimaryShared) -> Error {
    let reason = "what would have to move does not verify: try again after the next two snapshots, and run `outlive scrub`";
    shared
        .session
        .report_damage(&shared.name, "growth has found sets that do not verify");
    Error::Invalid {
        reason: reason.to_owned(),
    }
}

/// Makes each phase as durable as the medium can before the next one begins, whatever the region's
/// level. A loss of power may take sets that were only placed, but not the region. Returns false,
/// and seals nothing, if what it has to copy is damaged: another mirror may have it intact, but
/// only at the old offset.
fn carry_out(link: &mut Link, plan: &ResizePlan, begun: &mut bool) -> std::result::Result<bool, LinkError> {
    for (range, copied) in plan.copies().iter().zip(plan.copied()) {
        for written in plan.map().ranges(range.to..range.to + range.len) {
            link.footprint().note_unsealed(written);
        }
        if !copy_verified(link, plan.map(), range, copied)? {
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
    map: &ExtentMap,
    range: &CopyRange,
    copied: &Copied,
) -> std::result::Result<bool, LinkError> {
    let region = link.layout_id();
    Ok(match copied {
        Copied::Snapshot(seal) => {
            let mut sum = Seal::payload_checksum(region, seal.generation, seal.sequence);
            copy(link, map, range, |bytes| {
                sum.update(bytes);
                true
            })? && sum.value() == seal.payload_crc
        }
        Copied::Sets(logical) => {
            let mut sets = CheckedSets::from(region, *logical);
            copy(link, map, range, |bytes| sets.add(bytes))? && sets.are_whole()
        }
        _ => false,
    })
}

/// Returns false as soon as `accepts` does.
fn copy(
    link: &mut Link,
    map: &ExtentMap,
    range: &CopyRange,
    mut accepts: impl FnMut(&[u8]) -> bool,
) -> std::result::Result<bool, LinkError> {
    let mut chunk = vec![0; CHUNK_BYTES as usize];
    let mut done = 0;
    while done < range.len {
        let now = usize::try_from(range.len - done).map_or(chunk.len(), |left| left.min(chunk.len()));
        map.over(link).read_at(range.from + done, &mut chunk[..now])?;
        if !accepts(&chunk[..now]) {
            return Ok(false);
        }
        for (offset, part) in map.split(range.to + done, now) {
            link.write(offset, &chunk[part])?;
        }
        done += now as u64;
    }
    Ok(true)
}

pub(in crate::primary) fn check(planned: &Planned) -> Result<()> {
    planned.as_ref().map(drop).map_err(refused)
}

fn refused(error: &ResizeError) -> Error {
    Error::Invalid {
        reason: error.to_string(),
    }
}
