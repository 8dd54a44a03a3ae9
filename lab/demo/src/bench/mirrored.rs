//! A region with a mirror on each of two units, beside one that is not mirrored; and the longest
//! pause of its owner when one of the units fails.

use std::time::{Duration, Instant};

use outlive::{Bytes, Level, Primary, RegionSpec};
use outlive_harness::{Row, Samples, Target, Unit};
use rustix::process::Signal;

use super::race::{Baseline, Case, Round};
use super::raw::AROUND_SET_BYTES;
use super::rig::{Rig, Unit as MeasuredUnit, commit_each, make_room, write_first_lap};
use super::takeover::Taken;
use crate::Failure;
use crate::site::Site;
use outlive_server::text::size;

const PAYLOADS_BYTES: [usize; 2] = [64, 4096];
const BASELINE: &str = "one copy";
const COMMIT: Target = Target::times(1.25);
const BULK: Target = Target::times(0.9);
const TAKEOVER: Target = Target::times(1.5);
/// Times in microseconds.
const PAUSE_WHEN_KILLED: Target = Target::Within { p50: None, p99: 20e3 };
/// An owner waits 250 ms, so that a lost packet does not leave it with one mirror.
const PAUSE_WHEN_SILENT: Target = Target::Within {
    p50: None,
    p99: 300e3,
};

/// Units that a region with two mirrors needs.
const UNITS: usize = 3;
/// How long a unit is watched after its failure. The owner gives a silent one up earlier.
const WATCHED_FOR: Duration = Duration::from_millis(500);
/// Time for a unit that is back until it has everything again.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between commits while a unit is awaited.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// How a unit fails.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Killed,
    Silent,
}

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let journal_bytes = rig.journal_bytes();
    let state_bytes = rig.effort.pick(64 << 20, 64 << 20, 1 << 20);
    if !rig.starts_units() {
        let unit = rig.unit_on_memory(0)?;
        if unit.session.status()?.units.len() < UNITS {
            rig.tell("mirrored: left out, since two mirrors take three units");
            return Ok(());
        }
        rig.tell("mirrored: no unit is stopped, since these are yours");
        return beside_one_copy(rig, &unit, journal_bytes, state_bytes, rows);
    }
    // Each unit may hold both regions of a case.
    let (mut site, unit) = rig.site_on_memory(2 * journal_bytes + 2 * region_for(state_bytes).size)?;
    beside_one_copy(rig, &unit, journal_bytes, state_bytes, rows)?;
    for end in [End::Killed, End::Silent] {
        pauses(rig, &mut site, &unit, end, rows)?;
    }
    Ok(())
}

fn beside_one_copy(
    rig: &Rig<'_>,
    unit: &MeasuredUnit,
    journal_bytes: u64,
    state_bytes: u64,
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    commits(rig, unit, journal_bytes, rows)?;
    bulk(rig, unit, state_bytes, rows)?;
    takeovers(rig, unit, rows)
}

/// One placed commit at a time.
fn commits(rig: &Rig<'_>, unit: &MeasuredUnit, bytes: u64, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let journal = |copies| unit.region(&RegionSpec::checkpoint(bytes).max_snapshot(4096).copies(copies));
    let regions = [journal(2)?, journal(1)?];
    let [two, one] = [
        regions[0].primary(Level::Placed)?,
        regions[1].primary(Level::Placed)?,
    ];
    write_first_lap(&two)?;
    write_first_lap(&one)?;
    let (rounds, commits) = rig.effort.pick((100, 1000), (30, 300), (1, 3));
    for payload_bytes in PAYLOADS_BYTES {
        let payload = vec![1; payload_bytes];
        let round = |primary| -> Round<'_> {
            let payload = &payload;
            Box::new(move |samples| commit_each(primary, payload, commits, samples))
        };
        let case = Case {
            group: "mirrored",
            name: format!("{} placed", size(payload_bytes as u64)),
            unit: Unit::Microseconds,
        };
        rows.extend(case.race(rig, rounds, round(&two), vec![beside_one(COMMIT, round(&one))])?);
    }
    two.close()?;
    Ok(one.close()?)
}

/// Saving a state.
fn bulk(rig: &Rig<'_>, unit: &MeasuredUnit, state_bytes: u64, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let spec = region_for(state_bytes);
    let regions = [
        unit.region(&spec.clone().copies(2))?,
        unit.region(&spec.copies(1))?,
    ];
    let [two, one] = [
        regions[0].primary(Level::Placed)?,
        regions[1].primary(Level::Placed)?,
    ];
    let state = Bytes::from(vec![1; usize::try_from(state_bytes).expect("small")]);
    let case = Case {
        group: "mirrored",
        name: format!("{} saved", size(state_bytes)),
        unit: Unit::BytesPerSecond,
    };
    let rounds = rig.effort.pick(30, 10, 1);
    let one_copy = beside_one(BULK, saving(&one, &state));
    rows.extend(case.race(rig, rounds, saving(&two, &state), vec![one_copy])?);
    two.close()?;
    Ok(one.close()?)
}

