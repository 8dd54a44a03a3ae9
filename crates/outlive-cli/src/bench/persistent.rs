//! Persistent commits on a file: one at a time, and from many writers at once.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use outlive::{Level, Primary};
use outlive_fabric::tcp::frame::ANSWER_HEADER_BYTES;
use outlive_harness::{Row, Samples, Target, Unit};

use super::in_place::InPlace;
use super::peer::Contact;
use super::race::{Baseline, Case, Round};
use super::raw::{AROUND_SET_BYTES, Exchange};
use super::rig::{Rig, Unit as MeasuredUnit, commit_each, make_room, write_first_lap};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::size;

const PAYLOADS_BYTES: [usize; 3] = [64, 4096, 1 << 20];
const TARGET: Target = Target::times(1.1);
const WRITERS_PAYLOAD_BYTES: usize = 64;
/// Each writer of the baseline writes in a circle in a file of this size.
const WRITERS_FILE_BYTES: u64 = 1 << 20;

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

pub(super) fn one_at_a_time(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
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
    let payload = [1; WRITERS_PAYLOAD_BYTES];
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

pub(super) fn many_writers(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let (rounds, commits) = rig.effort.pick((20, 100), (5, 40), (1, 1));
    let writers = rig.effort.pick(64, 64, 4);
    // Holds one round of all writers when they share one region.
    let journal_bytes = 4 << 20;
    let unit = rig.unit_on_file(writers as u64 * 2 * journal_bytes)?;
    let regions: Vec<_> = (0..writers)
        .map(|_| unit.journal(journal_bytes))
        .collect::<Result<_, _>>()?;
    let primaries: Vec<Primary> = regions
        .iter()
        .map(|region| region.primary(Level::Persistent))
        .collect::<Result<_, _>>()?;
    for primary in &primaries {
        write_first_lap(primary)?;
    }
    let bytes = commits * (AROUND_SET_BYTES + WRITERS_PAYLOAD_BYTES);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .map_err(|error| Failure::new(Exit::Failure, error.to_string()))?;
    for (kind, name, used, times) in [
        (Writers::Threads, "one region", &primaries[..1], 4.5),
        (Writers::Tasks, "one region", &primaries[..1], 10.0),
        (Writers::Threads, "a region each", &primaries[..], 2.5),
    ] {
        let mut files: Vec<InPlace> = (0..writers)
            .map(|_| InPlace::new(rig.folder(), WRITERS_FILE_BYTES))
            .collect::<Result<_, _>>()
            .map_err(|error| Failure::file("write in", rig.folder(), &error))?;
        let baseline = Baseline {
            name: "pwrite, fdatasync each",
            target: Some(Target::times(times)),
            round: Box::new(move |samples| {
                let set = [1; AROUND_SET_BYTES + WRITERS_PAYLOAD_BYTES];
                let work = files.iter_mut().map(|file| {
                    move || {
                        for _ in 0..commits {
                            file.write_durably(&set)
                                .map_err(|error| Failure::new(Exit::Failure, error.to_string()))?;
                        }
                        Ok(())
                    }
                });
                samples.rate((writers * commits) as f64, together(work)?);
                Ok(())
            }),
        };
        let case = Case {
            group: "persistent-writers",
            name: format!(
                "{} of {writers} {}, {name}",
                size(WRITERS_PAYLOAD_BYTES as u64),
                kind.name()
            ),
            unit: Unit::PerSecond,
        };
        let ours = Box::new(|samples: &mut Samples| {
            for primary in used {
                make_room(primary, bytes * writers / used.len())?;
            }
            let primaries = (0..writers).map(|number| &used[number % used.len()]);
            let took = match kind {
                Writers::Threads => together(primaries.map(|primary| {
                    move || {
                        for _ in 0..commits {
                            primary.append([1; WRITERS_PAYLOAD_BYTES])?.wait()?;
                        }
                        Ok(())
                    }
                }))?,
                Writers::Tasks => {
                    let began = Instant::now();
                    runtime.block_on(try_join_all(primaries.map(async |primary| {
                        for _ in 0..commits {
                            primary.append([1; WRITERS_PAYLOAD_BYTES])?.await?;
                        }
                        Ok::<_, Failure>(())
                    })))?;
                    began.elapsed()
                }
            };
            samples.rate((writers * commits) as f64, took);
            Ok(())
        });
        let mut baselines = vec![baseline];
        if let Some(peer) = rig.peer().filter(|_| used.len() > 1) {
            baselines.push(without_disk(peer, writers, commits)?);
        }
        rows.extend(case.race(rig, rounds, ours, baselines)?);
    }
    for primary in primaries {
        primary.close()?;
    }
    Ok(())
}

/// The round trips of writers with a connection each, and nothing else. The peer has a thread
/// for each connection, as the unit has.
fn without_disk(peer: Contact, writers: usize, commits: usize) -> Result<Baseline<'static>, Failure> {
    let request_bytes = AROUND_SET_BYTES + WRITERS_PAYLOAD_BYTES;
    let mut connections: Vec<_> = (0..writers)
        .map(|_| Exchange::connect(peer, request_bytes, ANSWER_HEADER_BYTES))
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
