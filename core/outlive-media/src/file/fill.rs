//! Writes zeros ahead of clients, where the file system only records a range as zero.
//!
//! A cleared range consists of *unwritten extents*. The first write to each of them makes the file
//! system record that it holds data, and a flush then takes twice as long
//! (`docs/internals/decisions.md`). So a background thread writes zeros there first, piece by piece
//! and with pauses.
//!
//! The thread must never overwrite a client's bytes. Therefore every change of the medium's bytes
//! holds a read lock, the *turn*. The thread writes only while it holds the write lock, and only
//! where the file system reports no written data.
//!
//! If the unit ends early, the rest still reads as zero, and the next [`Filler::fill`] finds it
//! again.
//!
//! The same thread copies the blocks that the medium [shares](super::unshare) with another file.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::fs::SeekFrom;

use super::clear::find;
use super::{Flusher, ZEROS_BYTES, folios, unshare};

/// Zeros between two flushes. Few enough that no client's flush waits long behind them.
const ZEROS_PER_FLUSH: u64 = 2 << 20;
/// Bytes between two pauses.
const BYTES_PER_ROUND: u64 = 8 << 20;
/// After each round the thread pauses for this many times the duration of its work, so that clients
/// get most of the device's bandwidth. It continues to pause while clients write at least
/// [`BYTES_PER_ROUND`] bytes per pause.
const PAUSES: u32 = 2;
/// The least such pause if clients have written an eighth of that since the last one began. A cloud
/// disk allows bursts, so there a short flush does not show that the disk has time to spare.
const SHARED_PAUSE: Duration = Duration::from_millis(500);
/// Pause while a client is changing bytes.
const TURN_PAUSE: Duration = Duration::from_micros(200);
/// Most ranges in the queue. Further ones are not filled, which only makes their first writes
/// slower.
const MOST_RANGES: usize = 4096;

/// Pause while the disk has no room to copy shared blocks.
const ROOM_PAUSE: Duration = Duration::from_secs(20);

/// What the thread writes into a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Zeros, where no data was written yet.
    Zeros,
    /// The present bytes, where the blocks are shared with another file.
    Copies,
}

/// The queue and its background thread; see the module.
pub(super) struct Filler {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    turn: RwLock<()>,
    /// Bytes that clients have changed since the medium was opened.
    changed: AtomicU64,
    /// The same when the last pause began.
    changed_at_pause: AtomicU64,
    queue: Mutex<Queue>,
    closing: Condvar,
}

#[derive(Default)]
struct Queue {
    ranges: VecDeque<(Work, Range<u64>)>,
    /// Whether a thread is running that serves the queue.
    is_served: bool,
    is_closing: bool,
}

impl Filler {
    pub(super) fn new() -> Self {
        let shared = Shared {
            turn: RwLock::new(()),
            changed: AtomicU64::new(0),
            changed_at_pause: AtomicU64::new(0),
            queue: Mutex::default(),
            closing: Condvar::new(),
        };
        Self {
            shared: Arc::new(shared),
            thread: Mutex::default(),
        }
    }

    /// Returns a guard that must be held while `bytes` bytes of the file are changed. Waits at most
    /// until one mebibyte is copied.
    pub(super) fn changing(&self, bytes: u64) -> RwLockReadGuard<'_, ()> {
        self.shared.changed.fetch_add(bytes, Ordering::Relaxed);
        self.shared.turn.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the requests for zeros that touch this range. No more of their zeros are written.
    pub(super) fn cancel(&self, unused: &Range<u64>) {
        let _turn = self.changing(0);
        for (work, range) in &mut self.shared.queue().ranges {
            if *work == Work::Zeros && range.start < unused.end && unused.start < range.end {
                // Only the thread removes entries.
                *range = 0..0;
            }
        }
    }

    /// Queues this work for the background thread. If none is running, starts one with the file
    /// that `open` opens for it.
    pub(super) fn fill(&self, work: Work, range: Range<u64>, open: impl FnOnce() -> io::Result<Flusher>) {
        let mut queue = self.shared.queue();
        let next = (work, range);
        if queue.is_closing || queue.ranges.len() >= MOST_RANGES || queue.ranges.contains(&next) {
            return;
        }
        queue.ranges.push_back(next);
        if queue.is_served {
            return;
        }
        let start = || {
            let file = open()?;
            let shared = Arc::clone(&self.shared);
            let thread = thread::Builder::new().name("outlive-fill".to_owned());
            thread.spawn(move || shared.serve(&file))
        };
        match start() {
            Ok(started) => {
                queue.is_served = true;
                drop(queue);
                let mut thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(ended) = thread.replace(started) {
                    // The thread has marked the queue as not served, so it is ending.
                    let _ = ended.join();
                }
            }
            Err(error) => {
                tracing::debug!(%error, "zeros are not written ahead");
                queue.ranges.clear();
            }
        }
    }
}

