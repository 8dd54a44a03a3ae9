//! The standby's side: a directory that follows a region.

use std::path::Path;
use std::time::{Duration, Instant};

use outlive::{Backup, Error, RawRegion, RegionId, Set, SetKind};

use crate::RunError;
use crate::directory::admission::{Admission, history_after, history_in, history_of};
use crate::directory::change::{BadRecord, Change, changes, note_in};
use crate::directory::chunks::{Places, Table};
use crate::directory::history::{History, Point};
use crate::directory::patrol::Patrol;
use crate::directory::replica::{Expendable, Replica};
use crate::directory::snapshot::Snapshot;

/// A set that was read this long before a later read is taken to be committed.
const COMMITS_WITHIN: Duration = Duration::from_secs(1);

/// A directory that follows a region. Feed it with the sets that a [`Backup`] reads, in their
/// order. With [`Follow::Updates`](outlive::Follow::Updates) it reads only one snapshot. A snapshot
/// makes the directory equal to it, and costs little for what is there already.
///
/// After an error it is broken: open it again, and read everything again.
pub struct Follower {
    replica: Replica,
    region: RegionId,
    /// The contents of files, to which snapshots refer.
    contents: RawRegion,
    /// Sequence of the snapshot from which the directory was restored.
    restored_from: u64,
    fetched_bytes: u64,
    sequence: u64,
    /// Whether the directory holds the state after `sequence`.
    is_whole: bool,
    /// With the generation that has left it.
    note: Option<(Vec<u8>, u64)>,
    /// What the directory held, until it is first changed.
    admission: Option<Admission>,
    /// What the last snapshot has left in the directory.
    restored: Table,
    history: History,
    /// The last point that is taken to be committed, and the next one with the time of its reading.
    reached: (Option<Point>, Option<(Point, Instant)>),
    patrol: Patrol,
}

impl Follower {
    /// Opens the directory `dir` to follow the region of `backup`. It must be empty, or have
    /// followed this region before; with `replace`, the first snapshot deletes whatever is in it.
    ///
    /// # Errors
    /// [`RunError::NotEmpty`], [`RunError::InUse`], [`RunError::Unsuitable`],
    /// [`RunError::Directory`], [`RunError::Region`].
    pub fn open(dir: &Path, backup: &mut Backup, replace: bool) -> Result<Self, RunError> {
        // This process may take the region over.
        outlive::register_raw_format(crate::RAW_FORMAT);
        let region = backup.region();
        let contents = backup.raw_part().map_err(|error| match error {
            Error::Range { region, .. } => RunError::Unsuitable { region },
            error => error.into(),
        })?;
        Self::over(dir, region.id, contents, replace)
    }

    pub(crate) fn over(
        dir: &Path,
        region: RegionId,
        contents: RawRegion,
        replace: bool,
    ) -> Result<Self, RunError> {
        let chunk_bytes = Places::of(contents.size(), None).chunk_bytes;
        let replica = Replica::open(dir, chunk_bytes)?;
        let admission = Admission::of(&replica, region, replace)?;
        Ok(Self {
            replica,
            region,
            contents,
            restored_from: 0,
            fetched_bytes: 0,
            sequence: 0,
            is_whole: false,
            note: None,
            reached: (admission.reached(), None),
            admission: Some(admission),
            restored: Table::default(),
            history: History::default(),
            patrol: Patrol::default(),
        })
    }

    /// Refuses a directory that has more than the region, which holds these sets. For a host that
    /// is about to serve, also one that somebody has changed.
    pub(crate) fn admit(&self, sets: &[Set], serves: bool, is_placed: bool) -> Result<(), RunError> {
        let Some(admission) = &self.admission else {
            return Ok(());
        };
        self.replica.refuse_mounts()?;
        if admission.reached().is_some() {
            admission.refuse_newer(&self.replica, &history_with(sets)?, end_of(sets), is_placed)?;
        }
        if serves {
            admission.refuse_behind(sets)?;
            admission.refuse_changed(&self.replica)
        } else {
            Ok(())
        }
    }

