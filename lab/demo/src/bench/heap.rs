//! Heaps: the cost of a commit, the time of a takeover, and a standby's memory.

use std::time::{Duration, Instant};

use outlive::{Backup, Bytes, RegionSpec, Session};
use outlive_harness::{Row, Samples, Summary, Target, Unit};
use outlive_heap::{Finder, Heap, Options};
use rustix::process::Signal;
use serde::de::IgnoredAny;

use super::accounts::resident_bytes;
use super::race::{Baseline, Case, rate_of};
use super::rig::Rig;
use crate::Failure;
use crate::child_process::ChildProcess;
use outlive_server::text::size;

const GROUP: &str = "heap";
const PAGE_BYTES: usize = 4096;
/// Beside the data, for the allocator and the snapshot's header.
const SPARE_BYTES: usize = 64 << 10;
/// An owner that is to be killed rewrites so much at a time, in commits of one 64th of its data,
/// until it has saved a snapshot.
const REWRITTEN_64THS: usize = 20;
/// By then it has filled its journal many times.
const MOST_REWRITES: usize = 100;
/// Time for the standby to read the last of those commits.
const CATCH_UP: Duration = Duration::from_secs(1);

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    if let Err(error) = Finder::probe() {
        rig.tell(&format!("heap: commits take longer in a large heap: {error}"));
    }
    let bytes = rig.effort.pick(1 << 30, 64 << 20, 1 << 20);
    if rig.has_memory(7 * bytes as u64, GROUP) {
        rows.extend(hot_pages(rig, bytes)?);
        rows.extend(every_page(rig, bytes / 4)?);
        rows.extend(takeover(rig, bytes)?);
    }
    Ok(())
}

fn hot_pages(rig: &Rig<'_>, bytes: usize) -> Result<Vec<Row>, Failure> {
    let unit = rig.unit_on_memory(spec(bytes).size)?;
    let region = unit.region(&spec(bytes))?;
    let mut heap = Heap::open(&unit.session, region.name(), &options(bytes))?.own()?;
    let commits = if heap.finder() == Finder::Userfaultfd {
        200
    } else {
        2
    };
    let round = Box::new(|samples: &mut Samples| {
        for _ in 0..commits {
            let began = Instant::now();
            change(&mut heap, bytes, bytes.div_ceil(10))?;
            let _commit = heap.commit()?;
            samples.took(began.elapsed());
        }
        Ok(heap.commit()?.wait().map(drop)?)
    });
    let case = case("ten hot pages, not awaited", bytes, Unit::Microseconds);
    let rows = case.race(rig, rig.effort.pick(50, 10, 1), round, Vec::new())?;
    heap.close()?;
    Ok(within(rows, 20.0, 1000.0))
}

fn every_page(rig: &Rig<'_>, bytes: usize) -> Result<Vec<Row>, Failure> {
    let unit = rig.unit_on_file(2 * spec(bytes).size)?;
    let (region, plain) = (unit.region(&spec(bytes))?, unit.region(&spec(bytes))?);
    let mut heap = Heap::open(&unit.session, region.name(), &options(bytes))?.own()?;
    let level = heap.commit()?.wait()?.level;
    let (primary, state) = (plain.primary(level)?, Bytes::from(vec![1; bytes]));
    let save = || Ok(primary.save(state.clone())?.wait()?);
    let baseline = Baseline::of_rate("a full snapshot", Some(Target::times(7.0)), bytes, save);
    let ours = rate_of(bytes, || {
        change(&mut heap, bytes, PAGE_BYTES)?;
        Ok(heap.commit()?.wait()?)
    });
    let case = case(
        &format!("a word in every page, {level}"),
        bytes,
        Unit::BytesPerSecond,
    );
    let rows = case.race(rig, rig.effort.pick(9, 5, 1), ours, vec![baseline])?;
    heap.close()?;
    primary.close()?;
    Ok(rows)
}

