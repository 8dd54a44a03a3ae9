//! The stand-by's side: a directory that follows a region.

use std::path::Path;

use outlive::{Backup, Error, RawRegion, RegionId, Set, SetKind};

use crate::RunError;
use crate::directory::change::{BadRecord, Change, changes, note_in};
use crate::directory::chunks::Places;
use crate::directory::marker;
use crate::directory::replica::{Replica, names_in};
use crate::directory::reserved::is_reserved_name;
use crate::directory::snapshot::Snapshot;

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
    note: Option<Vec<u8>>,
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
        if !replace && !is_ours(&replica, region).map_err(|error| RunError::at(dir, error))? {
            return Err(RunError::NotEmpty {
                dir: dir.to_owned(),
                region,
            });
        }
        Ok(Self {
            replica,
            region,
            contents,
            restored_from: 0,
            fetched_bytes: 0,
            sequence: 0,
            is_whole: false,
            note: None,
        })
    }

    /// Makes the changes of these sets. Updates that it has applied already are skipped.
    ///
    /// # Errors
    /// [`RunError::Directory`], or a set that is not of a directory.
    pub fn apply(&mut self, sets: impl IntoIterator<Item = Set>) -> Result<(), RunError> {
        let was_whole = std::mem::replace(&mut self.is_whole, false);
        let mut is_whole = was_whole;
        for set in sets {
            match set.kind {
                SetKind::Snapshot => {
                    // Nothing is deleted for a region that holds something else.
                    let snapshot = Snapshot::decode(&set.bytes, set.sequence);
                    let snapshot = snapshot.map_err(|reason| broken(&set, reason))?;
                    self.claim()?;
                    self.fetched_bytes += self.replica.restore(snapshot, &mut self.contents)?;
                    self.restored_from = set.sequence;
                    self.sequence = set.sequence;
                    self.note = None;
                    is_whole = true;
                    continue;
                }
                SetKind::Clear => {
                    self.claim()?;
                    let cleared = self.replica.clear();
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
            self.note = note_in(&set.bytes).map(<[u8]>::to_vec);
            if !set.bytes.is_empty() && self.note.is_none() {
                self.apply_set(&set)?;
            }
            self.sequence = set.sequence;
        }
        self.replica
            .settle()
            .map_err(|error| RunError::at(self.replica.dir(), error))?;
        self.is_whole = is_whole;
        Ok(())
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
        self.note.as_deref()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.replica.dir()
    }

    /// The directory, if it holds a state of the region, and the sequence of the snapshot from
    /// which it was restored.
    pub(crate) fn into_replica(self) -> Result<(Replica, u64), RunError> {
        if self.is_whole {
            Ok((self.replica, self.restored_from))
        } else {
            Err(RunError::NoSnapshot {
                sequence: self.sequence,
            })
        }
    }

    /// Marks the directory before anything is deleted, so that it is known also after a crash.
    fn claim(&self) -> Result<(), RunError> {
        self.replica.refuse_mounts()?;
        marker::write(self.replica.root(), self.region)
            .map_err(|error| RunError::at(self.replica.dir(), error))
    }

    fn apply_set(&self, set: &Set) -> Result<(), RunError> {
        for change in changes(&set.bytes).map_err(|reason| broken(set, reason))? {
            let change = change.map_err(|reason| broken(set, reason))?;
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
            self.replica.tree().check(change)?;
            self.replica.make(change)?;
            std::io::Result::Ok(self.replica.note(change)?)
        })?;
        if let Some(file) = lost {
            self.replica.forget(file);
        }
        Ok(())
    }
}

fn broken(set: &Set, reason: BadRecord) -> RunError {
    RunError::Set {
        sequence: set.sequence,
        reason,
    }
}

/// Whether nothing of value is lost if the directory is replaced by the region's contents.
fn is_ours(replica: &Replica, region: RegionId) -> std::io::Result<bool> {
    if marker::is_of(replica.root(), region)? {
        return Ok(true);
    }
    Ok(names_in(replica.root())?
        .iter()
        .all(|name| is_reserved_name(name)))
}
