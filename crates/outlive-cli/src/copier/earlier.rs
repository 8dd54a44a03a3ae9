//! Finds out what an earlier copy has of its original already.
//!
//! Each stored snapshot replaces a copy's state. A renewal that began with the original's oldest
//! one would take commits out of the copy until it had ended. So it stores only what comes after
//! the copy's sets. Bytes decide what is the same, and a set that cannot be read is stored again.

use outlive::reading::{SnapshotInfo, Step};
use outlive::{Backup, Error, Result, SetKind};

use crate::fetch::{Item, Stash};

/// The contents of a copy that is to be replaced.
pub(crate) struct Earlier {
    copy: Backup,
    kept: Vec<SnapshotInfo>,
    /// The original is known to have the state that was last copied.
    is_of_original: bool,
}

impl Earlier {
    /// The caller owns the copy, so that nothing changes in it.
    pub(crate) fn new(mut copy: Backup, is_of_original: bool) -> Result<Self> {
        let kept = unless_damaged(copy.snapshots())?;
        Ok(Self {
            copy,
            kept,
            is_of_original,
        })
    }

    /// Whether the copy may have this snapshot, by its time and size.
    pub(super) fn may_have(&self, snapshot: &SnapshotInfo) -> bool {
        self.kept
            .iter()
            .any(|kept| Item::from(kept).is_like(&snapshot.into()))
    }

    /// The copy's sequence for the snapshot with which the stash begins, if it has that.
    pub(super) fn find(&mut self, snapshot: &SnapshotInfo, sets: &mut Stash<'_>) -> Result<Option<u64>> {
        let item = Item::from(snapshot);
        for kept in self.kept.iter().rev().filter(|it| Item::from(*it).is_like(&item)) {
            let same = self
                .copy
                .stream_snapshot(kept, |bytes| sets.end_of_same(0, &item, bytes));
            if unless_damaged(same.flatten())?.is_some() {
                return Ok(Some(kept.sequence));
            }
        }
        Ok(None)
    }

    /// Whether this snapshot of the original is older than the copy's newest one.
    pub(super) fn is_past(&self, snapshot: &SnapshotInfo) -> bool {
        self.is_of_original && self.kept.last().is_some_and(|it| snapshot.unix_ms < it.unix_ms)
    }

    /// The sequence of the copy's newest snapshot.
    pub(super) fn newest(&self) -> Option<u64> {
        self.kept.last().map(|it| it.sequence)
    }

    /// The offset up to which the stash has exactly the copy's state. 0 if it begins otherwise.
    pub(super) fn common_end(&mut self, sets: &mut Stash<'_>) -> Result<u64> {
        Ok(unless_damaged(self.compare(sets))?.unwrap_or(0))
    }

    fn compare(&mut self, sets: &mut Stash<'_>) -> Result<Option<u64>> {
        let mut end = Some(0);
        while let Some(step) = self.copy.next_step()? {
            match step {
                Step::Restart(_) => end = Some(0),
                Step::Snapshot(mut snapshot) => {
                    let item = Item::from(snapshot.info());
                    end = snapshot
                        .read(|bytes| sets.end_of_same(0, &item, bytes))?
                        .transpose()?
                        .flatten();
                }
                Step::Updates(updates) => {
                    for set in updates.iter() {
                        end = match (set.kind, end) {
                            (SetKind::Clear, _) => Some(0),
                            (_, Some(at)) => sets.end_of_same(at, &set.into(), &mut &set.bytes[..])?,
                            (_, None) => None,
                        };
                    }
                }
            }
        }
        Ok(end)
    }
}

fn unless_damaged<T: Default>(read: Result<T>) -> Result<T> {
    match read {
        Err(Error::Corrupt { .. } | Error::Unreadable { .. } | Error::NoSuchSet { .. }) => Ok(T::default()),
        read => read,
    }
}
