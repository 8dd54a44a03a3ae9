//! Follows a region as [`Backup::read_new`] does, into a stash.

use outlive::{Backup, Error, Fresh, Lineage, Result, SetKind};
use outlive_layout::Position;

use super::{Item, Stash, Wanted, journal, position, state};

/// Use it with one backup, whose cursor nothing else moves.
pub(crate) struct Follower {
    /// The state that must be read before the journal can be followed.
    due: Option<Wanted>,
    /// Generation and sequence of the newest snapshot that was read.
    seen: (u64, u64),
    keeps_state: bool,
    /// What the caller has, while a read of a state has moved the cursor back.
    held: Option<Lineage>,
}

impl Follower {
    pub(crate) fn new() -> Self {
        Self {
            due: Some(Wanted::Current),
            seen: (0, 0),
            keeps_state: false,
            held: None,
        }
    }

    /// See [`Backup::keep_state`].
    pub(crate) fn keeping_state(backup: &mut Backup) -> Self {
        backup.keep_state();
        Self {
            keeps_state: true,
            ..Self::new()
        }
    }

    /// See [`Backup::resume`].
    pub(crate) fn resumed(backup: &mut Backup, stored: &[u8]) -> Result<Self> {
        backup.resume(stored)?;
        let seen = position(backup).map_or((0, 0), |it| it.snapshot);
        Ok(Self {
            due: None,
            seen,
            ..Self::new()
        })
    }

    /// See [`Backup::position`].
    pub(crate) fn position(&self, backup: &Backup) -> Option<Vec<u8>> {
        let snapshot = self.seen;
        Some(
            Position {
                snapshot,
                ..position(backup)?
            }
            .encode()
            .to_vec(),
        )
    }

    /// Adds the new sets to the stash. The result has only their gaps, and says whether to call
    /// again. After an error of the region, nothing was added.
    pub(crate) fn read_new(&mut self, backup: &mut Backup, stash: &mut Stash<'_>) -> Result<Fresh> {
        let (start, mut fresh) = (stash.end(), Fresh::default());
        match self.read(backup, stash, &mut fresh) {
            // The cursor is behind these sets, so the caller gets them. The next call tries again.
            Err(error) if stash.end() > start && !matches!(error, Error::Limit { .. }) => fresh.more = true,
            read => read?,
        }
        Ok(fresh)
    }

    fn read(&mut self, backup: &mut Backup, stash: &mut Stash<'_>, fresh: &mut Fresh) -> Result<()> {
        let start = stash.end();
        if self.due.is_none() {
            *fresh = journal(backup, &mut |item, payload| stash.push(&item, payload))?;
            fresh.sets = Vec::new();
            if fresh.overrun.or(fresh.diverged).is_some() {
                self.due = Some(Wanted::Replacing(clear_at(backup)));
            } else if backup.newest_order() > self.seen {
                self.due = Some(Wanted::After(backup.sequence()));
            }
        }
        let Some(wanted) = self.due else { return Ok(()) };
        let updates = start..stash.end();
        let held = self.held.get_or_insert_with(|| backup.lineage());
        let read = state(backup, wanted, stash)?;
        if self.keeps_state && held.last().is_some() {
            check_contained(backup, held).or_else(|error| stash.truncate(updates.end).and(Err(error)))?;
        }
        (self.due, self.held, self.seen, fresh.more) = (None, None, read.newest, false);
        match (wanted, read.snapshot) {
            (Wanted::After(_), Some(snapshot)) => stash.hide_after(snapshot.sequence, updates),
            _ => Ok(()),
        }
    }
}

fn check_contained(backup: &mut Backup, held: &Lineage) -> Result<()> {
    match backup.relate(held)? {
        relation if relation.is_missing() => {
            let region = backup.region().name;
            Err(Error::WentBack { region, relation })
        }
        _ => Ok(()),
    }
}

/// A clear that empties the state which was read up to the cursor.
fn clear_at(backup: &Backup) -> Item {
    let (generation, sequence) = position(backup).map_or((0, 0), |it| it.cursor.order());
    Item {
        kind: SetKind::Clear,
        generation,
        sequence,
        unix_ms: 0,
        bytes: 0,
    }
}
