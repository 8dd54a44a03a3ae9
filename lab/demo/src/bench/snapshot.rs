//! Whole states: saving, which includes verifying, and loading.

use outlive::{Backup, Bytes, Level, LoadOptions, RegionSpec};
use outlive_fabric::tcp::frame::{ANSWER_HEADER_BYTES, OP_HEADER_BYTES};
use outlive_harness::{Row, Target, Unit};
use outlive_layout::checksum::Checksum;

use super::race::{Baseline, Case, rate_of};
use super::raw::{Exchange, Lookup, SummedStream};
use super::rig::{Rig, Unit as MeasuredUnit};
use crate::Failure;
use outlive_server::text::size;

const TARGET: Target = Target::times(0.9);
/// The baseline flushes after the transfer, the unit beside it.
const PERSISTENT_TARGET: Target = Target::times(1.0);
/// Space for a region's journal and its own pages, in addition to its snapshots.
const BESIDE_SNAPSHOTS_BYTES: u64 = 1 << 20;
/// Copies of a state in memory at the same time: the original, the one being sent, the unit's, and
/// as many for the baselines.
const COPIES: u64 = 9;

/// The medium that a state is saved to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Memory,
    File(Level),
}

/// One state to measure.
#[derive(Clone, Copy, Debug)]
struct State {
    bytes: usize,
    rounds: u32,
    place: Place,
}

pub(super) fn save(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    each(rig, "snapshot", |state, unit, case| {
        let region = unit.region(&state.region())?;
        let primary = region.primary(state.level())?;
        // The benchmark keeps its copy of the state, as the baseline does.
        let bytes = Bytes::from(vec![1; state.bytes]);
        // The warm-up writes only one of the two slots, and a first write allocates its pages.
        primary.save(bytes.clone())?.wait()?;
        let baselines = [
            state.sent_raw(rig)?,
            state.sent_summed(rig)?,
            Some(copied(&bytes)),
            Some(summed(&bytes)),
        ];
        let ours = rate_of(state.bytes, || Ok(primary.save(bytes.clone())?.wait()?));
        let baselines = baselines.into_iter().flatten().collect();
        rows.extend(case.race(rig, state.rounds, ours, baselines)?);
        Ok(primary.close()?)
    })
}

pub(super) fn restore(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    each(rig, "restore", |state, unit, case| {
        let region = unit.region(&state.region())?;
        let primary = region.primary(state.level())?;
        let bytes = Bytes::from(vec![1; state.bytes]);
        let saved = primary.save(bytes.clone())?.wait()?;
        primary.close()?;
        let mut backup = unit.session.backup(region.name())?;
        let baselines = [
            state.fetched_raw(rig)?,
            state.looked_up(rig)?,
            Some(state.loaded_alone(unit.session.backup(region.name())?, saved.sequence)),
            Some(copied(&bytes)),
            Some(summed(&bytes)),
        ];
        let ours = rate_of(state.bytes, || Ok(backup.read_all()?));
        let baselines = baselines.into_iter().flatten().collect();
        rows.extend(case.race(rig, state.rounds, ours, baselines)?);
        Ok(())
    })
}

/// Measures each state that fits in memory, on a unit of its own.
fn each(
    rig: &Rig<'_>,
    group: &'static str,
    mut measure: impl FnMut(State, &MeasuredUnit, Case) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let state = |bytes, rounds, place| State { bytes, rounds, place };
    let (placed, persistent) = (Place::File(Level::Placed), Place::File(Level::Persistent));
    let states = rig.effort.pick(
        vec![
            state(1 << 20, 200, Place::Memory),
            state(64 << 20, 20, Place::Memory),
            state(1 << 30, 5, Place::Memory),
            state(64 << 20, 20, placed),
            state(64 << 20, 20, persistent),
        ],
        vec![
            state(1 << 20, 50, Place::Memory),
            state(64 << 20, 8, Place::Memory),
            state(16 << 20, 5, placed),
            state(16 << 20, 5, persistent),
        ],
        vec![state(1 << 20, 1, Place::Memory), state(1 << 20, 1, persistent)],
    );
    for state in states {
        // Reading does not depend on whether the state was persistent.
        if group == "restore" && state.place == persistent {
            continue;
        }
        let name = format!("{} {}", size(state.bytes as u64), state.place.name());
        if !rig.has_memory(COPIES * state.bytes as u64, &format!("{group}, {name}")) {
            continue;
        }
        let bytes = state.region_bytes();
        let unit = match state.place {
            Place::Memory => rig.unit_on_memory(bytes)?,
            Place::File(_) => rig.unit_on_file(bytes)?,
        };
        let case = Case {
            group,
            name,
            unit: Unit::BytesPerSecond,
        };
        measure(state, &unit, case)?;
    }
    Ok(())
}

