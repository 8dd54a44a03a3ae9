//! Persistent commits on a file, from many concurrent writers.

use std::sync::{Barrier, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use outlive::{Level, Primary};
use outlive_fabric::tcp::frame::ANSWER_HEADER_BYTES;
use outlive_harness::{Row, Samples, Target, Unit};

use super::in_place::InPlace;
use super::peer::Contact;
use super::race::{Baseline, Case};
use super::raw::{AROUND_SET_BYTES, Exchange};
use super::rig::{Rig, make_room, write_first_lap};
use crate::Failure;
use outlive_server::text::size;

const PAYLOAD_BYTES: usize = 64;
const SET_BYTES: usize = AROUND_SET_BYTES + PAYLOAD_BYTES;
/// Holds one round of all writers when they share one region.
const JOURNAL_BYTES: usize = 4 << 20;
/// Each writer of the baseline writes in a circle in a file of this size.
const FILE_BYTES: u64 = 1 << 20;

/// How our writers run. The baseline's writers are always threads, because a flush blocks its
/// caller.
#[derive(Clone, Copy)]
enum Writers {
    Threads,
    /// Tasks on one thread.
    Tasks,
}

impl Writers {
    fn name(self) -> &'static str {
        match self {
            Self::Threads => "writers",
            Self::Tasks => "tasks",
        }
    }
}

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let (rounds, commits) = rig.effort.pick((20, 100), (5, 40), (1, 1));
    let writers = rig.effort.pick(64, 64, 4);
    let journal_bytes = JOURNAL_BYTES as u64;
    let unit = rig.unit_on_file(writers as u64 * 2 * journal_bytes)?;
    let regions: Vec<_> = (0..writers)
        .map(|_| unit.journal(journal_bytes))
        .collect::<Result<_, _>>()?;
    let bytes = commits * SET_BYTES;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .map_err(|error| Failure::new(error.to_string()))?;
    for (kind, name, regions, times) in [
        (Writers::Threads, "one region", &regions[..1], 4.5),
        (Writers::Tasks, "one region", &regions[..1], 10.0),
        (Writers::Threads, "a region each", &regions[..], 2.5),
    ] {
        // Only these are open: the heartbeats of idle primaries would take processor time.
        let used: Vec<Primary> = regions
            .iter()
            .map(|region| region.primary(Level::Persistent))
            .collect::<Result<_, _>>()?;
        for primary in &used {
            // The case before has left its sets.
            make_room(primary, JOURNAL_BYTES)?;
            write_first_lap(primary)?;
        }
        let mut baselines = vec![flush_each(rig, writers, commits, Target::times(times))?];
        match (kind, rig.peer()) {
            (Writers::Threads, _) if used.len() == 1 => {
                baselines.push(flush_together(rig, writers, commits)?)
            }
            (Writers::Threads, Some(peer)) => baselines.push(without_disk(peer, writers, commits)?),
            (Writers::Tasks, Some(peer)) => baselines.push(in_one_message(peer, writers, commits)?),
            _ => {}
        }
        let case = Case {
            group: "persistent-writers",
            name: format!(
                "{} of {writers} {}, {name}",
                size(PAYLOAD_BYTES as u64),
                kind.name()
            ),
            unit: Unit::PerSecond,
        };
        let ours = Box::new(|samples: &mut Samples| {
            for primary in &used {
                make_room(primary, bytes * writers / used.len())?;
            }
            let primaries = (0..writers).map(|number| &used[number % used.len()]);
            let took = match kind {
                Writers::Threads => together(primaries.map(|primary| {
                    move || {
                        for _ in 0..commits {
                            primary.append([1; PAYLOAD_BYTES])?.wait()?;
                        }
                        Ok(())
                    }
                }))?,
                Writers::Tasks => {
                    let began = Instant::now();
                    runtime.block_on(try_join_all(primaries.map(async |primary| {
                        for _ in 0..commits {
                            primary.append([1; PAYLOAD_BYTES])?.await?;
                        }
                        Ok::<_, Failure>(())
                    })))?;
                    began.elapsed()
                }
            };
            samples.rate((writers * commits) as f64, took);
            Ok(())
        });
        rows.extend(case.race(rig, rounds, ours, baselines)?);
        used.into_iter().try_for_each(Primary::close)?;
    }
    Ok(())
}

