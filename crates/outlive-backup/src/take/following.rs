//! The loop of a backup that follows: when it claims the store, tries again and stands by.

use std::time::{Duration, Instant};

use super::admission::Origin;
use super::ledger::Ledger;
use super::report::Report;
use super::{Event, Plan, Summary, run};
use crate::store::heads::{self, Tip};
use crate::{Error, Result};

/// A writer that has not committed for this long is replaced by one that stands by.
pub(super) const SILENT: Duration = Duration::from_secs(45);
/// How often a writer that keeps failing sweeps its folder.
const MAKE_ROOM_EVERY: Duration = Duration::from_secs(60);
/// Shortest and longest pause of a process that stands by or fails. In a bucket the pause is half
/// of the time so far, since each look costs money.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(8));
/// For how long a request is repeated. Giving up loses the progress of a snapshot's copy.
const OUTAGE: Duration = Duration::from_secs(3600);

pub(super) fn run(plan: &Plan<'_>, report: &Report) -> Result<Option<Summary>> {
    let store = plan.store;
    // A wrong address or key fails the start, and is not retried for an hour.
    let first = Ledger::claim(plan, report).or_else(|error| match run::make_room(plan, report, &error) {
        true => Ledger::claim(plan, report),
        false => Err(error),
    });
    let (mut claimed, mut made_room, mut written) = (Ok(first?), None::<Instant>, Instant::now());
    store.retry_for(OUTAGE);
    // From its start on, the death of this process must be noticed.
    report.send(plan, true);
    (plan.tell)(plan.name(), Event::Started);
    loop {
        let ended = claimed.and_then(|ledger| {
            let ended = ledger.explain(run::follow(&ledger));
            written = Instant::now();
            ended
        });
        match ended {
            Err(Error::Superseded) => {
                report.stand_by();
                (plan.tell)(plan.name(), Event::StandingBy);
                let mut standby = Standby::new(plan, report);
                while let Some(pause) = standby.look().filter(|_| !store.must_stop()) {
                    store.pause(pause);
                }
                // A writer that has ended leaves the last commits to this one.
                let is_vacant = || matches!(heads::tip(store), Ok(Some(tip)) if tip.commit.root.is_closed);
                if store.must_stop() && !is_vacant() {
                    return Ok(None);
                }
            }
            Err(error) if !store.must_stop() => {
                report.facts().failures.clear();
                report.fail(plan, plan.name(), &error);
                if made_room.is_none_or(|at| at.elapsed() >= MAKE_ROOM_EVERY) {
                    run::make_room(plan, report, &error);
                    made_room = Some(Instant::now());
                }
                store.pause(pause_after(plan, written.elapsed()));
            }
            ended => return ended,
        }
        claimed = Ledger::claim(plan, report);
    }
}

fn pause_after(plan: &Plan<'_>, waited: Duration) -> Duration {
    plan.store
        .folder()
        .map_or((waited / 2).clamp(PAUSES.0, PAUSES.1), |_| PAUSES.0)
}

/// Watches the commits of another writer.
pub(super) struct Standby<'a> {
    plan: &'a Plan<'a>,
    report: &'a Report,
    began: Instant,
    /// The last commit that was seen, and when.
    known: Option<Tip>,
    seen: Instant,
    /// The last writer that was found to be of this site.
    own_writer: u64,
}

impl<'a> Standby<'a> {
    pub(super) fn new(plan: &'a Plan<'a>, report: &'a Report) -> Self {
        let began = plan.store.now();
        Self {
            plan,
            report,
            began,
            known: None,
            seen: began,
            own_writer: 0,
        }
    }

    /// Returns the pause before the next look. `None` if the writer has ended or is silent.
    pub(super) fn look(&mut self) -> Option<Duration> {
        let store = self.plan.store;
        let is_silent = store.now() >= self.seen + SILENT;
        let found = match &self.known {
            // This process may have been paused, so only a listing proves the silence.
            Some(known) if is_silent => {
                heads::tip(store).map(|tip| tip.filter(|it| it.number != known.number))
            }
            Some(known) => heads::later(store, known),
            None => heads::tip(store),
        };
        match found {
            Ok(Some(tip)) if tip.commit.root.is_closed => return None,
            Ok(Some(tip)) => self.note(tip),
            // The claim reports an error that lasts.
            _ if is_silent => return None,
            _ => {}
        }
        let left = (self.seen + SILENT).saturating_duration_since(store.now());
        Some(pause_after(self.plan, store.now() - self.began).min(left))
    }

    fn note(&mut self, tip: Tip) {
        let (plan, root, heads) = (self.plan, &tip.commit.root, &tip.commit.heads);
        let is_own = match root.writer == self.own_writer {
            true => Ok(true),
            false => Origin::of(plan).map(|origin| origin.has_written(root, heads.iter())),
        };
        // The commits of another site's writer say nothing about this site's regions.
        match is_own {
            Ok(true) => {
                self.own_writer = root.writer;
                self.report.saw(heads.iter());
                self.report.recover(plan.name());
            }
            Ok(false) => self.report.fail(plan, plan.name(), &plan.other_site()),
            Err(error) => tracing::debug!(%error, "the writer's site is not known yet"),
        }
        (self.known, self.seen) = (Some(tip), plan.store.now());
    }
}
