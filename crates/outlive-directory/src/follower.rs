//! The standby's side: a directory that follows a region.

mod updates;

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outlive::layers::Relation;
use outlive::status::{Place, RegionId};
use outlive::writing::RawRegion;
use outlive::{Backup, Error, Set, SetKind};

use self::updates::{follow_history, replaced};
use crate::admission::{Admission, ends_with_loss, history_after, history_of, history_with};
use crate::change::{changes, note_in};
use crate::chunks::{Chunk, Places, Table};
use crate::error::{RunError, broken};
use crate::filler::Filler;
use crate::history::{History, Point};
use crate::instructions::Instructions;
use crate::options::Keeping;
use crate::outcome::Outcome;
use crate::patrol::{Finding, Patrol};
use crate::replica::{Expendable, Inventory, Replica, Surveyed, read_run};
use crate::rewind::REWINDING;
use crate::snapshot::Snapshot;
use crate::surroundings::Surroundings;
use crate::tree::Tree;

/// A set that was read this long before a later read is taken to be committed. If the region loses
/// it, this host refuses to go on. If it loses a newer one, this host sets its files aside.
const COMMITS_WITHIN: Duration = Duration::from_secs(1);

/// For so long one look verifies the files that the start has not read.
const VERIFIES_FOR: Duration = Duration::from_millis(10);

/// A directory that follows a region. Feed it with the sets that a [`Backup`] reads, in their
/// order. With [`Follow::Updates`](outlive::reading::Follow::Updates) it reads only one snapshot. A
/// snapshot makes the directory equal to it, and costs little for what is there already.
///
/// After an error it is broken: open it again, and read everything again.
pub struct Follower {
    replica: Replica,
    region: RegionId,
    /// The contents of files, to which snapshots refer.
    contents: RefCell<RawRegion>,
    /// Sequence of the snapshot from which the directory was restored.
    restored_from: u64,
    fetched_bytes: u64,
    sequence: u64,
    /// Whether the directory holds the state after `sequence`.
    is_whole: bool,
    /// Whether the directory may be the last good copy of a state, so that no restore begins which
    /// the region cannot complete.
    is_precious: bool,
    /// The first snapshot for which the region lacked chunks, since the directory was last whole.
    outdated: Option<u64>,
    /// With the generation that has left it.
    note: Option<(Vec<u8>, u64)>,
    /// What the directory held, until it is first changed.
    admission: Option<Admission>,
    /// What the directory held when it was admitted, until it is first changed.
    inventory: Option<Inventory>,
    /// What the last snapshot has left in the directory.
    restored: Table,
    history: History,
    /// The last point that is taken to be committed, and the next one with the time of its reading.
    reached: (Option<Point>, Option<(Point, Instant)>),
    /// The owner that this host was.
    own: Option<u64>,
    patrol: Patrol,
}

/// What an owner begins with.
pub(crate) struct Base {
    pub(crate) replica: Replica,
    /// Sequence of the snapshot from which the directory was restored.
    pub(crate) restored_from: u64,
    /// Sequence of the last set that the directory has.
    pub(crate) sequence: u64,
    /// What the program finds around it on this host.
    pub(crate) surroundings: Surroundings,
    /// The history up to there.
    pub(crate) before: History,
    /// The region gets the files while the owner serves.
    pub(crate) is_filling: bool,
}

impl Follower {
    /// Opens the directory `dir` to follow the region of `backup`. It must be empty, or have
    /// followed this region before; with `replace`, the first snapshot sets its files aside.
    ///
    /// # Errors
    /// [`RunError::NotEmpty`], [`RunError::InUse`], [`RunError::Unsuitable`],
    /// [`RunError::Directory`], [`RunError::Region`].
    pub fn open(dir: &Path, backup: &mut Backup, replace: bool) -> Result<Self, RunError> {
        // This process may take the region over.
        outlive::register_raw_format(crate::snapshot::RAW_FORMAT);
        let region = backup.region();
        let contents = backup.raw_part().map_err(|error| match error {
            Error::Range { region, .. } => RunError::Unsuitable { region },
            error => error.into(),
        })?;
        Self::over(dir, region.id, || backup.predecessors(), contents, replace)
    }