impl Drop for Filler {
    /// Waits for the thread: it must not write any more once another unit can open the medium.
    fn drop(&mut self) {
        self.shared.queue().is_closing = true;
        self.shared.closing.notify_all();
        let thread = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for `time`, or until the medium is being closed. Returns whether it is.
    fn pause(&self, time: Duration) -> bool {
        let is_open = |queue: &mut Queue| !queue.is_closing;
        let waited = self.closing.wait_timeout_while(self.queue(), time, is_open);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_closing
    }

    /// Leaves the device to clients for `time`, and for longer while they write much. Returns
    /// whether the medium is being closed.
    fn give_way(&self, time: Duration) -> bool {
        self.give_way_with(|| self.pause(time.max(self.least_pause())))
    }

    fn least_pause(&self) -> Duration {
        let changed = self.changed.load(Ordering::Relaxed);
        match changed - self.changed_at_pause.swap(changed, Ordering::Relaxed) >= BYTES_PER_ROUND / 8 {
            true => SHARED_PAUSE,
            false => Duration::ZERO,
        }
    }

    fn give_way_with(&self, mut pause: impl FnMut() -> bool) -> bool {
        loop {
            let before = self.changed.load(Ordering::Relaxed);
            if pause() {
                return true;
            }
            if self.changed.load(Ordering::Relaxed) - before < BYTES_PER_ROUND {
                return false;
            }
        }
    }

    fn serve(&self, file: &Flusher) {
        let zeros = vec![0; ZEROS_BYTES];
        loop {
            let mut queue = self.queue();
            let next = queue.ranges.front().cloned().filter(|_| !queue.is_closing);
            let Some((work, range)) = next else {
                queue.is_served = false;
                return;
            };
            drop(queue);
            let done = match work {
                Work::Zeros => self.fill(file, &range, &zeros),
                Work::Copies => self.copy_shared(file, range.clone()),
            };
            if let Err(error) = done {
                // If the error affects more than this, the next client's write there reports it.
                tracing::debug!(%error, ?work, ?range, "nothing is written ahead");
            }
            self.queue().ranges.pop_front();
        }
    }

    fn fill(&self, file: &Flusher, range: &Range<u64>, zeros: &[u8]) -> io::Result<()> {
        let mut rest = range.clone();
        while !rest.is_empty() {
            let began = Instant::now();
            for _ in 0..BYTES_PER_ROUND / ZEROS_PER_FLUSH {
                let written = self.write_zeros(&file.file, rest.clone(), zeros)?;
                rest.start = written.end;
                if !written.is_empty() {
                    file.flush(&written)?;
                }
            }
            if self.give_way(began.elapsed() * PAUSES) {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Writes the zeros for one flush, and returns a range that covers them. If there is no more to
    /// do, that is an empty range at the end of `rest`.
    fn write_zeros(&self, file: &File, mut rest: Range<u64>, zeros: &[u8]) -> io::Result<Range<u64>> {
        let (nothing, mut first) = (rest.end..rest.end, rest.end);
        while !rest.is_empty() {
            let Ok(_turn) = self.turn.try_write() else {
                if self.pause(TURN_PAUSE) {
                    return Ok(nothing);
                }
                continue;
            };
            let is_cancelled = self
                .queue()
                .ranges
                .front()
                .is_none_or(|(_, range)| range.is_empty());
            if is_cancelled {
                return Ok(nothing);
            }
            let next = next_unwritten(file, &rest)?;
            let len = usize::try_from(next.end - next.start).expect("a piece at most");
            folios::write(&zeros[..len], next.start, |zeros, at| {
                file.write_all_at(zeros, at)
            })?;
            first = first.min(next.start);
            rest = next.end..rest.end.min((first + 1).next_multiple_of(ZEROS_PER_FLUSH));
        }
        Ok(first..rest.end)
    }

    /// While there is no room, retries after a pause: other files may be deleted meanwhile.
    fn copy_shared(&self, file: &Flusher, mut rest: Range<u64>) -> io::Result<()> {
        let mut piece = vec![0; ZEROS_BYTES];
        loop {
            let (began, first) = (Instant::now(), rest.start);
            let mut has_room = unshare::has_room(&file.file);
            while has_room && rest.start - first < BYTES_PER_ROUND {
                let next = unshare::next_piece(&file.file, &rest)?;
                if next.is_empty() {
                    file.flush(&(first..rest.end))?;
                    tracing::info!("the medium shares no blocks with other files any more");
                    return Ok(());
                }
                // Read before taking the lock, so that no client waits for the device.
                let len = usize::try_from(next.end - next.start).expect("a piece at most");
                let _ = file.file.read_exact_at(&mut piece[..len], next.start);
                let Ok(turn) = self.turn.try_write() else {
                    if self.pause(TURN_PAUSE) {
                        return Ok(());
                    }
                    continue;
                };
                match unshare::copy_piece(&file.file, &next, &mut piece) {
                    Err(error) if error.kind() == io::ErrorKind::StorageFull => has_room = false,
                    copied => copied?,
                }
                drop(turn);
                if has_room {
                    rest.start = next.end;
                }
            }
            if rest.start > first {
                file.flush(&(first..rest.start))?;
            }
            let pause = if has_room {
                began.elapsed() * PAUSES
            } else {
                ROOM_PAUSE
            };
            if self.pause(pause) {
                return Ok(());
            }
        }
    }
}

/// The next piece of a range without written data. If there is none, an empty range at its end.
fn next_unwritten(file: &File, range: &Range<u64>) -> io::Result<Range<u64>> {
    let begin = find(file, SeekFrom::Hole(range.start), range.end)?;
    if begin == range.end {
        return Ok(begin..begin);
    }
    let piece = (begin + 1).next_multiple_of(ZEROS_BYTES as u64);
    Ok(begin..find(file, SeekFrom::Data(begin), piece.min(range.end))?)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::file::extents::next_hole;
    use crate::file::open_again;
    use crate::{FileMedia, Media};

    const LEN: u64 = 24 << 20;

    /// A medium with allocated but unwritten space. `None` if its file system does not tell them
    /// apart.
    fn unwritten(folder: &Path) -> Option<FileMedia> {
        let (media, _) = FileMedia::open(&folder.join("m"), Some(LEN)).unwrap();
        let tells = media.clears.is_some() && !next_unwritten(&media.file, &(0..LEN)).unwrap().is_empty();
        if !tells {
            println!("SKIPPED: this file system does not tell what was written");
        }
        tells.then_some(media)
    }

    #[test]
    fn zeros_are_written_everywhere_but_over_what_clients_write() {
        let folder = tempfile::tempdir().unwrap();
        let Some(media) = unwritten(folder.path()) else {
            return;
        };
        let places: Vec<u64> = (1..LEN / 70_000).map(|place| place * 70_000).collect();
        let (early, late) = places.split_at(places.len() / 2);
        early.iter().for_each(|at| media.store(*at, b"early").unwrap());
        media.prepare_writes(0..LEN);
        // Clients write from the other end while the zeros are written.
        late.iter()
            .rev()
            .for_each(|at| media.store(*at, b"later").unwrap());
        let other = open_again(&media.file).unwrap();
        while !next_unwritten(&other, &(0..LEN)).unwrap().is_empty() {
            thread::yield_now();
        }
        let mut all = vec![1; usize::try_from(LEN).unwrap()];
        media.load(0, &mut all).unwrap();
        for (places, expected) in [(early, b"early"), (late, b"later")] {
            for at in places {
                let at = usize::try_from(*at).unwrap();
                assert_eq!(&all[at..at + expected.len()], expected);
                all[at..at + expected.len()].fill(0);
            }
        }
        // The first block holds the mark of an unfinished medium.
        assert!(all[4096..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn no_zeros_are_written_into_space_that_was_given_back() {
        let folder = tempfile::tempdir().unwrap();
        let Some(media) = unwritten(folder.path()) else {
            return;
        };
        let turn = media.filler.changing(0);
        media.prepare_writes(0..LEN / 2);
        media.prepare_writes(LEN / 2..LEN);
        media.deallocate(0..LEN).unwrap();
        drop(turn);
        while media.filler.shared.queue().is_served {
            thread::yield_now();
        }
        assert_eq!(next_hole(&media.file, &(0..LEN)).unwrap(), 0..LEN);
    }

    #[test]
    fn a_heavy_writer_has_the_device_alone() {
        let filler = Filler::new();
        let mut writes = [BYTES_PER_ROUND, BYTES_PER_ROUND, 4096].into_iter();
        let is_closing = filler.shared.give_way_with(|| {
            drop(filler.changing(writes.next().expect("it goes on after little was written")));
            false
        });
        assert!(!is_closing && writes.next().is_none());
        assert!(filler.shared.give_way_with(|| true), "it ends with the medium");
    }

    #[test]
    fn a_pause_is_long_enough_to_notice_a_heavy_writer_on_a_slow_disk() {
        let filler = Filler::new();
        let pauses = [4096, 1 << 20, 4096].map(|bytes| {
            drop(filler.changing(bytes));
            filler.shared.least_pause()
        });
        assert_eq!(pauses, [Duration::ZERO, SHARED_PAUSE, Duration::ZERO]);
    }

    #[test]
    fn what_was_cleared_is_zero_immediately_and_the_medium_can_be_closed_meanwhile() {
        let folder = tempfile::tempdir().unwrap();
        let Some(media) = unwritten(folder.path()) else {
            return;
        };
        media.store(5 << 20, &vec![7; 9 << 20]).unwrap();
        media.write_back(0..LEN).unwrap();
        assert!(media.clear(6 << 20, 7 << 20).unwrap());
        media.prepare_writes(0..LEN);
        let mut found = vec![1; 9 << 20];
        media.load(5 << 20, &mut found).unwrap();
        let (before, rest) = found.split_at(1 << 20);
        let (cleared, behind) = rest.split_at(7 << 20);
        assert!(before.iter().chain(behind).all(|byte| *byte == 7));
        assert!(cleared.iter().all(|byte| *byte == 0));
        drop(media);
        // The lock is free, so the thread has ended.
        FileMedia::open_for_check(&folder.path().join("m"), false).unwrap();
    }
}
