//! The lineage of what a backup has read, and whether its region still has that.

use outlive_layout::lineage::Record;
use outlive_layout::{Cursor, Reader};

use super::Backup;
use crate::layers::{Duty, Lineage, Relation};
use crate::{Error, Result};

/// What a new copy of a region would replace in another one.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Nothing, or an earlier copy, of which this has become in the original.
    OfCopy(Relation),
    /// A copy of another region, which may have had the same name.
    OfOtherCopy,
    /// Commits that no copy has made.
    OfOwnCommits,
}

/// The history before a backup's cursor.
#[derive(Default)]
pub(super) struct Trail {
    /// It may end with sets that were in flight, and that no owner will ever commit.
    pub(super) read: Lineage,
    /// Generation and sequence up to which it is known to be committed.
    committed: (u64, u64),
    /// The owner commits at level *placed*, so a power cut may rightly take its sets.
    pub(super) is_placed: bool,
}

impl Trail {
    /// For a cursor before which all sets count as committed.
    pub(super) fn settled(read: Lineage, cursor: &Cursor) -> Self {
        Self {
            read,
            committed: cursor.order(),
            is_placed: false,
        }
    }

    /// Extends it to a cursor that `reader` has just moved.
    fn extend(&mut self, reader: &Reader, cursor: &Cursor) {
        if !self.read.advance(cursor.order()) {
            let records = reader.records();
            self.read = records.lineage(cursor.order());
            let writer = self.read.last().and_then(|last| records.of(last.generation));
            self.is_placed = writer.map(Record::is_persistent) == Some(false);
        }
    }

    /// Takes the owner's word on what is committed. Another generation may have reused the
    /// sequences that were read.
    fn note_commits(&mut self, reader: &Reader, cursor: &Cursor) {
        if let Some(committed) = reader.committed().filter(|it| it.0 == cursor.generation()) {
            self.committed = self.committed.max(committed);
        }
    }
}

impl Backup {
    /// For a caller whose state may become the only copy of its commits. From now on, reads fail
    /// with [`Error::WentBack`] while the region lacks a part of [`lineage`](Self::lineage), and
    /// leave the cursor where it is. A takeover fails likewise if the history has forked. Without
    /// this, a backup reports [`diverged`](crate::Fresh::diverged) and begins again.
    pub fn keep_state(&mut self) {
        self.keeps_state = true;
    }

    /// For a caller that only shows the region's state. A region that has lost sets which were read
    /// looks idle until it has another owner. From now on, reads report that immediately, as
    /// [`diverged`](crate::Fresh::diverged), and begin again.
    pub fn follow_losses(&mut self) {
        self.follows_losses = true;
    }

    /// Forgets what was read, so that the next read begins with the region's snapshot.
    pub fn forget_state(&mut self) {
        self.ready.clear();
        (self.cursor, self.trail, self.snapshot_seen, self.steps) = Default::default();
    }

    /// The lineage of the sets that were read, as far as the owner's heartbeats have shown them to
    /// be committed. It is unknown at level *placed*.
    pub fn lineage(&self) -> Lineage {
        match self.trail.is_placed {
            true => Lineage::unknown(),
            false => self.trail.read.up_to(self.trail.committed),
        }
    }

