//! Persistent commits on a file, one at a time.

use std::time::Instant;

use outlive::{Level, Primary};
use outlive_fabric::tcp::frame::ANSWER_HEADER_BYTES;
use outlive_harness::{Row, Samples, Target, Unit};

use super::race::{Baseline, Case, Round};
use super::raw::{AROUND_SET_BYTES, Exchange};
use super::rig::{Rig, Unit as MeasuredUnit, commit_each, write_first_lap};
use crate::Failure;
use outlive_server::text::size;

const PAYLOADS_BYTES: [usize; 3] = [64, 4096, 1 << 20];
const TARGET: Target = Target::times(1.1);
const BESIDE_NEIGHBOUR_BYTES: usize = 64;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let journal_bytes = rig.effort.pick(256 << 20, 128 << 20, 8 << 20);
    let unit = rig.unit_on_file(2 * journal_bytes)?;
    let region = unit.journal(journal_bytes)?;
    let primary = region.primary(Level::Persistent)?;
    write_first_lap(&primary)?;
    let (rounds, commits) = rig.effort.pick((50, 50), (15, 20), (1, 2));
    for payload_bytes in PAYLOADS_BYTES {
        let payload = vec![1; payload_bytes];
        let mut baselines = Vec::new();
        if let Some(peer) = rig.peer() {
            let request_bytes = AROUND_SET_BYTES + payload_bytes;
            let mut raw = Exchange::connect_durably(peer, request_bytes, ANSWER_HEADER_BYTES, journal_bytes)?;
            baselines.push(Baseline {
                name: "raw TCP, pwrite, fdatasync",
                target: Some(TARGET),
                round: Box::new(move |samples| {
                    for _ in 0..commits {
                        let began = Instant::now();
                        raw.turn()?;
                        samples.took(began.elapsed());
                    }
                    Ok(())
                }),
            });
        }
        let case = Case {
            group: "persistent",
            name: format!("{} on a file", size(payload_bytes as u64)),
            unit: Unit::Microseconds,
        };
        let ours = Box::new(|samples: &mut Samples| commit_each(&primary, &payload, commits, samples));
        rows.extend(case.race(rig, rounds, ours, baselines)?);
    }
    beside_a_neighbour(rig, &unit, &primary, rows)?;
    primary.close()?;
    Ok(())
}

/// Latency of commits right after another region's owner has placed much data on the same medium.
fn beside_a_neighbour(
    rig: &Rig<'_>,
    unit: &MeasuredUnit,
    primary: &Primary,
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    let placed_bytes = rig.effort.pick(64 << 20, 32 << 20, 1 << 20);
    let region = unit.journal(placed_bytes)?;
    let neighbour = region.primary(Level::Placed)?;
    let (rounds, commits) = rig.effort.pick((50, 50), (15, 20), (1, 2));
    let payload = [1; BESIDE_NEIGHBOUR_BYTES];
    let round = |neighbour: Option<Primary>| -> Round<'_> {
        Box::new(move |samples| {
            neighbour.as_ref().map_or(Ok(()), write_first_lap)?;
            commit_each(primary, &payload, commits, samples)
        })
    };
    let case = Case {
        group: "persistent",
        name: format!("64 B, {} of others just placed", size(placed_bytes)),
        unit: Unit::Microseconds,
    };
    let alone = Baseline {
        name: "nothing of others",
        target: None,
        round: round(None),
    };
    rows.extend(case.race(rig, rounds, round(Some(neighbour)), vec![alone])?);
    Ok(())
}
