//! The loop of a backup that follows its region: when it commits, sweeps, retries and stands by.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use outlive_proto::with_causes;

use super::report::{self, Report};
use super::sweep::Swept;
use super::writer::{Round, Writer};
use super::{Event, Job, Summary, now_ms};
use crate::store::{heads, no_threads};
use crate::{Error, Result};

/// Shortest and longest pause between two reads of a journal that is at its end. A small journal
/// wraps soon, but each read disturbs the unit's commits.
const READ_EVERY_MS: (u64, u64) = (50, 200);
/// The pause is too short for an owner of this speed to fill the journal.
const FASTEST_BYTES_PER_MS: u64 = 2 << 20;
/// A commit takes three requests, which object stores charge for.
const COMMIT_EVERY: Duration = Duration::from_secs(1);
/// The same while nothing changes, to record just that.
const CONFIRM_EVERY: Duration = Duration::from_secs(10);
/// A writer that has not committed for this long is replaced by one that stands by.
pub(super) const SILENT: Duration = Duration::from_secs(45);
/// The shortest time between two sweeps of a folder, and of an object store, unless less is kept.
const SWEEP_EVERY: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));
/// A sweep lists the whole store, so the next one waits this many times as long as it took.
const SWEEP_SHARE: u32 = 200;
const SWEEP_AT_LEAST_EVERY: Duration = Duration::from_secs(3600);
/// The same for a writer that keeps failing.
const MAKE_ROOM_EVERY: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// For how long a request is repeated. Giving up loses the progress of a snapshot's copy.
const OUTAGE: Duration = Duration::from_secs(3600);

pub(super) fn run(job: &Job<'_>, report: &Report) -> Result<Option<Summary>> {
    // A service manager restarts a follower also while its disk is not mounted.
    if report::known(job).is_some_and(|it| it.age.is_some()) && heads::newest(job.store)?.is_none() {
        return Err(heads::vanished(job.store));
    }
    // A wrong address or key fails the start, and is not retried for an hour.
    let first = Writer::claim(job, report).or_else(|error| match job.make_room(&error, report) {
        true => Writer::claim(job, report),
        false => Err(error),
    });
    let (mut claimed, mut made_room) = (Ok(first?), None::<Instant>);
    job.store.retry_for(OUTAGE);
    // From its start on, the death of this process must be noticed.
    report.send(job, true);
    (job.tell)(Event::Started);
    loop {
        match claimed.and_then(|writer| write(job, writer, report)) {
            Err(Error::Superseded) => {
                report.stand_by();
                (job.tell)(Event::StandingBy);
                stand_by(job, report);
                // A writer that has ended leaves the last commits to this one.
                let is_vacant = || matches!(heads::newest(job.store), Ok(Some((_, head))) if head.is_closed);
                if job.store.must_stop() && !is_vacant() {
                    return Ok(None);
                }
            }
            Err(error) if !job.store.must_stop() => {
                report.fail(job, &error);
                if made_room.is_none_or(|at| at.elapsed() >= MAKE_ROOM_EVERY) {
                    job.make_room(&error, report);
                    made_room = Some(Instant::now());
                }
                job.store.pause(RETRY_AFTER);
            }
            ended => return ended,
        }
        claimed = Writer::claim(job, report);
    }
}