    pub(crate) fn over(
        dir: &Path,
        region: RegionId,
        predecessors: impl FnOnce() -> outlive::Result<Vec<Place>>,
        contents: RawRegion,
        replace: bool,
    ) -> Result<Self, RunError> {
        let chunk_bytes = Places::of(contents.size(), None).chunk_bytes;
        let replica = Replica::open(dir, chunk_bytes)?;
        let admission = Admission::of(&replica, region, predecessors, replace)?;
        Ok(Self {
            replica,
            region,
            contents: contents.into(),
            restored_from: 0,
            fetched_bytes: 0,
            sequence: 0,
            is_whole: false,
            is_precious: admission.may_be_whole(),
            outdated: None,
            note: None,
            reached: (admission.reached(), None),
            own: admission.own(),
            admission: Some(admission),
            inventory: None,
            restored: Table::default(),
            history: History::default(),
            patrol: Patrol::default(),
        })
    }

    /// Follows a supervisor's instructions. Call this before the first set is applied.
    pub fn obey(&mut self, instructions: &Arc<Instructions>) {
        self.replica.obey(instructions);
    }

    /// Refuses a directory that has more than the region, which holds these sets. For a host that
    /// is about to serve, also a region that is known to have lost changes.
    pub fn admit(&mut self, sets: &[Set], serves: bool, is_placed: bool) -> Result<(), RunError> {
        let Some(admission) = &mut self.admission else {
            return Ok(());
        };
        self.inventory = Some(self.replica.take_inventory(admission.until_us())?);
        if admission.has_position() {
            admission.refuse_newer(&self.replica, &history_with(sets)?, end_of(sets), is_placed)?;
            (self.reached.0, self.own) = (admission.reached(), admission.own());
        }
        if serves {
            admission.refuse_behind(sets)?;
        }
        Ok(())
    }

    /// Whether the region, which holds these sets, has only an earlier state of the directory, and
    /// no note that says so.
    pub fn finds_unnoted_loss(&self, sets: &[Set]) -> bool {
        let known = history_with(sets)
            .ok()
            .zip(self.reached.0)
            .filter(|_| !ends_with_loss(sets));
        known.is_some_and(|(history, reached)| history.relate(reached, end_of(sets)) == Relation::Lost)
    }

    /// Refuses a directory that another process has changed, or has open for writing.
    pub(crate) fn refuse_others(&self) -> Result<(), RunError> {
        if let (Some(admission), Some(inventory)) = (&self.admission, &self.inventory) {
            admission.refuse_changed(&self.replica, inventory)?;
        }
        self.replica.refuse_writers()
    }

    /// See [`Replica::refuse_links`].
    pub(crate) fn refuse_links(&self) -> Result<(), RunError> {
        self.replica.refuse_links(false).inspect_err(|_| self.leave())
    }

    /// Refuses to go back to a history that lacks committed changes which the directory has. `sets`
    /// begin with the region's snapshot.
    pub fn refuse_loss(&self, sets: &[Set]) -> Result<(), RunError> {
        let history = history_with(sets)?;
        let is_lost = |point: Option<Point>| point.is_some_and(|point| !history.has(point, end_of(sets)));
        if is_lost(self.reached.0) {
            let dir = self.dir().to_owned();
            return Err(RunError::Newer { dir });
        }
        if is_lost(self.point()) {
            // The next follower finds that in the marker, and sets the files aside.
            let what = "the region lacks the last changes that this host has followed".to_owned();
            return Err(RunError::Differs { what });
        }
        Ok(())
    }

    /// Reads the contents of files over a new connection, which reaches all of a region that has
    /// grown. After [`RunError::Outdated`], the next snapshot then fetches only what is missing.
    pub fn reconnect(&mut self, backup: &mut Backup) -> Result<(), RunError> {
        self.contents = backup.raw_part()?.into();
        Ok(())
    }

    /// Looks for files that another process has changed, and verifies some of those that the start
    /// has not read. Call it many times a second.
    ///
    /// # Errors
    /// [`RunError::Differs`].
    pub fn look(&mut self) -> Result<(), RunError> {
        if self.is_whole {
            self.patrol
                .look(&self.replica)
                .map_err(|error| RunError::at(self.replica.dir(), error))?;
            let (began, source) = (Instant::now(), source(&self.contents));
            // After an error, the next look tries again, unless it was damage.
            while began.elapsed() < VERIFIES_FOR && self.replica.verify_some(&source).unwrap_or(false) {}
        }
        self.check_undamaged()
    }

