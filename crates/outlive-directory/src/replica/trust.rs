//! Decides which files a start need not read; see [`assumed`](super::assumed). No system call is
//! made here.

use rustix::fs::Stat;

use super::aside::is_version_of;
use super::assumed::Belief;
use crate::change::FileId;
use crate::files::accessed;
use crate::marker::State;
use crate::outcome::Outcome;

/// A directory with no more bytes is read in a moment, and is then known to be right.
pub(crate) const READ_AT_ONCE: u64 = 32 << 20;

/// What a directory's marker says about its files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trust {
    /// The host has had all commits up to this one.
    reached: Option<u64>,
    has_lost_power: bool,
    is_partial: bool,
}

/// What a restore does with a file that it does not read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verdict {
    pub(super) belief: Belief,
    /// It need not even be opened.
    pub(super) is_finished: bool,
}

impl Trust {
    /// The marker's sequences count only if the region `goes_on` from them.
    pub(crate) fn of(state: &State, goes_on: bool) -> Self {
        let reached = state.reached.filter(|_| goes_on && !state.is_partial);
        Self {
            reached: reached.map(|it| it.sequence),
            has_lost_power: state.has_lost_power(),
            is_partial: state.is_partial,
        }
    }

    /// Judges what was `found` at a file's path. `None` if that has to be read.
    pub(super) fn judge(self, outcome: &Outcome<'_>, file: FileId, found: &Stat) -> Option<Verdict> {
        let node = outcome.tree.node(file).ok()?;
        let knows_changes = self
            .reached
            .is_some_and(|it| it + 1 >= outcome.sources.table.sequence)
            && !outcome.has_moved(file);
        let agrees = is_version_of(node, found);
        // After a power cut the directory is no good copy that a wrong assumption could spoil.
        if !(agrees || knows_changes || self.has_lost_power && !self.is_partial) {
            return None;
        }
        let is_firm = agrees && !self.has_lost_power && !self.is_partial;
        Some(Verdict {
            belief: if is_firm { Belief::Firm } else { Belief::Doubtful },
            is_finished: is_firm
                && knows_changes
                && !outcome.has_changed(file)
                && node.accessed <= accessed(found),
        })
    }
}
