//! Holds appends and saves back while one thread changes the region's layout or its pins.
//!
//! That needs a new connection, and standbys must not take the change for the owner's death:
//! - The owner keeps its old connection and its heartbeats until a manager answers.
//! - The manager's grant ends the old connection. So the last heartbeats announce the gap, and
//!   standbys [wait longer](outlive_proto::timing::PAUSE_ALLOWANCE).
//! - The new connection may write nothing until the mirrors' disks have answered. Meanwhile it
//!   probes every member, which standbys see in the owner's pulse.

use std::time::Instant;

use outlive_layout::heartbeat::{LOSSY_BIT, PAUSE_BIT};

use super::reconnect;
use crate::link::{Link, LinkError};
use crate::primary::bounds::{RECONNECT_PAUSE, RECONNECT_SLICE};
use crate::primary::engine::Engine;
use crate::primary::shared::PrimaryShared;
use crate::primary::wait::target::Target;
use crate::{Error, Result};

/// Marks the heartbeats of a pause.
pub(in crate::primary) const PAUSE_BITS: u64 = LOSSY_BIT | PAUSE_BIT;

/// Whether a primary takes new sets, and which thread replaces a lost connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::primary) enum Phase {
    /// It takes new sets. The driver reconnects.
    Running,
    /// It only commits the sets that it has, before a pause or a close. The driver reconnects.
    Draining,
    /// Every set is committed. Only the holder of the [`Pause`] reconnects, because a region has
    /// at most one write connection.
    Paused,
}

/// The exclusive use of a primary whose sets are all committed. Appends and saves continue when it
/// is dropped.
pub(super) struct Pause<'a> {
    shared: &'a PrimaryShared,
}

impl<'a> Pause<'a> {
    /// Waits for the end of any other pause, and then for the outstanding sets.
    pub(in crate::primary) fn begin(shared: &'a PrimaryShared) -> Result<Self> {
        drain(shared)?;
        let pause = Self { shared };
        // Wait for a connection, so that the driver is not about to make one.
        enter(shared, Phase::Paused, |engine| {
            !engine.is_busy() && engine.is_connected()
        })?;
        Ok(pause)
    }

    /// Like [`begin`](Self::begin), but a save in progress only rests, and continues afterwards.
    pub(super) fn beside_save(shared: &'a PrimaryShared) -> Result<Self> {
        drain(shared)?;
        let pause = Self { shared };
        shared.lock().saves.is_held = true;
        enter(shared, Phase::Paused, |engine| {
            engine.window.is_empty() && engine.saves.rests() && engine.is_connected()
        })?;
        Ok(pause)
    }

    /// Calls `act` with a new connection, over which the primary then continues. If that connection
    /// is lost, `act` is called again with another one, so it must be safe to repeat.
    pub(super) fn over_new_link<T>(
        &self,
        mut act: impl FnMut(&mut Link) -> std::result::Result<T, LinkError>,
    ) -> Result<T> {
        let (shared, mut began) = (self.shared, Instant::now());
        if !shared.heartbeat.is_zero() {
            self.await_manager(&mut began)?;
            self.announce_gap();
        }
        // The old connection stays open until the new one replaces it. If it closed earlier, every
        // backup would conclude that this primary has died.
        let mut engine = shared.lock();
        let replaced = engine.part_link();
        if let Some(run) = &mut engine.saves.run {
            run.leave_link();
        }
        drop(engine);
        loop {
            let left = shared.retry_left(&mut began);
            let outcome = reconnect::attempt(shared, left, replaced.as_ref()).and_then(|mut checked| {
                PrimaryShared::check(&shared.lock())?;
                let link = checked.link();
                // On a slow disk, one flush can outlast a backup's patience.
                let heartbeat = std::mem::replace(&mut link.heartbeat, shared.heartbeat);
                shared.lock().track_contact(link);
                shared.lock().pause_has_link = true;
                let done = act(link).map_err(|error| link.error(error))?;
                link.heartbeat = heartbeat;
                link.mirrors.iter().for_each(|mirrors| mirrors.set_paused(false));
                shared.lock().resume(checked);
                Ok(done)
            });
            shared.lock().pause_has_link = false;
            let is_lost = matches!(outcome, Err(Error::Unreachable { .. }));
            if !is_lost || shared.retry_left(&mut began).is_zero() {
                return outcome.map_err(|error| error.tried_for(began.elapsed()));
            }
            PrimaryShared::check(&shared.lock())?;
            std::thread::sleep(RECONNECT_PAUSE);
        }
    }

    /// Returns when a manager has answered. The reconnect judges any refusal.
    fn await_manager(&self, began: &mut Instant) -> Result<()> {
        let shared = self.shared;
        loop {
            let slice = shared.retry_left(began).min(RECONNECT_SLICE);
            match shared.session.described_within(&shared.name, false, slice) {
                Err(error @ Error::Unreachable { .. }) if shared.retry_left(began).is_zero() => {
                    return Err(error.tried_for(began.elapsed()));
                }
                Err(Error::Unreachable { .. }) => PrimaryShared::check(&shared.lock())?,
                _ => return Ok(()),
            }
        }
    }

    /// Returns when the mirrors have a heartbeat with the [`PAUSE_BITS`], or are lost.
    fn announce_gap(&self) {
        let mut engine = self.shared.lock();
        engine.beat_unless_cut_off();
        let Some(number) = engine.ask_confirm() else {
            return;
        };
        drop(engine);
        self.shared.wait_until(None, |engine| {
            (!engine.is_connected() || engine.outcome(Target::Confirm(number)).is_some()).then_some(())
        });
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        let mut engine = self.shared.lock();
        (engine.phase, engine.saves.is_held) = (Phase::Running, false);
        // A save that has rested has nothing in flight whose completion would continue it.
        engine.turn();
        drop(engine);
        self.shared.announce();
    }
}

/// Waits for the end of any pause, and then lets no further append or save begin.
pub(in crate::primary) fn drain(shared: &PrimaryShared) -> Result<()> {
    enter(shared, Phase::Draining, Engine::is_running)
}

/// Waits until the engine `is_ready`, and enters `phase` under the same lock.
fn enter(shared: &PrimaryShared, phase: Phase, is_ready: impl Fn(&Engine) -> bool) -> Result<()> {
    let entered = shared.wait_until(None, |engine| match PrimaryShared::check(engine) {
        Ok(()) if !is_ready(engine) => None,
        checked => Some(checked.map(|()| engine.phase = phase)),
    });
    entered.unwrap_or(Err(Error::Closed))
}
