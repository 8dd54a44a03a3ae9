//! A backend that makes small writes persistent through a redo log: one device write, however many
//! places they concern.
//!
//! Bytes are always placed at their offset on the medium first. Making a few small pieces
//! persistent there costs one device write for each page, and a flush of the file also covers
//! everything else that was placed. So the log takes the pieces instead, in *batches* one after the
//! other. A later flush in the background writes them in place. When the medium is opened, the log
//! is replayed.
//!
//! A replay must be right after a loss of power, and also after a crash of the unit's process,
//! which must lose no placed byte. The unit cannot tell them apart: a boot ID stays the same when
//! a volume is detached from a running host. Hence one rule:
//!
//! > If the log holds a byte, it holds the value that was placed last.
//!
//! So a write over logged bytes leaves a *note* of the new ones. That costs a copy and no flush.
//! Like the placed bytes, the note survives the process and may be lost with the power. `Pieces`
//! knows which bytes need this.
//!
//! Large writes are flushed in place, their own range and no other.
//!
//! A medium has no log while it grows, or if an early release created it. All persists
//! then flush in place.
//!
//! On a full disk a batch may find no space, or only space for its first part. It was not
//! acknowledged, so recovery treats it like a torn last batch, and ignores it. Here it stays
//! *unfinished*: the same bytes must be written to the same place before the log takes anything
//! else. Until then persists are refused, and all other operations work.

mod batch;
mod growth;
mod open;
mod pieces;
mod view;

pub use open::{open, open_for_check, with_log};

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};

use batch::{BATCH_BLOCKS, Batch, Label};
use pieces::{Mark, Pieces};

use crate::locks::lock;
use crate::media::check_range;
use crate::superblock::BLOCK;
use crate::{CachedBytes, FileWatch, Media, MediaError, Persistence, Superblock};

/// From this size on, a flush in place takes no longer than the log, which writes the bytes twice.
const MUCH_BYTES: u64 = 64 << 10;
/// More places than this are flushed in place, however small they are, since their entries would
/// fill a batch.
const MANY_PLACES: usize = 1024;
/// If a write covers more logged bytes than this, they are logged again instead of noted.
const NOTE_BYTES: u64 = 64 << 10;
/// Copies of the batch that moves the start of the log. If the only copy were damaged, a replay
/// would bring back all earlier entries.
const BEGINNINGS: u64 = 2;
/// Most bytes in one flush of scattered pieces. A cloud disk needs 16 ms for them, and the commits
/// of other threads queue behind it.
const SPAN_BYTES: u64 = 2 << 20;

const ALL_MARKS: &[Mark] = &[Mark::Placed, Mark::Noted, Mark::Logged];
const IN_LOG: &[Mark] = &[Mark::Noted, Mark::Logged];

/// Which thread flushes the logged bytes in place once half of the log is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settling {
    /// A background thread, while commits continue.
    Aside,
    /// The thread that used up the half. Simulations need this for the same order of events in each
    /// run.
    Inline,
}

/// The backend with its log; see the module.
struct LoggedMedia {
    shared: Arc<Shared>,
    settling: Settling,
    emptier: Mutex<Option<JoinHandle<()>>>,
}

/// Lock order: `turn`, `log`, `notes`, `known`.
struct Shared {
    media: Arc<dyn Media>,
    /// Length of the medium without its log.
    len: AtomicU64,
    /// Held by the thread that flushes to make room.
    turn: Mutex<()>,
    /// Held while a batch is written.
    log: Mutex<Log>,
    notes: Mutex<Notes>,
    known: Mutex<Known>,
    /// Whether a thread is making room, or about to.
    is_emptying: AtomicBool,
    /// The first failure. After it no persist may succeed.
    failure: OnceLock<String>,
}

/// The state of the medium's bytes.
#[derive(Default)]
struct Known {
    pieces: Pieces,
    /// Sequence of the last entry.
    sequence: u64,
    /// The log on which persists may rely. `None` if there is none, or if it is about to end.
    reliable: Option<Label>,
}

/// Positions in a ring. They grow for ever, and are taken modulo its length.
#[derive(Default)]
struct Ring {
    len: u64,
    /// Where the next item goes.
    head: u64,
    /// Where the oldest live item starts.
    tail: u64,
}

