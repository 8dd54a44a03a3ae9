//! The thread that looks after a whole site: it stores the site's description whenever that
//! changes, and gives each region a thread, so that none waits for another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use outlive::status::RegionView;
use outlive_proto::with_causes;

use super::clock::Clock;
use super::ledger::{Ledger, Stage};
use super::roster::{self, Roster};
use super::sweep::Drafts;
use super::{Describe, Event, common_time, join, lane, spawn};
use crate::contents::description_at;
use crate::format::commit::SITE;
use crate::format::frame::Kind;
use crate::format::{Entry, Head};
use crate::store::index;
use crate::store::uploads::Uploads;
use crate::{Error, Result, lock, now_ms};

const SURVEY_EVERY: Duration = Duration::from_secs(2);
/// Regions that a single run copies at one time.
const AT_ONCE: usize = 16;
/// How often a single run reads regions again, to reach a time that all of them have.
const CATCH_UPS: usize = 2;

struct Survey<'a> {
    ledger: &'a Ledger<'a>,
    describe: Describe<'a>,
    clock: Clock,
    head: Head,
    uploads: Uploads,
    /// The last description, unless it is damaged.
    stored: Option<Vec<u8>>,
}

/// Like [`lane::run`], for all regions. Returns the first error that any has ended with.
pub(super) fn run(ledger: &Ledger<'_>, describe: Describe<'_>) -> Result<()> {
    let survey = Survey::new(ledger, describe).map_err(|error| ledger.fail(error))?;
    let mut ended = if ledger.report.follows {
        survey.follow()
    } else {
        survey.once()?
    };
    ended.sort_by(|a, b| a.0.cmp(&b.0));
    let mut first = Ok(());
    for (name, result) in ended {
        if let Some(error) = result
            .as_ref()
            .err()
            .filter(|error| !matches!(error, Error::Interrupted))
        {
            (ledger.plan.tell)(&name, Event::Failing(with_causes(error)));
            ledger.report.note(&name, error);
        }
        first = first.and(result);
    }
    first
}

impl<'a> Survey<'a> {
    fn new(ledger: &'a Ledger<'a>, describe: Describe<'a>) -> Result<Self> {
        let head = Head::clone(&ledger.head(SITE));
        let stored = match description_at(&ledger.store, &head, u64::MAX) {
            Err(Error::Damaged(_)) => None,
            stored => stored?,
        };
        Ok(Self {
            ledger,
            describe,
            clock: Clock::checked(ledger.plan)?,
            head,
            uploads: Uploads::new(&ledger.outbox),
            stored,
        })
    }

    fn once(mut self) -> Result<Vec<(String, Result<()>)>> {
        let (ledger, regions) = (self.ledger, self.look()?);
        let began_ms = self.head.presence.seen_ms;
        let mut ended = self.read(&regions, |_| true)?;
        let failed: BTreeSet<_> = ended
            .iter()
            .filter(|(_, it)| it.is_err())
            .map(|(name, _)| &**name)
            .collect();
        for _ in 0..CATCH_UPS {
            let heads = ledger.heads();
            let aim_ms = common_time::earliest_ms(&heads).max(began_ms);
            ledger.aim_at(aim_ms);
            let behind: BTreeSet<_> = common_time::behind(&heads, aim_ms)
                .filter(|name| !failed.contains(name))
                .collect();
            if behind.is_empty() || ledger.store.must_stop() {
                break;
            }
            // The run has stored its regions, so a failure of the site no longer fails it. The
            // summary names the regions that stay behind.
            let regions = match self.look() {
                Err(error) if error.spares_writer() => break,
                regions => regions?,
            };
            let is_new = |name: &str| {
                heads
                    .get(name)
                    .is_none_or(|head| head.presence.removed_ms.is_some())
            };
            for (name, read) in self.read(&regions, |name| behind.contains(name) || is_new(name))? {
                if let Err(error) = read {
                    tracing::warn!(region = name, %error, "the region's latest commits are left to the next run");
                }
            }
        }
        ended.push((SITE.to_owned(), roster::check_storable(&regions)));
        Ok(ended)
    }

