//! Comparisons in three zones, in the rig of `cargo xtask hosts`.
//!
//! Each system has the hosts to itself, so no other one uses their disks, links or processors. The
//! driver's thread is on the client's host.

mod client;
mod commits;
mod database;
mod gap;
mod gate;
pub(crate) mod heap;
mod nats;
pub(crate) mod resync;
mod service;
pub(crate) mod size;
mod writer;
mod zeroing;

use std::time::{Duration, Instant};

use outlive_chaos::rig::{Machine, Rig};

pub(crate) use self::commits::measure as measure_commits;
pub(crate) use self::database::{measure_gap as measure_database_gap, measure_speed as measure_pgbench};
pub(crate) use self::gap::measure as measure_gap;
pub(crate) use self::gate::measure as measure_gate;
use crate::error::{PeerError, Result};
use crate::stage::Stage;

pub(crate) const SERVERS: usize = 3;
/// The longest wait for anything that a system should do by itself.
const PATIENCE: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Disks that write less than this in [`QUIET_FOR`] have no work left from the preparations.
const QUIET_BYTES: u64 = 4 << 20;
const QUIET_FOR: Duration = Duration::from_millis(500);

/// The environment of a measurement in zones.
#[derive(Clone, Copy)]
pub(crate) struct Zones<'a> {
    pub(crate) stage: Stage<'a>,
    pub(crate) rig: &'a Rig,
}

impl<'a> Zones<'a> {
    /// A server by its index, from 0.
    fn host(&self, index: usize) -> Machine<'a> {
        self.rig.servers().nth(index).expect("the index of a server")
    }

    /// A stage whose servers run on this host.
    fn on(&self, index: usize) -> Stage<'a> {
        Stage {
            zone: Some(self.host(index)),
            ..self.stage
        }
    }

    fn on_each(&self) -> [Stage<'a>; SERVERS] {
        std::array::from_fn(|index| self.on(index))
    }

    /// Empties the hosts for the next system, and lifts the limits for its preparations.
    fn clear(&self) -> Result<()> {
        self.stage.check()?;
        self.rig.lift_limits()?;
        Ok(self.rig.servers().try_for_each(Machine::reset)?)
    }

    /// Waits until the disks have finished the preparations, such as zeroing a new region, and
    /// then applies the limits.
    fn begin(&self) -> Result<()> {
        let written = || -> Result<u64> {
            Ok(self
                .rig
                .counters()?
                .disks
                .iter()
                .map(|disk| disk.written_bytes)
                .sum())
        };
        self.wait_for("the end of the preparations' writes", || {
            let before = written()?;
            std::thread::sleep(QUIET_FOR);
            self.rig.servers().try_for_each(Machine::flush)?;
            Ok((written()? - before < QUIET_BYTES).then_some(()))
        })?;
        Ok(self.rig.apply_conditions()?)
    }

    /// Repeats `look` until it finds something.
    fn wait_for<T>(&self, what: &'static str, mut look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            self.stage.check()?;
            if let Some(found) = look()? {
                return Ok(found);
            }
            std::thread::sleep(LOOK_EVERY);
        }
        Err(PeerError::Stuck(what))
    }
}

/// The wait before a trial that spreads all trials evenly over a system's cycle of heartbeats. A
/// gap depends on where in that cycle the failure falls.
fn phase(cycle: Duration, trial: usize, trials: usize) -> Duration {
    cycle.mul_f64((trial as f64 + 0.5) / trials as f64)
}
