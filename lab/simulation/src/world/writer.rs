//! Processes that try to own the plain region. Each of them follows it as a backup and takes it
//! over, or opens it directly. It then works until it is fenced.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use outlive::{
    Backup, BackupOptions, Error, Level, OpenOptions, Primary, RegionSpec, Session, TakeoverOptions,
};

use super::actor::Actor;
use super::judge::violation;
use super::ledger::{Ledger, snapshot, state_of, update};
use super::networks::Networks;
use super::pair::connect;
use super::region_churn::RegionChurn;
use crate::machine::{self, Process};

/// The region's name.
pub(super) const PLAIN: &str = "plain";
/// Initial size. Small, so that the journal wraps.
pub(super) const REGION_BYTES: u64 = 80 << 10;
/// Step by which the region grows, and its largest size.
const GROWTH_BYTES: u64 = 16 << 10;
const LARGEST_BYTES: u64 = 160 << 10;
/// What an expansion adds to each slot and to the ring.
const EXTENT_BYTES: u64 = 4 << 10;

/// State that the writers share with the checks.
pub(super) struct Plain {
    pub(super) ledger: Ledger,
    pub(super) made: RegionChurn,
    pub(super) level: Level,
    /// Number of commits since all faults ended.
    pub(super) commits_since: AtomicU64,
    pub(super) takeovers: AtomicU64,
}

impl Plain {
    pub(super) fn new(level: Level) -> Arc<Self> {
        Arc::new(Self {
            ledger: Ledger::default(),
            made: RegionChurn::default(),
            level,
            commits_since: AtomicU64::new(0),
            takeovers: AtomicU64::new(0),
        })
    }
}

/// How a writer behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    /// Owns the region for a moment, again and again.
    Restless,
    /// Keeps the region until another one takes it over.
    Steady,
}

#[derive(Clone)]
struct Writer {
    place: Actor,
    manner: Manner,
    networks: Arc<Networks>,
    plain: Arc<Plain>,
}

/// A writer's host.
pub(super) struct WriterHost {
    writer: Writer,
    process: Option<Process>,
}

impl WriterHost {
    pub(super) fn new(number: u8, manner: Manner, networks: Arc<Networks>, plain: Arc<Plain>) -> Self {
        let place = Actor::Writer(number);
        Self {
            writer: Writer {
                place,
                manner,
                networks,
                plain,
            },
            process: None,
        }
    }

    pub(super) fn start(&mut self) {
        if self.process.is_none() {
            let writer = self.writer.clone();
            let name = writer.place.to_string().replace(' ', "-");
            self.process = Some(machine::start(&name, move || writer.live()));
        }
    }

    pub(super) fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            machine::kill(process);
            self.writer.networks.cut(self.writer.place);
        }
    }

    pub(super) fn process(&self) -> Option<Process> {
        self.process
    }
}

impl Writer {
    /// Opens the region and works, again and again, until the process is killed.
    fn live(self) {
        let session = connect(&self.networks, self.place);
        loop {
            let opened_before = self.plain.ledger.owners() > 0;
            if let Err(error) = self.try_once(&session) {
                self.judge_error(&error, opened_before);
                machine::trace(|| format!("ended: {error}"));
            }
            std::thread::sleep(Duration::from_micros(1_000 + machine::below(20_000)));
        }
    }

    fn judge_error(&self, error: &Error, opened_before: bool) {
        let excused = self.plain.ledger.is_excused();
        let lost = match error {
            Error::Corrupt { .. } | Error::Lost { .. } => !excused,
            // While another process creates the region, `create` already finds it, but an open does
            // not.
            Error::NoSuchRegion { .. } => opened_before && !excused,
            // A loss of power may remove sets that were only placed, but never the region itself.
            Error::NotCheckpoint { .. } => true,
            _ => false,
        };
        if lost {
            violation("region-lost", format!("{}: {error:?}", self.place));
        }
    }

    fn try_once(&self, session: &Session) -> Result<(), Error> {
        let primary = match self.manner {
            Manner::Restless => self.compete(session)?,
            Manner::Steady => Some(session.primary(PLAIN, &self.open_options(true))?),
        };
        let Some(primary) = primary else {
            return Ok(());
        };
        let found = loop {
            match primary.read_all() {
                Ok(sets) => break state_of(&sets),
                Err(error @ Error::Unreachable { .. }) if primary.ended().is_none() => {
                    machine::trace(|| format!("cannot read what is there: {error}"));
                }
                Err(error) => return Err(error),
            }
        };
        // The result of the read counts only if no other owner has taken over meanwhile.
        primary.confirm()?.wait()?;
        let generation = primary.generation();
        if !self.plain.ledger.open(generation, &found) {
            return Ok(());
        }
        machine::trace(|| format!("owns generation {generation}, found {} ids", found.len()));
        let doings = match self.manner {
            Manner::Restless => 1 + machine::below(120),
            Manner::Steady => u64::MAX,
        };
        let worked = self.work(&primary, generation, doings);
        if worked.is_ok() && machine::below(2) == 0 {
            return primary.close();
        }
        worked
    }