/// The state of the batches. Positions are in blocks.
#[derive(Default)]
struct Log {
    /// `None` while the medium has no log.
    label: Option<Label>,
    ring: Ring,
    batch: Batch,
    /// Copies of the last batch that are still to be written. The log takes nothing else before.
    unfinished: u64,
    /// The new tails of batches and notes. They apply once the last batch is written.
    beginning: Option<(u64, u64)>,
    /// Ranges to log. Kept to reuse its memory.
    places: Vec<Range<u64>>,
    /// Number of the last batch.
    number: u64,
    /// Number of the oldest live batch.
    first: u64,
    /// The lowest live sequence.
    since: u64,
}

/// The state of the notes. Positions are in bytes.
#[derive(Default)]
struct Notes {
    /// `None` while the medium has no log.
    label: Option<Label>,
    ring: Ring,
    note: Vec<u8>,
}

fn in_memory(len: u64) -> usize {
    usize::try_from(len).expect("at most some mebibytes")
}

fn not_flushed(source: io::Error) -> MediaError {
    MediaError::full_disk_or(source, |source| MediaError::Flush { source })
}

impl Ring {
    /// Bytes to skip so that an item of `len` does not wrap around the end of the ring.
    fn skipped(&self, len: u64) -> u64 {
        let left = self.len - self.head % self.len;
        if len > left { left } else { 0 }
    }

    fn fits(&self, len: u64) -> bool {
        self.head - self.tail + self.skipped(len) + len <= self.len
    }

    /// Reserves room and returns its offset.
    fn take(&mut self, len: u64) -> u64 {
        let at = self.head + self.skipped(len);
        self.head = at + len;
        at % self.len
    }

    fn is_half_full(&self) -> bool {
        (self.head - self.tail) * 2 > self.len
    }
}

impl Log {
    fn present(&self) -> Label {
        self.label.expect("batches are written only while there is a log")
    }
}

impl Shared {
    fn whole(&self) -> Range<u64> {
        0..self.len.load(Ordering::Acquire)
    }

    fn check(&self) -> io::Result<()> {
        match self.failure.get() {
            Some(reason) => Err(io::Error::other(reason.clone())),
            None => Ok(()),
        }
    }

    /// Fails after any failure. A background flush may have failed before a caller asked for the
    /// next one.
    fn refuse_after_failure(&self) -> Result<(), MediaError> {
        self.check().map_err(|reason| MediaError::Poisoned {
            reason: reason.to_string(),
        })
    }

