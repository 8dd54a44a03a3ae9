//! How a former owner follows its successor without reading what it has written itself.

use outlive_layout::Cursor;

use super::{Backup, Trail};
use crate::layers::{Lineage, Relation};
use crate::status::RegionId;
use crate::{Error, Level, Result};

/// The position behind an owner's last update; see [`Primary::bookmark`](crate::Primary::bookmark).
#[derive(Clone, Debug)]
pub struct Bookmark {
    pub(crate) region: RegionId,
    pub(crate) cursor: Cursor,
    pub(crate) lineage: Lineage,
    pub(crate) level: Level,
    /// The last incarnation of the unit that had all of the owner's commits.
    pub(crate) incarnation: u64,
}

impl Backup {
    /// Moves the cursor to `bookmark`, if the region is known to have the history up to there.
    /// Otherwise it returns false, and the next read begins with the region's snapshot.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    #[doc(hidden)]
    pub fn resume_at(&mut self, bookmark: &Bookmark) -> Result<bool> {
        self.forget_state();
        if bookmark.region != self.connection.region().id {
            return Ok(false);
        }
        let cursor = &bookmark.cursor;
        self.polling.begin_read();
        self.trail = Trail::settled(bookmark.lineage.up_to(cursor.order()), cursor);
        self.trail.is_placed = bookmark.level == Level::Placed;
        self.marks.clear();
        self.marks.note(cursor);
        (self.cursor, self.cursor_incarnation) = (Some(cursor.clone()), bookmark.incarnation);
        let refused = match self.relate_read() {
            Ok(Relation::Contained) => return Ok(true),
            Ok(_) | Err(Error::WentBack { .. }) => Ok(false),
            Err(error) => Err(error),
        };
        self.forget_state();
        refused
    }
}