fn saving<'a>(primary: &'a Primary, state: &'a Bytes) -> Round<'a> {
    Box::new(|samples| {
        let began = Instant::now();
        primary.save(state.clone())?.wait()?;
        samples.rate(state.len() as f64, began.elapsed());
        Ok(())
    })
}

/// From the detection of a killed primary to its successor's first commit.
fn takeovers(rig: &Rig<'_>, unit: &MeasuredUnit, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let spec = RegionSpec::checkpoint(1 << 20).max_snapshot(4096);
    let regions = [
        unit.region(&spec.clone().copies(2))?,
        unit.region(&spec.copies(1))?,
    ];
    let round = |region| -> Round<'_> {
        Box::new(move |samples| {
            samples.took(Taken::from_killed(rig, unit, region)?.since_detection());
            Ok(())
        })
    };
    let case = Case {
        group: "mirrored",
        name: "takeover, from the detection to the first commit".to_owned(),
        unit: Unit::Microseconds,
    };
    let baseline = beside_one(TAKEOVER, round(&regions[1]));
    rows.extend(case.race(
        rig,
        rig.effort.pick(100, 20, 1),
        round(&regions[0]),
        vec![baseline],
    )?);
    Ok(())
}

/// The owner's longest commit when one of the units with mirrors fails. The units take turns.
fn pauses(
    rig: &Rig<'_>,
    site: &mut Site,
    unit: &MeasuredUnit,
    end: End,
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    let region = unit.region(&RegionSpec::checkpoint(16 << 20).max_snapshot(4096).copies(2))?;
    let primary = region.primary(Level::Placed)?;
    let mut samples = Samples::default();
    for round in 0..rig.effort.pick(50, 10, 2) {
        rig.interrupt.check()?;
        await_copies(rig, &primary)?;
        let mirrors = site.mirrors();
        let victim = &mut mirrors[round % mirrors.len()];
        let failed = Instant::now();
        victim.signal(end.signal())?;
        samples.took(longest_commit(&primary, failed + WATCHED_FOR)?);
        match end {
            End::Silent => victim.signal(Signal::CONT)?,
            End::Killed => {
                victim.kill();
                victim.start(&[], rig.interrupt)?;
            }
        }
    }
    await_copies(rig, &primary)?;
    primary.close()?;
    rows.push(Row {
        group: "mirrored",
        case: format!("longest commit when a unit {}", end.name()),
        unit: Unit::Microseconds,
        ours: samples.summary(false).expect("there was a round"),
        baseline: None,
        target: Some(end.target()),
    });
    Ok(())
}

fn longest_commit(primary: &Primary, until: Instant) -> Result<Duration, Failure> {
    let mut longest = Duration::ZERO;
    while Instant::now() < until {
        make_room(primary, AROUND_SET_BYTES + PAYLOADS_BYTES[0])?;
        let began = Instant::now();
        primary.append([1; PAYLOADS_BYTES[0]])?.wait()?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}

/// Commits until both units have everything.
fn await_copies(rig: &Rig<'_>, primary: &Primary) -> Result<(), Failure> {
    let deadline = Instant::now() + RESYNC_TIMEOUT;
    loop {
        rig.interrupt.check()?;
        make_room(primary, AROUND_SET_BYTES + PAYLOADS_BYTES[0])?;
        if primary.append([1; PAYLOADS_BYTES[0]])?.wait()?.copies == 2 {
            return Ok(());
        }
        if Instant::now() > deadline {
            let message = format!(
                "a unit was not in sync again within {} s",
                RESYNC_TIMEOUT.as_secs()
            );
            return Err(Failure::new(message));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// A region for a state of this size.
fn region_for(state_bytes: u64) -> RegionSpec {
    RegionSpec::checkpoint(2 * state_bytes + (4 << 20)).max_snapshot(state_bytes)
}

fn beside_one(target: Target, round: Round<'_>) -> Baseline<'_> {
    Baseline {
        name: BASELINE,
        target: Some(target),
        round,
    }
}

impl End {
    fn signal(self) -> Signal {
        match self {
            Self::Killed => Signal::KILL,
            Self::Silent => Signal::STOP,
        }
    }

    fn target(self) -> Target {
        match self {
            Self::Killed => PAUSE_WHEN_KILLED,
            Self::Silent => PAUSE_WHEN_SILENT,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Killed => "is killed",
            Self::Silent => "falls silent",
        }
    }
}
