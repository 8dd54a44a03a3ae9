//! The only way in which an owner reconnects: it reads what the unit holds, and compares. Nothing
//! is repeated blindly.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::pause::Phase;
use crate::primary::bounds::{RECONNECT_PAUSE, RECONNECT_SLICE, WRITE_BYTES};
use crate::primary::commit::resend_buffer::ResendBuffer;
use crate::primary::open::inspect::{self, LastSet};
use crate::primary::open::lineage::{check_epoch, rescue};
use crate::primary::shared::PrimaryShared;
use outlive_layout::{RegionWrite, Source as _, bugs};

use crate::link::Link;
use crate::mirror::InFlight;
use crate::{Error, Level, Result};

/// A new connection to a unit that has every commit of this owner. Only [`attempt`] makes one.
pub(in crate::primary) struct CheckedLink {
    link: Link,
    first_missing: u64,
}

impl CheckedLink {
    pub(in crate::primary) fn link(&mut self) -> &mut Link {
        &mut self.link
    }

    /// The connection, and the index of the first set that the unit lacks.
    pub(in crate::primary) fn into_parts(self) -> (Link, u64) {
        (self.link, self.first_missing)
    }
}

/// What the unit must still hold, and the uncommitted sets that it may hold.
struct Expected {
    level: Level,
    incarnation: u64,
    /// The journal's head after the last committed set, and that set's sequence.
    committed_head: u64,
    committed_sequence: u64,
    /// The newest verified snapshot. Sets before it may be overwritten.
    snapshot: u64,
    /// The sequence of the geometry with which sets are written.
    geometry: u64,
    resend: ResendBuffer,
}

/// Reconnects within `retry_for` and continues where the connection broke. If that fails, the
/// primary ends.
pub(in crate::primary) fn reconnect(shared: &PrimaryShared) {
    let mut began = Instant::now();
    while !shared.closing.load(Ordering::Acquire) {
        let left = shared.retry_left(&mut began);
        match attempt(shared, left.min(RECONNECT_SLICE), None) {
            Ok(checked) => {
                tracing::info!(
                    region = shared.name,
                    incarnation = checked.link.incarnation,
                    first_missing = checked.first_missing,
                    "reconnected"
                );
                return shared.lock().resume(checked);
            }
            Err(error) if !is_transient(&error) => return,
            Err(error) if left.is_zero() => return shared.lock().end(error.tried_for(began.elapsed())),
            // Closing the primary ends the pause.
            Err(_) => std::thread::park_timeout(RECONNECT_PAUSE),
        }
    }
}

/// Whether a retry can help.
fn is_transient(error: &Error) -> bool {
    matches!(
        error,
        Error::Unreachable { .. }
            | Error::FenceUnconfirmed { .. }
            | Error::Limit { .. }
            | Error::Unreadable { .. }
    )
}

/// Tries for `slice` to make a new connection. `replaced` is the last one, if it was not lost. An
/// error that no retry can help ends the primary.
pub(in crate::primary) fn attempt(
    shared: &PrimaryShared,
    slice: Duration,
    replaced: Option<&Link>,
) -> Result<CheckedLink> {
    connect_and_check(shared, slice, replaced).inspect_err(|error| {
        if !is_transient(error) {
            tracing::warn!(region = shared.name, %error, "the primary has ended");
            shared.lock().end(error.clone());
        }
    })
}

fn connect_and_check(
    shared: &PrimaryShared,
    slice: Duration,
    replaced: Option<&Link>,
) -> Result<CheckedLink> {
    let mut link = shared
        .session
        .reconnect_primary(&shared.name, shared.id, (shared.generation, &shared.owner), slice)
        .inspect_err(|error| rescue(shared, error))?
        .link;
    let expected = expected(shared);
    // A new connection may read any mirror in sync. The check reads the whole state, so it is
    // skipped for a mirror that had every commit and was not restarted since.
    let mirrors = replaced.and_then(|replaced| replaced.mirrors.as_ref());
    let is_known = link.incarnation == expected.incarnation
        || mirrors.is_some_and(|mirrors| mirrors.is_in_sync(link.incarnation));
    let mut pins = Vec::new();
    if !is_known {
        // The link stays open during a rescue, so that no backup takes this owner for dead.
        let found = check_epoch(shared, &mut link)
            .and_then(|()| check_committed(shared, &mut link, &expected))
            .inspect_err(|error| rescue(shared, error))?;
        pins = missing_pins(shared, &found);
    }
    let first_missing = first_missing(&mut link, &expected.resend, shared)?;
    if let Some(mirrors) = &link.mirrors {
        let engine = shared.lock();
        mirrors.inherit(Arc::clone(&engine.footprint));
        mirrors.set_paused(engine.phase == Phase::Paused);
    }
    link.keep_mirrors(|| in_flight(shared));
    link.own(expected.level, false)
        .map_err(|error| link.error(error))?;
    if !pins.is_empty() {
        super::pins::write(&mut link, &pins).map_err(|error| link.error(error))?;
    }
    Ok(CheckedLink { link, first_missing })
}

