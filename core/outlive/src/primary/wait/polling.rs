//! A future that leads: it drives the connection in its own polls, and wakes itself for the next
//! one.
//!
//! If the driver led instead, a commit would wait for two threads to wake up: the driver, and then
//! the executor's. That takes longer than a round trip. So one future spins for as long as a thread
//! would, and the executor's other tasks run between its polls. Then it leaves the rest to the
//! driver.
//!
//! Nothing forces an executor to poll a future again. So the driver [watches](super::watch), and
//! leads if a future has missed its turn.

use std::task::{Context, Poll};
use std::thread;
use std::time::Instant;

use super::future_leader::Leader;
use super::target::Target;
use crate::Result;
use crate::primary::engine::{Engine, Turn};
use crate::primary::shared::PrimaryShared;

impl PrimaryShared {
    /// Returns the result of `then` once `target` is reached. Until then the future is registered,
    /// and must [leave](Self::leave) if it is dropped.
    pub(in crate::primary) fn poll<T>(
        &self,
        target: Target,
        context: &Context<'_>,
        then: impl FnOnce(&Engine) -> Result<T>,
    ) -> Poll<Result<T>> {
        let mut engine = self.lock();
        let leads = engine.outcome(target).is_none() && engine.lead_in_poll(target);
        if let Some(outcome) = engine.outcome(target) {
            engine.forget_future(target);
            return Poll::Ready(outcome.and_then(|()| then(&engine)));
        }
        engine.waiters.futures.insert(target, context.waker());
        let needs_driver = match leads {
            true => engine.waiters.watch.ask(),
            false => !engine.waiters.polling.goes_on(),
        };
        drop(engine);
        if needs_driver {
            self.wake_driver();
        }
        if leads {
            // The unit may need this processor.
            thread::yield_now();
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// The future of `target` waits no longer.
    pub(in crate::primary) fn leave(&self, target: Target) {
        self.lock().forget_future(target);
    }
}

impl Engine {
    /// Takes a turn if the future of `target` leads, or can begin to. Returns whether it still
    /// leads.
    fn lead_in_poll(&mut self, target: Target) -> bool {
        if self.waiters.led || !self.is_connected() || self.has_long_turns() {
            self.waiters.polling.depose();
            return false;
        }
        let mut leader = match self.waiters.polling.leader.take_if(|it| it.target == target) {
            Some(leader) => leader,
            None if self.waiters.polling.has_leader() => return false,
            None => match Leader::begin(target, self.waiters.patience.spin_for()) {
                Some(leader) => leader,
                None => return false,
            },
        };
        // The wait for the unit begins only when delayed sets are sent.
        let was_delaying = self.delays_sending;
        let turn = self.turn();
        let now = Instant::now();
        if turn != Turn::Idle {
            self.waiters.patience.waited(now - leader.quiet_since);
        }
        if turn != Turn::Idle || was_delaying {
            (leader.quiet_since, leader.until) = (now, now + self.waiters.patience.spin_for());
        }
        leader.spinning.take_if(|_| now >= leader.until);
        let leads = leader.spinning.is_some();
        self.waiters.polling.leader = Some(leader);
        leads
    }

    /// If the future was the leader, the next one is woken to lead.
    fn forget_future(&mut self, target: Target) {
        let waiters = &mut self.waiters;
        waiters.futures.remove(target);
        if waiters.polling.leader.take_if(|it| it.target == target).is_some() {
            waiters.futures.wake_next();
        }
    }
}
