//! Reads and follows a state of any size in bounded memory.
//!
//! A step that begins a state again gives up the cursor, so it also checks that the region has not
//! gone back from what the caller held before.

use std::io::Read;
use std::mem::{replace, take};

use outlive_layout::reader::MAX_ATTEMPTS;

use super::{Backup, Follow, Fresh, Overrun};
use crate::layers::Lineage;
use crate::reading::SnapshotInfo;
use crate::{Error, Result, Set};

/// What to do to a state, so that it becomes that of the region; see [`Backup::next_step`].
pub enum Step<'a> {
    /// Empty it. The following steps bring the whole state.
    Restart(Restart),
    /// Replace it. The updates after this snapshot follow, even if they were returned earlier.
    Snapshot(Snapshot<'a>),
    /// Apply these updates and clears in order. The next step reuses the memory of those that stay
    /// in the list.
    Updates(&'a mut Vec<Set>),
}

/// Why a state begins again. Both fields are `None` at the first step, and after a failed read of a
/// snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restart {
    /// See [`Fresh::overrun`].
    pub overrun: Option<Overrun>,
    /// See [`Fresh::diverged`].
    pub diverged: Option<Overrun>,
}

/// A snapshot whose bytes are still in the region. A caller that has its state may skip it.
pub struct Snapshot<'a> {
    backup: &'a mut Backup,
    info: SnapshotInfo,
}

/// What a backup remembers between two steps.
#[derive(Default)]
pub(super) struct Steps {
    /// From a restart or a snapshot until the journal's end.
    load: Option<Load>,
    fresh: Fresh,
    /// The last batch has reached the journal's end, so no read precedes the next step.
    is_at_end: bool,
    /// Restarts since the caller last had the state, or got an error.
    restarts: u32,
}

#[derive(Default)]
struct Load {
    /// The caller was told to restart, and has got nothing since.
    is_empty: bool,
    /// What a caller that [keeps its state](Backup::keep_state) had before this load.
    held: Option<Lineage>,
    /// The last incarnation of the unit that was found to have that.
    checked_in: Option<u64>,
}

impl Steps {
    pub(super) fn is_loading(&self) -> bool {
        self.load.is_some()
    }
}