/// What this owner may have left on some mirrors only.
fn in_flight(shared: &PrimaryShared) -> InFlight {
    let engine = shared.lock();
    InFlight {
        geometry: engine.writer.geometry().clone(),
        map: engine.writer.map().clone(),
        journal: engine.writer.tail()..engine.writer.head(),
        committed: engine.window.committed_head(),
        // What the lead holds of them was compared with what was sent.
        verified: engine.writer.tail(),
    }
}

fn expected(shared: &PrimaryShared) -> Expected {
    let engine = shared.lock();
    Expected {
        level: engine.level,
        incarnation: engine.incarnations.current(),
        committed_head: engine.window.committed_head(),
        committed_sequence: engine.writer.floor(),
        snapshot: engine.writer.floor_record(0).snapshot,
        geometry: engine.writer.geometry().sequence,
        resend: engine.window.resend().clone(),
    }
}

/// Checks that the unit still holds every committed set, where this owner expects it. Another
/// incarnation may have lost sets that were only placed, or may serve an older medium.
fn check_committed(shared: &PrimaryShared, link: &mut Link, expected: &Expected) -> Result<LastSet> {
    let found = inspect::last_whole_set(link, &shared.name, shared.id)?;
    let is_whole = found.snapshot >= expected.snapshot && found.head >= expected.committed_head;
    if let Some(reason) = found.unreadable.clone().filter(|_| !is_whole) {
        // Data that cannot be read is not necessarily lost.
        return Err(Error::Unreadable {
            region: shared.name.clone(),
            reason,
        });
    }
    if found.snapshot < expected.snapshot {
        return Err(Error::Lost {
            region: shared.name.clone(),
            from: found.snapshot + 1,
            to: expected.snapshot,
        });
    }
    if found.head < expected.committed_head {
        return Err(Error::Lost {
            region: shared.name.clone(),
            from: found.sequence + 1,
            to: expected.committed_sequence,
        });
    }
    // Readers would look for further sets in other places. A newer geometry is that of an
    // interrupted resize, which is about to be repeated.
    if found.geometry < expected.geometry {
        return Err(Error::Older {
            region: shared.name.clone(),
            known: shared.generation,
            found: shared.generation,
        });
    }
    Ok(found)
}

/// The writes that restore the pins which an older medium lacks.
fn missing_pins(shared: &PrimaryShared, found: &LastSet) -> Vec<RegionWrite> {
    let writer = &shared.lock().writer;
    let missing = writer.pinned().iter().filter(|pin| !found.pinned.contains(pin));
    missing.filter_map(|pin| writer.plan_pin(*pin, true)).collect()
}

/// Index from which uncommitted sets must be written again. The unit holds every earlier one as it
/// was sent.
fn first_missing(link: &mut Link, resend: &ResendBuffer, shared: &PrimaryShared) -> Result<u64> {
    let behind_all = resend
        .back()
        .map_or_else(|| shared.lock().window.committed(), |set| set.index)
        + 1;
    if bugs::is_made("reconnect-rewrites-nothing") {
        return Ok(behind_all);
    }
    let (mut found, map) = (Vec::new(), shared.lock().writer.map().clone());
    for write in resend.writes_since(0, WRITE_BYTES) {
        found.resize(write.len(), 0);
        let missing = match map.over(link).read_at(write.offset, &mut found) {
            // Writing the sets again makes the range readable.
            Err(error) if Link::is_unreadable(&error) => true,
            read => {
                read.map_err(|error| link.error(error))?;
                !write.is(&found)
            }
        };
        if missing {
            return Ok(write.first);
        }
    }
    Ok(behind_all)
}