    /// Brings the wanted names among these regions up to date.
    fn read(
        &self,
        regions: &[RegionView],
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<(String, Result<()>)>> {
        let (ledger, mut begun, mut ended) = (self.ledger, BTreeSet::new(), Vec::new());
        loop {
            let roster = Roster::new(regions, &ledger.heads(), |name| {
                !is_wanted(name) || begun.contains(name)
            });
            ledger.enlist(&roster.names);
            let waiting: Vec<_> = roster
                .names
                .into_keys()
                .filter(|name| is_wanted(name) && begun.insert(*name))
                .collect();
            if waiting.is_empty() {
                return Ok(ended);
            }
            let (threads, waiting) = (waiting.len().min(AT_ONCE), Mutex::new(waiting));
            let work = || {
                let names = std::iter::from_fn(|| lock(&waiting).pop());
                Vec::from_iter(names.map(|name| (name.to_owned(), lane::run(ledger, name))))
            };
            thread::scope(|scope| {
                let threads: Result<Vec<_>> = (0..threads)
                    .map(|_| spawn(scope, "outlive-region", work))
                    .collect();
                threads.map(|threads| ended.extend(threads.into_iter().flat_map(join)))
            })?;
        }
    }

    fn follow(mut self) -> Vec<(String, Result<()>)> {
        let ledger = self.ledger;
        thread::scope(|scope| {
            let mut lanes = BTreeMap::<String, ScopedJoinHandle<'_, Result<()>>>::new();
            loop {
                let is_last = ledger.store.must_stop() || ledger.store.is_abandoned();
                // Before the order to stop, a thread ends only if its region was removed.
                for (name, thread) in
                    lanes.extract_if(.., |_, it| it.is_finished() && !ledger.store.must_stop())
                {
                    drop(join(thread));
                    ledger.set_stage(&name, Stage::Absent);
                    ledger.report.recover(&name);
                }
                let surveyed = self.look().and_then(|regions| {
                    let roster = Roster::new(&regions, &ledger.heads(), |name| {
                        ledger.stage(name) == Stage::Read
                    });
                    ledger.enlist(&roster.names);
                    for name in roster.names.into_keys() {
                        if !lanes.contains_key(name) {
                            let own = name.to_owned();
                            let thread = spawn(scope, "outlive-region", move || lane::run(ledger, &own))?;
                            lanes.insert(name.to_owned(), thread);
                        }
                    }
                    if roster.postponed.is_empty() {
                        ledger.set_stage(SITE, Stage::Read);
                    }
                    roster::check_storable(&regions)
                });
                match surveyed {
                    _ if is_last => {
                        let ended = lanes.into_iter().map(|(name, thread)| (name, join(thread)));
                        return ended.chain([(SITE.to_owned(), surveyed)]).collect();
                    }
                    Ok(()) => ledger.report.recover(SITE),
                    Err(Error::Interrupted) => {}
                    Err(error) => ledger.report.fail(ledger.plan, SITE, &error),
                }
                ledger.store.pause(SURVEY_EVERY);
            }
        })
    }

    /// Publishes the present description, and returns the regions.
    fn look(&mut self) -> Result<Vec<RegionView>> {
        let ledger = self.ledger;
        if ledger.store.is_abandoned() {
            return Err(Error::Interrupted);
        }
        // Each description needs a time of its own in the index.
        let at_ms = now_ms().max(self.head.presence.seen_ms + 1);
        let regions = roster::regions(ledger.plan)?;
        let description = (self.describe)(&regions)?;
        self.clock.recheck(ledger.plan)?;
        self.publish(at_ms, description)
            .map_err(|error| ledger.fail(error))?;
        Ok(regions)
    }

    fn publish(&mut self, at_ms: u64, description: Vec<u8>) -> Result<()> {
        let is_damaged = self.ledger.take_damage(SITE).is_some();
        if is_damaged || self.stored.as_ref() != Some(&description) {
            let entry = Entry {
                object: self.uploads.add(vec![(Kind::Description, description.clone())])?,
                level: 0,
                first: at_ms,
                last: at_ms,
                bytes: 0,
            };
            index::push(&mut self.head.earlier, entry, &mut self.uploads)?;
            self.stored = Some(description);
        }
        self.head.presence.seen_ms = at_ms;
        self.ledger
            .publish(&mut self.head, Drafts::default(), &mut self.uploads)
    }
}
