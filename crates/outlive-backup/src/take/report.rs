//! Tells the manager and the user how a backup is doing. A thread of its own does that, because the
//! writer may be waiting for the store.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use outlive::{ArchiveReport, ArchiveView, Session};
use outlive_proto::with_causes;

use super::{Event, Job, now_ms};
use crate::format::{Head, layer};
use crate::store::no_threads;
use crate::{Error, Result, lock};

const REPORT_EVERY: Duration = Duration::from_secs(1);
/// A failure that lasts is told again after this time.
const REMIND_AFTER: Duration = Duration::from_secs(60);
/// A follower that gets nowhere for this long has failed, even if no call returns an error.
const STALLED: Duration = Duration::from_secs(60);
/// Reports that may fail in a row before the user is told, as while a manager restarts.
const UNHEARD_REPORTS: u32 = 10;
/// What the manager takes of a target, and of a failure.
const TEXT_BYTES: (usize, usize) = (200, 500);

/// Has the manager forget all backups of a region, and returns their targets.
///
/// # Errors
/// [`Error::Region`].
pub fn forget(session: &Session, name: &str) -> Result<Vec<String>> {
    let mut known = session.status()?.archives;
    known.retain(|it| it.region == name);
    if known.is_empty() {
        session.describe(name)?;
    }
    session.expect_backups(name, Duration::ZERO)?;
    let forget = |ArchiveView { target, host, .. }: ArchiveView| {
        session.report_backup(ArchiveReport::new(name, &target, &host))?;
        Ok(target)
    };
    known.into_iter().map(forget).collect()
}

pub(super) struct Report {
    facts: Mutex<Facts>,
    is_single_run: bool,
    process: u64,
    began: Instant,
}

#[derive(Default)]
pub(super) struct Facts {
    /// The last time that is committed.
    until_ms: Option<u64>,
    /// The last time before the region lost commits.
    before_loss_ms: Option<u64>,
    /// When the last new head was written or seen.
    advanced: Option<Instant>,
    /// The damage that this head names.
    damage: Option<String>,
    pub(super) failure: Option<String>,
    /// Why the last sweep failed.
    pub(super) unswept: Option<String>,
    /// Whether this process has claimed the store, and knows no successor.
    is_writer: bool,
    /// When the user was last told of a failure that has not ended.
    told: Option<Instant>,
    /// Reports in a row that the manager has not taken.
    unheard: u32,
}

