//! Group commit: concurrent callers share one flush.
//!
//! A flush covers only writes that were placed before it began. So each caller needs the first
//! flush that begins after its call. One of the waiting callers runs it (the *leader*), and the
//! others wait for its result. Callers that arrive meanwhile gather for the next flush.
//!
//! After a failed flush nothing is certain, and no further flush is tried. A flush that was
//! *refused* for lack of space on a full disk has changed nothing. All callers that share it get
//! the error, and the next flush covers its ranges, too.

use std::io;
use std::mem::take;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::MediaError;

/// Most ranges of refused flushes that are kept for the next one. More are merged into a single
/// range.
const MOST_REFUSED_RANGES: usize = 1024;

/// Lets concurrent persists share flushes. A failure is remembered permanently.
#[derive(Debug, Default)]
pub struct FlushGroup {
    turns: Mutex<Turns>,
    /// Callers that wait for an even, and for an odd flush number. Two suffice, since callers never
    /// wait for more than two flushes at a time.
    turned: [Condvar; 2],
    poisoned: AtomicBool,
    asked: AtomicU64,
    /// Flushes outside the group, which no callers share.
    alone: AtomicU64,
}

#[derive(Debug, Default)]
struct Turns {
    /// Number of flushes that have begun. They run one at a time.
    begun: u64,
    /// The number of the last successful flush.
    succeeded: u64,
    /// The number of the last refused flush, and what helps against the full disk.
    refused: (u64, String),
    /// Since when a flush is running.
    running: Option<Instant>,
    /// Number of callers that wait for an even, and for an odd flush.
    waiting: [usize; 2],
    /// Ranges for the next even, and the next odd flush.
    ranges: [Vec<Range<u64>>; 2],
    /// Why the medium is poisoned.
    failure: Option<String>,
}

impl FlushGroup {
    /// Makes these ranges persistent. Returns after a flush of them that began after this call has
    /// succeeded. This caller or another one runs `flush`, with the ranges of all callers that
    /// share it. All callers must pass a `flush` of the same medium.
    ///
    /// # Errors
    /// [`MediaError::Poisoned`] if that flush or an earlier one failed; [`MediaError::DiskFull`].
    pub fn persist(
        &self,
        ranges: impl IntoIterator<Item = Range<u64>>,
        flush: impl FnOnce(&[Range<u64>]) -> io::Result<()>,
    ) -> Result<(), MediaError> {
        let mut turns = self.lock();
        self.asked.fetch_add(1, Ordering::Relaxed);
        turns.check()?;
        let needed = turns.begun + 1;
        turns.ranges[slot_of(needed)].extend(ranges);
        while turns.succeeded < needed {
            turns.check()?;
            turns.check_room(needed)?;
            if turns.running.is_some() {
                turns = self.wait(turns, needed);
                continue;
            }
            turns.begun += 1;
            turns.running = Some(Instant::now());
            let ranges = take(&mut turns.ranges[slot_of(needed)]);
            drop(turns);
            // Ends the turn even if the backend panics, so that no caller waits for ever.
            let mut lead = Lead {
                group: self,
                ranges,
                outcome: None,
            };
            lead.outcome = Some(flush(&lead.ranges));
            drop(lead);
            let turns = self.lock();
            return if turns.succeeded >= needed {
                Ok(())
            } else {
                turns.check().and_then(|()| turns.check_room(needed))
            };
        }
        Ok(())
    }

    /// Adds these ranges to the next flush, whichever caller runs it.
    pub fn persist_with_next(&self, ranges: impl IntoIterator<Item = Range<u64>>) {
        let mut turns = self.lock();
        let next = slot_of(turns.begun + 1);
        // After a failure there is no next flush that would take the ranges.
        if turns.failure.is_none() {
            turns.ranges[next].extend(ranges);
        }
    }