    /// Locks the log, and first finishes a batch that found no space. Fails after any failure,
    /// since a batch that was being built then must not be written.
    fn log_in_order(&self) -> io::Result<MutexGuard<'_, Log>> {
        let mut log = lock(&self.log);
        self.check()?;
        self.finish(&mut log)?;
        Ok(log)
    }

    /// Remembers a failure.
    fn tried<T>(&self, outcome: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &outcome {
            let _ = self.failure.set(error.to_string());
        }
        outcome
    }

    /// Waits for a batch that is being written: its bytes are already marked as logged.
    fn await_batch(&self) -> io::Result<()> {
        self.log_in_order().map(drop)
    }

    /// Flushes the placed bytes of a range in place.
    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.check()?;
        let epoch = lock(&self.known).pieces.end_epoch();
        self.tried(self.media.write_back(range.clone()))?;
        lock(&self.known).pieces.forget(range, &[Mark::Placed], epoch);
        Ok(())
    }

    /// Flushes the parts of the ranges that have one of these marks in place, and few other bytes.
    fn write_back_marked(&self, ranges: &[Range<u64>], marks: &[Mark]) -> io::Result<()> {
        let spans = lock(&self.known).pieces.spans(ranges, marks, SPAN_BYTES);
        spans.into_iter().try_for_each(|span| self.write_back(span))
    }

    /// Makes the parts of the ranges that have one of these marks persistent through the log.
    fn log(&self, ranges: &[Range<u64>], marks: &[Mark]) -> io::Result<()> {
        let mut log = self.log_in_order()?;
        let mut places = std::mem::take(&mut log.places);
        let known = lock(&self.known);
        let parts = ranges.iter().flat_map(|range| known.pieces.parts(range.clone()));
        places.extend(
            parts
                .filter(|(_, mark)| marks.contains(mark))
                .map(|(part, _)| part),
        );
        drop(known);
        while !places.is_empty() {
            log = self.with_room(log)?;
            if log.label.is_none() {
                // The log has ended, so its older values of these bytes are void. A persist notices
                // the end, and flushes in place.
                return Ok(());
            }
            self.fill(&mut log.batch, &mut places)?;
            self.write(&mut log, 1)?;
        }
        log.places = places;
        Ok(())
    }

    /// Copies as many of the places into the batch as fit, with their present bytes.
    fn fill(&self, batch: &mut Batch, places: &mut Vec<Range<u64>>) -> io::Result<()> {
        while batch.room() > 0
            && let Some(Range { start, end }) = places.pop()
        {
            let len = batch.room().min(end - start);
            if start + len < end {
                places.push(start + len..end);
            }
            // Mark first, then copy. Writers store first and then check the marks, so their bytes
            // are either in this copy or get a note.
            let mut known = lock(&self.known);
            known.pieces.mark(start..start + len, Mark::Logged);
            known.sequence += 1;
            let sequence = known.sequence;
            drop(known);
            let into = batch.push(sequence, start, in_memory(len));
            self.tried(self.media.load(start, into).map_err(io::Error::other))?;
        }
        Ok(())
    }

    /// Seals the batch, writes it `copies` times, and starts the next one.
    fn write(&self, log: &mut Log, copies: u64) -> io::Result<()> {
        log.number += 1;
        log.batch.seal(log.present().id, log.number, log.first, log.since);
        log.unfinished = copies;
        self.finish(log)
    }

    /// Writes the missing copies of the last batch.
    fn finish(&self, log: &mut Log) -> io::Result<()> {
        while log.unfinished > 0 {
            let head = log.ring.head;
            let at = log.present().data_len + log.ring.take(log.batch.blocks()) * BLOCK;
            let written = self.media.store_through(at, log.batch.sealed());
            if written
                .as_ref()
                .err()
                .and_then(MediaError::of_full_disk)
                .is_some()
            {
                log.ring.head = head;
                return written;
            }
            self.tried(written)?;
            log.unfinished -= 1;
            if log.unfinished == 0 {
                log.batch.clear();
                // Move the tails only now: until the log says that the older entries are obsolete,
                // a replay would use them.
                if let Some((batches, notes)) = log.beginning.take() {
                    log.ring.tail = batches;
                    lock(&self.notes).ring.tail = notes;
                }
            }
        }
        Ok(())
    }

    /// Waits until there is room for the longest batch.
    fn with_room<'a>(&'a self, mut log: MutexGuard<'a, Log>) -> io::Result<MutexGuard<'a, Log>> {
        while log.label.is_some() && !log.ring.fits(BATCH_BLOCKS as u64 + BEGINNINGS) {
            drop(log);
            self.empty_log()?;
            log = self.log_in_order()?;
        }
        Ok(log)
    }

    /// Writes a note of the present bytes. Returns `false` if there was no room for it.
    fn note(&self, sequence: u64, place: &Range<u64>) -> Result<bool, MediaError> {
        let len = place.end - place.start;
        let mut notes = lock(&self.notes);
        let Some(label) = notes.label else {
            return Ok(true);
        };
        if len > NOTE_BYTES || !notes.ring.fits(batch::note_bytes(in_memory(len)) as u64) {
            return Ok(false);
        }
        let Notes { ring, note, .. } = &mut *notes;
        let fill = |into: &mut [u8]| self.media.load(place.start, into);
        batch::note(note, label.id, (sequence, place.start, in_memory(len)), fill)?;
        let head = ring.head;
        let at = ring.take(note.len() as u64);
        let stored = self.media.store(label.notes_start() + at, note);
        if stored.is_err() {
            // The next note goes there instead.
            ring.head = head;
        }
        stored.map(|()| true)
    }

    /// Flushes all bytes in place, so that the log can drop its entries.
    fn empty_log(&self) -> io::Result<()> {
        self.empty_log_after(ALL_MARKS, || self.tried(self.media.flush()))
    }

    /// Like [`empty_log`](Self::empty_log), but leaves the bytes alone that are only placed.
    fn drain_log(&self) -> io::Result<()> {
        self.empty_log_after(IN_LOG, || self.write_back_marked(&[self.whole()], IN_LOG))
    }

    /// Drops the log's entries after `flush` has written the bytes with these marks in place.
    fn empty_log_after(&self, marks: &[Mark], flush: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let _turn = lock(&self.turn);
        let log = self.log_in_order()?;
        let notes = lock(&self.notes);
        let (number, head, noted) = (log.number, log.ring.head, notes.ring.head);
        let is_empty = (log.ring.tail, notes.ring.tail) == (head, noted);
        let mut known = lock(&self.known);
        let (epoch, sequence) = (known.pieces.end_epoch(), known.sequence);
        drop((known, notes, log));
        flush()?;
        if !is_empty {
            let mut log = self.log_in_order()?;
            (log.first, log.since) = (number + 1, sequence + 1);
            log.beginning = Some((head, noted));
            self.write(&mut log, BEGINNINGS)?;
        }
        lock(&self.known).pieces.forget(self.whole(), marks, epoch);
        Ok(())
    }
}

