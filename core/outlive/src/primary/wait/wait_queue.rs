//! Threads that sleep while the leader drives the connection for them.
//!
//! Threads whose sets are sent together are committed together. They sleep on one *bell*, and one
//! system call wakes them all. Woken one by one, each would take the processor from the thread that
//! has yet to wake the others. Bells ring only after the engine's lock is released: earlier the
//! threads would wait for the lock.

use std::sync::Condvar;

use super::target::Target;
use crate::primary::bounds::PERSISTS_IN_FLIGHT;

/// One for each flush in flight, one for the sets that wait for the next flush, and one for threads
/// that wait for something else than a set. A thread that shares a bell by chance wakes up for
/// nothing, and sleeps again.
const BELLS: usize = PERSISTS_IN_FLIGHT + 2;
const OTHERS_BELL: usize = BELLS - 1;

/// What threads sleep on, with the engine's lock.
pub(in crate::primary) type Bells = [Condvar; BELLS];

/// Sleeping threads, oldest first.
#[derive(Default)]
pub(in crate::primary) struct WaitQueue {
    waiting: Vec<Waiting>,
    /// The bell for sets that are not sent yet.
    open_bell: usize,
    /// For each other bell of sets, the index of its last one.
    sent_through: [u64; OTHERS_BELL],
    rings: Rings,
    joined: u64,
}

struct Waiting {
    position: Position,
    /// `None`: it is woken at every change, and checks its own condition.
    target: Option<Target>,
}

/// A thread's position in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::primary) struct Position {
    number: u64,
    pub(in crate::primary) bell: usize,
}

/// The threads that each bell wakes once the lock is released.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::primary) struct Rings([Ring; BELLS]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Ring {
    #[default]
    Nobody,
    One,
    All,
}

impl WaitQueue {
    /// Adds the calling thread, which is about to sleep.
    pub(in crate::primary) fn join(&mut self, target: Option<Target>) -> Position {
        self.joined += 1;
        let position = Position {
            number: self.joined,
            bell: match target {
                Some(Target::Set(index)) => self.bell_of(index),
                _ => OTHERS_BELL,
            },
        };
        self.waiting.push(Waiting { position, target });
        position
    }

    /// Removes a thread that sleeps no longer, woken or not.
    pub(in crate::primary) fn leave(&mut self, position: Position) {
        self.waiting.retain(|waiting| waiting.position != position);
    }

    /// The sets up to this index are on their way. Later ones get another bell.
    pub(in crate::primary) fn close_group(&mut self, through: u64) {
        self.sent_through[self.open_bell] = through;
        self.open_bell = (self.open_bell + 1) % OTHERS_BELL;
    }

    /// Wakes the threads whose target is decided, and those without a target. Returns how many.
    pub(in crate::primary) fn wake_decided(&mut self, is_decided: impl Fn(Target) -> bool) -> usize {
        let decided = self
            .waiting
            .extract_if(.., |waiting| waiting.target.is_none_or(&is_decided));
        decided
            .map(|waiting| self.rings.0[waiting.position.bell] = Ring::All)
            .count()
    }

    /// Wakes a thread of the oldest group, if there is one, to become the leader.
    pub(in crate::primary) fn wake_next(&mut self) {
        if let Some(oldest) = self.waiting.first() {
            let ring = &mut self.rings.0[oldest.position.bell];
            *ring = Ring::One.max(*ring);
        }
    }

    /// Whether there are threads to wake.
    pub(in crate::primary) fn wakes(&self) -> bool {
        self.rings != Rings::default()
    }

    /// The bells to ring.
    pub(in crate::primary) fn take_rings(&mut self) -> Rings {
        std::mem::take(&mut self.rings)
    }

    fn bell_of(&self, index: u64) -> usize {
        let mut oldest_first = (1..OTHERS_BELL).map(|step| (self.open_bell + step) % OTHERS_BELL);
        let sent = oldest_first.find(|bell| index <= self.sent_through[*bell]);
        sent.unwrap_or(self.open_bell)
    }
}

impl Rings {
    /// Wakes the threads. For a thread without the engine's lock.
    pub(in crate::primary) fn ring(self, bells: &Bells) {
        for (ring, bell) in self.0.into_iter().zip(bells) {
            match ring {
                Ring::Nobody => {}
                Ring::One => bell.notify_one(),
                Ring::All => bell.notify_all(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Ring::{All, Nobody, One};
    use super::*;

    #[test]
    fn a_group_is_woken_as_one_and_no_other_with_it() {
        let mut queue = WaitQueue::default();
        queue.join(Some(Target::Set(1)));
        queue.close_group(2);
        queue.join(Some(Target::Set(3)));
        queue.close_group(3);
        // A thread may begin to wait long after its set was sent.
        queue.join(Some(Target::Set(2)));
        assert_eq!(queue.wake_decided(|target| target <= Target::Set(2)), 2);
        assert_eq!(queue.take_rings().0, [All, Nobody, Nobody, Nobody]);
        assert_eq!(queue.wake_decided(|target| target <= Target::Set(2)), 0);
        assert!(!queue.wakes(), "woken once, and the third sleeps on");
        queue.wake_next();
        assert_eq!(queue.take_rings().0, [Nobody, One, Nobody, Nobody], "to lead");
        assert_eq!(queue.wake_decided(|_| true), 1, "it may not have been the one");
    }

    #[test]
    fn a_thread_without_a_target_is_woken_at_every_change_and_alone() {
        let mut queue = WaitQueue::default();
        queue.join(None);
        queue.join(Some(Target::Set(1)));
        assert_eq!(queue.wake_decided(|_| false), 1);
        assert_eq!(queue.take_rings().0, [Nobody, Nobody, Nobody, All]);
    }

    #[test]
    fn a_thread_that_has_left_is_not_woken() {
        let mut queue = WaitQueue::default();
        let position = queue.join(None);
        queue.leave(position);
        queue.wake_next();
        queue.wake_decided(|_| true);
        assert!(!queue.wakes());
    }
}
