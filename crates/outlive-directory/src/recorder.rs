//! Makes changes in a directory and records them, in one step.

mod fill;
mod reading;
mod times;

use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};
use std::time::{Duration, Instant, SystemTime};

use outlive::writing::{RawRegion, Saving};
use outlive::{Error, Primary};
use rustix::io::Errno;

use self::fill::Fill;
use crate::admission::history_of;
use crate::change::{Change, FileId};
use crate::chunks::{Chunk, Free, Table};
use crate::contents::Contents;
use crate::damage::Damage;
use crate::growth::{Grower, Limits};
use crate::history::Point;
use crate::journal::Journal;
use crate::locks::{lock, read, write};
use crate::lost_pages::LostPages;
use crate::replica::Replica;
use crate::snapshot::Outline;
use crate::stall::Stall;
use crate::tree::Footprint;

/// Interval between two looks at how full the region is.
const GROWTH_LOOK: Duration = Duration::from_millis(100);
/// With more bytes in the journal, a snapshot is saved before the journal moves.
const MOVED_AT_MOST: u64 = 32 << 20;

/// A directory whose changes go to a region.
pub struct Recorder {
    /// The files on this host.
    pub replica: Replica,
    /// Takes the changes to the region.
    pub journal: Journal,
    limits: RwLock<Limits>,
    pub(crate) grower: Grower,
    /// What the newest snapshot refers to; `None` until it is read. Locked while a snapshot is
    /// taken.
    table: Mutex<Option<Table>>,
    /// Sequence of the snapshot from which the directory was restored, if it was.
    restored_from: u64,
    /// Where this owner began.
    began: Point,
    last_file: AtomicU64,
    /// By how much changes that are being made may enlarge the directory.
    growing: Mutex<Footprint>,
    /// The connection over which stale chunks are fetched, while any may be left.
    contents: Mutex<Option<RawRegion>>,
    pub(crate) fill: Fill,
    pub(crate) last_snapshot: Mutex<Option<SavedSnapshot>>,
    pub(crate) stall: Stall,
    /// What the kernel could not write back.
    pub lost_pages: LostPages,
}

/// A snapshot of the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedSnapshot {
    /// When it was committed.
    pub at: SystemTime,
    /// Bytes that were written for it. It shares with the one before it what has not changed.
    pub bytes: u64,
    /// How long it took. Changes went on meanwhile.
    pub took: Duration,
}

/// By how much one change may enlarge the directory. It counts until it is dropped.
struct Growth<'a> {
    growing: &'a Mutex<Footprint>,
    size: Footprint,
}

impl Drop for Growth<'_> {
    fn drop(&mut self) {
        if self.size != Footprint::default() {
            let mut growing = lock(self.growing);
            growing.snapshot -= self.size.snapshot;
            growing.chunks -= self.size.chunks;
        }
    }
}

impl Recorder {
    pub(crate) fn new(
        primary: Primary,
        replica: Replica,
        restored_from: u64,
        began: Point,
        grower: Grower,
        is_filling: bool,
    ) -> Self {
        let (last_file, chunk_bytes) = (replica.tree().last_file(), replica.tree().chunk_bytes());
        let limits = Limits::of(&primary, Some(chunk_bytes));
        replica.mark_from(primary.last_sequence(), 0);
        let newest = primary.newest_snapshot_sequence();
        let lost_pages = LostPages::new(history_of(&replica.tree()).lost_pages);
        let recorder = Self {
            limits: RwLock::new(limits),
            grower,
            table: Mutex::new(None),
            restored_from,
            began,
            last_file: AtomicU64::new(last_file),
            growing: Mutex::default(),
            contents: Mutex::default(),
            fill: Fill::new(is_filling),
            last_snapshot: Mutex::new(None),
            stall: Stall::default(),
            lost_pages,
            journal: Journal::new(primary, limits.places.changes()),
            replica,
        };
        recorder.count_written_since(newest);
        recorder
    }

    /// Counts the chunks that the next snapshot must write after this one, also those that a former
    /// owner or a failed snapshot has left to it.
    fn count_written_since(&self, snapshot: u64) {
        self.journal
            .recount(|| self.replica.count_written_since(snapshot));
    }