impl LoggedMedia {
    /// Starts to make room when half of the log is used.
    fn look_after(&self) -> io::Result<()> {
        let shared = &self.shared;
        // If the log is locked, do not wait: the thread that writes a batch makes this check
        // afterwards.
        let is_half_full = |log: MutexGuard<'_, Log>| log.ring.is_half_full();
        let is_due = shared.log.try_lock().is_ok_and(is_half_full) || lock(&shared.notes).ring.is_half_full();
        if !is_due || shared.is_emptying.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let empty_log = |shared: &Shared| {
            let emptied = shared.empty_log();
            shared.is_emptying.store(false, Ordering::Release);
            emptied
        };
        if self.settling == Settling::Inline {
            return empty_log(shared);
        }
        let mut emptier = lock(&self.emptier);
        if let Some(ended) = emptier.take() {
            // The thread has reported that it is done, so this does not wait long.
            let _ = ended.join();
        }
        let aside = Arc::clone(shared);
        let thread = thread::Builder::new().name("outlive-settle".to_owned());
        // The result can be dropped, since a failure is remembered.
        match thread.spawn(move || drop(empty_log(&aside))) {
            Ok(started) => *emptier = Some(started),
            // No thread can be started. The caller that finds the log full will flush instead.
            Err(error) => {
                tracing::warn!(%error, "cannot flush aside");
                shared.is_emptying.store(false, Ordering::Release);
            }
        }
        Ok(())
    }

    /// Must be called after these bytes were placed. If the log holds older values of them, it gets
    /// the new ones.
    fn placed(&self, range: Range<u64>) -> Result<(), MediaError> {
        let shared = &self.shared;
        let mut known = lock(&shared.known);
        let Some(place) = known.pieces.place(range, NOTE_BYTES) else {
            return Ok(());
        };
        known.sequence += 1;
        let sequence = known.sequence;
        drop(known);
        let (at, len) = (place.start, place.end - place.start);
        let failed =
            |source| MediaError::full_disk_or(source, |source| MediaError::Store { at, len, source });
        if !shared.note(sequence, &place)? {
            shared.log(&[place], &[Mark::Noted]).map_err(failed)?;
        }
        self.look_after().map_err(failed)
    }
}

impl Media for LoggedMedia {
    fn len(&self) -> u64 {
        self.shared.whole().end
    }

    fn persistence(&self) -> Persistence {
        self.shared.media.persistence()
    }

    fn describe(&self) -> String {
        self.shared.media.describe()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        let len = bytes.len() as u64;
        check_range(at, len, self.len())?;
        self.shared.refuse_after_failure()?;
        // A failed store may have placed some of the bytes.
        let stored = self.shared.media.store(at, bytes);
        self.placed(at..at + len).and(stored)
    }

    fn store_cached(&self, at: u64, bytes: CachedBytes<'_>) -> Result<(), MediaError> {
        check_range(at, bytes.len(), self.len())?;
        self.shared.refuse_after_failure()?;
        let stored = self.shared.media.store_cached(at, bytes);
        self.placed(at..at + bytes.len()).and(stored)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        check_range(at, into.len() as u64, self.len())?;
        self.shared.refuse_after_failure()?;
        self.shared.media.load(at, into)
    }

    fn receive(&self, at: u64, len: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        check_range(at, len, self.len()).map(|()| None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        check_range(at, len, self.len())?;
        self.shared.refuse_after_failure()?;
        let zeroed = self.shared.media.zero(at, len);
        self.placed(at..at + len).and(zeroed)
    }

    fn clear(&self, at: u64, len: u64) -> Result<bool, MediaError> {
        check_range(at, len, self.len())?;
        self.shared.refuse_after_failure()?;
        match self.shared.media.clear(at, len) {
            Ok(false) => Ok(false),
            cleared => self.placed(at..at + len).and(cleared),
        }
    }

    fn prepare_writes(&self, range: Range<u64>) {
        self.shared.media.prepare_writes(range);
    }

    fn allocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        self.shared.media.allocate(range)
    }

