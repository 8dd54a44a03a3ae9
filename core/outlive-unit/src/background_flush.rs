//! Flushes what clients have placed and not persisted, so that a power cut costs only the last
//! seconds of the commits at level *placed*.
//!
//! Bytes are flushed once they have waited for a whole [`PERIOD`]. So a client that persists its
//! writes itself causes no further flush, and an idle one does not even wake the thread.

use std::mem::{replace, take};
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use outlive_layout::bugs;
use outlive_layout::heartbeat::HEARTBEAT;
use outlive_media::{Medium, Persistence};

use crate::events::Events;
use crate::registry::METADATA_LEN;
use crate::translation::Translation;

/// The flush of a placed byte begins within two of these, if the device keeps up.
const PERIOD: Duration = Duration::from_secs(1);

/// The thread that flushes. Dropping this waits for a flush in progress, and releases the medium.
pub(crate) struct BackgroundFlush {
    medium: Arc<Mutex<Option<Arc<Medium>>>>,
    /// Holds each connection at most once.
    queue: Sender<Arc<Unflushed>>,
}

/// What one connection has placed and not persisted. It outlives the connection until that is
/// flushed.
pub(crate) struct Unflushed {
    translation: Arc<Translation>,
    queue: Sender<Arc<Self>>,
    ranges: Mutex<Ranges>,
}

/// Offsets in the region's data. Each range may also cover bytes that need no flush.
#[derive(Debug, Default)]
struct Ranges {
    /// Placed in this period.
    recent: Range<u64>,
    /// Placed in the period before.
    waiting: Range<u64>,
    is_queued: bool,
}

impl BackgroundFlush {
    /// `None` for a medium that needs no flush, or has none.
    pub(crate) fn start(medium: &Arc<Medium>, events: &Arc<Events>) -> Option<Self> {
        if medium.persistence() != Persistence::AfterFlush || bugs::is_made("placed-is-never-flushed") {
            return None;
        }
        let (queue, queued) = channel();
        let medium = Arc::new(Mutex::new(Some(Arc::clone(medium))));
        let (flushed, events) = (Arc::clone(&medium), Arc::clone(events));
        let thread = thread::Builder::new().name("outlive-placed".to_owned());
        if let Err(error) = thread.spawn(move || flush_periodically(&flushed, &queued, &events)) {
            tracing::error!(%error, "no thread flushes placed commits, so a power cut can take more than seconds");
            return None;
        }
        Some(Self { medium, queue })
    }

    /// For a new connection that writes to the region with these extents.
    pub(crate) fn track(&self, translation: Arc<Translation>) -> Arc<Unflushed> {
        Arc::new(Unflushed {
            translation,
            queue: self.queue.clone(),
            ranges: Mutex::default(),
        })
    }
}

impl Drop for BackgroundFlush {
    fn drop(&mut self) {
        lock(&self.medium).take();
    }
}

fn flush_periodically(
    medium: &Mutex<Option<Arc<Medium>>>,
    queued: &Receiver<Arc<Unflushed>>,
    events: &Events,
) {
    while let Ok(first) = queued.recv() {
        thread::sleep(PERIOD);
        let connections: Vec<_> = queued.try_iter().chain([first]).collect();
        let due: Vec<_> = connections.iter().map(|it| (it, it.take_due())).collect();
        let pieces: Vec<_> = due.iter().flat_map(|(it, range)| it.on_medium(range)).collect();
        let Some(medium) = &*lock(medium) else { return };
        if !pieces.is_empty()
            && let Err(error) = medium.persist_ranges(pieces)
        {
            events.note_media(&error);
            // A full disk may have room again later. Any other failure has ended the medium.
            if error.is_out_of_space() {
                due.into_iter().for_each(|(it, range)| it.placed(range));
            }
        }
    }
}

impl Unflushed {
    pub(crate) fn placed(self: &Arc<Self>, range: Range<u64>) {
        if lock(&self.ranges).add(range) {
            self.enqueue();
        }
    }

    pub(crate) fn persisted(&self, range: &Range<u64>) {
        lock(&self.ranges).remove(range);
    }

    fn take_due(self: &Arc<Self>) -> Range<u64> {
        let mut ranges = lock(&self.ranges);
        let due = ranges.end_period();
        if ranges.is_queued {
            self.enqueue();
        }
        due
    }

    fn enqueue(self: &Arc<Self>) {
        // Fails only after the unit has ended.
        let _ = self.queue.send(Arc::clone(self));
    }

    fn on_medium(&self, range: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let range = METADATA_LEN + range.start..METADATA_LEN + range.end;
        self.translation.pieces(range).map(|piece| piece.range())
    }
}

impl Ranges {
    /// Returns whether the connection must be queued.
    fn add(&mut self, placed: Range<u64>) -> bool {
        // Heartbeats need not survive a power cut.
        if placed.is_empty() || HEARTBEAT.start <= placed.start && placed.end <= HEARTBEAT.end {
            return false;
        }
        self.recent = match self.recent.is_empty() {
            true => placed,
            false => self.recent.start.min(placed.start)..self.recent.end.max(placed.end),
        };
        !replace(&mut self.is_queued, true)
    }

    fn remove(&mut self, persisted: &Range<u64>) {
        for range in [&mut self.recent, &mut self.waiting] {
            if persisted.contains(&range.start) {
                range.start = persisted.end.min(range.end);
            }
        }
    }

    /// Returns what has waited for the whole period.
    fn end_period(&mut self) -> Range<u64> {
        self.is_queued = !self.recent.is_empty();
        replace(&mut self.waiting, take(&mut self.recent))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_no_persist_has_covered_is_due_after_a_whole_period() {
        let mut ranges = Ranges::default();
        assert!(!ranges.add(HEARTBEAT));
        assert!(ranges.add(20_000..20_100) && !ranges.add(20_100..20_300));
        assert!(ranges.end_period().is_empty() && ranges.is_queued);
        ranges.remove(&(20_000..20_100));
        ranges.remove(&(20_150..20_200));
        assert_eq!(ranges.end_period(), 20_100..20_300);

        assert!(ranges.add(30_000..30_100));
        ranges.remove(&(0..1 << 20));
        assert!(ranges.end_period().is_empty() && !ranges.is_queued);
    }
}
