//! A unit with many connections and many regions, compared with a unit that has hardly any.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use outlive::{Level, OpenOptions, Primary, RegionSpec, Session};
use outlive_harness::{Row, Samples, Summary, Target, Unit};

use super::accounts::resident_bytes;
use super::race::{Baseline, Case, Round};
use super::rig::{Region, Rig, Unit as MeasuredUnit, commit_each, write_first_lap};
use crate::Failure;

const JOURNAL_BYTES: u64 = 8 << 20;
const PAYLOAD_BYTES: usize = 64;
const COMMITS: usize = 200;
const COMMIT_TARGET: Target = Target::times(1.2);
const OPEN_TARGET: Target = Target::times(2.0);
const RESTART_TARGET: Target = Target::Within { p50: None, p99: 2e6 };
/// The smallest region: one page of its own, and the least data that a region can have.
const LEAST_REGION_BYTES: u64 = 2 * 4096;
/// Medium size per region so that the catalog can hold all of them. The catalog takes 1/64 of the
/// medium and uses a third of that at a time; a region's record takes up to 128 bytes.
const MEDIUM_BYTES_OF_A_RECORD: u64 = 128 * 3 * 64 * 9 / 8;
/// Threads that create regions. They share the catalog's flushes.
const MAKERS: u32 = 32;
/// Connections for each identity: below the limit for a burst of opens, with a margin, and below
/// the limit for open connections.
const CONNECTIONS_OF_ONE: usize = 250;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    if rig.peer().is_none() {
        rig.tell("scale: left out, it would take up a unit that others use");
        return Ok(());
    }
    connections(rig, rows)?;
    regions(rig, rows)
}

/// Latency of commits while many other connections are open and idle.
fn connections(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let (crowded, quiet) = (
        rig.unit_on_memory(JOURNAL_BYTES)?,
        rig.unit_on_memory(JOURNAL_BYTES)?,
    );
    let (region, quiet_region) = (crowded.journal(JOURNAL_BYTES)?, quiet.journal(JOURNAL_BYTES)?);
    let (primary, quiet_primary) = (
        region.primary(Level::Placed)?,
        quiet_region.primary(Level::Placed)?,
    );
    write_first_lap(&primary)?;
    write_first_lap(&quiet_primary)?;
    let memory_before = resident(&crowded)?;
    let mut others = Vec::new();
    for &count in rig.effort.pick(&[10, 100, 1000][..], &[10, 1000], &[3]) {
        while others.len() < count {
            let name = format!("bench-{}", others.len());
            let session = region.session_of_reader(&name)?;
            for _ in others.len()..count.min(others.len() + CONNECTIONS_OF_ONE) {
                rig.interrupt.check()?;
                others.push(session.raw_reader(region.name())?);
            }
        }
        let case = Case {
            group: "scale",
            name: format!("64 B commit, {count} others connected"),
            unit: Unit::Microseconds,
        };
        let baseline = Baseline {
            name: "no others",
            target: Some(COMMIT_TARGET),
            round: commits(&quiet_primary),
        };
        rows.extend(case.race(
            rig,
            rig.effort.pick(100, 20, 1),
            commits(&primary),
            vec![baseline],
        )?);
    }
    let memory = (resident(&crowded)? - memory_before) / others.len() as f64;
    rows.push(stated("the unit's memory for a connection", memory));
    drop(others);
    primary.close()?;
    quiet_primary.close()?;
    Ok(())
}

/// Opening one of many regions, and starting a unit that has them.
fn regions(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let count = rig.effort.pick(100_000, 1000, 4);
    let others_bytes = u64::from(count) * LEAST_REGION_BYTES.max(MEDIUM_BYTES_OF_A_RECORD);
    let (mut crowded, quiet) = (
        rig.unit_on_file(JOURNAL_BYTES + others_bytes)?,
        rig.unit_on_file(JOURNAL_BYTES)?,
    );
    let memory_before = resident(&crowded)?;
    make(rig, &crowded.session, count)?;
    let memory = (resident(&crowded)? - memory_before) / f64::from(count);
    rows.push(stated("the unit's memory for a region", memory));

    let (region, quiet_region) = (crowded.journal(JOURNAL_BYTES)?, quiet.journal(JOURNAL_BYTES)?);
    let case = Case {
        group: "scale",
        name: format!("open one of {count} regions"),
        unit: Unit::Microseconds,
    };
    let baseline = Baseline {
        name: "the only region",
        target: Some(OPEN_TARGET),
        round: opens(&quiet, &quiet_region),
    };
    rows.extend(case.race(
        rig,
        rig.effort.pick(200, 50, 1),
        opens(&crowded, &region),
        vec![baseline],
    )?);
    drop(region);

    let mut restarts = Samples::default();
    for _ in 0..rig.effort.pick(10, 3, 1) {
        if let Some(took) = crowded.restart(rig)? {
            restarts.took(took);
        }
    }
    rows.extend(restarts.summary(false).map(|ours| Row {
        group: "scale",
        case: format!("start a unit that has {count} regions"),
        unit: Unit::Microseconds,
        ours,
        baseline: None,
        target: Some(RESTART_TARGET),
    }));
    Ok(())
}

fn commits(primary: &Primary) -> Round<'_> {
    Box::new(|samples| commit_each(primary, &[1; PAYLOAD_BYTES], COMMITS, samples))
}

fn opens<'a>(unit: &'a MeasuredUnit, region: &'a Region<'_>) -> Round<'a> {
    Box::new(|samples| {
        let began = Instant::now();
        let primary = unit.session.primary(region.name(), &OpenOptions::default())?;
        samples.took(began.elapsed());
        Ok(primary.close()?)
    })
}

/// Creates `count` small regions.
fn make(rig: &Rig<'_>, session: &Session, count: u32) -> Result<(), Failure> {
    let (next, interrupt) = (AtomicU32::new(0), rig.interrupt);
    let make = || {
        loop {
            interrupt.check()?;
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                return Ok(());
            }
            session.create(&format!("one-of-many-{number}"), &RegionSpec::raw(4096))?;
        }
    };
    std::thread::scope(|scope| {
        let makers: Vec<_> = (0..MAKERS.min(count)).map(|_| scope.spawn(make)).collect();
        let made = makers.into_iter().map(|maker| {
            maker
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        made.collect()
    })
}

fn resident(unit: &MeasuredUnit) -> Result<f64, Failure> {
    unit.process_id().map_or(Ok(0.0), resident_bytes)
}

/// A figure without a target or a baseline.
fn stated(case: &str, bytes: f64) -> Row {
    Row {
        group: "scale",
        case: case.to_owned(),
        unit: Unit::Bytes,
        ours: Summary::of_one(bytes),
        baseline: None,
        target: None,
    }
}