impl Report {
    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.facts)
    }

    pub(super) fn committed(&self, head: &Head) {
        self.saw(head);
        self.facts().is_writer = true;
    }

    pub(super) fn saw(&self, head: &Head) {
        let mut facts = self.facts();
        facts.until_ms = head.current.as_ref().map(|span| span.until_ms);
        facts.damage = head.checked.verdict().err().map(|error| error.to_string());
        facts.before_loss_ms = head.history.before_loss_ms();
        facts.advanced = Some(Instant::now());
    }

    pub(super) fn stand_by(&self) {
        let mut facts = self.facts();
        (facts.is_writer, facts.failure, facts.unswept, facts.told) = Default::default();
    }

    /// Notes the failure of a backup that keeps trying.
    pub(super) fn fail(&self, job: &Job<'_>, error: &Error) {
        let mut failure = with_causes(error);
        if let Error::Region(outlive::Error::NoSuchRegion { .. }) = error {
            failure += "; if it was made anew, this identity needs `outlive region grant` again";
        }
        self.facts().failure = Some(failure);
        self.tell(job);
    }

    /// Runs `work`, and reports meanwhile and at its end. `accident` is as for
    /// [`Job::follow_minding`].
    pub(super) fn during<T>(
        job: &Job<'_>,
        follows: bool,
        accident: impl FnOnce() -> Option<String>,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let report = &Self {
            facts: Mutex::default(),
            is_single_run: !follows,
            process: fastrand::u64(..),
            began: Instant::now(),
        };
        let result = thread::scope(|scope| {
            let (_working, ended) = channel::<()>();
            let keep_reporting = move || {
                while ended.recv_timeout(REPORT_EVERY) == Err(RecvTimeoutError::Timeout) {
                    report.send(job, follows);
                    if follows {
                        report.tell(job);
                    }
                }
            };
            let builder = thread::Builder::new().name("outlive-report".to_owned());
            builder.spawn_scoped(scope, keep_reporting).map_err(no_threads)?;
            work(report)
        });
        let has_begun = follows || report.facts().is_writer;
        match &result {
            Err(Error::Superseded) if !follows => return result,
            // A single run that was refused has not touched the place, which may be mistyped.
            Err(Error::Region(_) | Error::Refused(_))
                if !has_begun && known(job).is_none_or(|it| it.follows) =>
            {
                return result;
            }
            // The manager retires a follower that ends without a failure.
            Ok(_) | Err(Error::Empty(_)) => report.facts().failure = accident(),
            Err(Error::Interrupted) if follows => {
                report.facts().failure = Some("its process ended without the last commits".to_owned());
            }
            Err(Error::Interrupted) => {}
            Err(error) => report.facts().failure = Some(with_causes(error)),
        }
        report.send(job, false);
        result
    }

    fn tell(&self, job: &Job<'_>) {
        let mut facts = self.facts();
        match facts.failure(job).or_else(|| self.stall(&facts)) {
            Some(failure) if facts.told.is_none_or(|at| at.elapsed() >= REMIND_AFTER) => {
                facts.told = Some(Instant::now());
                (job.tell)(Event::Failing(failure));
            }
            None if facts.told.take().is_some() => (job.tell)(Event::Recovered),
            _ => {}
        }
    }

    /// Says so if a follower hangs, or does not catch up.
    fn stall(&self, facts: &Facts) -> Option<String> {
        let silent = facts.advanced.unwrap_or(self.began).elapsed();
        let behind = Duration::from_millis(facts.age_ms().unwrap_or(0)).max(silent);
        (behind.min(self.began.elapsed()) >= STALLED).then(|| format!(
"the backup is {} s behind: check that the region's units and the place answer, and are fast enough", behind.as_secs()))
    }

    pub(super) fn send(&self, job: &Job<'_>, follows: bool) {
        let facts = self.facts();
        let failure = facts.failure(job);
        if self.is_single_run && failure.is_none() && facts.until_ms.is_none() {
            return;
        }
        let mut report =
            ArchiveReport::new(job.name, &distinct(job.store.name()), &distinct(job.store.host()));
        report.age = facts.age_ms().map(Duration::from_millis);
        report.before_loss_unix_ms = facts.before_loss_ms;
        report.failure = printable(&failure.unwrap_or_default(), TEXT_BYTES.1);
        (report.follows, report.is_single_run) = (follows, self.is_single_run);
        (report.process, report.stands_by) = (self.process, !facts.is_writer);
        drop(facts);
        let sent = job.session.report_backup(report);
        let mut facts = self.facts();
        facts.unheard = if sent.is_ok() {
            0
        } else {
            facts.unheard.saturating_add(1)
        };
        if let (Err(error), UNHEARD_REPORTS) = (sent, facts.unheard) {
            (job.tell)(Event::Unheard(with_causes(&error)));
        }
    }
}

impl Facts {
    fn failure(&self, job: &Job<'_>) -> Option<String> {
        let known = [&self.failure, &self.damage, &self.unswept];
        job.store
            .trouble()
            .or_else(|| known.into_iter().find_map(Clone::clone))
    }

    fn age_ms(&self) -> Option<u64> {
        self.until_ms.map(|until_ms| now_ms().saturating_sub(until_ms))
    }
}

/// What the status says about this job's place.
pub(super) fn known(job: &Job<'_>) -> Option<ArchiveView> {
    let (target, host) = (distinct(job.store.name()), distinct(job.store.host()));
    let mut known = job.session.status().ok()?.archives.into_iter();
    known.find(|it| it.region == job.name && it.target == target && it.host == host)
}

/// A name that the manager takes. Names that differ still do.
fn distinct(name: &str) -> String {
    if printable(name, TEXT_BYTES.0) == name {
        return name.to_owned();
    }
    let sum = format!("...{:016x}", layer::sum(name.as_bytes()));
    printable(name, TEXT_BYTES.0 - sum.len()) + &sum
}

fn printable(text: &str, most_bytes: usize) -> String {
    let mut text = text.replace(|it: char| !it.is_alphanumeric() && !it.is_ascii_graphic(), " ");
    text.truncate(text.floor_char_boundary(most_bytes));
    text
}
