//! The operations whose costs `tests/costs` counts. The real library, a unit and a manager run in
//! one process and talk over loopback.
//!
//! Each case runs in several rounds. The process prints a line when a round begins and ends, so
//! that the tracing test can assign system calls to rounds. It starts when it reads a line from
//! standard input.

use std::alloc::System;
use std::time::Duration;

use futures_util::future::try_join_all;
use outlive::{Bytes, Fresh, Level, OpenOptions, Primary, RegionSpec, Result, Session};
use outlive_testing::Server;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The cheapest round of a case counts. In other rounds buffers may still grow, or the system may
/// make a thread wait.
const ROUNDS: usize = 12;
/// Operations in a round of short ones. Several, so that costs of occasional work show.
const OPERATIONS: usize = 10;
/// In a round, each task makes ten times this many commits. With so many commits, the tasks do not
/// share every flush by chance. With so many rounds, there is one in which no commit misses its
/// flush.
const TENS: usize = 3;
const ROUNDS_IN_COMPANY: usize = 40;
/// A save allocates more if the primary's own thread drives it, and has to wake the caller.
const ROUNDS_OF_SAVES: usize = 200;
const SET: [u8; 64] = [7; 64];
const STATE_BYTES: usize = 1 << 20;
const REGION_BYTES: u64 = 32 << 20;

fn main() -> Result<()> {
    std::io::stdin()
        .read_line(&mut String::new())
        .expect("the thread is started");
    on_memory(&Server::in_memory("64MiB").session())?;
    on_file(&Server::on_file("64MiB").session())
}

fn on_memory(session: &Session) -> Result<()> {
    let primary = open(session, Level::Placed)?;
    one_at_a_time("a placed commit", &primary)?;
    together("1,000 placed commits together", &primary, 1000)?;
    save("a placed snapshot", &primary)?;

    let mut backup = session.backup("costs")?;
    for _ in 0..ROUNDS {
        round("a restore", 1, || backup.read_all())?;
    }
    for _ in 0..ROUNDS {
        primary.append(SET)?.wait()?;
        round("a backup reads a new set", 1, || backup.read_new())?;
        round("a backup looks for a new set", OPERATIONS, || backup.is_quiet())?;
    }
    let mut fresh = Fresh::default();
    for _ in 0..ROUNDS {
        for _ in 1..1000 {
            drop(primary.append(SET)?);
        }
        primary.append(SET)?.wait()?;
        round("a backup reads 1,000 sets", 1, || {
            backup.read_new_into(&mut fresh)
        })?;
        assert_eq!(fresh.sets.len(), 1000);
    }
    Ok(())
}

fn on_file(session: &Session) -> Result<()> {
    let primary = open(session, Level::Persistent)?;
    one_at_a_time("a persistent commit", &primary)?;
    together("100 persistent commits together", &primary, 100)?;
    in_company("8 tasks, 10 persistent commits each", &primary, 8)?;
    save("a persistent snapshot", &primary)
}

/// Opens the region without heartbeats, since their number depends on time.
fn open(session: &Session, level: Level) -> Result<Primary> {
    session.create("costs", &RegionSpec::checkpoint(REGION_BYTES))?;
    let options = OpenOptions {
        level: Some(level),
        heartbeat: Duration::ZERO,
        ..OpenOptions::default()
    };
    session.primary("costs", &options)
}

fn one_at_a_time(case: &str, primary: &Primary) -> Result<()> {
    for _ in 0..ROUNDS {
        round(case, OPERATIONS, || primary.append(SET)?.wait())?;
    }
    Ok(())
}

/// Sends all sets before it waits for the last one. Then it takes the receipts of the others.
fn together(case: &str, primary: &Primary, sets: usize) -> Result<()> {
    let mut commits = Vec::with_capacity(sets);
    for _ in 0..ROUNDS {
        round(case, 1, || {
            for _ in 0..sets {
                commits.push(primary.append(SET)?);
            }
            commits
                .drain(..)
                .rev()
                .try_for_each(|commit| commit.wait().map(drop))
        })?;
    }
    Ok(())
}

/// Several tasks on one thread. Each appends its next set as soon as the last one is committed.
fn in_company(case: &str, primary: &Primary, tasks: usize) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime");
    for _ in 0..ROUNDS_IN_COMPANY {
        counted(case, TENS, || {
            runtime.block_on(try_join_all((0..tasks).map(async |_| {
                for _ in 0..10 * TENS {
                    primary.append(SET)?.await?;
                }
                Ok(())
            })))
        })?;
    }
    Ok(())
}

fn save(case: &str, primary: &Primary) -> Result<()> {
    let state = Bytes::from(vec![7; STATE_BYTES]);
    for _ in 0..ROUNDS_OF_SAVES {
        round(case, 1, || primary.save(state.clone())?.wait())?;
    }
    Ok(())
}

/// One round of `operations` calls.
fn round<T>(case: &str, operations: usize, mut operation: impl FnMut() -> Result<T>) -> Result<()> {
    counted(case, operations, || {
        (0..operations).try_for_each(|_| operation().map(drop))
    })
}

/// Runs one round. Prints its beginning, and at its end the number of operations and the
/// allocations of all threads.
fn counted<T>(case: &str, operations: usize, all: impl FnOnce() -> Result<T>) -> Result<()> {
    println!("begin {case}");
    let before = allocations();
    all()?;
    println!("end {operations} {}", allocations() - before);
    Ok(())
}

fn allocations() -> usize {
    let stats = ALLOCATOR.stats();
    stats.allocations + stats.reallocations
}