    /// Runs a flush that costs less than waiting for other callers would. It delays no other
    /// caller, and shares nothing but a failure.
    ///
    /// # Errors
    /// [`MediaError::Poisoned`] if it or an earlier flush failed; [`MediaError::DiskFull`].
    pub fn persist_alone(&self, flush: impl FnOnce() -> io::Result<()>) -> Result<(), MediaError> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        self.flush_alone(flush)
    }

    /// Like [`persist_alone`](Self::persist_alone), for a part of a coming
    /// [`persist`](Self::persist) that takes so long that other callers should not wait for it.
    /// Does not count as a persist of its own.
    ///
    /// # Errors
    /// The same.
    pub fn flush_alone(&self, flush: impl FnOnce() -> io::Result<()>) -> Result<(), MediaError> {
        self.check()?;
        self.alone.fetch_add(1, Ordering::Relaxed);
        match flush() {
            Ok(()) => self.check(),
            Err(error) => {
                if let Some(reason) = MediaError::of_full_disk(&error) {
                    return Err(MediaError::DiskFull { reason });
                }
                let mut turns = self.lock();
                turns.failure.get_or_insert_with(|| error.to_string());
                self.poisoned.store(true, Ordering::Release);
                tracing::error!(%error, "a flush failed; the medium is poisoned");
                turns.check()
            }
        }
    }

    /// Waits until the flush `needed` has ended, or can begin.
    fn wait<'a>(&self, mut turns: MutexGuard<'a, Turns>, needed: u64) -> MutexGuard<'a, Turns> {
        let slot = slot_of(needed);
        turns.waiting[slot] += 1;
        let waited = self.turned[slot].wait(turns);
        let mut turns = waited.unwrap_or_else(PoisonError::into_inner);
        turns.waiting[slot] -= 1;
        turns
    }

    /// Fails if any flush has failed. Costs one atomic load.
    ///
    /// # Errors
    /// [`MediaError::Poisoned`].
    pub fn check(&self) -> Result<(), MediaError> {
        if self.poisoned.load(Ordering::Acquire) {
            self.lock().check()
        } else {
            Ok(())
        }
    }

    /// Why the medium is poisoned, if it is.
    pub fn failure(&self) -> Option<String> {
        self.lock().failure.clone()
    }

    /// Number of persists requested.
    pub fn asked(&self) -> u64 {
        self.asked.load(Ordering::Relaxed)
    }

    /// Number of flushes begun.
    pub fn flushes(&self) -> u64 {
        self.lock().begun + self.alone.load(Ordering::Relaxed)
    }

    /// How long the shared flush has been running; zero if there is none.
    pub(crate) fn flushing_for(&self) -> Duration {
        self.lock()
            .running
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The slot for a flush number: even or odd.
fn slot_of(number: u64) -> usize {
    usize::from(!number.is_multiple_of(2))
}

impl Turns {
    fn check(&self) -> Result<(), MediaError> {
        match &self.failure {
            Some(reason) => Err(MediaError::Poisoned {
                reason: reason.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Fails if flush `number` was refused.
    fn check_room(&self, number: u64) -> Result<(), MediaError> {
        match &self.refused {
            (last, reason) if *last >= number => Err(MediaError::DiskFull {
                reason: reason.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Adds the ranges of a refused flush to the next one, since some may have no caller that would
    /// try again.
    fn carry_over(&mut self, ranges: &mut Vec<Range<u64>>) {
        let next = &mut self.ranges[slot_of(self.begun + 1)];
        next.append(ranges);
        if next.len() > MOST_REFUSED_RANGES {
            let start = next.iter().map(|range| range.start).min().unwrap_or(0);
            let end = next.iter().map(|range| range.end).max().unwrap_or(0);
            next.clear();
            next.push(start..end);
        }
    }
}

struct Lead<'a> {
    group: &'a FlushGroup,
    ranges: Vec<Range<u64>>,
    /// `None` until the flush has ended.
    outcome: Option<io::Result<()>>,
}

impl Drop for Lead<'_> {
    fn drop(&mut self) {
        let mut turns = self.group.lock();
        turns.running = None;
        let outcome = self.outcome.take();
        let outcome = outcome.unwrap_or_else(|| Err(io::Error::other("the flush did not end")));
        let full = outcome.as_ref().err().and_then(MediaError::of_full_disk);
        if full.is_some() {
            turns.carry_over(&mut self.ranges);
        }
        // Returns the empty list to its slot, to reuse its memory. The slot is still unused: it is
        // for the flush after the next one, which no caller can need yet.
        self.ranges.clear();
        let ended = slot_of(turns.begun);
        turns.ranges[ended] = take(&mut self.ranges);
        match (outcome, full) {
            // If a flush outside the group failed meanwhile, this success proves nothing.
            (Ok(()), _) if turns.failure.is_none() => turns.succeeded = turns.begun,
            (Ok(()), _) => {}
            (Err(_), Some(reason)) => turns.refused = (turns.begun, reason),
            (Err(error), None) => {
                turns.failure = Some(error.to_string());
                self.group.poisoned.store(true, Ordering::Release);
                tracing::error!(%error, "a flush failed; the medium is poisoned");
            }
        }
        let (ended, next) = (slot_of(turns.begun), slot_of(turns.begun + 1));
        let (done, wait) = (turns.waiting[ended] > 0, turns.waiting[next] > 0);
        let failed = turns.failure.is_some();
        drop(turns);
        if done {
            self.group.turned[ended].notify_all();
        }
        // One waiting caller runs the next flush. The others would wake up for nothing.
        if wait && failed {
            self.group.turned[next].notify_all();
        } else if wait {
            self.group.turned[next].notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::{iter, thread};

    use super::*;

    /// A flush that blocks until the test sends its result.
    fn held(
        began: mpsc::Sender<()>,
        end: mpsc::Receiver<io::Result<()>>,
    ) -> impl FnOnce(&[Range<u64>]) -> io::Result<()> {
        move |_| {
            began.send(()).expect("the test listens");
            end.recv().expect("the test says how it ends")
        }
    }

    #[test]
    fn a_flush_that_began_before_does_not_count() {
        let group = FlushGroup::default();
        let (began, begins) = mpsc::channel();
        let (end, ends) = mpsc::channel();
        let (late_began, late_begins) = mpsc::channel();
        let (late_end, late_ends) = mpsc::channel();
        thread::scope(|scope| {
            let early = scope.spawn(|| group.persist([], held(began, ends)));
            begins.recv().expect("the first flush begins");
            let late = scope.spawn(|| group.persist([], held(late_began, late_ends)));
            while group.asked() < 2 {
                thread::yield_now();
            }
            end.send(Ok(())).expect("the first flush waits");
            early.join().expect("no panic").expect("its own flush succeeded");
            late_begins
                .recv()
                .expect("the late caller runs a flush of its own");
            assert!(!late.is_finished());
            late_end.send(Ok(())).expect("it waits");
            late.join().expect("no panic").expect("succeeded");
        });
        assert_eq!(group.flushes(), 2);
    }

    #[test]
    fn callers_that_wait_share_the_next_flush() {
        const WAITING: u64 = 8;
        let group = FlushGroup::default();
        let (began, begins) = mpsc::channel();
        let (end, ends) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(|| group.persist([], held(began, ends)));
            begins.recv().expect("begins");
            let waiting: Vec<_> = (0..WAITING)
                .map(|_| scope.spawn(|| group.persist([], |_| Ok(()))))
                .collect();
            // Each caller holds the lock from its count until it sleeps. Taking the lock once after
            // the last count therefore waits until all of them sleep.
            while group.asked() < WAITING + 1 {
                thread::yield_now();
            }
            drop(group.lock());
            end.send(Ok(())).expect("waits");
            for caller in waiting {
                caller.join().expect("no panic").expect("succeeded");
            }
        });
        assert_eq!(group.flushes(), 2);
        assert_eq!(group.asked(), WAITING + 1);
    }

    #[test]
    fn a_failed_flush_fails_all_callers_that_share_it_and_all_later_ones() {
        let group = FlushGroup::default();
        let (began, begins) = mpsc::channel();
        let (end, ends) = mpsc::channel();
        thread::scope(|scope| {
            let leader = scope.spawn(|| group.persist([], held(began, ends)));
            begins.recv().expect("begins");
            let followers = [(); 3].map(|()| scope.spawn(|| group.persist([], |_| Ok(()))));
            while group.asked() < 4 {
                thread::yield_now();
            }
            // Each caller holds the lock from its count until it sleeps.
            drop(group.lock());
            end.send(Err(io::Error::other("device gone"))).expect("waits");
            assert!(leader.join().expect("no panic").is_err());
            for follower in followers {
                assert!(follower.join().expect("no panic").is_err());
            }
        });
        let again = group.persist([], |_| panic!("a poisoned medium is not flushed again"));
        assert!(matches!(again, Err(MediaError::Poisoned { reason }) if reason.contains("device gone")));
        assert!(group.check().is_err());
    }

    #[test]
    fn a_refused_flush_poisons_nothing_and_the_next_one_covers_its_ranges() {
        let group = FlushGroup::default();
        let full = || {
            let reason = "free 1 MiB".to_owned();
            Err(io::Error::other(MediaError::DiskFull { reason }))
        };
        let (began, begins) = mpsc::channel();
        let (end, ends) = mpsc::channel();
        thread::scope(|scope| {
            let leader = scope.spawn(|| group.persist([], held(began, ends)));
            begins.recv().expect("begins");
            let waiting = [1, 2, 3].map(|at| {
                let group = &group;
                scope.spawn(move || group.persist(iter::once(at..at + 1), |_| full()))
            });
            while group.asked() < 4 {
                thread::yield_now();
            }
            // Each caller holds the lock from its count until it sleeps.
            drop(group.lock());
            end.send(Ok(())).expect("waits");
            leader.join().expect("no panic").expect("succeeded");
            for caller in waiting {
                let refused = caller.join().expect("no panic");
                assert!(
                    matches!(refused, Err(MediaError::DiskFull { reason }) if reason.contains("free 1 MiB"))
                );
            }
        });
        assert_eq!(group.flushes(), 2, "one was refused for all who shared it");
        let covered = group.persist(iter::once(9..10), |ranges| {
            let covers = |at: &u64| ranges.iter().any(|range| range.contains(at));
            assert!([1, 2, 3, 9].iter().all(covers), "{ranges:?}");
            Ok(())
        });
        covered.expect("nothing was lost");
    }

    #[test]
    fn a_backend_that_panics_poisons_and_nobody_hangs() {
        let group = FlushGroup::default();
        let outcome = thread::scope(|scope| scope.spawn(|| group.persist([], |_| panic!("bug"))).join());
        assert!(outcome.is_err());
        assert!(matches!(
            group.persist([], |_| Ok(())),
            Err(MediaError::Poisoned { .. })
        ));
    }
}