    /// Has the marker say which changes are committed.
    pub(crate) fn note_progress(&self) -> io::Result<()> {
        let (began, sequence) = (self.began, self.journal.last_committed());
        self.replica.mark(|state| {
            // Another thread may have been faster with a later sequence.
            let own = state.reached.filter(|reached| reached.owner == began.owner);
            if sequence > own.unwrap_or(began).sequence {
                state.reached = Some(Point { sequence, ..began });
            }
        })
    }

    /// Call this before a program is told of a commit. If this host is killed and the region loses
    /// that commit, only the marker shows that the directory has the last copy.
    pub fn acknowledge(&self) {
        // The commit stands. The patrol meets the same failure, and warns of it.
        drop(self.note_progress());
    }

    /// A number for a new file.
    pub fn new_file(&self) -> FileId {
        FileId(self.last_file.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Makes one change, and records it before any other change of the same file or names.
    pub fn change(&self, change: &Change<'_>) -> io::Result<()> {
        match change {
            Change::Write { bytes, .. } if self.write(change)? < bytes.len() => Err(Errno::NOSPC.into()),
            Change::Write { .. } => Ok(()),
            _ => self.change_by(change, || self.replica.make(change).map(|()| *change)),
        }
    }

    /// Writes as many bytes of a [`Change::Write`] as the disk below has room for. Returns their
    /// number.
    pub fn write(&self, change: &Change<'_>) -> io::Result<usize> {
        let Change::Write {
            file,
            offset,
            bytes,
            time,
        } = *change
        else {
            return Err(Errno::INVAL.into());
        };
        let mut written = 0;
        self.change_by(change, || {
            let end = offset + bytes.len() as u64;
            written = self
                .replica
                .write_up_to(file, end, |to| to.write_at(bytes, offset))?;
            Ok(Change::Write {
                file,
                offset,
                bytes: &bytes[..written],
                time,
            })
        })?;
        Ok(written)
    }

    /// Like [`change`](Self::change), where `make` makes the change and returns what it has made.
    pub fn change_by<'a>(
        &self,
        change: &Change<'a>,
        make: impl FnOnce() -> io::Result<Change<'a>>,
    ) -> io::Result<()> {
        let growth = match self.check_limit(change) {
            Ok(growth) => growth,
            Err(size) => self.await_room(change, size)?,
        };
        let filling = self.fill.admit();
        let reserved = match filling {
            Some(_) => self.journal.check().map(|()| None)?,
            None => {
                let chunks = self.replica.tree().marking().written_by(change);
                Some(self.journal.reserve(change.record_bytes(), chunks)?)
            }
        };
        let is_much = self.replica.exclusively(change, || {
            self.stall.during(|| {
                self.replica.tree().check_portable(change)?;
                self.replica.admit(change)?;
                self.replica.keep_open(change)
            })?;
            let edges = self
                .replica
                .read_edges(&change.condensed(), &|run, bytes| self.fetch(run, bytes))?;
            let made = self.stall.during(make)?.condensed();
            let is_much = match reserved {
                Some(reserved) => self.journal.record(reserved, &made, &self.replica)?,
                None => self.replica.note(&made).map(|_| false)?,
            };
            self.replica.note_edges(edges, &made);
            io::Result::Ok(is_much)
        })?;
        drop(filling);
        // The tree counts it now.
        drop(growth);
        if is_much {
            self.journal.send().map_err(|_| Errno::IO)?;
        }
        Ok(())
    }

    /// A directory that no snapshot can hold could not be kept. So it is full before that. The
    /// error is the size that the directory would have.
    fn check_limit(&self, change: &Change<'_>) -> Result<Growth<'_>, Footprint> {
        let size = self.replica.tree().growth(change);
        let growth = Growth {
            growing: &self.growing,
            size,
        };
        if size == Footprint::default() {
            return Ok(growth);
        }
        let growing = {
            let mut growing = lock(&self.growing);
            growing.snapshot += size.snapshot;
            growing.chunks += size.chunks;
            *growing
        };
        // The directory's size is read last, so that a change that ends meanwhile is in one of the
        // numbers.
        let now = self.replica.tree().footprint();
        let then = Footprint {
            snapshot: now.snapshot + growing.snapshot,
            chunks: now.chunks + growing.chunks,
        };
        if self.limits().take(then) {
            Ok(growth)
        } else {
            Err(then)
        }
    }

    /// Waits while the region grows for a change.
    fn await_room(&self, change: &Change<'_>, mut size: Footprint) -> io::Result<Growth<'_>> {
        loop {
            let before = self.limits().most;
            let has_tried = self.grower.demand(size);
            size = match self.check_limit(change) {
                Ok(growth) => return Ok(growth),
                // Other changes have taken the new room.
                Err(size) if has_tried && self.limits().most != before => size,
                Err(size) => {
                    let now = self.replica.tree().footprint();
                    self.grower.refused(size.chunks.saturating_sub(now.chunks));
                    return self.journal.check().and(Err(Errno::NOSPC.into()));
                }
            };
        }
    }

    pub(crate) fn limits(&self) -> Limits {
        *read(&self.limits)
    }

    /// What the directory takes, and what it can take with the growth that is possible.
    pub fn room(&self) -> (Footprint, Footprint) {
        let size = self.replica.tree().footprint();
        let most = self.grower.at_most(&self.limits());
        let chunks = size.most_chunks(most);
        (size, Footprint { chunks, ..most })
    }

    /// Grows the region whenever the directory is about to fill it, until the owner ends.
    pub(crate) fn keep_growing(&self) {
        self.grower.serve(GROWTH_LOOK, |demand| {
            let (limits, now) = (self.limits(), self.replica.tree().footprint());
            let largest = self.grower.largest(!limits.take(demand), &self.replica, &limits);
            let size = if limits.could_take(demand, largest) {
                now.max(demand)
            } else {
                now
            };
            if let Some(growth) = limits.plan(size, largest)
                && let Err(error) = self.grow(&growth)
            {
                self.grower.failed(&error);
            }
            self.limits().take(demand)
        });
    }

    fn grow(&self, growth: &outlive::Growth) -> Result<(), Error> {
        let journal = &self.journal;
        let (extender, used) =
            journal.with_primary(|primary| Ok((primary.extender(), primary.usage().used)))?;
        let growth = &match extender.provide(growth) {
            Ok(Some(remaining)) => remaining,
            done => return self.after_growth(done.map(drop)),
        };
        let now = extender.room();
        if (growth.max_snapshot, growth.journal) != (now.max_snapshot, now.journal) && used > MOVED_AT_MOST {
            self.save()?;
        }
        // No snapshot may choose places while snapshots and journal move into the raw part.
        let _table = lock(&self.table);
        self.after_growth(journal.with_primary(|primary| primary.try_grow(growth)))
    }

    /// Also a growth that has failed may have added places.
    fn after_growth(&self, outcome: Result<(), Error>) -> Result<(), Error> {
        let chunk_bytes = Some(self.limits().places.chunk_bytes);
        let (limits, room) = self
            .journal
            .with_primary(|primary| Ok((Limits::of(primary, chunk_bytes), primary.room())))?;
        *write(&self.limits) = limits;
        self.journal.grown(limits.places.changes())?;
        outcome.inspect(|()| tracing::info!(size = room.size, "the region has grown"))
    }

    /// Saves the directory. Changes go on meanwhile.
    pub(crate) fn save(&self) -> Result<(), Error> {
        self.save_despite(&Damage::default())
    }

    /// Saves the directory, and shares nothing with what the region holds: that may be damaged.
    pub(crate) fn save_whole(&self) -> Result<(), Error> {
        self.read_newest()?;
        let held = lock(&self.table).as_ref().map(Damage::all_of);
        self.save_despite(&held.unwrap_or_default())
    }

    /// Saves the directory, and writes the chunks again that no mirror has whole.
    fn heal(&self) -> Result<(), Error> {
        tracing::warn!("the region is damaged: saving the directory again");
        self.read_newest()?;
        // More might find no places beside the changes.
        let most = usize::try_from(self.limits().places.changes() / 2)
            .unwrap_or(usize::MAX)
            .max(1);
        loop {
            let table = lock(&self.table).clone().unwrap_or_default();
            let damage = Damage::find(
                &table,
                &mut self.journal.raw_part()?,
                self.limits().places.chunk_bytes,
                most,
            )?;
            self.save_despite(&damage)?;
            if damage.len() < most {
                return Ok(());
            }
        }
    }

    fn save_despite(&self, damage: &Damage) -> Result<(), Error> {
        let began = Instant::now();
        let mut table = lock(&self.table);
        let before = match table.take() {
            Some(before) => before,
            None => self.journal.newest_table()?,
        };
        let (newest, saved) = match self.save_after(&before, damage) {
            Ok((new, bytes)) => {
                self.replica.saved(&new);
                (new, Ok(bytes))
            }
            Err(error) => (before, Err(error)),
        };
        self.count_written_since(newest.sequence);
        *table = Some(newest);
        drop(table);
        let bytes = saved?;
        self.journal.refresh()?;
        let saved = SavedSnapshot {
            at: SystemTime::now(),
            bytes,
            took: began.elapsed(),
        };
        tracing::info!(bytes = saved.bytes, took = ?saved.took, "saved the directory");
        *lock(&self.last_snapshot) = Some(saved);
        Ok(())
    }

    /// Writes a snapshot, which shares with the one `before` what has not changed. Returns what it
    /// refers to, and the bytes that were written.
    fn save_after(&self, before: &Table, damage: &Damage) -> Result<(Table, u64), Error> {
        let (whole_files, whole_chunks) = damage.spare(before);
        // After a loss of power, the region may only have an older snapshot than this directory.
        let is_known = before.sequence >= self.restored_from;
        let (mut saving, (outline, written)) = self.journal.begin_save(|sequence| {
            let outline = Outline::of(&self.replica.tree(), is_known.then_some(&*whole_files));
            // If this snapshot fails, the next one has its chunks to write, too, and finds places
            // for twice as many as may usually be changed.
            let written = self.replica.tree().written();
            let beyond = written.saturating_sub(self.limits().places.changes());
            self.replica.mark_from(sequence, beyond);
            (outline, written)
        })?;
        let names = self.replica.tree().footprint().snapshot;
        saving.expect_bytes(written * self.limits().places.chunk_bytes + names);
        self.journal.recount(|| self.replica.tree().written());
        let free = self.limits().places.free(before);
        let bytes = AtomicU64::default();
        let written = self.copy(&mut saving, free, &outline, &whole_chunks, &bytes);
        let written = written.and_then(|table| {
            self.replica.verify_import()?;
            outline.write(&table, &mut saving)?;
            Ok(table)
        });
        let table = written.map_err(|error| self.failed_to_save(error))?;
        // The snapshot may have bytes of later changes. It must not count before these changes are
        // committed. Otherwise the region could have one of them without an earlier one.
        self.journal.sync()?;
        let receipt = saving.commit()?.wait()?;
        Ok((table, receipt.bytes + bytes.into_inner()))
    }

    /// See [`Contents::write`].
    fn copy(
        &self,
        saving: &mut Saving,
        free: Free,
        outline: &Outline,
        before: &Table,
        written: &AtomicU64,
    ) -> io::Result<Table> {
        let source = |run: &[Chunk], bytes: &mut [u8]| self.fetch(run, bytes);
        Contents::new(&self.replica, &self.journal, saving, free, &source, written).write(outline, before)
    }

    fn failed_to_save(&self, error: io::Error) -> Error {
        let kind = error.kind();
        let error = match error.downcast::<Error>() {
            Ok(error) => return error,
            Err(error) => error,
        };
        let reason = format!("{}: {error}", self.replica.dir().display());
        let failure = Error::Invalid { reason };
        match kind {
            // Files are missing here that followers still have. No later snapshot could be whole,
            // and the next owner restores them.
            ErrorKind::NotFound | ErrorKind::CrossesDevices => self.journal.end(failure),
            _ => failure,
        }
    }

    /// Reads the region's newest snapshot, after another owner has written it. Then it is known how
    /// many chunks there are.
    fn read_newest(&self) -> Result<(), Error> {
        let mut table = lock(&self.table);
        if table.is_none() {
            let newest = self.journal.newest_table()?;
            if newest.sequence >= self.restored_from {
                self.replica.saved(&newest);
            }
            *table = Some(newest);
        }
        Ok(())
    }

    /// Saves the directory whenever half of the room for changes is used, or the region is damaged,
    /// until the owner ends.
    pub(crate) fn keep_saving(&self) {
        if let Err(error) = self.read_newest() {
            // The next snapshot tries again.
            tracing::warn!(%error, "the newest snapshot was not read");
        }
        let mut is_prepared = false;
        while self.journal.await_need() {
            let saved = if self.journal.take_damage() {
                self.heal().inspect_err(|_| self.journal.note_damage())
            } else if is_prepared {
                self.save()
            } else {
                self.journal.prepare_save().and_then(|()| self.save())
            };
            match saved {
                Ok(()) => is_prepared = true,
                Err(error) if self.journal.pause(&error).is_err() => return,
                Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
