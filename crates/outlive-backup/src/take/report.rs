//! Tells the manager and the user how a backup is doing. A thread of its own does that, because the
//! writer may be waiting for the store.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use outlive::Session;
use outlive::admin::WHOLE_SITE;
use outlive::status::{ArchiveReport, ArchiveView};
use outlive_proto::with_causes;

use super::{Event, Plan, now_ms, spawn};
use crate::format::commit::{Heads, SITE};
use crate::format::purpose::{Copies, Purpose};
use crate::format::{Head, layer};
use crate::{Error, Result, Store, lock};

const REPORT_EVERY: Duration = Duration::from_secs(1);
/// A failure that lasts is told again after this time.
const REMIND_AFTER: Duration = Duration::from_secs(60);
/// A follower that gets nowhere for this long has failed, even if no call returns an error.
const STALLED: Duration = Duration::from_secs(60);
/// Reports that may fail in a row before the user is told, as while a manager restarts.
const UNHEARD_REPORTS: u32 = 10;
/// Failing regions that a report names.
const MOST_NAMED: usize = 3;
/// What the manager takes of a target, and of a failure.
const TEXT_BYTES: (usize, usize) = (200, 500);

/// Has the manager forget all backups of a region, and returns their targets.
///
/// # Errors
/// [`Error::Region`].
pub fn forget(session: &Session, name: &str) -> Result<Vec<String>> {
    let mut known = session.status()?.archives;
    known.retain(|it| it.region == name);
    if known.is_empty() && name != WHOLE_SITE {
        session.describe(name)?;
    }
    session.expect_backups(name, Duration::ZERO)?;
    if name == WHOLE_SITE {
        crate::site::set_restoring(session, false)?;
    }
    withdraw(session, known)
}

/// Like [`forget`], for the backup in one target.
///
/// # Errors
/// [`Error::Region`]; [`Error::Refused`] if the status has no such backup.
pub fn forget_target(session: &Session, name: &str, target: &str) -> Result<Vec<String>> {
    let folder = std::fs::canonicalize(target)
        .or_else(|_| std::path::absolute(target))
        .unwrap_or_default();
    let spellings = [target, &*folder.to_string_lossy()].map(|it| distinct(it.trim_end_matches('/')));
    let known = session
        .status()?
        .archives
        .into_iter()
        .filter(|it| it.region == name);
    let (meant, others): (Vec<_>, Vec<_>) = known.partition(|it| spellings.contains(&it.target));
    if meant.is_empty() {
        return forget_unlisted(session, name, target);
    }
    // The site may have taken its allowed age from this backup.
    if meant.iter().any(|it| it.max_age.is_some()) {
        let allowed = others.iter().filter_map(|it| it.max_age).min();
        session.expect_backups(name, allowed.unwrap_or_default())?;
    }
    withdraw(session, meant)
}

/// A new manager lists no target of single runs, but still knows which ones have held a backup.
fn forget_unlisted(session: &Session, name: &str, target: &str) -> Result<Vec<String>> {
    let store = Store::open(target, Duration::ZERO, Arc::default())?;
    if !has_held_backup(session, name, &store)? {
        return Err(Error::Refused(
            "the manager knows no such backup: name its target as `outlive status` shows it".to_owned(),
        ));
    }
    session.report_backup(naming(name, &store))?;
    Ok(vec![store.name().to_owned()])
}

pub(super) fn has_held_backup(session: &Session, name: &str, store: &Store) -> Result<bool> {
    Ok(session.has_held_backup(naming(name, store))?)
}

/// A report that only names a backup.
fn naming(name: &str, store: &Store) -> ArchiveReport {
    ArchiveReport::new(name, &distinct(store.name()), &distinct(store.host()))
}

fn withdraw(session: &Session, backups: Vec<ArchiveView>) -> Result<Vec<String>> {
    let withdraw = |it: ArchiveView| {
        session.report_backup(ArchiveReport::new(&it.region, &it.target, &it.host))?;
        Ok(it.target)
    };
    backups.into_iter().map(withdraw).collect()
}

pub(super) struct Report {
    facts: Mutex<Facts>,
    pub(super) follows: bool,
    is_site: bool,
    process: u64,
    began: Instant,
}