fn takeover(rig: &Rig<'_>, bytes: usize) -> Result<Vec<Row>, Failure> {
    let unit = rig.unit_on_file(spec(bytes).size)?;
    let region = unit.region(&spec(bytes))?;
    let mut first = Heap::open(&unit.session, region.name(), &options(bytes))?.own()?;
    first.slice::<u8>("data", bytes)?.fill(1);
    first.commit()?.wait()?;
    first.close()?;

    let (mut owner, mut resident) = (region.heap_elsewhere(rig, bytes)?, Samples::default());
    owner.event::<IgnoredAny>("take over", rig.interrupt)?;
    let round = Box::new(|samples: &mut Samples| {
        let standby = region.heap_elsewhere(rig, bytes)?;
        await_snapshot(rig, &owner, unit.session.backup(region.name())?)?;
        std::thread::sleep(CATCH_UP);
        resident.push(resident_bytes(standby.process_id())?);
        let killed = Instant::now();
        owner.signal(Signal::KILL)?;
        samples.took(standby.event::<IgnoredAny>("take over", rig.interrupt)?.0 - killed);
        owner = standby;
        Ok(())
    });
    let kill = case("from SIGKILL to the next commit", bytes, Unit::Microseconds);
    let mut rows = within(
        kill.race(rig, rig.effort.pick(7, 3, 1), round, Vec::new())?,
        20_000.0,
        100_000.0,
    );
    drop(owner);
    // The manager may not know of the kill yet, and would not delete the region.
    let release = outlive::OpenOptions {
        take_over: true,
        ..Default::default()
    };
    unit.session
        .declaring(outlive::layers::Declaration::maintenance())
        .primary(region.name(), &release)?
        .close()?;
    rows.extend(resident.summary(false).map(|ours| Row {
        group: GROUP,
        case: case("memory of a standby", bytes, Unit::Bytes).name,
        unit: Unit::Bytes,
        ours,
        baseline: Some(("the heap", Summary::of_one(bytes as f64))),
        // Beside a smaller heap, the program itself counts too much.
        target: rig.effort.pick(Some(Target::times(1.1)), None, None),
    }));
    Ok(rows)
}

/// Has `owner` change its heap until the region has a new snapshot.
fn await_snapshot(rig: &Rig<'_>, owner: &ChildProcess, mut reader: Backup) -> Result<(), Failure> {
    let loaded = reader.newest_snapshot()?;
    for _ in 0..MOST_REWRITES {
        owner.signal(Signal::USR1)?;
        owner.event::<IgnoredAny>("rewrite its heap", rig.interrupt)?;
        if reader.newest_snapshot()? != loaded {
            return Ok(());
        }
    }
    let problem = format!("a heap has saved no snapshot in {MOST_REWRITES} rewrites");
    Err(Failure::new(problem))
}

/// A process of `takeover`. It reports when it stands by, after its first commit, and when it has
/// rewritten a part of the heap, which SIGUSR1 asks for.
pub fn serve(session: &Session, name: &str, bytes: usize, report: impl Fn()) -> Result<(), Failure> {
    let mut requests = signal_hook::iterator::Signals::new([signal_hook::consts::SIGUSR1])
        .map_err(|error| Failure::from_error(&error))?;
    let standby = Heap::open(session, name, &Options::new(0))?;
    report();
    let mut heap = standby.own()?;
    change(&mut heap, bytes, bytes)?;
    heap.commit()?.wait()?;
    report();
    for _ in &mut requests {
        for start in (0..bytes).step_by(bytes / 64).take(REWRITTEN_64THS) {
            let part = &mut heap.slice::<u8>("data", bytes)?[start..][..bytes / 64];
            part.fill(part[1].wrapping_add(1));
            heap.commit()?.wait()?;
        }
        report();
    }
    Ok(())
}

/// Changes one byte in every `distance`.
fn change(heap: &mut Heap, bytes: usize, distance: usize) -> Result<(), Failure> {
    for byte in heap.slice::<u8>("data", bytes)?.iter_mut().step_by(distance) {
        *byte = byte.wrapping_add(1);
    }
    Ok(())
}

fn options(bytes: usize) -> Options {
    let mut options = Options::new(bytes + SPARE_BYTES);
    options.starts_keeper = false;
    options
}

/// In the proportions of a region that a heap creates itself.
fn spec(bytes: usize) -> RegionSpec {
    let snapshot = (bytes + 2 * SPARE_BYTES) as u64;
    RegionSpec::checkpoint(2 * snapshot + bytes as u64 / 2).max_snapshot(snapshot)
}

fn case(what: &str, bytes: usize, unit: Unit) -> Case {
    Case {
        group: GROUP,
        name: format!("{}: {what}", size(bytes as u64)),
        unit,
    }
}

fn within(rows: Vec<Row>, p50: f64, p99: f64) -> Vec<Row> {
    let target = Some(Target::Within { p50: Some(p50), p99 });
    rows.into_iter().map(|row| Row { target, ..row }).collect()
}