/// Works until the order to stop, or until the writer is of no more use.
fn write(job: &Job<'_>, mut writer: Writer<'_>, report: &Report) -> Result<Option<Summary>> {
    let (mut committed, mut has_caught_up) = (Instant::now(), false);
    let (mut sweeps, mut ordered_ms) = (Sweeps::default(), None);
    loop {
        // Before the round, so that the last one has all that was committed before the order.
        let is_last = job.store.must_stop();
        ordered_ms = ordered_ms.or(is_last.then(now_ms));
        let round = match writer.round() {
            Err(error) if !error.spares_writer() => return Err(error),
            round => round,
        };
        let is_done = matches!(round, Ok(Round::Captured | Round::CaughtUp));
        if is_last && (matches!(round, Ok(Round::CaughtUp) | Err(_)) || job.store.must_commit()) {
            // By itself, so that an interruption of the last commits is an error.
            writer.commit()?;
            // A large store cannot be checked in the time that is left.
            match writer.close_and_sweep() {
                Ok(swept) => swept.checked.verdict()?,
                Err(Error::Interrupted) => {}
                Err(error) => return Err(error),
            }
            return match (round, writer.summary()) {
                (Ok(_), None) => Err(Error::Interrupted),
                // The time has run out in the middle of a copy.
                (Ok(Round::Busy), Some(summary)) if Some(summary.until_ms) < ordered_ms => {
                    Err(Error::Interrupted)
                }
                (Ok(_) | Err(Error::Empty(_)), summary) => Ok(summary),
                (Err(error), _) => Err(error),
            };
        }
        let is_first = is_done && !std::mem::replace(&mut has_caught_up, true);
        let interval = if writer.has_news() {
            COMMIT_EVERY
        } else {
            CONFIRM_EVERY
        };
        // A writer that reads nothing falls silent, so that one which stands by gets its turn.
        if is_first || committed.elapsed() >= interval && (round.is_ok() || writer.has_news()) {
            committed = Instant::now();
            writer.commit()?;
        }
        if let Some(summary) = writer.summary().filter(|_| is_first) {
            (job.tell)(Event::Following(summary));
        }
        sweeps.tend(job, &mut writer, report)?;
        match round {
            Ok(Round::Busy) => {}
            Ok(_) => {
                report.facts().failure = None;
                let pause_ms =
                    (writer.buffered_bytes() / FASTEST_BYTES_PER_MS).clamp(READ_EVERY_MS.0, READ_EVERY_MS.1);
                job.store.pause(Duration::from_millis(pause_ms));
            }
            Err(error) => {
                report.fail(job, &error);
                job.store.pause(RETRY_AFTER);
            }
        }
    }
}

/// Returns when the store's writer has ended or is silent, or at the order to stop.
fn stand_by(job: &Job<'_>, report: &Report) {
    let (mut known, mut since) = (0, Instant::now());
    let mut own = None;
    while since.elapsed() < SILENT && !job.store.must_stop() {
        match heads::newest(job.store) {
            Ok(Some((_, head))) if head.is_closed => return,
            Ok(Some((number, head))) if number != known => {
                // The commits of another site's writer say nothing about this site's region.
                let written = head.tracks.first().map(|track| track.chain.region);
                if written != own {
                    own = job.session.describe(job.name).ok().map(|region| region.id.0);
                }
                if written == own {
                    report.saw(&head);
                    report.facts().failure = None;
                } else if written.and(own).is_some() {
                    report.fail(job, &job.rival());
                }
                (known, since) = (number, Instant::now());
            }
            // The claim reports an error that lasts.
            _ => {}
        }
        job.store.pause(RETRY_AFTER);
    }
}

/// Runs one sweep at a time, beside the writer.
#[derive(Default)]
struct Sweeps {
    running: Option<JoinHandle<(Result<Swept>, Duration)>>,
    took: Duration,
    began: Option<Instant>,
}

impl Sweeps {
    fn tend(&mut self, job: &Job<'_>, writer: &mut Writer<'_>, report: &Report) -> Result<()> {
        if let Some(ended) = self.running.take_if(|thread| thread.is_finished()) {
            let (swept, took) = ended
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            self.took = took;
            report.facts().unswept = swept.as_ref().err().map(|error| with_causes(error));
            if let Ok(swept) = swept {
                writer.heed(swept);
                writer.commit()?;
            }
        }
        let least = job.store.folder().map_or(SWEEP_EVERY.1, |_| SWEEP_EVERY.0);
        let interval = least
            .max(self.took * SWEEP_SHARE)
            .min(job.keep_for.unwrap_or(Duration::MAX))
            .clamp(COMMIT_EVERY, SWEEP_AT_LEAST_EVERY);
        if self.running.is_none() && self.began.is_none_or(|began| began.elapsed() >= interval) {
            let (sweep, builder) = (
                writer.expire()?,
                thread::Builder::new().name("outlive-sweep".to_owned()),
            );
            let began = Instant::now();
            let run = move || (sweep.run(), began.elapsed());
            self.running = Some(builder.spawn(run).map_err(no_threads)?);
            self.began = Some(began);
        }
        Ok(())
    }
}
