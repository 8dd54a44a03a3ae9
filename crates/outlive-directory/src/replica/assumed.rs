//! Files that a start has not read, so that their size does not decide how long it takes.
//!
//! Their chunks are verified [when they are used](super::reading), and all others in the
//! background. Whatever differs is fetched from the region then.

use std::collections::BTreeMap;
use std::io;

use super::Replica;
use super::reading::Source;
use crate::change::FileId;
use crate::locks::lock;
use crate::tree::length;

/// So much is verified in one step, unless a chunk is larger.
const STEP_BYTES: u64 = 1 << 20;

/// How likely it is that a file has the contents that the region has. Doubtful files come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Belief {
    /// It may lack writes that a power cut has lost, or have some that were never committed.
    Doubtful,
    /// Only a failing disk could have changed it.
    Firm,
}

/// The number of the next chunk to verify in each file.
#[derive(Default)]
pub(super) struct Assumed(BTreeMap<(Belief, FileId), u64>);

impl Replica {
    /// Adds these files, and begins again with the earlier ones.
    pub(super) fn assume(&self, files: impl IntoIterator<Item = (Belief, FileId)>) {
        let Assumed(assumed) = &mut *lock(&self.assumed);
        assumed.values_mut().for_each(|next| *next = 0);
        assumed.extend(files.into_iter().map(|it| (it, 0)));
    }

    pub(super) fn is_assumed(&self, file: FileId) -> bool {
        let Assumed(assumed) = &*lock(&self.assumed);
        assumed.contains_key(&(Belief::Doubtful, file)) || assumed.contains_key(&(Belief::Firm, file))
    }

    /// Whether the files may be no state that the program ever had, unless they are read through
    /// this replica.
    pub(crate) fn is_doubtful(&self) -> bool {
        let first = lock(&self.assumed).0.keys().next().copied();
        first.is_some_and(|(belief, _)| belief == Belief::Doubtful)
    }

    /// Verifies the next chunks. Returns false if none was left.
    pub(crate) fn verify_some(&self, source: Source<'_>) -> io::Result<bool> {
        let Some((&key @ (belief, file), &from)) = lock(&self.assumed).0.first_key_value() else {
            return Ok(false);
        };
        let chunk_bytes = self.tree().chunk_bytes();
        let count = (STEP_BYTES / chunk_bytes).max(1);
        let next_saved = |from| {
            let tree = self.tree();
            let saved = tree.node(file).ok()?.sums.saved();
            saved
                .get(saved.partition_point(|it| it.index < from))
                .map(|it| it.index)
        };
        if let Some(first) = next_saved(from) {
            let read = self.read(file, first * chunk_bytes, length(count * chunk_bytes), source);
            // The program may have removed it meanwhile.
            if read.is_err() && self.tree().place(file).is_ok() {
                return read.map(|_| true);
            }
            if let Some(next) = next_saved(first + count) {
                lock(&self.assumed).0.insert(key, next);
                return Ok(true);
            }
        }
        if belief == Belief::Doubtful && self.is_last_doubt() {
            self.mark(|state| state.is_partial = false)?;
        }
        lock(&self.assumed).0.remove(&key);
        Ok(true)
    }

    fn is_last_doubt(&self) -> bool {
        let second = lock(&self.assumed).0.keys().nth(1).copied();
        second.is_none_or(|(belief, _)| belief != Belief::Doubtful)
    }
}
