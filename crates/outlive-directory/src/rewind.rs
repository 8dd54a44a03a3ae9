//! Replaces the files in a directory's region with those of a stored backup, while its hosts run.
//!
//! One snapshot replaces them, so an interruption changes nothing. It shares with the snapshot
//! before it the chunks that are the same. To the hosts it is an adoption, except that they set
//! nothing aside: the history says that their files are kept elsewhere.

use std::fs::File;
use std::io;

use outlive::{Commit, Error, Primary, Session};

use crate::admission::{history_after, history_of};
use crate::backlog::has_changes;
use crate::change::{FileId, begin_set, note_set};
use crate::chunks::Table;
use crate::error::{RunError, broken};
use crate::growth::Limits;
use crate::history::History;
use crate::marker::now_us;
use crate::owned::history_change;
use crate::snapshot::{Compaction, Packer, Snapshot};

/// The note before that snapshot. A follower reads only updates, so with this one it reads the
/// whole region again before it takes over.
pub(crate) const REWINDING: &[u8] = b"\"rewinding\"";

/// A region whose files are about to be replaced.
pub struct Rewind<'a> {
    primary: &'a Primary,
    held: Table,
    chunk_bytes: u64,
    history: History,
    last_change: u64,
}

impl<'a> Rewind<'a> {
    /// Reads what the region holds.
    pub fn begin(primary: &'a Primary) -> Result<Self, RunError> {
        let all = primary.read_all()?;
        let region = primary.name().to_owned();
        let newest = all.snapshot.ok_or(RunError::NotImported { region })?;
        let held =
            Snapshot::decode(&newest.bytes, newest.sequence).map_err(|reason| broken(&newest, reason))?;
        let last_change = all
            .updates
            .iter()
            .rfind(|set| has_changes(&set.bytes))
            .unwrap_or(&newest)
            .sequence;
        let history = history_after(&all.updates).unwrap_or_else(|| history_of(&held.tree));
        Ok(Self {
            history: history.rewound(now_us(), primary.last_sequence(), primary.generation()),
            chunk_bytes: held.tree.chunk_bytes(),
            held: held.table,
            primary,
            last_change,
        })
    }

    /// The sequence up to which a backup must have the region, so that nothing is lost.
    pub fn last_change(&self) -> u64 {
        self.last_change
    }

    /// The size of the region's chunks, which the new files must have too.
    pub fn chunk_bytes(&self) -> u64 {
        self.chunk_bytes
    }

    /// Whether the region has a chunk with this checksum at the same position of the same file.
    pub fn has(&self, file: FileId, index: u64, sum: u64) -> bool {
        self.held.place_of(file, index, sum).is_some()
    }

    /// Grows the region until it has room for the new files beside the old ones, with which they
    /// have so many chunks in common.
    pub fn make_room(&self, session: &Session, files: &Compaction, shared: u64) -> Result<(), Error> {
        let held: usize = self.held.files.values().map(|chunks| chunks.len()).sum();
        let mut needed = files.footprint();
        needed.chunks = (needed.chunks + held as u64).saturating_sub(shared);
        if self.limits().take(needed) {
            return Ok(());
        }
        let ceiling = session.ceiling(self.primary.name(), self.history.max_size.unwrap_or(u64::MAX))?;
        self.limits().grow_for(self.primary, needed, ceiling.size)?;
        let reason = format!(
            "the region cannot grow enough to hold what differs beside its present files: {}",
            ceiling.obstacle
        );
        self.limits()
            .take(needed)
            .then_some(())
            .ok_or(Error::Invalid { reason })
    }

    /// Begins the snapshot, as [`Compaction::pack`] does.
    pub fn pack(&self, mut files: Compaction, scratch: File) -> io::Result<Packer> {
        files
            .add_change(&history_change(&self.history.encode()))
            .map_err(io::Error::other)?;
        let noted = self.primary.append(note_set(REWINDING)).and_then(Commit::wait);
        let saving = noted
            .and_then(|_| self.primary.begin_save())
            .map_err(io::Error::other)?;
        let packer = files.pack(saving, scratch)?;
        Ok(packer.beside(self.held.clone(), self.limits().places.free(&self.held)))
    }

    /// Tells the followers, once that snapshot is committed.
    pub fn announce(self) -> Result<(), Error> {
        let (mut set, history) = (Vec::new(), self.history.encode());
        begin_set(&mut set);
        history_change(&history).encode(&mut set);
        self.primary.append(set)?.wait().map(drop)
    }

    fn limits(&self) -> Limits {
        Limits::of(self.primary, Some(self.chunk_bytes))
    }
}
