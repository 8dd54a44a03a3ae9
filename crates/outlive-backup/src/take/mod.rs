//! Takes a backup, once or continuously.
//!
//! | module | job |
//! |---|---|
//! | `admission`, `following` | who may write to a store, and when |
//! | `run`, `ledger` | one commit for all regions |
//! | `survey`, `roster` | a site's description, and which regions it has |
//! | `common_time` | a time that restores all of them |
//! | `lane`, `writer`, `tail`, `capture`, `imaging`, `reach` | the head of one region |
//! | `expiry`, `sweep`, `reread`, `sample` | what is removed, and what is checked |
//! | `report`, `clock` | what the manager is told and asked |

mod admission;
mod capture;
mod clock;
mod common_time;
#[cfg(test)]
mod cost_tests;
mod expiry;
mod following;
mod imaging;
mod lane;
mod ledger;
mod reach;
mod report;
mod reread;
mod retention;
mod rewind;
mod roster;
mod run;
mod sample;
mod survey;
mod sweep;
mod tail;
mod writer;

use std::ops::RangeInclusive;
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use outlive::Session;
use outlive::admin::WHOLE_SITE;
use outlive::status::RegionView;

pub use self::report::{forget, forget_target};

use self::ledger::Ledger;
use self::report::Report;
use crate::format::Head;
use crate::format::commit::{Heads, SITE};
use crate::store::{heads, no_threads};
use crate::{Error, Result, Store, now_ms};

/// What is backed up, where, and how.
#[non_exhaustive]
pub struct Plan<'a> {
    /// Needs the right to read the regions.
    pub session: &'a Session,
    /// One region, or all.
    pub scope: Scope<'a>,
    /// The backup's place.
    pub store: &'a Store,
    /// Is told what happens, and to which region. The name is empty for the whole site.
    pub tell: &'a (dyn Fn(&str, Event) + Sync),
    /// Spans that were replaced longer ago are removed, and so are a site's regions that were
    /// removed longer ago. `None` keeps everything.
    pub keep_for: Option<Duration>,
    /// `keep_for` may remove most of what the backup has.
    pub shorten: bool,
    /// The raw regions that the backup of a site does without. Any other raw region fails it.
    pub skipped_raw: &'a [String],
    /// How old the status lets the backup get, from now on. Without it, that of a site learns the
    /// age from its single runs.
    pub max_age: Option<Duration>,
    /// The shortest time between two commits, within [`INTERVALS`](Self::INTERVALS).
    pub interval: Duration,
    /// Continues the backup of another site, which is refused from then on.
    pub takes_over: bool,
    /// A single run ends the status's warning about commits that regions have lost. They stay in
    /// the backup.
    pub accepts_loss: bool,
    /// The backup's own retention stays on record, although this run removes nothing.
    is_interim: bool,
}

/// What a backup holds.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// The region of this name, with those of its ranks.
    Region(&'a str),
    /// All checkpoint regions, also later ones, and the site's description.
    Site(Describe<'a>),
}

/// Describes a site that has these regions. It is called before they are opened, and its bytes are
/// stored whenever they differ from the last ones.
pub type Describe<'a> = &'a (dyn Fn(&[RegionView]) -> Result<Vec<u8>> + Sync);

/// The [`Plan`] for one region, with the usual options.
pub struct Job<'a> {
    /// Needs the right to read the region, and those of its ranks.
    pub session: &'a Session,
    /// The region's name.
    pub name: &'a str,
    /// The backup's place.
    pub store: &'a Store,
    /// Spans that were replaced longer ago are removed. `None` keeps everything.
    pub keep_for: Option<Duration>,
    /// Is told what happens.
    pub tell: &'a (dyn Fn(Event) + Sync),
}

/// What happens during a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A backup that follows has become the store's writer.
    Started,
    /// So many more bytes of a snapshot were compared or sent.
    Read(u64),
    /// A backup that follows has caught up for the first time since it became the writer.
    Following(Summary),
    /// The times between these two, in milliseconds since 1970, cannot be restored.
    Gap(u64, u64),
    /// Another region has the name now.
    Replaced,
    /// The region has lost sets that the backup has.
    WentBack,
    /// An older snapshot is left out, since it is damaged as the text says.
    Skipped(String),
    /// The stored state is damaged as the text says, so all of it is copied again.
    Renewing(String),
    /// The manager takes no reports, for this reason.
    Unheard(String),
    /// Another process writes to the store. This one goes on when that one ends.
    StandingBy,
    /// A backup that follows fails for this reason, and keeps trying.
    Failing(String),
    /// It works again.
    Recovered,
    /// The region lacks the first time, which is that of the site's summary. It has the second.
    Lacks(u64, u64),
    /// Objects that no time needs stay in the store, for this reason. The backup goes on.
    Undeleted(String),
}

/// What a backup has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The last time that can be restored, in milliseconds since 1970.
    pub until_ms: u64,
    /// The regions, with those of their ranks.
    pub regions: usize,
}

impl<'a> Plan<'a> {
    /// A writer that commits less often would count as silent.
    pub const INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(30);

    /// Keeps everything, and commits every second.
    pub fn new(
        session: &'a Session,
        scope: Scope<'a>,
        store: &'a Store,
        tell: &'a (dyn Fn(&str, Event) + Sync),
    ) -> Self {
        Self {
            session,
            scope,
            store,
            tell,
            keep_for: None,
            shorten: false,
            skipped_raw: &[],
            interval: Duration::from_secs(1),
            max_age: None,
            takes_over: false,
            accepts_loss: false,
            is_interim: false,
        }
    }

