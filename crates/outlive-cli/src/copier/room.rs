//! Grows a copy with its original.

use outlive::layers::Content;
use outlive::reading::SnapshotInfo;
use outlive::{Backup, Error, Growth};
use outlive_backup::{Holdings, Need};

use super::{Copier, CopyError};

impl Copier {
    /// Grows an earlier copy for the state that is to replace its own, before anything is stored.
    pub(super) fn make_room(
        &self,
        mut held: Holdings,
        kept: &[SnapshotInfo],
        backup: &mut Backup,
    ) -> Result<(), CopyError> {
        let original = backup.room().map_err(CopyError::Source)?;
        let is_pair = backup.content().map_err(CopyError::Source)? == Some(Content::Pair);
        let needed = kept.iter().filter(|it| !is_pair || it.pinned);
        needed.for_each(|it| held.add_snapshot(it.bytes));
        // A need includes reserves, which the original may be doing without.
        let within_original = |need: Need| {
            let max_snapshot = need.max_snapshot.min(original.max_snapshot);
            Growth::new(0, max_snapshot, need.journal_bytes.min(original.journal))
        };
        let [to_store, to_serve] = [false, is_pair].map(|serves| within_original(held.need(serves)));
        let wanted = if self.terms.has_own_size {
            to_serve
        } else {
            original
        };
        if !self.has_room(to_store) {
            self.grow_to(wanted).map_err(CopyError::Copy)
        } else if !self.terms.has_own_size && (self.terms.follows || !self.has_room(to_serve)) {
            self.grow_if_possible(wanted)
        } else {
            Ok(())
        }
    }

    /// Gives the copy the room of its original, if that has grown since the last call.
    pub(super) fn grow_like(&mut self, backup: &mut Backup) -> Result<(), CopyError> {
        // These sets are stored all the same, and the next ones ask again.
        let Ok(room) = backup.room() else {
            return Ok(());
        };
        match self.source_room.replace(room) {
            Some(before) if before.max_snapshot < room.max_snapshot => {
                self.grow_to(room).map_err(CopyError::Copy)
            }
            Some(before) if before.journal < room.journal => self.grow_if_possible(room),
            _ => Ok(()),
        }
    }

    fn has_room(&self, wanted: Growth) -> bool {
        let now = self.primary.room();
        wanted.max_snapshot <= now.max_snapshot && wanted.journal <= now.journal
    }

    /// For room that the present sets do not need.
    fn grow_if_possible(&self, wanted: Growth) -> Result<(), CopyError> {
        match self.grow_to(wanted) {
            Err(error @ (Error::NoSpace { .. } | Error::NoAccess { .. } | Error::Invalid { .. })) => {
                let text = format!("the copy stays smaller than its original, and may become full: {error}");
                self.output.warn(&text);
                Ok(())
            }
            grown => grown.map_err(CopyError::Copy),
        }
    }

    fn grow_to(&self, wanted: Growth) -> outlive::Result<()> {
        if self.has_room(wanted) {
            return Ok(());
        }
        let (now, slots) = (self.primary.room(), self.primary.slots());
        let mut growth = now.expanded_to(wanted.max_snapshot, wanted.journal, slots);
        if !self.primary.extender().can_expand()? {
            growth = now.for_snapshot(wanted.max_snapshot, slots);
            growth.size += wanted.journal.saturating_sub(now.journal);
        }
        self.primary.make_room(&growth)
    }
}
