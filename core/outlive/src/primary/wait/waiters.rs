//! The waiting threads and futures, and the *leader*: the one thread that drives the connection for
//! all of them.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use super::future_leader::Polling;
use super::patience::Patience;
use super::target::{Reached, Target};
use super::wait_queue::WaitQueue;
use super::wakers::Wakers;
use super::watch::Watch;

/// Threads and futures that wait, and what is known of the leader.
pub(in crate::primary) struct Waiters {
    pub(in crate::primary) futures: Wakers,
    pub(in crate::primary) threads: WaitQueue,
    pub(in crate::primary) polling: Polling,
    pub(in crate::primary) watch: Watch,
    pub(in crate::primary) patience: Patience,
    /// A thread leads.
    pub(in crate::primary) led: bool,
    /// The leader's own target, if it has one.
    leads_for: Option<Target>,
    /// The leader blocks on the connection, without the engine's lock.
    pub(in crate::primary) blocked: bool,
    /// Wakes a blocked leader.
    wake: Arc<OwnedFd>,
}

impl Waiters {
    /// `wake` is an event descriptor that does not block.
    pub(in crate::primary) fn new(wake: OwnedFd) -> Self {
        Self {
            futures: Wakers::default(),
            threads: WaitQueue::default(),
            polling: Polling::default(),
            watch: Watch::default(),
            patience: Patience::default(),
            led: false,
            leads_for: None,
            blocked: false,
            wake: Arc::new(wake),
        }
    }

    /// The calling thread leads from now on.
    pub(in crate::primary) fn lead(&mut self, target: Option<Target>) {
        self.polling.depose();
        (self.led, self.leads_for) = (true, target);
    }

    /// No thread leads any more.
    pub(in crate::primary) fn stop_leading(&mut self) {
        (self.led, self.leads_for) = (false, None);
    }

    /// The leader is about to block. Returns the descriptor that wakes it.
    pub(in crate::primary) fn block(&mut self) -> Arc<OwnedFd> {
        self.blocked = true;
        Arc::clone(&self.wake)
    }

    /// Whether there are threads or futures to wake once the engine's lock is released.
    pub(in crate::primary) fn wakes(&self) -> bool {
        self.threads.wakes() || self.futures.wakes()
    }

    /// Wakes everything whose target is decided. Returns how many, the leader included.
    pub(in crate::primary) fn wake_decided(&mut self, reached: Reached) -> usize {
        let is_decided = |target| reached.decides(target);
        let leader = usize::from(self.leads_for.is_some_and(is_decided));
        leader + self.futures.wake_decided(is_decided) + self.threads.wake_decided(is_decided)
    }

    /// Wakes a leader that blocks: another thread has taken from the connection what it waits for.
    pub(in crate::primary) fn wake_leader(&mut self) {
        if std::mem::take(&mut self.blocked) {
            // It fails only where so many wake-ups are pending that one more changes nothing.
            let _ = rustix::io::write(&self.wake, &1u64.to_le_bytes());
        }
    }
}