    fn check_undamaged(&self) -> Result<(), RunError> {
        if !self.replica.is_in_place() {
            let what = format!("{} was moved or removed by another process", self.dir().display());
            return Err(RunError::Differs { what });
        }
        match self.replica.damage() {
            Some(what) => {
                self.replica.abandon();
                Err(RunError::Differs {
                    what: what.to_owned(),
                })
            }
            None => Ok(()),
        }
    }

    /// Ends following after a failure. The next follower overwrites what differs from the region.
    pub fn abandon(&self) {
        if self.is_whole {
            self.replica.abandon();
        }
    }

    /// What a person should be told since the last call, and what still needs one.
    pub fn remarks(&self) -> (Vec<String>, Finding) {
        (self.replica.take_remarks(), self.patrol.finding())
    }

    /// The history up to the last set that was applied.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Whether no other host has owned the directory since this one did.
    pub fn was_last_owner(&self) -> bool {
        self.history
            .last()
            .is_some_and(|last| Some(last.owner) == self.own)
    }

    /// Ends following in good order. The last sets count as committed: this host will not see
    /// whether they are, and may be left with their only copy.
    pub fn leave(&self) {
        if self.is_whole {
            if let Err(error) = self.replica.mark(|state| state.reached = self.point()) {
                tracing::warn!(%error, "the marker does not have the last changes");
            }
            self.replica.leave();
        }
    }

    /// Makes the changes of these sets. Updates that it has applied already are skipped.
    ///
    /// # Errors
    /// [`RunError::Directory`], or a set that is not of a directory.
    pub fn apply(&mut self, sets: impl IntoIterator<Item = Set>) -> Result<(), RunError> {
        // What is open would be changed also after somebody has moved it out of the directory.
        self.replica.close_files();
        let applied = self.apply_all(&sets.into_iter().collect::<Vec<_>>());
        // Damage makes a change fail, and says more.
        self.check_undamaged().and(applied)
    }

    fn apply_all(&mut self, sets: &[Set]) -> Result<(), RunError> {
        let was_whole = std::mem::replace(&mut self.is_whole, false);
        let mut is_whole = was_whole;
        let has_snapshot = sets.iter().any(|set| set.kind == SetKind::Snapshot);
        if was_whole && !has_snapshot {
            self.mark_applied(sets)?;
        }
        for (number, set) in sets.iter().enumerate() {
            if !was_whole {
                let goes_on = self.replica.check_stop().inspect_err(|_| self.replica.abandon());
                goes_on.map_err(|error| RunError::at(self.replica.dir(), error))?;
            }
            match set.kind {
                SetKind::Snapshot => {
                    self.restore_with(set, &sets[number + 1..], sets)?;
                    is_whole = true;
                    continue;
                }
                SetKind::Clear => {
                    let expendable = self.claim(&History::default(), None)?;
                    (self.restored, self.history) = Default::default();
                    let cleared = self.replica.clear(expendable);
                    cleared.map_err(|error| RunError::at(self.replica.dir(), error))?;
                    is_whole = true;
                }
                _ if !is_whole => {
                    let sequence = set.sequence;
                    return Err(
                        Filler::named_in(set).map_or(RunError::NoSnapshot { sequence }, RunError::from)
                    );
                }
                _ if set.sequence <= self.sequence => continue,
                _ => {}
            }
            if set.sequence > self.sequence + 1 {
                // The missing sequence may be a snapshot's, which has the changes before it only.
                self.replica.mark_from(set.sequence, 0);
            }
            self.note = note_in(&set.bytes).map(|note| (note.to_vec(), set.generation));
            if !set.bytes.is_empty() && self.note.is_none() {
                updates::apply(&self.replica, &mut self.history, set, &source(&self.contents))
                    .inspect_err(|_| self.replica.abandon_in_change())?;
            }
            self.sequence = set.sequence;
        }
        self.settle()?;
        (self.is_whole, self.is_precious, self.outdated) = (is_whole, is_whole, None);
        self.mark_partial(!is_whole || self.replica.is_doubtful())?;
        self.note_progress()
            .map_err(|error| RunError::at(self.replica.dir(), error))
    }

    fn settle(&self) -> Result<(), RunError> {
        self.replica
            .settle()
            .map_err(|error| RunError::at(self.replica.dir(), error))
    }

