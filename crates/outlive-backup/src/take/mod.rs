//! Takes a backup, once or continuously.

mod capture;
mod clock;
mod following;
mod imaging;
mod reach;
mod report;
mod reread;
mod sweep;
mod tail;
mod writer;

use std::time::Duration;

use outlive::{RegionKind, Session};

pub use self::report::forget;

use self::report::Report;
use self::writer::{Round, Writer};
use crate::format::Span;
use crate::store::{folder, heads};
use crate::{Error, Result, Store, now_ms};

/// A region, and where it is backed up.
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
    /// The stored state is damaged as the text says, so all of it is copied anew.
    Renewing(String),
    /// The manager takes no reports, for this reason.
    Unheard(String),
    /// Another process writes to the store. This one goes on when that one ends.
    StandingBy,
    /// A backup that follows fails for this reason, and keeps trying.
    Failing(String),
    /// It works again.
    Recovered,
}

/// What a backup has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The last time that can be restored, in milliseconds since 1970.
    pub until_ms: u64,
    /// The named region and those of its ranks.
    pub regions: usize,
}

impl Job<'_> {
    /// Brings the backup up to date, and removes what has expired.
    ///
    /// # Errors
    /// Any [`Error`]. The times that were restorable before stay so.
    pub fn once(&self) -> Result<Summary> {
        self.run_once(false)
    }

    /// Like [`once`](Self::once), and ends the status's warning about commits that the region has
    /// lost. They stay in the backup.
    ///
    /// # Errors
    /// As for [`once`](Self::once).
    pub fn once_accepting_loss(&self) -> Result<Summary> {
        self.run_once(true)
    }

    fn run_once(&self, accepts_loss: bool) -> Result<Summary> {
        Report::during(self, false, Option::default, |report| {
            self.check()?;
            match self.attempt(report, accepts_loss) {
                Err(error) if self.make_room(&error, report) => self.attempt(report, accepts_loss),
                done => done,
            }
        })
    }

    /// Keeps the backup up to date until the store's order to stop. After its start it outlasts
    /// every failure. Returns `None` if it has nothing, or another process is the writer.
    ///
    /// # Errors
    /// If it cannot start, or cannot commit the last sets.
    pub fn follow(&self) -> Result<Option<Summary>> {
        self.follow_minding(|| None)
    }

    /// Like [`follow`](Self::follow), but asks `accident` at the end. If that names a cause, nobody
    /// meant to retire the backup, and the status goes on missing it.
    ///
    /// # Errors
    /// As for [`follow`](Self::follow).
    pub fn follow_minding(&self, accident: impl FnOnce() -> Option<String>) -> Result<Option<Summary>> {
        Report::during(self, true, accident, |report| {
            self.check()?;
            following::run(self, report)
        })
    }

    fn check(&self) -> Result<()> {
        if self.store.folder().is_some_and(outlive_directory::is_kept) {
            return Err(Error::Refused(format!(
                "{} lies in a directory of `outlive run`, so the backup would fill a region, and be lost with it: name a place outside",
                self.store.name()
            )));
        }
        match self.session.describe(self.name)?.kind {
            // An identity that may not read must not fence a writer that may.
            RegionKind::Checkpoint => Ok(self.session.backup(self.name).map(drop)?),
            RegionKind::Raw => Err(Error::Refused(format!(
                "region {} is raw, so it has no commits to back up: copy its bytes with `outlive region read`",
                self.name
            ))),
        }
    }

    /// Refuses a place to which a living process backs up another region of this name, as of
    /// another site. A writer follows its own site's region when that is made anew.
    fn refuse_rival(&self) -> Result<()> {
        let Some((_, head)) = heads::newest(self.store)? else {
            return Ok(());
        };
        let age = |span: &Span| Duration::from_millis(now_ms().saturating_sub(span.until_ms));
        let is_recent = head
            .current
            .as_ref()
            .is_some_and(|span| age(span) < following::SILENT);
        let is_foreign = head.name == self.name && !heads::is_own(self.store, &head);
        let Some(theirs) = head
            .tracks
            .first()
            .map(|track| track.chain)
            .filter(|_| is_foreign)
        else {
            return Ok(());
        };
        let ours = self.session.describe(self.name)?;
        if theirs.region == ours.id.0 {
            return Ok(());
        }
        if is_recent && !head.is_closed {
            return Err(self.rival());
        }
        // A site that returns after its region was restored elsewhere has an outdated state.
        if ours.created_unix_ms < theirs.since_ms
            && self.session.regions()?.iter().all(|it| it.id.0 != theirs.region)
        {
            return Err(Error::Refused(format!(
                "{} has gone on with a newer region {}, probably of another site: back this one up to a new place",
                self.store.name(),
                self.name
            )));
        }
        Ok(())
    }

    fn rival(&self) -> Error {
        Error::Refused(format!(
            "another process is backing another region {} up to {}: give each site a place of its own, or end that process and wait a minute",
            self.name,
            self.store.name()
        ))
    }

    fn attempt(&self, report: &Report, accepts_loss: bool) -> Result<Summary> {
        let mut writer = Writer::claim(self, report)?;
        let caught_up = self.catch_up(&mut writer).and_then(|()| {
            let swept = writer.expire()?.run()?;
            let verdict = swept.checked.verdict();
            if writer.heed(swept) {
                self.catch_up(&mut writer)?;
            }
            Ok(verdict)
        });
        if accepts_loss {
            writer.accept_loss();
        }
        if caught_up.as_ref().err().is_none_or(Error::spares_writer) {
            writer.close()?;
        }
        caught_up??;
        writer.summary().ok_or_else(|| Error::Empty(self.name.to_owned()))
    }

    /// After an `error` of a folder, whose disk may be full: removes what has expired, and what the
    /// failed writer has left. Returns whether anything has expired.
    fn make_room(&self, error: &Error, report: &Report) -> bool {
        let (Error::Store(_), Some(path)) = (error, self.store.folder()) else {
            return false;
        };
        folder::release_reserve(path);
        let expired = Writer::claim(self, report).and_then(|mut writer| {
            let kept_from_ms = writer.kept_from_ms();
            writer
                .close_and_sweep()
                .map(|_| writer.kept_from_ms() > kept_from_ms)
        });
        expired.is_ok_and(|has_expired| has_expired)
    }

    fn catch_up(&self, writer: &mut Writer<'_>) -> Result<()> {
        while writer.round()? == Round::Busy {
            if self.store.must_stop() {
                return Err(Error::Interrupted);
            }
        }
        Ok(())
    }
}

impl Error {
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