impl Place {
    fn name(self) -> &'static str {
        match self {
            Self::Memory => "on memory",
            Self::File(Level::Placed) => "on a file, placed",
            Self::File(Level::Persistent) => "on a file, persistent",
        }
    }
}

impl State {
    /// Two slots: the last verified state stays while the next one is written.
    fn region_bytes(self) -> u64 {
        2 * self.bytes as u64 + BESIDE_SNAPSHOTS_BYTES
    }

    fn region(self) -> RegionSpec {
        RegionSpec::checkpoint(self.region_bytes()).max_snapshot(self.bytes as u64)
    }

    fn level(self) -> Level {
        match self.place {
            Place::Memory => Level::Placed,
            Place::File(level) => level,
        }
    }

    fn target(self) -> Option<Target> {
        match self.place {
            Place::Memory => Some(TARGET),
            Place::File(Level::Placed) => None,
            Place::File(Level::Persistent) => Some(PERSISTENT_TARGET),
        }
    }

    /// Sends the state over raw TCP. For a persistent state the peer also writes and flushes it.
    fn sent_raw(self, rig: &Rig<'_>) -> Result<Option<Baseline<'static>>, Failure> {
        let Some(peer) = rig.peer() else { return Ok(None) };
        let (name, mut raw) = if self.level() == Level::Persistent {
            let raw = Exchange::connect_durably(peer, self.bytes, ANSWER_HEADER_BYTES, self.region_bytes())?;
            ("raw TCP stream, pwrite, fdatasync", raw)
        } else {
            let raw = Exchange::connect(peer, self.bytes, ANSWER_HEADER_BYTES)?;
            ("raw TCP stream", raw)
        };
        Ok(Some(Baseline::of_rate(
            name,
            self.target(),
            self.bytes,
            move || raw.turn(),
        )))
    }

    /// Sends the state over raw TCP and verifies it, as a save does.
    fn sent_summed(self, rig: &Rig<'_>) -> Result<Option<Baseline<'static>>, Failure> {
        let Some(peer) = rig.peer().filter(|_| self.place == Place::Memory) else {
            return Ok(None);
        };
        let mut raw = SummedStream::connect(peer, self.bytes)?;
        Ok(Some(Baseline::of_rate(
            "raw TCP stream, summed on both sides",
            None,
            self.bytes,
            move || raw.turn(),
        )))
    }

    /// Loads the snapshot by its sequence, without a look at the journal.
    fn loaded_alone(self, mut backup: Backup, sequence: u64) -> Baseline<'static> {
        let options = LoadOptions {
            sequence: Some(sequence),
            ..LoadOptions::default()
        };
        Baseline::of_rate("the snapshot alone", None, self.bytes, move || {
            Ok(backup.load(&options)?)
        })
    }

    /// Receives the state over raw TCP into newly allocated memory.
    fn fetched_raw(self, rig: &Rig<'_>) -> Result<Option<Baseline<'static>>, Failure> {
        let Some(peer) = rig.peer() else { return Ok(None) };
        let mut raw = Exchange::connect(peer, OP_HEADER_BYTES, self.bytes)?;
        let fetch = move || raw.fetch();
        Ok(Some(Baseline::of_rate(
            "raw TCP stream",
            self.target(),
            self.bytes,
            fetch,
        )))
    }

    /// The same after a round trip, and summed.
    fn looked_up(self, rig: &Rig<'_>) -> Result<Option<Baseline<'static>>, Failure> {
        let Some(peer) = rig.peer() else { return Ok(None) };
        let mut raw = Lookup::connect(peer, self.bytes)?;
        let name = "a round trip, then a raw TCP stream, summed";
        Ok(Some(Baseline::of_rate(name, None, self.bytes, move || {
            raw.fetch()
        })))
    }
}

/// Copies the state once in memory, which is the minimum that any method costs.
fn copied(state: &[u8]) -> Baseline<'_> {
    let mut copy = state.to_vec();
    Baseline::of_rate("memcpy", None, state.len(), move || {
        std::hint::black_box(&mut copy).copy_from_slice(state);
        Ok(())
    })
}

/// Computes the state's checksum once. A save does that on both sides, a restore on one.
fn summed(state: &[u8]) -> Baseline<'_> {
    Baseline::of_rate("CRC-32C", None, state.len(), move || {
        std::hint::black_box(Checksum::unseeded().with(state));
        Ok(())
    })
}