    /// Has the marker say that the directory may have all these sets, before it gets any of them.
    fn mark_applied(&self, sets: &[Set]) -> Result<(), RunError> {
        let Some(sequence) = sets.last().map(|set| set.sequence) else {
            return Ok(());
        };
        let owner = history_after(sets).map_or_else(|| self.history.last(), |history| history.last());
        let applied = owner.map(|owner| Point { sequence, ..owner });
        let marked = self.replica.mark(|state| state.applied = applied);
        marked.map_err(|error| RunError::at(self.replica.dir(), error))
    }

    /// Has the marker say whose files these are, and whether some are still missing.
    fn mark_partial(&self, is_partial: bool) -> Result<(), RunError> {
        let marked = self.replica.mark(|state| {
            (state.origin, state.is_partial) = (self.history.origin(), is_partial);
            // A host may follow its own dead process, and be restarted once more.
            state.was_owner = self.was_last_owner();
        });
        marked.map_err(|error| RunError::at(self.replica.dir(), error))
    }

    /// Makes the directory equal to the snapshot `set` with the updates that `later` begins with.
    /// Both are part of `sets`.
    fn restore_with(&mut self, set: &Set, later: &[Set], sets: &[Set]) -> Result<(), RunError> {
        // Nothing is deleted for a region that holds something else.
        let snapshot = Snapshot::decode(&set.bytes, set.sequence).map_err(|reason| broken(set, reason))?;
        let began = history_of(&snapshot.tree);
        let mut outcome = Outcome::of(snapshot);
        let last = self.add_updates(&mut outcome, set, later)?;
        let surveyed = self.survey(&outcome)?;
        let expendable = self.claim(&began, Some(&outcome.tree))?;
        self.history = history_of(&outcome.tree);
        self.mark_applied(sets)?;
        self.restore(outcome, surveyed, expendable)?;
        (self.restored_from, self.sequence) = (set.sequence, last.sequence);
        self.note = note_in(&last.bytes).map(|note| (note.to_vec(), last.generation));
        Ok(())
    }