    /// Brings the backup up to date, and removes what has expired.
    ///
    /// # Errors
    /// Any [`Error`]. The times that were restorable before stay so. If some of a site's regions
    /// fail, the others are backed up, and each failure is told as [`Event::Failing`].
    pub fn once(&self) -> Result<Summary> {
        Report::during(self, false, Option::default, |report| {
            self.check()?;
            let attempt =
                || Ledger::claim(self, report).and_then(|ledger| ledger.explain(run::once(&ledger)));
            match attempt() {
                Err(error) if run::make_room(self, report, &error) => attempt(),
                done => done,
            }
        })
    }

    /// Brings the backup up to date between its usual runs, unless another process is writing to
    /// it. It removes nothing, and does without raw regions.
    ///
    /// # Errors
    /// As for [`once`](Self::once).
    pub fn once_unless_followed(self) -> Result<()> {
        let is_recent = |head: &Head| now_ms().saturating_sub(head.known_ms()) < millis(following::SILENT);
        if heads::tip(self.store)?
            .is_some_and(|it| !it.commit.root.is_closed && it.commit.heads.iter().any(is_recent))
        {
            return Ok(());
        }
        let regions = if self.is_site() {
            self.session.regions()?
        } else {
            Vec::new()
        };
        let names = Vec::from_iter(regions.into_iter().map(|it| it.name));
        let plan = Plan {
            keep_for: None,
            skipped_raw: &names,
            is_interim: true,
            ..self
        };
        plan.once().map(drop)
    }

    /// Keeps the backup up to date until the store's order to stop. After its start it outlasts
    /// every failure. Returns `None` if it has nothing, or another process is the writer.
    ///
    /// It asks `accident` at the end. If that names a cause, nobody meant to retire the backup, and
    /// the status goes on missing it.
    ///
    /// # Errors
    /// If it cannot start, or cannot commit the last sets.
    pub fn follow(&self, accident: impl FnOnce() -> Option<String>) -> Result<Option<Summary>> {
        Report::during(self, true, accident, |report| {
            self.check()?;
            following::run(self, report)
        })
    }

    fn is_site(&self) -> bool {
        matches!(self.scope, Scope::Site(_))
    }

    /// The name of the backup's first head.
    fn name(&self) -> &'a str {
        match self.scope {
            Scope::Region(name) => name,
            Scope::Site(_) => SITE,
        }
    }

    /// The name by which the manager knows the backup.
    fn reported_name(&self) -> &'a str {
        if self.is_site() { WHOLE_SITE } else { self.name() }
    }
}

impl Job<'_> {
    /// See [`Plan::once`].
    ///
    /// # Errors
    /// Any [`Error`].
    pub fn once(&self) -> Result<Summary> {
        self.as_plan(|plan| plan.once())
    }

    /// Like [`follow_minding`](Self::follow_minding), without an accident.
    ///
    /// # Errors
    /// As for [`Plan::follow`].
    pub fn follow(&self) -> Result<Option<Summary>> {
        self.follow_minding(|| None)
    }

    /// See [`Plan::follow`].
    ///
    /// # Errors
    /// As for [`Plan::follow`].
    pub fn follow_minding(&self, accident: impl FnOnce() -> Option<String>) -> Result<Option<Summary>> {
        self.as_plan(|plan| plan.follow(accident))
    }

    fn as_plan<T>(&self, work: impl FnOnce(Plan<'_>) -> T) -> T {
        let tell = |_: &str, event| (self.tell)(event);
        work(Plan {
            keep_for: self.keep_for,
            shorten: true,
            ..Plan::new(self.session, Scope::Region(self.name), self.store, &tell)
        })
    }
}

impl Summary {
    fn of(heads: &Heads) -> Option<Self> {
        let present = heads.values().filter(|head| head.presence.removed_ms.is_none());
        let until_ms = match heads.contains_key(SITE) {
            true => present.clone().map(|head| head.known_ms()).min(),
            false => present.clone().find_map(|head| head.until_ms()),
        };
        let regions = present.filter(|head| head.name != SITE);
        Some(Self {
            until_ms: until_ms?,
            regions: regions
                .map(|head| head.current.as_ref().map_or(1, |span| span.parts.len()))
                .sum(),
        })
    }
}

fn spawn<'a, T: Send + 'a>(
    scope: &'a thread::Scope<'a, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'a,
) -> Result<ScopedJoinHandle<'a, T>> {
    let builder = thread::Builder::new().name(name.to_owned());
    builder.spawn_scoped(scope, work).map_err(no_threads)
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Error {
    /// Whether it concerns all regions alike.
    fn is_of_store(&self) -> bool {
        matches!(
            self,
            Self::Store(_)
                | Self::Unreachable(_)
                | Self::Unavailable(_)
                | Self::Rejected(_)
                | Self::Denied(_)
        )
    }

    /// Whether it concerns only the source, so that the writer has lost no object and may commit.
    fn spares_writer(&self) -> bool {
        matches!(
            self,
            Self::Region(_)
                | Self::Empty(_)
                | Self::Outpaced(_)
                | Self::Incomplete(_)
                | Self::SourceDamaged(_)
                | Self::Directory(_)
        )
    }
}
