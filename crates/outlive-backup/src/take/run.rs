//! One term as a store's writer: the calling thread commits, while others read and sweep.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::ledger::Ledger;
use super::report::Report;
use super::{Event, Plan, Scope, Summary, common_time, expiry, join, lane, spawn, survey};
use crate::store::folder;
use crate::store::log::Occasion;
use crate::{Error, Result};

/// How often the committer checks what is due, unless news wake it.
const TEND_EVERY: Duration = Duration::from_millis(50);
/// How long a follower's first summary waits for a time that all regions have.
const COMMON_TIME_WITHIN: Duration = Duration::from_secs(5);

/// Brings the backup up to date, and removes what has expired.
pub(super) fn once(ledger: &Ledger<'_>) -> Result<Summary> {
    let plan = ledger.plan;
    let mut outcome = copy(ledger);
    // One region's failure must not keep the others from expiring.
    if outcome.is_ok() || plan.is_site() && !ledger.store.must_stop() {
        ledger.commit(Occasion::Routine)?;
        let swept = expiry::sweep(ledger, &ledger.store, Occasion::Expiry, true)?;
        if swept.findings.values().any(|found| found.present.is_some()) {
            outcome = copy(ledger);
        }
        outcome = outcome.and(swept.verdict());
    }
    if plan.accepts_loss {
        ledger.accept_loss();
    }
    ledger.commit(Occasion::End)?;
    outcome?;
    ledger
        .summary()
        .ok_or_else(|| Error::Empty(plan.name().to_owned()))
}

/// Works until the order to stop.
pub(super) fn follow(ledger: &Ledger<'_>) -> Result<Option<Summary>> {
    let outcome = copy(ledger);
    // A large store cannot be checked in the time that is left.
    match expiry::sweep(ledger, &ledger.store, Occasion::End, false) {
        Ok(swept) => swept.verdict()?,
        Err(Error::Interrupted) => {}
        Err(error) => return Err(error),
    }
    outcome.map(|()| ledger.summary())
}

/// After an `error` of a folder, whose disk may be full: removes what has expired, and what the
/// failed writer has left. Returns whether anything has expired.
pub(super) fn make_room(plan: &Plan<'_>, report: &Report, error: &Error) -> bool {
    let (Error::Store(_), Some(path)) = (error, plan.store.folder()) else {
        return false;
    };
    folder::release_reserve(path);
    Ledger::claim(plan, report)
        .and_then(|ledger| expiry::sweep(&ledger, &ledger.store, Occasion::EndLean, true))
        .is_ok_and(|swept| swept.has_expired)
}

/// Copies the regions until their threads end, and then stores the packs.
fn copy(ledger: &Ledger<'_>) -> Result<()> {
    let (follows, has_ended) = (ledger.report.follows, AtomicBool::new(false));
    let read = || {
        let outcome = match ledger.plan.scope {
            Scope::Region(name) => lane::run(ledger, name),
            Scope::Site(describe) => survey::run(ledger, describe),
        };
        has_ended.store(true, Ordering::Relaxed);
        ledger.committer.unpark();
        outcome
    };
    let sweeps = ledger.store.branch();
    let copied = thread::scope(|scope| {
        let work = || {
            if follows {
                spawn(scope, "outlive-sweep", || expiry::keep_sweeping(ledger, &sweeps))?;
            }
            let reader = spawn(scope, "outlive-region", read)?;
            // Only a panic ends that thread without the flag.
            keep_committing(ledger, || {
                has_ended.load(Ordering::Relaxed) || reader.is_finished()
            })?;
            Ok(reader)
        };
        let reader = work().map_err(|error| ledger.fail(error));
        sweeps.abandon();
        reader.map(join)
    })?;
    if follows {
        // First, because the time may not be enough for the packs.
        ledger.commit(Occasion::Routine)?;
    }
    match ledger.outbox.drain() {
        Err(Error::Interrupted) if follows => copied,
        drained => drained.map_err(|error| ledger.fail(error)).and(copied),
    }
}

fn keep_committing(ledger: &Ledger<'_>, has_ended: impl Fn() -> bool) -> Result<()> {
    let (mut must_tell, mut aim) = (ledger.report.follows, None);
    while !has_ended() && !ledger.store.is_abandoned() {
        if must_tell && aim.is_none() && ledger.has_caught_up() {
            aim = Some((common_time::earliest_ms(&ledger.heads()), Instant::now()));
        }
        let is_reached = |(at_ms, since): (u64, Instant)| {
            since.elapsed() >= COMMON_TIME_WITHIN
                || common_time::behind(&ledger.heads(), at_ms).next().is_none()
        };
        if must_tell && aim.is_some_and(is_reached) {
            must_tell = false;
            ledger.commit(Occasion::Routine)?;
            if let Some(summary) = ledger.summary() {
                (ledger.plan.tell)(ledger.plan.name(), Event::Following(summary));
            }
        }
        ledger.tend()?;
        thread::park_timeout(TEND_EVERY);
    }
    Ok(())
}
