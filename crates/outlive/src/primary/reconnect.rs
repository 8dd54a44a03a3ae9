//! After a lost connection: reconnects, reads what the unit holds, and compares. Nothing is
//! repeated blindly.

use std::sync::atomic::Ordering;
use std::time::Instant;

use super::bounds::{RECONNECT_PAUSE, RECONNECT_SLICE, WRITE_BYTES};
use super::inspect;
use super::lineage::{check_epoch, rescue};
use super::resend_buffer::ResendBuffer;
use super::shared::PrimaryShared;
use outlive_layout::{Source as _, bugs};

use crate::link::Link;
use crate::mirror::InFlight;
use crate::{Error, Level, Result};

/// What the unit must still hold, and the uncommitted sets that it may hold.
struct Expected {
    level: Level,
    incarnation: u64,
    /// The journal's head after the last committed set, and that set's sequence.
    committed_head: u64,
    committed_sequence: u64,
    /// The newest verified snapshot. Sets before it may be overwritten.
    snapshot: u64,
    resend: ResendBuffer,
}

/// Reconnects within `retry_for` and continues where the connection broke. If that fails, the
/// primary ends.
pub(super) fn reconnect(shared: &PrimaryShared) {
    let mut began = Instant::now();
    while !shared.closing.load(Ordering::Acquire) {
        let left = shared.retry_left(&mut began);
        let error = match attempt(shared, left.min(RECONNECT_SLICE)) {
            Ok((link, first_missing)) => {
                let mut engine = shared.lock();
                tracing::info!(
                    region = shared.name,
                    incarnation = link.incarnation,
                    first_missing,
                    "reconnected"
                );
                engine.resume(link, first_missing);
                // The record may have been lost with the connection or the power.
                engine.record_epoch();
                return;
            }
            Err(error) => error,
        };
        let mut engine = shared.lock();
        if !is_transient(&error) {
            tracing::warn!(region = shared.name, %error, "the primary has ended");
            engine.end(error);
            return;
        }
        if left.is_zero() {
            engine.end(error.tried_for(began.elapsed()));
            return;
        }
        drop(engine);
        // Closing the primary ends the pause.
        std::thread::park_timeout(RECONNECT_PAUSE);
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

/// A new connection, and the index of the first set that the unit lacks.
pub(super) fn attempt(shared: &PrimaryShared, slice: std::time::Duration) -> Result<(Link, u64)> {
    let mut link = shared
        .session
        .reconnect_primary(&shared.name, shared.id, (shared.generation, &shared.owner), slice)
        .inspect_err(|error| rescue(shared, error))?
        .link;
    let expected = expected(shared);
    if link.incarnation != expected.incarnation {
        // The link stays open during a rescue, so that no backup takes this owner for dead.
        check_epoch(shared, &mut link)
            .and_then(|()| check_committed(shared, &mut link, &expected))
            .inspect_err(|error| rescue(shared, error))?;
    }
    let first_missing = first_missing(&mut link, &expected.resend, shared)?;
    link.keep_mirrors(|| in_flight(shared));
    link.own(expected.level, false)
        .map_err(|error| link.error(error))?;
    Ok((link, first_missing))
}

/// What this owner may have left on some mirrors only.
pub(super) fn in_flight(shared: &PrimaryShared) -> InFlight {
    let engine = shared.lock();
    InFlight {
        geometry: engine.writer.geometry().clone(),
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
        resend: engine.window.resend().clone(),
    }
}

/// Checks that the unit still holds every committed set. Another incarnation may have lost sets
/// that were only placed.
fn check_committed(shared: &PrimaryShared, link: &mut Link, expected: &Expected) -> Result<()> {
    let found = inspect::last_whole_set(link, &shared.name, shared.id)?;
    let is_whole = found.snapshot >= expected.snapshot && found.head >= expected.committed_head;
    if let Some(reason) = found.unreadable.filter(|_| !is_whole) {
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
    if found.head >= expected.committed_head {
        return Ok(());
    }
    Err(Error::Lost {
        region: shared.name.clone(),
        from: found.sequence + 1,
        to: expected.committed_sequence,
    })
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
    let mut found = Vec::new();
    for write in resend.writes_since(0, WRITE_BYTES) {
        found.resize(write.len(), 0);
        let missing = match link.read(write.offset, &mut found) {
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