    /// Refuses to go back to a history that lacks committed changes which the directory has. `sets`
    /// begin with the region's snapshot.
    pub(crate) fn refuse_loss(&self, sets: &[Set]) -> Result<(), RunError> {
        match self.reached.0 {
            Some(point) if !history_with(sets)?.has(point, end_of(sets)) => Err(RunError::Newer {
                dir: self.dir().to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Reads the contents of files over a new connection, which reaches all of a region that has
    /// grown. After [`RunError::Outdated`], the next snapshot then fetches only what is missing.
    pub(crate) fn reconnect(&mut self, backup: &mut Backup) -> Result<(), RunError> {
        self.contents = backup.raw_part()?;
        Ok(())
    }

    /// Looks for files that another process has changed. Call it many times a second.
    ///
    /// # Errors
    /// [`RunError::Differs`].
    pub(crate) fn look(&mut self) -> Result<(), RunError> {
        if self.is_whole {
            self.patrol
                .look(&self.replica)
                .map_err(|error| RunError::at(self.replica.dir(), error))?;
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
    pub(crate) fn abandon(&self) {
        if self.is_whole {
            self.replica.abandon();
        }
    }

    /// What a person should be told since the last call, and what still needs one.
    pub(crate) fn remarks(&self) -> (Vec<String>, Option<String>) {
        (self.replica.take_remarks(), self.patrol.warning())
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// Ends following in good order. The last sets count as committed: this host will not see
    /// whether they are, and may be left with their only copy.
    pub(crate) fn leave(&self) {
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
        let applied = self.apply_all(sets);
        // Damage makes a change fail, and says more.
        self.check_undamaged().and(applied)
    }

    fn apply_all(&mut self, sets: impl IntoIterator<Item = Set>) -> Result<(), RunError> {
        let was_whole = std::mem::replace(&mut self.is_whole, false);
        let mut is_whole = was_whole;
        for set in sets {
            match set.kind {
                SetKind::Snapshot => {
                    // Nothing is deleted for a region that holds something else.
                    let snapshot = Snapshot::decode(&set.bytes, set.sequence);
                    let snapshot = snapshot.map_err(|reason| broken(&set, reason))?;
                    let expendable = self.claim(&history_of(&snapshot.tree))?;
                    self.restore(snapshot, expendable)?;
                    self.restored_from = set.sequence;
                    self.sequence = set.sequence;
                    self.note = None;
                    is_whole = true;
                    continue;
                }
                SetKind::Clear => {
                    let expendable = self.claim(&History::default())?;
                    (self.restored, self.history) = Default::default();
                    let cleared = self.replica.clear(expendable);
                    cleared.map_err(|error| RunError::at(self.replica.dir(), error))?;
                    is_whole = true;
                }
                _ if !is_whole => {
                    return Err(RunError::NoSnapshot {
                        sequence: set.sequence,
                    });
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
                self.apply_set(&set)?;
            }
            self.sequence = set.sequence;
        }
        self.settle()?;
        self.is_whole = is_whole;
        self.mark_partial(!is_whole)?;
        self.note_progress()
            .map_err(|error| RunError::at(self.replica.dir(), error))
    }

    fn settle(&self) -> Result<(), RunError> {
        self.replica
            .settle()
            .map_err(|error| RunError::at(self.replica.dir(), error))
    }

    /// Has the marker say whose files these are, and whether some are still missing.
    fn mark_partial(&self, is_partial: bool) -> Result<(), RunError> {
        let origin = self.history.origin();
        let marked = self
            .replica
            .mark(|state| (state.origin, state.is_partial) = (origin, is_partial));
        marked.map_err(|error| RunError::at(self.replica.dir(), error))
    }

    fn restore(&mut self, snapshot: Snapshot, expendable: Expendable) -> Result<(), RunError> {
        self.history = history_of(&snapshot.tree);
        self.mark_partial(true)?;
        let had = std::mem::take(&mut self.restored);
        let restored = self
            .replica
            .restore(snapshot, &mut self.contents, &had, expendable)?;
        tracing::info!(
            bytes = restored.fetched,
            reads = restored.reads,
            "restored a snapshot"
        );
        self.fetched_bytes += restored.fetched;
        self.restored = restored.has;
        self.settle()?;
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
    pub(crate) fn is_note_before(&self, generation: u64) -> bool {
        self.note
            .as_ref()
            .is_some_and(|(_, left_in)| *left_in < generation)
    }

    pub(crate) fn dir(&self) -> &Path {
        self.replica.dir()
    }

    /// The directory, if it holds a state of the region, and the sequence of the snapshot from
    /// which it was restored.
    pub(crate) fn into_replica(self) -> Result<(Replica, u64), RunError> {
        if self.is_whole {
            // What this does not reach is checked when it is first used.
            self.replica.close_files();
            Patrol::look_briefly(&self.replica).map_err(|error| RunError::at(self.replica.dir(), error))?;
            self.check_undamaged()?;
            Ok((self.replica, self.restored_from))
        } else {
            Err(RunError::NoSnapshot {
                sequence: self.sequence,
            })
        }
    }

    /// Marks the directory before anything is deleted, so that it is known also after a crash.
    /// Returns the files that may go.
    fn claim(&mut self, history: &History) -> Result<Expendable, RunError> {
        self.replica.refuse_mounts()?;
        let expendable = if let Some(admission) = &self.admission {
            // In this order, a change at any moment shows in its time or in the file's stamp.
            let present = self.replica.all_present()?;
            admission.set_changes_aside(&self.replica, history)?;
            present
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
        Ok(expendable)
    }

    fn apply_set(&mut self, set: &Set) -> Result<(), RunError> {
        for change in changes(&set.bytes).map_err(|reason| broken(set, reason))? {
            let change = change.map_err(|reason| broken(set, reason))?;
            if let Some(history) = history_in(&change) {
                if !history.follows(&self.history) {
                    return Err(replaced());
                }
                self.history = history;
            }
            self.apply_change(&change).map_err(|source| RunError::Change {
                dir: self.replica.dir().to_owned(),
                sequence: set.sequence,
                source,
            })?;
        }
        Ok(())
    }

    fn apply_change(&self, change: &Change<'_>) -> std::io::Result<()> {
        let lost = self.replica.exclusively(change, || {
            self.replica.admit(change)?;
            self.replica.make(change)?;
            std::io::Result::Ok(self.replica.note(change)?)
        })?;
        if let Some(file) = lost {
            self.replica.forget(file);
        }
        Ok(())
    }
}

/// The next follower sets all files aside.
fn replaced() -> RunError {
    let what = "another host's directory has replaced what the region held".to_owned();
    RunError::Differs { what }
}

fn broken(set: &Set, reason: BadRecord) -> RunError {
    RunError::Set {
        sequence: set.sequence,
        reason,
    }
}

/// The history at the end of these sets, which begin with a snapshot.
fn history_with(sets: &[Set]) -> Result<History, RunError> {
    if let Some(history) = history_after(sets) {
        return Ok(history);
    }
    let Some(set) = sets.iter().rfind(|set| set.kind == SetKind::Snapshot) else {
        return Ok(History::default());
    };
    let snapshot = Snapshot::decode(&set.bytes, set.sequence).map_err(|reason| broken(set, reason))?;
    Ok(history_of(&snapshot.tree))
}

fn end_of(sets: &[Set]) -> u64 {
    sets.last().map_or(0, |set| set.sequence)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use outlive::OpenOptions;
    use outlive_testing::Server;

    use super::*;
    use crate::directory::marker::now_us;
    use crate::directory::options::Keeping;
    use crate::{Owned, OwnerOptions};

    #[test]
    fn what_is_written_between_two_followers_is_set_aside() {
        let (server, folders) = (Server::in_memory("32MiB"), tempfile::tempdir().unwrap());
        let [below, dir] = ["below", "dir"].map(|name| folders.path().join(name));
        [&below, &dir].into_iter().try_for_each(fs::create_dir).unwrap();
        let session = server.session();
        session.create("shop", &crate::region(8 << 20)).unwrap();
        let primary = session.primary("shop", &OpenOptions::default()).unwrap();
        let _owned = Owned::begin(primary, &below, &OwnerOptions::default()).unwrap();
        let follow = || {
            let mut backup = session.backup("shop").unwrap();
            let mut follower = Follower::open(&dir, &mut backup, false).unwrap();
            follower.apply(backup.read_new().unwrap().sets).unwrap();
            follower
        };
        follow().leave();
        assert!(
            !fs::read_to_string(dir.join(".outlive-run"))
                .unwrap()
                .contains(r#""reached":null"#)
        );
        follow().abandon();
        let ended = now_us();
        let write = || {
            fs::write(dir.join("file"), "of a person").unwrap();
            let found = fs::metadata(dir.join("file")).unwrap();
            (found.ctime() * 1_000_000 + found.ctime_nsec() / 1000).unsigned_abs()
        };
        // Until the clock of file times has ticked.
        while write() <= ended + 1 {}
        follow();
        assert!(!dir.join("file").exists() && folders.path().join("dir.aside").exists());
    }

    #[test]
    fn a_follower_that_has_just_joined_sets_its_files_aside_for_an_adopted_directory() {
        let (server, folders) = (Server::in_memory("32MiB"), tempfile::tempdir().unwrap());
        let [first, adopted, dir] = ["first", "adopted", "dir"].map(|name| folders.path().join(name));
        let session = server.session();
        session.create("shop", &crate::region(8 << 20)).unwrap();
        let import = |below: &Path, text: &str| {
            fs::create_dir(below).unwrap();
            fs::write(below.join("file"), text).unwrap();
            let primary = session.primary("shop", &OpenOptions::default()).unwrap();
            let keeping = Keeping {
                adopt: true,
                ..Keeping::default()
            };
            let owned = Owned::begin_with(primary, below, &OwnerOptions::default(), &keeping);
            owned.unwrap().close().unwrap();
        };
        let everything = || session.backup("shop").unwrap().read_new().unwrap().sets;
        let open = || Follower::open(&dir, &mut session.backup("shop").unwrap(), false).unwrap();
        import(&first, "last copy");
        fs::create_dir(&dir).unwrap();
        let mut follower = open();
        follower.apply(everything()).unwrap();

        import(&adopted, "restored");
        assert!(matches!(
            follower.apply(everything()),
            Err(RunError::Differs { .. })
        ));
        drop(follower);
        open().apply(everything()).unwrap();
        assert_eq!(fs::read(dir.join("file")).unwrap(), b"restored");
        let occasion = fs::read_dir(folders.path().join("dir.aside")).unwrap().next();
        assert_eq!(
            fs::read(occasion.unwrap().unwrap().path().join("file")).unwrap(),
            b"last copy"
        );
    }
}
