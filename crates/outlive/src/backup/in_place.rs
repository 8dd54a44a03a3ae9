//! For a follower that loads snapshots into its own memory, and so never holds a state twice.

use outlive_layout::reader::MAX_ATTEMPTS;
use outlive_layout::{Cursor, ReadError};

use super::following::AtEnd;
use super::{Backup, Follow, Fresh};
use crate::{Result, SnapshotInfo};

impl Backup {
    /// Moves the cursor directly behind the newest snapshot, or to the journal's beginning if there
    /// is none. The caller reads the snapshot with [`load_into`](Self::load_into) or
    /// [`stream_snapshot`](Self::stream_snapshot), and continues with
    /// [`read_updates_into`](Self::read_updates_into).
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all).
    pub fn rewind(&mut self) -> Result<Option<SnapshotInfo>> {
        let (cursor, snapshot) = self.behind_newest()?;
        self.begin_at(cursor)?;
        self.ready.clear();
        Ok(snapshot)
    }

    /// The newest snapshot, from a mirror that has all that was committed before this call.
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). A lost seal is an error, too.
    pub fn newest_snapshot(&mut self) -> Result<Option<SnapshotInfo>> {
        Ok(self.behind_newest()?.1)
    }

    /// Like [`read_new_into`](Self::read_new_into), but never reads a snapshot. After an overrun or
    /// a divergence there are no sets, and the caller must [`rewind`](Self::rewind).
    ///
    /// # Errors
    /// As for [`read_all`](Self::read_all). The cursor has not moved then.
    pub fn read_updates_into(&mut self, fresh: &mut Fresh) -> Result<()> {
        self.spare.take_back(&mut fresh.sets);
        fresh.clear();
        let read = |backup: &mut Self, fresh: &mut Fresh| {
            backup.follow_journal(fresh, backup.options.batch_bytes, AtEnd::VerifySnapshot)
        };
        if self.options.follow == Follow::Updates {
            return self.read_unless_idle(fresh, read);
        }
        // This may pass a snapshot that the next `read_new` must return.
        self.polling.begin_read();
        read(self, fresh)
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