    /// Becomes the region's owner, if chance wants it and no other writer is faster.
    fn compete(&self, session: &Session) -> Result<Option<Primary>, Error> {
        if machine::below(2) == 0
            && let Err(error) = self.plain.made.change(session, &self.networks)
        {
            machine::trace(|| format!("no region was made or deleted: {error}"));
        }
        let spec = RegionSpec::checkpoint(REGION_BYTES).copies(self.networks.copies());
        match session.create(PLAIN, &spec) {
            Ok(_) | Err(Error::RegionExists { .. }) => {}
            Err(error) => return Err(error),
        }
        if machine::below(3) > 0 {
            return self.follow_and_take_over(session);
        }
        let take_over = machine::below(2) == 0;
        match session.primary(PLAIN, &self.open_options(take_over)) {
            Ok(primary) => Ok(Some(primary)),
            Err(Error::Owned { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn open_options(&self, take_over: bool) -> OpenOptions {
        OpenOptions {
            take_over,
            owner: self.place.to_string(),
            level: Some(self.plain.level),
            heartbeat: Duration::from_millis(15),
            accept_loss: self.plain.ledger.is_excused(),
            retry_for: Some(Duration::from_millis(700)),
        }
    }

    fn follow_and_take_over(&self, session: &Session) -> Result<Option<Primary>, Error> {
        let options = BackupOptions {
            suspect_after: Duration::from_millis(80),
            heartbeat: Duration::from_millis(10),
            grace: Duration::from_millis(200),
            stand_by: (machine::below(4) > 0).then(|| self.open_options(false)),
            ..BackupOptions::default()
        };
        let mut backup = session.backup_with(PLAIN, &options)?;
        let until = machine::now() + Duration::from_millis(20 + machine::below(300));
        while machine::now() < until {
            backup.read_new()?;
            if backup
                .await_failure(Duration::from_millis(1 + machine::below(15)))?
                .is_some()
            {
                return self.take_over(&mut backup);
            }
        }
        // A takeover from a healthy primary: by mistake, or on request.
        if machine::below(3) == 0 {
            self.take_over(&mut backup)
        } else {
            Ok(None)
        }
    }

    fn take_over(&self, backup: &mut Backup) -> Result<Option<Primary>, Error> {
        let committed = self.plain.ledger.last_sequence();
        let options = TakeoverOptions {
            open: self.open_options(false),
            accept_loss: self.plain.ledger.is_excused(),
            ..TakeoverOptions::default()
        };
        let taken = match backup.takeover(&options) {
            Ok(taken) => taken,
            Err(Error::LostRace { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        self.plain.takeovers.fetch_add(1, Ordering::SeqCst);
        let certificate = &taken.certificate;
        machine::trace(|| certificate.to_string());
        let wrong = certificate.generation != taken.primary.generation()
            || certificate.fenced_generation >= certificate.generation
            || certificate.unread_sets != taken.unread.len() as u64
            || (certificate.last_sequence < committed && !self.plain.ledger.is_excused())
            || certificate.accepted_loss.is_some() && !self.plain.ledger.is_excused();
        if wrong {
            violation(
                "certificate-lies",
                format!(
                    "{certificate}, with {} sets unread and sequence {committed} committed",
                    taken.unread.len()
                ),
            );
        }
        Ok(Some(taken.primary))
    }

    fn work(&self, primary: &Primary, generation: u64, doings: u64) -> Result<(), Error> {
        for _ in 0..doings {
            match machine::below(40) {
                0 => self.clear(primary, generation)?,
                1 => self.save(primary, generation)?,
                5 if self.manner == Manner::Restless && generation.is_multiple_of(2) => {
                    self.expand(primary, generation)?
                }
                5 if self.manner == Manner::Restless => self.grow(primary)?,
                _ => self.append(primary, generation)?,
            }
            match self.manner {
                Manner::Restless if machine::below(3) > 0 => {}
                Manner::Restless => std::thread::sleep(Duration::from_micros(machine::below(6_000))),
                Manner::Steady => std::thread::sleep(Duration::from_millis(5 + machine::below(40))),
            }
        }
        Ok(())
    }

    /// Appends a few sets before waiting for their commits.
    fn append(&self, primary: &Primary, generation: u64) -> Result<(), Error> {
        let mut commits = Vec::new();
        for _ in 0..=machine::below(4) {
            let id = self.plain.ledger.append(generation);
            let len = usize::try_from(machine::below(700)).expect("short");
            match primary.append(update(id, len)) {
                Ok(commit) => commits.push((commit, self.plain.ledger.doings(generation))),
                Err(Error::JournalFull { .. }) => {
                    self.plain.ledger.refused(generation);
                    self.finish(commits, generation)?;
                    return self.save(primary, generation);
                }
                Err(error) => return Err(error),
            }
        }
        self.finish(commits, generation)
    }

    fn finish(&self, commits: Vec<(outlive::Commit, usize)>, generation: u64) -> Result<(), Error> {
        for (commit, doings) in commits {
            let sequence = commit.sequence();
            let receipt = commit.wait()?;
            self.check(&receipt, generation, sequence);
            self.plain.ledger.committed(generation, doings, sequence);
            self.plain.commits_since.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }

    /// Saves a snapshot, and appends sets without waiting for it.
    fn save(&self, primary: &Primary, generation: u64) -> Result<(), Error> {
        let doings = self.plain.ledger.doings(generation);
        let filler = usize::try_from(machine::below(6_000)).expect("short");
        let state = self.plain.ledger.present(generation);
        let mut commits = vec![(primary.save(snapshot(&state, filler))?, doings)];
        for _ in 0..machine::below(12) {
            let id = self.plain.ledger.append(generation);
            let len = usize::try_from(machine::below(700)).expect("short");
            match primary.append(update(id, len)) {
                Ok(commit) => commits.push((commit, self.plain.ledger.doings(generation))),
                Err(Error::JournalFull { .. }) => {
                    self.plain.ledger.refused(generation);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        self.finish(commits, generation)?;
        self.plain.ledger.saved(generation, doings);
        Ok(())
    }

    fn clear(&self, primary: &Primary, generation: u64) -> Result<(), Error> {
        self.plain.ledger.clear(generation);
        match primary.clear() {
            Ok(commit) => {
                let doings = self.plain.ledger.doings(generation);
                self.finish(vec![(commit, doings)], generation)
            }
            Err(Error::JournalFull { .. }) => {
                self.plain.ledger.refused(generation);
                self.save(primary, generation)
            }
            Err(error) => Err(error),
        }
    }

    fn grow(&self, primary: &Primary) -> Result<(), Error> {
        let usage = primary.usage();
        let size = REGION_BYTES.max(usage.capacity * 2) + GROWTH_BYTES;
        if size > LARGEST_BYTES {
            return Ok(());
        }
        match primary.resize(size) {
            // While the journal is wrapped, a small growth is refused.
            Err(Error::Invalid { .. } | Error::NoSpace { .. } | Error::JournalFull { .. }) => Ok(()),
            other => other,
        }
    }

    /// Expands the region beside a save that fills its slot, and so spans all earlier extents.
    fn expand(&self, primary: &Primary, generation: u64) -> Result<(), Error> {
        let now = primary.room();
        let growth = now.expanded_to(
            now.max_snapshot + EXTENT_BYTES,
            now.journal + EXTENT_BYTES,
            primary.slots(),
        );
        if growth.size > LARGEST_BYTES {
            return Ok(());
        }
        let (doings, state) = (
            self.plain.ledger.doings(generation),
            self.plain.ledger.present(generation),
        );
        let filler = usize::try_from(now.max_snapshot)
            .expect("short")
            .saturating_sub(snapshot(&state, 0).len());
        let saved = primary.save(snapshot(&state, filler))?;
        match primary.extender().expand(&growth) {
            // An earlier owner may have extended the region further.
            Err(Error::Invalid { .. } | Error::NoSpace { .. }) => {}
            Ok(()) => machine::trace(|| format!("expanded the region to {growth:?}")),
            Err(error) => return Err(error),
        }
        self.finish(vec![(saved, doings)], generation)?;
        self.plain.ledger.saved(generation, doings);
        Ok(())
    }

    fn check(&self, receipt: &outlive::Receipt, generation: u64, sequence: u64) {
        if (receipt.level, receipt.generation, receipt.sequence) != (self.plain.level, generation, sequence) {
            violation(
                "receipt-lies",
                format!("{receipt}, for set {sequence} of generation {generation}"),
            );
        }
    }
}
