//! Pipelined commits of one writer, per second.

use std::time::Instant;

use outlive::Level;
use outlive_harness::{Row, Target, Unit};

use super::race::{Baseline, Case};
use super::raw::{AROUND_SET_BYTES, SetWriter};
use super::rig::{Rig, make_room, write_first_lap};
use crate::Failure;
use outlive_server::text::size;

const PAYLOADS_BYTES: [usize; 2] = [64, 1024];
const TARGET: Target = Target::times(0.5);

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let unit = rig.unit_on_memory(rig.journal_bytes())?;
    let region = unit.journal(rig.journal_bytes())?;
    let primary = region.primary(Level::Placed)?;
    write_first_lap(&primary)?;
    let (rounds, sets) = rig.effort.pick((100, 50_000), (30, 20_000), (1, 200));
    for payload_bytes in PAYLOADS_BYTES {
        let payload = vec![1; payload_bytes];
        let mut baselines = Vec::new();
        if let Some(peer) = rig.peer() {
            let memory_bytes = usize::try_from(rig.journal_bytes()).expect("small");
            let mut raw = SetWriter::connect(peer, memory_bytes)?;
            let payload = payload.clone();
            baselines.push(Baseline {
                name: "framed TCP writer",
                target: Some(TARGET),
                round: Box::new(move |samples| {
                    let began = Instant::now();
                    for _ in 0..sets {
                        raw.write(&payload)?;
                    }
                    raw.finish()?;
                    samples.rate(f64::from(sets), began.elapsed());
                    Ok(())
                }),
            });
        }
        let case = Case {
            group: "pipelined",
            name: format!("{} placed, one writer", size(payload_bytes as u64)),
            unit: Unit::PerSecond,
        };
        rows.extend(case.race(
            rig,
            rounds,
            Box::new(|samples| {
                make_room(&primary, sets as usize * (AROUND_SET_BYTES + payload_bytes))?;
                let began = Instant::now();
                for _ in 1..sets {
                    // The last set's commit covers this set too, so its own is not awaited.
                    drop(primary.append(&payload)?);
                }
                primary.append(&payload)?.wait()?;
                samples.rate(f64::from(sets), began.elapsed());
                Ok(())
            }),
            baselines,
        )?);
    }
    primary.close()?;
    Ok(())
}