impl Backup {
    /// Returns the next step towards the region's state, or `None` at the journal's end.
    /// It holds one [batch](crate::reading::BackupOptions::batch_bytes) of updates in memory, and
    /// never a whole snapshot. The first step is a restart. Later snapshots come as the option
    /// [`follow`](crate::reading::BackupOptions::follow) says.
    ///
    /// It moves the cursor, so a [`takeover`](Self::takeover) returns only the sets after the last
    /// step. Take over when this has returned `None`.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// use outlive::reading::{SetKind, Step};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// # let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.save("a state")?.wait()?;
    /// primary.append(", and more")?.wait()?;
    ///
    /// let (mut backup, mut state) = (session.backup("r")?, Vec::new());
    /// while let Some(step) = backup.next_step()? {
    ///     match step {
    ///         Step::Restart(_) => state.clear(),
    ///         Step::Snapshot(mut snapshot) => {
    ///             state.clear();
    ///             snapshot.read(|bytes| bytes.read_to_end(&mut state))?.transpose()?;
    ///         }
    ///         Step::Updates(sets) => sets.iter().for_each(|set| match set.kind {
    ///             SetKind::Clear => state.clear(),
    ///             _ => state.extend(&set.bytes),
    ///         }),
    ///     }
    /// }
    /// assert_eq!(state, b"a state, and more");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all); [`Error::WentBack`] after
    /// [`keep_state`](Self::keep_state). The next call continues, or restarts.
    pub fn next_step(&mut self) -> Result<Option<Step<'_>>> {
        let is_empty = self.steps.load.as_ref().is_some_and(|load| load.is_empty);
        if !is_empty && (self.cursor.is_none() || !self.ready.is_empty()) {
            return self.restart(Restart::default());
        }
        if is_empty && let Some(info) = self.rewind_checked()? {
            return Ok(Some(Step::Snapshot(Snapshot { backup: self, info })));
        }
        if !self.steps.is_at_end {
            if let Some(why) = self.read_batch()? {
                return self.restart(why);
            }
            if !self.steps.fresh.sets.is_empty() {
                return Ok(Some(Step::Updates(&mut self.steps.fresh.sets)));
            }
        }
        self.steps.is_at_end = false;
        let seen = self.snapshot_seen;
        if !self.owes_snapshot() {
            self.steps.restarts = 0;
            return Ok(None);
        }
        self.begin_load();
        match self.rewind_checked()? {
            Some(info) if self.snapshot_seen > seen => {
                Ok(Some(Step::Snapshot(Snapshot { backup: self, info })))
            }
            // The unit has come back with an older medium in between.
            _ => self.restart(Restart::default()),
        }
    }

    /// Makes the [next step](Self::next_step) a restart. Unlike after
    /// [`forget_state`](Self::forget_state), a region that has gone back is still noticed.
    pub fn restart_steps(&mut self) {
        self.begin_load().is_empty = false;
        self.ready.clear();
        (self.cursor, self.trail, self.snapshot_seen, self.steps.is_at_end) = Default::default();
    }

    /// Lends `read` this backup as if it had read nothing, and then puts its cursor back.
    #[doc(hidden)]
    pub fn aside<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let state = (self.cursor.take(), take(&mut self.trail), take(&mut self.marks));
        let pending = (
            take(&mut self.ready),
            take(&mut self.steps),
            take(&mut self.snapshot_seen),
        );
        let incarnations = (self.cursor_incarnation, self.confirmed_incarnation);
        let follow = replace(&mut self.options.follow, Follow::Updates);
        let keeps_state = take(&mut self.keeps_state);
        let result = read(self);
        (self.cursor, self.trail, self.marks) = state;
        (self.ready, self.steps, self.snapshot_seen) = pending;
        (self.cursor_incarnation, self.confirmed_incarnation) = incarnations;
        (self.options.follow, self.keeps_state) = (follow, keeps_state);
        self.polling.begin_read();
        result
    }

    /// Passes each update and clear after the newest snapshot to `visit`. Does not move the cursor.
    ///
    /// # Errors
    /// [`Error::Overwritten`] if an owner reuses that part of the journal meanwhile.
    #[doc(hidden)]
    pub fn walk_journal<E: From<Error>>(
        &mut self,
        mut visit: impl FnMut(Set) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        self.aside(|backup| {
            while let Some(step) = backup.next_step()? {
                match step {
                    Step::Updates(sets) => sets.drain(..).try_for_each(&mut visit)?,
                    Step::Restart(why) if why != Restart::default() => {
                        return Err(backup.overwritten(1).into());
                    }
                    Step::Restart(_) | Step::Snapshot(_) => {}
                }
            }
            Ok(())
        })
    }

    fn restart(&mut self, why: Restart) -> Result<Option<Step<'_>>> {
        self.restart_steps();
        if self.steps.restarts == MAX_ATTEMPTS {
            return Err(self.failed(self.overwritten(MAX_ATTEMPTS)));
        }
        self.steps.restarts += 1;
        self.begin_load().is_empty = true;
        Ok(Some(Step::Restart(why)))
    }

    fn begin_load(&mut self) -> &mut Load {
        let held = self.keeps_state.then(|| self.lineage());
        self.steps.load.get_or_insert_with(|| Load {
            held: held.filter(|held| held.last().is_some()),
            ..Load::default()
        })
    }

    /// Moves the cursor to the newest snapshot, which the caller gets next.
    fn rewind_checked(&mut self) -> Result<Option<SnapshotInfo>> {
        let newest = self.rewind()?;
        self.polling.begin_read();
        self.snapshot_seen = newest.as_ref().map_or((0, 0), |it| (it.generation, it.sequence));
        self.begin_load().is_empty = false;
        self.check_held(false)?;
        Ok(newest)
    }

    /// Reads until it has sets, a gap or the journal's end. A batch may hold only marks.
    fn read_batch(&mut self) -> Result<Option<Restart>> {
        loop {
            let mut fresh = take(&mut self.steps.fresh);
            let restart = self.advance(&mut fresh)?;
            let (is_at_end, has_sets) = (!fresh.more && restart.is_none(), !fresh.sets.is_empty());
            self.steps.fresh = fresh;
            self.check_held(is_at_end)?;
            if is_at_end {
                (self.steps.load, self.steps.is_at_end) = (None, true);
            }
            if is_at_end || restart.is_some() || has_sets {
                return Ok(restart);
            }
        }
    }

    /// Checks that a region which is being loaded has what the caller held before. That may read
    /// the journal, so it is done only at the end, and for each new incarnation of the unit.
    fn check_held(&mut self, is_at_end: bool) -> Result<()> {
        let incarnation = Some(self.incarnation());
        let load = self.steps.load.as_ref();
        let due = load.filter(|load| is_at_end || load.checked_in != incarnation);
        let Some(held) = due.and_then(|load| load.held.clone()) else {
            return Ok(());
        };
        let error = match self.relate(&held) {
            Ok(relation) if relation.is_missing() => self.went_back(relation),
            Ok(_) => {
                self.begin_load().checked_in = incarnation;
                return Ok(());
            }
            Err(error) => error,
        };
        // The cursor is already past what the caller does not get.
        Err(self.failed(error))
    }

    /// Makes the next step a restart. The caller decides how often it tries again.
    fn failed(&mut self, error: Error) -> Error {
        self.restart_steps();
        self.steps.restarts = 0;
        error
    }

    fn overwritten(&self, tries: u32) -> Error {
        let region = self.name.clone();
        Error::Overwritten { region, tries }
    }
}

impl Snapshot<'_> {
    /// Its sequence, size, time and label.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Lends `read` its bytes, as [`Backup::stream_snapshot`] does. Returns `None` if the owner has
    /// overwritten it meanwhile. After that, and after an error, the next step is a restart.
    ///
    /// # Errors
    /// [`Error::Corrupt`]; [`Error::Unreachable`].
    pub fn read<T>(&mut self, read: impl FnOnce(&mut dyn Read) -> T) -> Result<Option<T>> {
        let outcome = self.backup.stream_snapshot(&self.info, read);
        self.restart_on_failure(outcome)
    }

    /// Has the unit verify it in place, for as long as `goes_on` says so. Results are as for
    /// [`read`](Self::read).
    #[doc(hidden)]
    pub fn verify(&mut self, goes_on: impl Fn() -> bool) -> Result<Option<()>> {
        let outcome = self.backup.verify_snapshot(&self.info, goes_on);
        self.restart_on_failure(outcome)
    }

    fn restart_on_failure<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(Error::NoSuchSet { .. }) => {
                self.backup.restart_steps();
                Ok(None)
            }
            outcome => outcome.map(Some).map_err(|error| self.backup.failed(error)),
        }
    }
}
