//! Tells the manager and the user how a backup is doing. A thread of its own does that, because the
//! writer may be waiting for the store.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Session;
use outlive_proto::v1::ArchiveStatus;
use outlive_proto::with_causes;

use super::{Event, Job, now_ms};
use crate::format::Head;
use crate::store::no_threads;
use crate::{Error, Result, lock};

const REPORT_EVERY: Duration = Duration::from_secs(1);
/// A failure that lasts is told again after this time.
const REMIND_AFTER: Duration = Duration::from_secs(60);
/// What the manager takes of a target, and of a failure.
const TEXT_BYTES: (usize, usize) = (200, 500);

/// Has the manager forget all backups of a region, and returns their targets.
///
/// # Errors
/// [`Error::Region`].
pub fn forget(session: &Session, name: &str) -> Result<Vec<String>> {
    session.describe(name)?;
    let known = session.status()?.archives.into_iter();
    let forget = |target: String| {
        // A report on nothing.
        session.report_archive(ArchiveStatus {
            region: name.to_owned(),
            target: target.clone(),
            ..ArchiveStatus::default()
        })?;
        Ok(target)
    };
    known
        .filter(|it| it.region == name)
        .map(|it| forget(it.target))
        .collect()
}

#[derive(Default)]
pub(super) struct Report(Mutex<Facts>);

#[derive(Clone, Default)]
pub(super) struct Facts {
    /// The last time that is committed.
    until_ms: Option<u64>,
    pub(super) failure: Option<String>,
    /// Why the last sweep failed.
    pub(super) unswept: Option<String>,
    /// Whether this process reports: it has claimed the store and knows no successor, or it failed.
    is_heard: bool,
    /// When the user was last told of a failure that has not ended.
    told: Option<Instant>,
}

impl Report {
    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.0)
    }

    pub(super) fn committed(&self, head: &Head) {
        let mut facts = self.facts();
        (facts.is_heard, facts.until_ms) = (true, head.current.as_ref().map(|span| span.until_ms));
    }

    /// Notes the failure of a backup that keeps trying.
    pub(super) fn fail(&self, job: &Job<'_>, error: &Error) {
        self.facts().failure = Some(with_causes(error));
        self.tell(job);
    }

    /// Runs `work`, and reports meanwhile and at its end.
    pub(super) fn during<T>(
        job: &Job<'_>,
        follows: bool,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let report = &Self::default();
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
        match &result {
            Err(Error::Superseded) => return result,
            Ok(_) | Err(Error::Interrupted | Error::Empty(_)) => {}
            Err(error) => {
                let mut facts = report.facts();
                facts.failure = Some(with_causes(error));
                // A place that is unusable from the start is a failed backup, too.
                facts.is_heard |= !matches!(error, Error::Region(_) | Error::Refused(_));
            }
        }
        report.send(job, false);
        result
    }

    fn tell(&self, job: &Job<'_>) {
        let mut facts = self.facts();
        match facts.failure(job) {
            Some(failure) if facts.told.is_none_or(|at| at.elapsed() >= REMIND_AFTER) => {
                facts.told = Some(Instant::now());
                (job.tell)(Event::Failing(failure));
            }
            None if facts.told.take().is_some() => (job.tell)(Event::Recovered),
            _ => {}
        }
    }

    fn send(&self, job: &Job<'_>, follows: bool) {
        let facts = self.facts().clone();
        let status = ArchiveStatus {
            region: job.name.to_owned(),
            target: printable(job.store.name(), TEXT_BYTES.0),
            age_ms: facts.until_ms.map(|until_ms| now_ms().saturating_sub(until_ms)),
            follows,
            failure: printable(&facts.failure(job).unwrap_or_default(), TEXT_BYTES.1),
        };
        if facts.is_heard
            && let Err(error) = job.session.report_archive(status)
        {
            tracing::debug!(%error, "the manager did not take the report of a backup");
        }
    }
}

impl Facts {
    fn failure(&self, job: &Job<'_>) -> Option<String> {
        job.store
            .trouble()
            .or_else(|| self.failure.as_ref().or(self.unswept.as_ref()).cloned())
    }
}

fn printable(text: &str, most_bytes: usize) -> String {
    let mut text = text.replace(|it: char| !it.is_alphanumeric() && !it.is_ascii_graphic(), " ");
    text.truncate(text.floor_char_boundary(most_bytes));
    text
}
