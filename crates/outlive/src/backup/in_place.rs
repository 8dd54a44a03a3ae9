//! For a follower that loads snapshots into its own memory, and so never holds a state twice.

use outlive_layout::reader::MAX_ATTEMPTS;
use outlive_layout::{Cursor, Fresh as Followed, ReadError, SetHeader, SetKind};

use super::following::other_history;
use super::{Backup, Fresh, Overrun};
use crate::{Result, Set, SnapshotInfo};

impl Backup {
    /// Moves the cursor directly behind the newest snapshot, or to the journal's beginning if there
    /// is none. The caller reads the snapshot with [`load_into`](Self::load_into), and continues
    /// with [`read_updates_into`](Self::read_updates_into).
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    #[doc(hidden)]
    pub fn rewind(&mut self) -> Result<Option<SnapshotInfo>> {
        let (cursor, snapshot) = self.behind_newest()?;
        self.ready.clear();
        // This may be another history.
        self.marks.clear();
        self.marks.note(&cursor);
        self.cursor = Some(cursor);
        self.cursor_incarnation = self.connection.incarnation();
        Ok(snapshot)
    }

    /// The newest snapshot, from a mirror that has all that was committed before this call.
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). A lost seal is an error, too.
    #[doc(hidden)]
    pub fn newest_snapshot(&mut self) -> Result<Option<SnapshotInfo>> {
        Ok(self.behind_newest()?.1)
    }

    /// Like [`read_new_into`](Self::read_new_into), but never reads a snapshot. After an overrun or
    /// a divergence there are no sets, and the caller must [`rewind`](Self::rewind).
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). The cursor has not moved then.
    #[doc(hidden)]
    pub fn read_updates_into(&mut self, fresh: &mut Fresh) -> Result<()> {
        self.spare.take_back(&mut fresh.sets);
        fresh.clear();
        let before = self.cursor.clone().unwrap_or_else(Cursor::beginning);
        let (followed, cursor) = self.connection.with(|reader, link| {
            // A read may be repeated, and then begins at the same place.
            let mut cursor = before.clone();
            fresh.sets.clear();
            let is_wanted = |kind| matches!(kind, SetKind::Update | SetKind::Clear);
            let keep = |header: &SetHeader, payload: &[u8]| {
                fresh.sets.push(Set::of(header, self.spare.copy_of(payload)));
            };
            let followed =
                reader.follow_some(link, &mut cursor, self.options.batch_bytes, is_wanted, keep)?;
            let known = (self.cursor_incarnation, &mut self.confirmed_incarnation);
            if let Some(diverged) = other_history(reader, link, &before, known)? {
                fresh.sets.clear();
                return Ok((diverged, before.clone()));
            }
            if matches!(followed, Followed::Sets { more: false, .. }) {
                reader.verify_step(link, &mut cursor)?;
            }
            Ok((followed, cursor))
        })?;
        if cursor.sequence() > before.sequence() {
            self.liveness.sign_of_life();
        }
        self.cursor = Some(cursor);
        let gap = |after: u64, to| Some(Overrun { from: after + 1, to });
        match followed {
            Followed::Sets { more, .. } => fresh.more = more,
            Followed::Overrun { from, to } => fresh.overrun = gap(from, to.saturating_sub(1)),
            Followed::Diverged { from, common, .. } => fresh.diverged = gap(common, from),
        }
        Ok(())
    }

    fn behind_newest(&mut self) -> Result<(Cursor, Option<SnapshotInfo>)> {
        self.connection.doubt();
        self.connection.with(|reader, link| {
            link.doubt = link.view_check.is_some() && reader.head(link)?.may_lack_snapshot();
            for _ in 0..MAX_ATTEMPTS {
                let Some(newest) = reader.newest_seal(link)? else {
                    return Ok((Cursor::beginning(), None));
                };
                let (stored, pinned) = reader.snapshots_and_pins(link)?;
                // Otherwise the snapshot was overwritten between the two reads.
                if let Some(kept) = stored.iter().find(|(seal, _)| *seal == newest) {
                    return Ok((
                        Cursor::behind(Some(&newest)),
                        Some(SnapshotInfo::of(kept, &pinned)),
                    ));
                }
            }
            Err(ReadError::Busy {
                attempts: MAX_ATTEMPTS,
            })
        })
    }
}