/// Writers with a file and a flush of their own each.
fn flush_each(
    rig: &Rig<'_>,
    writers: usize,
    commits: usize,
    target: Target,
) -> Result<Baseline<'static>, Failure> {
    let mut files: Vec<_> = (0..writers).map(|_| file(rig)).collect::<Result<_, _>>()?;
    Ok(Baseline {
        name: "pwrite, fdatasync each",
        target: Some(target),
        round: Box::new(move |samples| {
            let work = files
                .iter_mut()
                .map(|file| move || (0..commits).try_for_each(|_| write(file, &[1; SET_BYTES])));
            samples.rate((writers * commits) as f64, together(work)?);
            Ok(())
        }),
    })
}

/// The sets of all writers in one message, which the peer writes and flushes.
fn in_one_message(peer: Contact, writers: usize, commits: usize) -> Result<Baseline<'static>, Failure> {
    let (bytes, file_bytes) = (writers * SET_BYTES, JOURNAL_BYTES as u64);
    let mut raw = Exchange::connect_durably(peer, bytes, ANSWER_HEADER_BYTES, file_bytes)?;
    let name = "raw TCP, one pwrite and fdatasync for all";
    Ok(Baseline::of_rate(name, None, writers * commits, move || {
        (0..commits).try_for_each(|_| raw.turn())
    }))
}

/// A group commit inside one process: the last writer to arrive flushes for all, and wakes them.
fn flush_together(rig: &Rig<'_>, writers: usize, commits: usize) -> Result<Baseline<'static>, Failure> {
    let sets = vec![1; writers * SET_BYTES];
    let (log, flushed) = (Mutex::new((file(rig)?, 0)), Condvar::new());
    let commit = move || {
        let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
        let (file, arrived) = &mut *log;
        *arrived += 1;
        let full = usize::next_multiple_of(*arrived, writers);
        if *arrived < full {
            drop(flushed.wait_while(log, |(_, arrived)| *arrived < full));
            return Ok(());
        }
        let written = write(file, &sets);
        drop(log);
        flushed.notify_all();
        written
    };
    Ok(Baseline {
        name: "one fdatasync for all, no network",
        target: None,
        round: Box::new(move |samples| {
            // A writer goes on after a failure, since the others wait for it.
            let writer = || {
                (0..commits)
                    .map(|_| commit())
                    .reduce(Result::and)
                    .unwrap_or(Ok(()))
            };
            samples.rate(
                (writers * commits) as f64,
                together((0..writers).map(|_| writer))?,
            );
            Ok(())
        }),
    })
}

fn file(rig: &Rig<'_>) -> Result<InPlace, Failure> {
    InPlace::new(rig.folder(), FILE_BYTES).map_err(|error| Failure::file("write in", rig.folder(), &error))
}

fn write(file: &mut InPlace, sets: &[u8]) -> Result<(), Failure> {
    let written = file.write_durably(sets);
    written.map_err(|error| Failure::new(error.to_string()))
}

/// The round trips of writers with a connection each, and nothing else. The peer has a thread
/// for each connection, as the unit has.
fn without_disk(peer: Contact, writers: usize, commits: usize) -> Result<Baseline<'static>, Failure> {
    let mut connections: Vec<_> = (0..writers)
        .map(|_| Exchange::connect(peer, SET_BYTES, ANSWER_HEADER_BYTES))
        .collect::<Result<_, _>>()?;
    Ok(Baseline {
        name: "raw TCP each, no disk",
        target: None,
        round: Box::new(move |samples| {
            let work = connections
                .iter_mut()
                .map(|raw| move || (0..commits).try_for_each(|_| raw.turn()));
            samples.rate((writers * commits) as f64, together(work)?);
            Ok(())
        }),
    })
}

/// Runs each writer on a thread of its own, all at the same time. Returns the time until the last
/// one was done.
fn together<W: FnOnce() -> Result<(), Failure> + Send>(
    writers: impl ExactSizeIterator<Item = W>,
) -> Result<Duration, Failure> {
    let start = Barrier::new(writers.len() + 1);
    std::thread::scope(|scope| {
        let threads: Vec<_> = writers
            .map(|writer| {
                let start = &start;
                scope.spawn(move || {
                    start.wait();
                    writer()
                })
            })
            .collect();
        start.wait();
        let began = Instant::now();
        for thread in threads {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(began.elapsed())
    })
}
