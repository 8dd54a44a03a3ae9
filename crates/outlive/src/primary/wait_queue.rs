//! Threads that are parked while the leader drives the connection for them.
//!
//! Each is woken once, when its target is decided, so a group commit of many writers costs each of
//! them one wake-up. They are unparked only after the engine's lock is released: earlier they would
//! wait for the lock.

use std::thread::Thread;

use super::target::Target;

/// Parked threads, oldest first.
#[derive(Default)]
pub(super) struct WaitQueue {
    waiting: Vec<Waiting>,
    /// To be unparked once the lock is released.
    woken: Vec<Thread>,
    joined: u64,
}

struct Waiting {
    number: u64,
    thread: Thread,
    /// `None`: it is woken at every change, and looks for itself.
    target: Option<Target>,
}

impl WaitQueue {
    /// Adds the calling thread, which is about to park. Returns its number in the queue.
    pub(super) fn join(&mut self, target: Option<Target>) -> u64 {
        self.joined += 1;
        self.waiting.push(Waiting {
            number: self.joined,
            thread: std::thread::current(),
            target,
        });
        self.joined
    }

    /// Removes a thread that waits no longer, woken or not.
    pub(super) fn leave(&mut self, number: u64) {
        self.waiting.retain(|waiting| waiting.number != number);
    }

    /// Wakes the threads whose target is decided, and those without a target. Returns how many.
    pub(super) fn wake_decided(&mut self, is_decided: impl Fn(Target) -> bool) -> usize {
        let before = self.woken.len();
        let decided = self
            .waiting
            .extract_if(.., |waiting| waiting.target.is_none_or(&is_decided));
        self.woken.extend(decided.map(|waiting| waiting.thread));
        self.woken.len() - before
    }

    /// Wakes the oldest thread, if there is one, to become the leader.
    pub(super) fn wake_next(&mut self) {
        if !self.waiting.is_empty() {
            self.woken.push(self.waiting.remove(0).thread);
        }
    }

    /// Whether there are threads to unpark.
    pub(super) fn wakes(&self) -> bool {
        !self.woken.is_empty()
    }

    /// The threads to unpark. For a single one the list keeps its memory, so an operation allocates
    /// the same whether its own thread or the driver has led.
    pub(super) fn take_woken(&mut self) -> impl Iterator<Item = Thread> + use<> {
        let (single, many) = match self.woken.len() {
            0 | 1 => (self.woken.pop(), Vec::new()),
            _ => (None, std::mem::take(&mut self.woken)),
        };
        single.into_iter().chain(many)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> WaitQueue {
        let mut queue = WaitQueue::default();
        for target in [Some(Target::Set(1)), Some(Target::Set(2)), None] {
            queue.join(target);
        }
        queue
    }

    #[test]
    fn only_those_are_woken_for_whom_something_is_decided() {
        let mut queue = three();
        queue.wake_decided(|target| target == Target::Set(1));
        assert_eq!(
            queue.take_woken().count(),
            2,
            "the first, and the one without a target"
        );
        assert_eq!(queue.take_woken().count(), 0, "woken once");
        queue.wake_decided(|target| target == Target::Set(1));
        assert_eq!(queue.take_woken().count(), 0, "the second waits on");
        queue.wake_next();
        assert_eq!(queue.take_woken().count(), 1, "until it is to lead");
    }

    #[test]
    fn who_has_left_is_not_woken() {
        let mut queue = WaitQueue::default();
        let number = queue.join(None);
        queue.leave(number);
        queue.wake_next();
        queue.wake_decided(|_| true);
        assert_eq!(queue.take_woken().count(), 0);
    }
}
