//! One commit at a time: the latency for a caller that needs each set to be safe before it
//! continues.

use std::time::Instant;

use outlive::{Level, Primary};
use outlive_fabric::tcp::frame::ANSWER_HEADER_BYTES;
use outlive_harness::{Row, Samples, Target, Unit};

use super::peer::Contact;
use super::race::{Baseline, Case, Round};
use super::raw::{AROUND_SET_BYTES, Exchange, SetWriter};
use super::rig::{Rig, Unit as MeasuredUnit, make_room, write_first_lap};
use crate::Failure;
use outlive_server::text::size;

pub(super) const PAYLOADS_BYTES: [usize; 3] = [8, 64, 4096];
const TARGET: Target = Target::Times {
    p50: 1.15,
    p99: Some(1.5),
};
const SHARED_TARGET: Target = Target::Within {
    p50: Some(1.0),
    p99: 10.0,
};
/// Repetitions at the start of a round that are not counted: the other side went to sleep between
/// the rounds.
const WAKE_UPS: usize = 8;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let unit = rig.unit_on_memory(rig.journal_bytes())?;
    on(rig, &unit, Way::Network, rows)?;
    if rig.starts_units() {
        drop(unit);
        let unit = rig.unit_on_shared_memory(rig.journal_bytes())?;
        on(rig, &unit, Way::SharedMemory, rows)?;
    }
    Ok(())
}

/// How a set reaches the unit.
#[derive(Clone, Copy)]
enum Way {
    Network,
    SharedMemory,
}

fn on(rig: &Rig<'_>, unit: &MeasuredUnit, way: Way, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let (name, target) = match way {
        Way::Network => ("placed", TARGET),
        Way::SharedMemory => ("placed, shared memory", SHARED_TARGET),
    };
    let region = unit.journal(rig.journal_bytes())?;
    let primary = region.primary(Level::Placed)?;
    write_first_lap(&primary)?;
    let (rounds, commits) = rig.effort.pick((100, 1000), (30, 300), (1, 3));
    for payload_bytes in PAYLOADS_BYTES {
        let payload = vec![1; payload_bytes];
        let mut baselines = Vec::new();
        if let Some(peer) = rig.peer() {
            let mut raw = Exchange::connect(peer, AROUND_SET_BYTES + payload_bytes, ANSWER_HEADER_BYTES)?;
            baselines.push(Baseline {
                name: "raw TCP",
                target: Some(target),
                round: Box::new(move |samples| time_each(commits, samples, || raw.turn())),
            });
            if let Way::Network = way {
                baselines.push(stored_raw(rig, peer, &payload, commits)?);
            }
        }
        let case = Case {
            group: "commit",
            name: format!("{} {name}", size(payload_bytes as u64)),
            unit: Unit::Microseconds,
        };
        rows.extend(case.race(rig, rounds, commits_of(&primary, &payload, commits), baselines)?);
    }
    primary.close()?;
    Ok(())
}

/// A round of so many commits, one after the other.
pub(super) fn commits_of<'a>(primary: &'a Primary, payload: &'a [u8], commits: usize) -> Round<'a> {
    Box::new(move |samples| {
        make_room(primary, (WAKE_UPS + commits) * (AROUND_SET_BYTES + payload.len()))?;
        time_each(commits, samples, || Ok(primary.append(payload)?.wait()?))
    })
}

/// Raw TCP where the sender sums each set, and the peer stores it in a memory like the journal.
fn stored_raw<'a>(
    rig: &Rig<'_>,
    peer: Contact,
    payload: &'a [u8],
    commits: usize,
) -> Result<Baseline<'a>, Failure> {
    let memory_bytes = usize::try_from(rig.journal_bytes()).expect("it is in memory");
    let mut raw = SetWriter::connect(peer, memory_bytes)?;
    Ok(Baseline {
        name: "raw TCP, summed and stored",
        target: None,
        round: Box::new(move |samples| time_each(commits, samples, || raw.commit(payload))),
    })
}

/// Records the time of so many commits, after the wake-ups.
pub(super) fn time_each<T>(
    commits: usize,
    samples: &mut Samples,
    mut commit: impl FnMut() -> Result<T, Failure>,
) -> Result<(), Failure> {
    for number in 0..WAKE_UPS + commits {
        let began = Instant::now();
        commit()?;
        if number >= WAKE_UPS {
            samples.took(began.elapsed());
        }
    }
    Ok(())
}
