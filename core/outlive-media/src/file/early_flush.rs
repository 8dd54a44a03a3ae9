//! Flushes ranges of a file on a thread of its own, before a persist asks for them.
//!
//! It takes a whole flush. To start the write-out (`sync_file_range`) only fills the device's
//! cache, and a virtual disk does most of its work when it is told to empty that.
//!
//! Nothing is promised. The thread has opened the file again, so the kernel reports a failed write
//! to the next persist as well.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use super::Flusher;
use crate::locks::lock;

/// Most ranges in the queue: one for each connection that saves. Further ones wait for their
/// persist.
const MOST_RANGES: usize = 64;

/// The thread runs only while there is work. Dropping this waits for its present flush.
#[derive(Default)]
pub(super) struct EarlyFlush {
    queue: Arc<Mutex<Queue>>,
    /// The thread returns its flusher, for the next one.
    thread: Mutex<Option<JoinHandle<Flusher>>>,
}

#[derive(Default)]
struct Queue {
    ranges: VecDeque<Range<u64>>,
    is_served: bool,
}

impl EarlyFlush {
    /// Has the range flushed soon, together with those before it that it continues.
    pub(super) fn begin(&self, range: Range<u64>, open: impl FnOnce() -> io::Result<Flusher>) {
        let mut queue = lock(&self.queue);
        queue.add(range);
        if std::mem::replace(&mut queue.is_served, true) {
            return;
        }
        drop(queue);
        let mut thread = lock(&self.thread);
        // It has found the queue empty, so this does not wait long.
        let flusher = thread.take().and_then(|ended| ended.join().ok());
        let queue = Arc::clone(&self.queue);
        let started = flusher.map_or_else(open, Ok).and_then(|flusher| {
            let builder = thread::Builder::new().name("outlive-early".to_owned());
            builder.spawn(move || serve(&queue, flusher))
        });
        match started {
            Ok(started) => *thread = Some(started),
            Err(error) => {
                tracing::debug!(%error, "a range waits for its persist");
                *lock(&self.queue) = Queue::default();
            }
        }
    }
}

impl Drop for EarlyFlush {
    fn drop(&mut self) {
        lock(&self.queue).ranges.clear();
        drop(lock(&self.thread).take().map(JoinHandle::join));
    }
}

impl Queue {
    fn add(&mut self, range: Range<u64>) {
        if let Some(before) = self.ranges.iter_mut().find(|before| before.end == range.start) {
            before.end = range.end;
        } else if self.ranges.len() < MOST_RANGES {
            self.ranges.push_back(range);
        }
    }

    /// After `None` the thread must end.
    fn next(&mut self) -> Option<Range<u64>> {
        let next = self.ranges.pop_front();
        self.is_served = next.is_some();
        next
    }
}

fn serve(queue: &Mutex<Queue>, flusher: Flusher) -> Flusher {
    for range in std::iter::from_fn(|| lock(queue).next()) {
        if let Err(error) = flusher.flush(&range) {
            tracing::debug!(%error, "an early flush failed");
        }
    }
    flusher
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_connection_has_one_range_that_grows_and_the_queue_is_bounded() {
        let mut queue = Queue::default();
        for step in 0..3 {
            for start in (0..2 * MOST_RANGES as u64).map(|connection| connection * 100 + step) {
                queue.add(start..start + 1);
            }
        }
        let flushed: Vec<_> = std::iter::from_fn(|| queue.next()).collect();
        assert_eq!(
            (flushed.len(), &flushed[..2]),
            (MOST_RANGES, &[0..3, 100..103][..])
        );
    }

    #[test]
    fn the_thread_ends_without_work_and_the_next_one_gets_its_file() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(8192).unwrap();
        let early = EarlyFlush::default();
        let await_idle = || {
            while lock(&early.queue).is_served {
                thread::yield_now();
            }
        };
        early.begin(0..4096, || Err(io::Error::other("no descriptor is left")));
        early.begin(0..4096, || Ok(Flusher::of(file, 8192)));
        await_idle();
        early.begin(4096..8192, || panic!("opened twice"));
        await_idle();
        assert!(lock(&early.thread).is_some() && lock(&early.queue).ranges.is_empty());
    }
}
