//! 1% of a state changes: committed as updates, compared with saving the whole state again as a
//! snapshot.

use std::cell::Cell;
use std::time::Instant;

use outlive::{Bytes, Level, Primary, RegionSpec};
use outlive_harness::{Row, Samples, Summary, Target, Unit};

use super::race::{Baseline, Case};
use super::raw::AROUND_SET_BYTES;
use super::rig::{Rig, make_room, write_first_lap};
use crate::Failure;
use outlive_server::text::size;

/// One byte in this many is changed.
const PART: usize = 100;
/// Each change is preceded by its offset.
const OFFSET_BYTES: usize = 8;
/// Distance between two changes, in lengths of a change. It is prime, so the changes reach every
/// place before they return to one.
const STRIDE: usize = 1_000_003;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let (state_bytes, rounds) = rig.effort.pick((1 << 30, 5), (64 << 20, 5), (1 << 20, 1));
    if !rig.has_memory(5 * state_bytes as u64, "delta") {
        return Ok(());
    }
    let region_bytes = (2 * state_bytes + state_bytes / 8) as u64 + (1 << 20);
    let unit = rig.unit_on_memory(region_bytes)?;
    let region = unit.region(&RegionSpec::checkpoint(region_bytes).max_snapshot(state_bytes as u64))?;
    let primary = region.primary(Level::Placed)?;
    write_first_lap(&primary)?;
    let state = Bytes::from(vec![1; state_bytes]);
    for (change_bytes, time_target, bytes_target) in [
        (4096, Some(Target::times(0.015)), Some(Target::times(0.0105))),
        (64, None, None),
    ] {
        let written = Cell::new(0);
        let changes = state_bytes / PART / change_bytes;
        let name = format!(
            "1 % of {} as {} changes",
            size(state_bytes as u64),
            size(change_bytes as u64)
        );
        let baseline = Baseline {
            name: "a full snapshot",
            target: time_target,
            round: Box::new(|samples| {
                let began = Instant::now();
                primary.save(state.clone())?.wait()?;
                samples.took(began.elapsed());
                Ok(())
            }),
        };
        let ours = Box::new(|samples: &mut Samples| {
            make_room(
                &primary,
                changes * (change_bytes + OFFSET_BYTES + AROUND_SET_BYTES),
            )?;
            let before = primary.usage().used;
            let began = Instant::now();
            commit_changes(&primary, &state, change_bytes, changes)?;
            samples.took(began.elapsed());
            written.set(primary.usage().used - before);
            Ok(())
        });
        let case = Case {
            group: "delta",
            name: name.clone(),
            unit: Unit::Microseconds,
        };
        rows.extend(case.race(rig, rounds, ours, vec![baseline])?);
        rows.push(Row {
            group: "delta",
            case: name,
            unit: Unit::Bytes,
            ours: Summary::of_one(written.get() as f64),
            baseline: Some(("a full snapshot", Summary::of_one(state_bytes as f64))),
            target: bytes_target,
        });
    }
    primary.close()?;
    Ok(())
}

/// Appends each change as an update, spread over the whole state, and waits for all of them.
fn commit_changes(
    primary: &Primary,
    state: &[u8],
    change_bytes: usize,
    changes: usize,
) -> Result<(), Failure> {
    let places = state.len() / change_bytes;
    let mut update = Vec::with_capacity(OFFSET_BYTES + change_bytes);
    let mut last = None;
    for number in 0..changes {
        let place = number * STRIDE % places * change_bytes;
        update.clear();
        update.extend_from_slice(&(place as u64).to_le_bytes());
        update.extend_from_slice(&state[place..place + change_bytes]);
        last = Some(primary.append(&update)?);
    }
    if let Some(last) = last {
        last.wait()?;
    }
    Ok(())
}