    /// What has become of the state `held` in the region.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn relate(&mut self, held: &Lineage) -> Result<Relation> {
        self.connection.doubt();
        self.connection
            .with(|reader, link| Ok(reader.lineage_for(link, held)?.relate(held)))
    }

    /// What has become of the state that was last [copied](crate::Primary::note_original) from
    /// this region to that of `copy`. It is unknown if that is no copy of this region.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub fn relate_copy(&mut self, copy: &mut Self) -> Result<Relation> {
        if self.lacked_from(copy)?.is_none() {
            return Ok(Relation::Contained);
        }
        let copied = copy.copied_from(self)?;
        self.relate(&copied)
    }

    /// What a new copy of this region would replace in that of `copy`. `duty` is that of its last
    /// owner, which decides for a copy that does not name its copier.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    #[doc(hidden)]
    pub fn renewal_of(&mut self, copy: &mut Self, duty: Option<Duty>) -> Result<Renewal> {
        let Some(in_copy) = self.lacked_from(copy)? else {
            return Ok(Renewal::OfCopy(Relation::Contained));
        };
        let (copier, noted) = copy
            .connection
            .with(|reader, link| reader.head(link).map(|_| (reader.copier(), reader.original())))?;
        let is_copied = match copier.zip(in_copy.last()) {
            Some((copier, last)) => last.generation <= copier.generation,
            None => duty == Some(Duty::Copy),
        };
        if !is_copied {
            return Ok(Renewal::OfOwnCommits);
        }
        // A region that has shrunk has another id.
        let mut ids = vec![self.region().id.0];
        ids.extend(self.predecessors()?.iter().map(|it| it.region.0));
        let original = copier.map(|it| it.original).or(noted.map(|it| it.region));
        if !original.is_some_and(|id| ids.contains(&id.0)) {
            return Ok(Renewal::OfOtherCopy);
        }
        let copied = copy.copied_from(self)?;
        self.relate(&copied).map(Renewal::OfCopy)
    }

    /// The lineage of the other region, unless it is empty, or was copied into this one whole.
    fn lacked_from(&mut self, other: &mut Self) -> Result<Option<Lineage>> {
        let copied = self.copied_from(other)?;
        let held = other.connection.with(|reader, link| reader.lineage(link))?;
        Ok((copied.relate(&held) != Relation::Contained).then_some(held))
    }

    /// The state of the other region that was last copied into this one.
    fn copied_from(&mut self, other: &Self) -> Result<Lineage> {
        let original = self
            .connection
            .with(|reader, link| reader.head(link).map(|_| reader.original()))?;
        let original = original.filter(|it| it.region.0 == other.connection.region().id.0);
        Ok(Lineage::ending_with(original.map(|it| it.end)))
    }

    /// What has become of all sets that were read, committed or not. A region that has lost some
    /// looks idle to [`read_new`](Self::read_new) until it has another owner.
    ///
    /// # Errors
    /// [`Error::WentBack`]; [`Error::Unreachable`].
    pub fn relate_read(&mut self) -> Result<Relation> {
        let Some(cursor) = &self.cursor else {
            return Ok(Relation::Contained);
        };
        let committed = self.lineage();
        let (is_same_set, region) = self.connection.with(|reader, link| {
            Ok((
                reader.has_same_set(link, cursor)?,
                reader.lineage_for(link, &committed)?,
            ))
        })?;
        let of_commits = region.relate(&committed);
        if self.keeps_state && of_commits.is_missing() {
            self.confirmed_incarnation = 0;
            return Err(self.went_back(of_commits));
        }
        // The last set's own time decides for what the lineage does not show: sets that no
        // heartbeat has named yet, and those of earlier releases.
        let relation = match (region.relate(&self.trail.read), is_same_set) {
            (Relation::Forked, _) | (_, Some(false)) => Relation::Forked,
            (_, Some(true)) if !of_commits.is_missing() => Relation::Contained,
            (relation, _) => relation,
        };
        if relation == Relation::Contained {
            self.confirmed_incarnation = self.connection.incarnation();
        }
        Ok(relation)
    }

    /// Whether the unit was restarted or replaced since it was known to have what was read.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.confirmed_incarnation != self.connection.incarnation()
    }

    /// Sets the cursor after a read that has begun with the region's snapshot.
    pub(super) fn begin_at(&mut self, cursor: Cursor) -> Result<()> {
        if self.keeps_state && self.is_unconfirmed() {
            self.relate_read()?;
        }
        // This may be another history.
        self.marks.clear();
        self.marks.note(&cursor);
        if self.is_unconfirmed() || self.cursor.as_ref().map(Cursor::order) > Some(cursor.order()) {
            (self.cursor, self.trail) = Default::default();
        }
        self.move_to(cursor);
        self.cursor_incarnation = self.connection.incarnation();
        self.confirmed_incarnation = self.cursor_incarnation;
        Ok(())
    }

    /// Sets the cursor after a read that has continued from it.
    pub(super) fn move_to(&mut self, cursor: Cursor) {
        if let Some(reader) = self.connection.reader() {
            if self.cursor.as_ref().map(Cursor::order) != Some(cursor.order()) {
                self.trail.extend(reader, &cursor);
            }
            self.trail.note_commits(reader, &cursor);
        }
        self.cursor = Some(cursor);
    }

    pub(super) fn went_back(&self, relation: Relation) -> Error {
        Error::WentBack {
            region: self.name.clone(),
            relation,
        }
    }
}