    fn deallocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        let shared = &self.shared;
        shared.refuse_after_failure()?;
        let mut known = lock(&shared.known);
        known.pieces.forget(range.clone(), &[Mark::Placed], u64::MAX);
        let is_logged = known.pieces.parts(range.clone()).next().is_some();
        drop(known);
        if is_logged {
            // A replay into a hole would need free space, and a start must work on a full disk.
            shared.drain_log().map_err(not_flushed)?;
        }
        shared.media.deallocate(range)
    }

    fn shortfall(&self) -> u64 {
        self.shared.media.shortfall()
    }

    fn room(&self) -> u64 {
        // The log grows, too.
        let longest_log = open::MOST_LOG_BYTES + batch::LABELS * BLOCK;
        self.shared.media.room().saturating_sub(longest_log)
    }

    fn reserve(&self, len: u64) -> Result<(), MediaError> {
        self.shared.media.reserve(with_log(len))
    }

    fn grow(&self, next: &mut Superblock) -> Result<(), MediaError> {
        growth::grow(&self.shared, next)
    }

    fn local_file(&self, to_write: bool) -> Option<BorrowedFd<'_>> {
        self.shared.media.local_file(to_write).filter(|_| !to_write)
    }

    fn begin_write_back(&self, range: Range<u64>) {
        self.shared.media.begin_write_back(range);
    }

    fn file_watch(&self) -> Option<FileWatch> {
        self.shared.media.file_watch()
    }

    fn is_much(&self, range: &Range<u64>) -> bool {
        let known = lock(&self.shared.known);
        let mut parts = known.pieces.parts(range.clone());
        if *range == (0..self.len()) {
            return parts.next().is_some();
        }
        let placed = parts.filter(|(_, mark)| *mark == Mark::Placed);
        let mut len = 0;
        placed.enumerate().any(|(count, (place, _))| {
            len += place.end - place.start;
            len > MUCH_BYTES || count >= MANY_PLACES
        })
    }

    /// For the whole medium this also empties the log.
    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        if range == (0..self.len()) {
            return self.shared.empty_log();
        }
        self.shared.write_back(range.clone())?;
        // The log still holds older values of noted bytes, and a replay would bring them back.
        self.shared.log(&[range], &[Mark::Noted])
    }

    fn persist(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        let known = lock(&self.shared.known);
        let parts = ranges.iter().flat_map(|range| known.pieces.parts(range.clone()));
        let mut parts = parts.filter(|(_, mark)| *mark != Mark::Logged);
        let (first, second) = (parts.next(), parts.next());
        let reliable = known.reliable;
        drop(parts);
        drop(known);
        if reliable.is_some() {
            match (first, second) {
                (None, _) => self.shared.await_batch()?,
                // One place costs the device no more in place than in the log, and needs no later
                // flush.
                (Some((alone, Mark::Placed)), None) => {
                    self.shared.write_back(alone)?;
                    self.shared.await_batch()?;
                }
                _ => {
                    self.shared.log(ranges, &[Mark::Placed, Mark::Noted])?;
                    self.look_after()?;
                }
            }
            // A growth that begins after this check finds these bytes in the log, and flushes them.
            if lock(&self.shared.known).reliable == reliable {
                return Ok(());
            }
        }
        self.shared.write_back_marked(ranges, ALL_MARKS)?;
        self.shared.log(ranges, &[Mark::Noted])
    }

    fn flush(&self) -> io::Result<()> {
        self.write_back(0..self.len())
    }
}

impl Drop for LoggedMedia {
    /// Empties the log, so that a closed medium can be read without a replay.
    fn drop(&mut self) {
        // The thread keeps the medium open.
        let emptier = self.emptier.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(emptier) = emptier.take() {
            let _ = emptier.join();
        }
        let known = lock(&self.shared.known);
        let mut parts = known.pieces.parts(0..self.len());
        let holds_something = parts.any(|(_, mark)| mark != Mark::Placed);
        drop(parts);
        drop(known);
        if holds_something {
            // If this fails, the log is replayed when the medium is opened.
            let _ = self.shared.empty_log();
        }
    }
}