    /// Adds the updates up to the next snapshot, and returns the last set that `outcome` has.
    fn add_updates<'a>(
        &self,
        outcome: &mut Outcome<'a>,
        mut last: &'a Set,
        later: &'a [Set],
    ) -> Result<&'a Set, RunError> {
        let mut history = history_of(&outcome.tree);
        for set in later {
            if matches!(set.kind, SetKind::Snapshot | SetKind::Clear) {
                break;
            }
            if set.sequence <= last.sequence {
                continue;
            }
            if set.sequence > last.sequence + 1 {
                outcome.tree.mark_from(set.sequence, 0);
            }
            last = set;
            if set.bytes.is_empty() || note_in(&set.bytes).is_some() {
                continue;
            }
            for change in changes(&set.bytes).map_err(|reason| broken(set, reason))? {
                let change = change.map_err(|reason| broken(set, reason))?;
                follow_history(&mut history, &change)?;
                outcome.add(&change).map_err(|refusal| RunError::Change {
                    dir: self.dir().to_owned(),
                    sequence: set.sequence,
                    source: refusal.into(),
                })?;
            }
        }
        Ok(last)
    }

    /// Fails unless the region can supply all that a good copy lacks. A snapshot after one that
    /// has failed shows that an owner has the files, and may outdate every survey as well.
    fn survey(&mut self, outcome: &Outcome<'_>) -> Result<Surveyed, RunError> {
        let sequence = outcome.sources.table.sequence;
        let is_precious = self.is_precious && self.outdated.is_none_or(|outdated| outdated >= sequence);
        if is_precious {
            self.outdated = Some(sequence);
            self.settle()?;
        }
        let (region, trust) = (
            self.contents.get_mut(),
            self.admission
                .as_ref()
                .and_then(|it| it.trust(&history_of(&outcome.tree))),
        );
        self.replica
            .survey(outcome, region, &self.restored, is_precious, trust)
    }

    fn restore(
        &mut self,
        outcome: Outcome<'_>,
        surveyed: Surveyed,
        expendable: Expendable,
    ) -> Result<(), RunError> {
        self.is_precious = false;
        self.mark_partial(true)?;
        let had = std::mem::take(&mut self.restored);
        let restored = self
            .replica
            .restore(outcome, surveyed, self.contents.get_mut(), &had, expendable)?;
        tracing::info!(
            bytes = restored.fetched,
            reads = restored.reads,
            "restored a snapshot"
        );
        self.fetched_bytes += restored.fetched;
        self.restored = restored.has;
        let sequence = self.restored.sequence;
        restored
            .is_whole
            .then_some(())
            .ok_or(RunError::Outdated { sequence })
    }

    /// Has the marker say how far the directory is. The last sets that were read may never be
    /// committed, and the region has not lost those.
    fn note_progress(&mut self) -> std::io::Result<()> {
        let Some(now) = self.point().filter(|_| self.is_whole) else {
            return Ok(());
        };
        self.reached = match self.reached {
            (_, _) if self.note.is_some() => (Some(now), None),
            (_, Some((read, at))) if at.elapsed() >= COMMITS_WITHIN => {
                (Some(read), Some((now, Instant::now())))
            }
            (reached, read) => (reached, read.or(Some((now, Instant::now())))),
        };
        let reached = self.reached.0;
        self.replica.mark(|state| state.reached = reached)
    }

    /// The last set that was applied, in the directory's history.
    fn point(&self) -> Option<Point> {
        let sequence = self.sequence;
        self.history.last().map(|owner| Point { sequence, ..owner })
    }

    /// Sequence of the last set that was applied; 0 before the first.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Bytes of files that it has fetched because the directory lacked them.
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes
    }

    /// The note that the last owner left when it gave the directory up. Any later set makes it
    /// void.
    pub fn note(&self) -> Option<&[u8]> {
        self.note.as_ref().map(|(note, _)| &**note)
    }

    /// Whether an owner before this generation has left that note.
    pub fn is_note_before(&self, generation: u64) -> bool {
        self.note
            .as_ref()
            .is_some_and(|(_, left_in)| *left_in < generation)
    }

    pub(crate) fn dir(&self) -> &Path {
        self.replica.dir()
    }

    /// The directory, if it holds a state of the region.
    pub(crate) fn into_base(self, keeping: &Keeping) -> Result<Base, RunError> {
        if self.is_whole {
            // What this does not reach is checked when it is first used.
            self.replica.close_files();
            Patrol::look_briefly(&self.replica).map_err(|error| RunError::at(self.replica.dir(), error))?;
            self.check_undamaged()?;
            let mut before = history_of(&self.replica.tree());
            // An owner leaves a note only after its program has ended. So has this host's own.
            if self.note().is_some_and(|it| it != REWINDING)
                || before.last().is_some_and(|last| Some(last.owner) == self.own)
            {
                before.lease_ms = 0;
            }
            Ok(Base {
                replica: self.replica,
                restored_from: self.restored_from,
                sequence: self.sequence,
                surroundings: keeping.choose(Some(before.surroundings()))?,
                before,
                is_filling: false,
            })
        } else {
            Err(RunError::NoSnapshot {
                sequence: self.sequence,
            })
        }
    }

    /// Marks the directory before anything is deleted, so that it is known also after a crash.
    /// Returns the files that may go.
    fn claim(&mut self, history: &History, files: Option<&Tree>) -> Result<Expendable, RunError> {
        let until_us = self.admission.as_ref().map_or(0, Admission::until_us);
        let inventory = (self.inventory.take()).map_or_else(|| self.replica.take_inventory(until_us), Ok)?;
        let expendable = if let Some(admission) = &self.admission {
            // A change shows in its time if it came before the inventory, and else in the stamp.
            admission.set_changes_aside(&self.replica, &inventory, history, files)?;
            inventory.into_expendable()
        } else if self
            .history
            .origin()
            .is_some_and(|origin| history.has_replaced(origin))
        {
            return Err(replaced());
        } else {
            self.settle()?;
            self.replica.all_stamped()
        };
        self.admission = None;
        self.replica.claim(self.region, self.reached.0)?;
        self.replica.set_open_files_aside()?;
        Ok(expendable)
    }
}

fn source(contents: &RefCell<RawRegion>) -> impl Fn(&[Chunk], &mut [u8]) -> Result<bool, Error> {
    |run, bytes| read_run(&mut contents.borrow_mut(), run, bytes)
}

fn end_of(sets: &[Set]) -> u64 {
    sets.last().map_or(0, |set| set.sequence)
}

#[cfg(test)]
mod tests;
