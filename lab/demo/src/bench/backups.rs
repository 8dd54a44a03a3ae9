//! What following backups cost the primary, and what CPU they use themselves.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use outlive::{Level, Primary};
use outlive_fabric::tcp::frame::OP_HEADER_BYTES;
use outlive_harness::{Row, Samples, Summary, Target, Unit};
use rustix::process::Signal;

use super::accounts::cpu_time;
use super::parts::FOLLOW_EVERY;
use super::peer::Contact;
use super::race::{Baseline, Case};
use super::raw::{AROUND_SET_BYTES, Exchange};
use super::rig::{Rig, make_room, write_first_lap};
use crate::Failure;

/// Journal size: how much a backup that was outrun may have to read in one go.
const JOURNAL_BYTES: u64 = 8 << 20;
const PAYLOAD_BYTES: usize = 64;
/// How long a paced writer sleeps when it is ahead of its rate.
const TICK: Duration = Duration::from_micros(500);
/// Sets written between two checks of the clock.
const SETS_AT_ONCE: usize = 64;
const BYTES_AT_ONCE: usize = SETS_AT_ONCE * (AROUND_SET_BYTES + PAYLOAD_BYTES);
const FULL_RATE_ROUNDS: usize = 9;
/// What a raw follower fetches in one read: about as much as a backup does.
const PIECE_BYTES: usize = 256 << 10;

pub(super) fn measure(rig: &Rig<'_>, rows: &mut Vec<Row>) -> Result<(), Failure> {
    let unit = rig.unit_on_memory(JOURNAL_BYTES)?;
    let region = unit.journal(JOURNAL_BYTES)?;
    let primary = region.primary(Level::Placed)?;
    write_first_lap(&primary)?;
    let (rounds, round_ms) = rig.effort.pick((20, 300), (3, 100), (1, 10));
    let round_for = Duration::from_millis(round_ms);
    let full_rate = usual_rate(&primary, round_for)?;
    for backups in rig.effort.pick(&[1, 10, 50][..], &[1, 10, 50], &[1]) {
        let followers = region.backups_elsewhere(rig, *backups)?;
        for (pace, rate) in [("a quarter of the", Some(full_rate / 4.0)), ("the", None)] {
            let (mut worked, mut used) = (Duration::ZERO, Duration::ZERO);
            let ours = Box::new(|samples: &mut Samples| {
                followers.signal(Signal::CONT)?;
                // They were stopped, and first read a whole journal.
                write(&primary, rate, round_for / 2)?;
                let (began, before) = (Instant::now(), cpu_time(followers.process_id())?);
                samples.rate(write(&primary, rate, round_for)?, Duration::from_secs(1));
                used += cpu_time(followers.process_id())?.saturating_sub(before);
                worked += began.elapsed();
                followers.signal(Signal::STOP)
            });
            let baseline = Baseline {
                name: "0 backups",
                target: rate.and(target(*backups)),
                round: Box::new(|samples| {
                    samples.rate(write(&primary, rate, round_for)?, Duration::from_secs(1));
                    Ok(())
                }),
            };
            let mut baselines = vec![baseline];
            if let (Some(peer), Some(rate)) = (rig.peer(), rate) {
                baselines.push(followed_raw(peer, *backups, &primary, rate, round_for)?);
            }
            let name = format!("{backups} following, at {pace} full rate");
            let case = Case {
                group: "backups",
                name: name.clone(),
                unit: Unit::PerSecond,
            };
            rows.extend(case.race(rig, rounds, ours, baselines)?);
            let share = used.as_secs_f64() / worked.as_secs_f64() / f64::from(*backups);
            rows.push(Row {
                group: "backups",
                case: format!("{name}: CPU of each"),
                unit: Unit::Percent,
                ours: Summary::of_one(share * 100.0),
                baseline: None,
                target: None,
            });
        }
    }
    primary.close()?;
    Ok(())
}

/// The median of some rounds at full rate. A single round can be a third off, and every target is
/// then as much easier or harder.
fn usual_rate(primary: &Primary, round_for: Duration) -> Result<f64, Failure> {
    let rounds = (0..FULL_RATE_ROUNDS).map(|_| write(primary, None, round_for));
    let mut rates = rounds.collect::<Result<Vec<_>, _>>()?;
    rates.sort_by(f64::total_cmp);
    Ok(rates[FULL_RATE_ROUNDS / 2])
}

/// The primary's rate beside followers that only fetch as many bytes as it writes, and sum them.
fn followed_raw(
    peer: Contact,
    followers: u32,
    primary: &Primary,
    rate: f64,
    round_for: Duration,
) -> Result<Baseline<'_>, Failure> {
    let connect = |_| Exchange::connect(peer, OP_HEADER_BYTES, PIECE_BYTES);
    let mut lines: Vec<_> = (0..followers).map(connect).collect::<Result<_, _>>()?;
    let round = move |samples: &mut Samples| {
        let (written, has_ended) = (AtomicUsize::new(0), AtomicBool::new(false));
        let follow = |line: &mut Exchange| {
            let mut fetched = 0;
            while !has_ended.load(Ordering::Relaxed) {
                while fetched + PIECE_BYTES <= written.load(Ordering::Relaxed) {
                    std::hint::black_box(line.turn_summed()?);
                    fetched += PIECE_BYTES;
                }
                std::thread::sleep(FOLLOW_EVERY);
            }
            Ok::<_, Failure>(())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = lines
                .iter_mut()
                .map(|line| scope.spawn(|| follow(line)))
                .collect();
            let reached = write_counted(primary, Some(rate), round_for, &written);
            has_ended.store(true, Ordering::Relaxed);
            for thread in threads {
                thread
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
            samples.rate(reached?, Duration::from_secs(1));
            Ok(())
        })
    };
    Ok(Baseline {
        name: "as many raw TCP streams, summed",
        target: None,
        round: Box::new(round),
    })
}

/// The share of its rate that a paced primary should keep.
fn target(backups: u32) -> Option<Target> {
    match backups {
        1 => Some(Target::times(0.97)),
        10 => Some(Target::times(0.9)),
        _ => None,
    }
}

/// Writes sets for a while, at a rate per second or as fast as possible. Returns the rate that was
/// reached.
fn write(primary: &Primary, rate: Option<f64>, for_time: Duration) -> Result<f64, Failure> {
    write_counted(primary, rate, for_time, &AtomicUsize::new(0))
}

/// Like [`write()`], and adds what it writes to `bytes`.
fn write_counted(
    primary: &Primary,
    rate: Option<f64>,
    for_time: Duration,
    bytes: &AtomicUsize,
) -> Result<f64, Failure> {
    let began = Instant::now();
    let mut written = 0.0;
    while began.elapsed() < for_time {
        if rate.is_some_and(|rate| written > rate * began.elapsed().as_secs_f64()) {
            std::thread::sleep(TICK);
            continue;
        }
        make_room(primary, BYTES_AT_ONCE)?;
        for _ in 0..SETS_AT_ONCE {
            drop(primary.append([1; PAYLOAD_BYTES])?);
        }
        written += SETS_AT_ONCE as f64;
        bytes.fetch_add(BYTES_AT_ONCE, Ordering::Relaxed);
    }
    primary.append([1; PAYLOAD_BYTES])?.wait()?;
    Ok(written / began.elapsed().as_secs_f64())
}