#[derive(Default)]
pub(super) struct Facts {
    /// The last time that is committed for all regions.
    until_ms: Option<u64>,
    /// How old the backup may get before the next single run is missed.
    pub(super) max_age: Option<Duration>,
    /// A region that has lost commits, and its last time before that.
    loss: Option<(String, u64)>,
    /// When the last new head was written or seen.
    advanced: Option<Instant>,
    /// The damage that this head names.
    damage: Option<String>,
    /// By region. A failure of the whole backup is under the plan's name.
    pub(super) failures: BTreeMap<String, String>,
    /// Why the last sweep failed.
    pub(super) unswept: Option<String>,
    /// Whether this process has claimed the store, and knows no successor.
    is_writer: bool,
    pub(super) has_claimed: bool,
    /// In the backup of one region: its purpose and its copies, for the next commit.
    pub(super) settings: Option<(Purpose, Copies)>,
    /// Whether the user knows that the store keeps what it should delete.
    has_told_undeleted: bool,
    /// When the user was last told of a failure that has not ended.
    told: Option<Instant>,
    /// Reports in a row that the manager has not taken.
    unheard: u32,
}

impl Report {
    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.facts)
    }

    pub(super) fn committed(&self, heads: &Heads) {
        self.saw(heads.values().map(Arc::as_ref));
        let mut facts = self.facts();
        (facts.is_writer, facts.has_claimed) = (true, true);
    }

    /// Takes the heads of a commit. A process that stands by sees only those that have changed.
    pub(super) fn saw<'a>(&self, heads: impl Iterator<Item = &'a Head> + Clone) {
        let mut facts = self.facts();
        let mut present = heads.clone().filter(|head| head.presence.removed_ms.is_none());
        // A site may have empty regions, but the backup of just one would be of no use.
        let until = |head: &Head| match self.is_site {
            true => (head.name != SITE || head.has_times()).then(|| head.known_ms()),
            false => head.until_ms(),
        };
        facts.until_ms = present.clone().map(until).min().unwrap_or(facts.until_ms);
        facts.damage = heads
            .filter_map(|head| head.checked.verdict().err())
            .map(|it| it.to_string())
            .next();
        facts.loss = present.find_map(|head| head.history.before_loss_ms().map(|ms| (head.name.clone(), ms)));
        facts.advanced = Some(Instant::now());
    }

    /// Asks only a manager that has taken the last report, so as not to wait for an absent one.
    pub(super) fn learn_settings(&self, plan: &Plan<'_>) {
        let is_heard = self.facts().unheard == 0;
        if is_heard
            && !self.is_site
            && let Ok(region) = plan.session.describe(plan.name())
        {
            self.facts().settings = Some(((&region.purpose).into(), (&region).into()));
        }
    }

    pub(super) fn stand_by(&self) {
        let mut facts = self.facts();
        (facts.is_writer, facts.failures, facts.unswept, facts.told) = Default::default();
    }

    /// Notes and tells the failure of a backup that keeps trying.
    pub(super) fn fail(&self, plan: &Plan<'_>, name: &str, error: &Error) {
        self.note(name, error);
        self.tell(plan);
    }

    pub(super) fn note(&self, name: &str, error: &Error) {
        let mut failure = with_causes(error);
        if let Error::Region(outlive::Error::NoSuchRegion { .. }) = error {
            failure += "; if it was recreated, this identity needs `outlive region grant` again";
        }
        self.facts().failures.insert(name.to_owned(), failure);
    }

    /// Tells the user once that objects stay which no time needs. The backup itself is well.
    pub(super) fn undeleted(&self, plan: &Plan<'_>, error: &Error) {
        let why = match error {
            Error::Interrupted => return,
            // The credentials may lack that right on purpose, so they need no advice.
            Error::Denied(why) => why.clone(),
            error => with_causes(error),
        };
        if !std::mem::replace(&mut self.facts().has_told_undeleted, true) {
            (plan.tell)(plan.name(), Event::Undeleted(why));
        }
    }

    pub(super) fn recover(&self, name: &str) {
        self.facts().failures.remove(name);
    }

    /// Runs `work`, and reports meanwhile and at its end. `accident` is as for
    /// [`Plan::follow`].
    pub(super) fn during<T>(
        plan: &Plan<'_>,
        follows: bool,
        accident: impl FnOnce() -> Option<String>,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        if let Some(age) = plan.max_age {
            plan.session.expect_backups(plan.reported_name(), age)?;
        }
        let report = &Self {
            facts: Mutex::default(),
            follows,
            is_site: plan.is_site(),
            process: fastrand::u64(..),
            began: Instant::now(),
        };
        let result = thread::scope(|scope| {
            let (_working, ended) = channel::<()>();
            let keep_reporting = move || {
                while ended.recv_timeout(REPORT_EVERY) == Err(RecvTimeoutError::Timeout) {
                    report.send(plan, follows);
                    if follows {
                        report.tell(plan);
                        report.learn_settings(plan);
                    }
                }
            };
            spawn(scope, "outlive-report", keep_reporting)?;
            work(report)
        });
        let has_begun = follows || report.facts().is_writer;
        match &result {
            Err(Error::Superseded) if !follows => return result,
            // A single run that was refused has not touched the place, which may be mistyped.
            Err(Error::Region(_) | Error::Refused(_) | Error::Key(_))
                if !has_begun && known(plan).is_none_or(|it| it.follows) =>
            {
                return result;
            }
            // The manager retires a follower that ends without a failure.
            Ok(_) | Err(Error::Empty(_)) => report.end_with(plan, accident()),
            Err(Error::Interrupted) if follows => {
                report.end_with(
                    plan,
                    Some("its process ended without the last commits".to_owned()),
                );
            }
            Err(Error::Interrupted) => {}
            // The error of one of a site's regions is noted with its name.
            Err(error)
                if report
                    .facts()
                    .failures
                    .values()
                    .any(|it| *it == with_causes(error)) => {}
            Err(error) => report.end_with(plan, Some(with_causes(error))),
        }
        report.send(plan, false);
        result
    }

    fn end_with(&self, plan: &Plan<'_>, failure: Option<String>) {
        self.facts().failures = failure
            .map(|it| (plan.name().to_owned(), it))
            .into_iter()
            .collect();
    }

    fn tell(&self, plan: &Plan<'_>) {
        let mut facts = self.facts();
        match facts.failure(plan).or_else(|| self.stall(&facts)) {
            Some(failure) if facts.told.is_none_or(|at| at.elapsed() >= REMIND_AFTER) => {
                facts.told = Some(Instant::now());
                (plan.tell)(plan.name(), Event::Failing(failure));
            }
            None if facts.told.take().is_some() => (plan.tell)(plan.name(), Event::Recovered),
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

    pub(super) fn send(&self, plan: &Plan<'_>, follows: bool) {
        let facts = self.facts();
        let failure = facts.failure(plan);
        if !self.follows && failure.is_none() && facts.until_ms.is_none() {
            return;
        }
        let mut report = naming(plan.reported_name(), plan.store);
        report.age = facts.age_ms().map(Duration::from_millis);
        report.max_age = facts.max_age;
        if let Some((name, before_ms)) = &facts.loss {
            report.before_loss_unix_ms = Some(*before_ms);
            if self.is_site {
                report.went_back.clone_from(name);
            }
        }
        report.failure = printable(&failure.unwrap_or_default(), TEXT_BYTES.1);
        (report.follows, report.is_single_run) = (follows, !self.follows);
        (report.process, report.stands_by) = (self.process, !facts.is_writer);
        drop(facts);
        let sent = plan.session.report_backup(report);
        let mut facts = self.facts();
        facts.unheard = if sent.is_ok() {
            0
        } else {
            facts.unheard.saturating_add(1)
        };
        if let (Err(error), UNHEARD_REPORTS) = (sent, facts.unheard) {
            (plan.tell)(plan.name(), Event::Unheard(with_causes(&error)));
        }
    }
}

impl Facts {
    fn failure(&self, plan: &Plan<'_>) -> Option<String> {
        let named = self
            .failures
            .iter()
            .take(MOST_NAMED)
            .map(|(name, why)| match name == plan.name() {
                true => why.clone(),
                false => format!("region {name}: {why}"),
            });
        let failures = named.reduce(|all, next| format!("{all}; {next}"));
        let known = [&failures, &self.damage, &self.unswept];
        plan.store
            .trouble()
            .or_else(|| known.into_iter().find_map(Clone::clone))
    }

    fn age_ms(&self) -> Option<u64> {
        self.until_ms.map(|until_ms| now_ms().saturating_sub(until_ms))
    }
}

/// What the status says about this plan's place.
fn known(plan: &Plan<'_>) -> Option<ArchiveView> {
    let (target, host) = (distinct(plan.store.name()), distinct(plan.store.host()));
    let mut known = plan.session.status().ok()?.archives.into_iter();
    known.find(|it| it.region == plan.reported_name() && it.target == target && it.host == host)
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
