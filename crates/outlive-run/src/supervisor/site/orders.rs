//! What the operator and the manager tell a supervisor.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use outlive_directory::lock;

use crate::machine::Orders;

/// What a running supervisor is told to do on its own host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// End the program, let another host take over, and end.
    Stop,
}

/// The orders that the machine has not had yet. One to stop stays.
#[derive(Default)]
pub(crate) struct Inbox {
    orders: Mutex<Orders>,
    has_changed: Condvar,
}

impl Inbox {
    pub(crate) fn give(&self, add: impl FnOnce(&mut Orders)) {
        add(&mut lock(&self.orders));
        self.has_changed.notify_all();
    }

    pub(crate) fn take(&self) -> Orders {
        let mut orders = lock(&self.orders);
        let kept = Orders {
            stop: orders.stop,
            ..Orders::default()
        };
        std::mem::replace(&mut orders, kept)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        lock(&self.orders).stop.is_some()
    }

    /// Waits up to this time for an order to stop, and returns whether there is one.
    pub(crate) fn await_stop(&self, time: Duration) -> bool {
        self.wait(time, |orders| orders.stop.is_some());
        self.is_stopping()
    }

    /// Waits up to this time for any order.
    pub(crate) fn await_any(&self, time: Duration) {
        self.wait(time, |orders| *orders != Orders::default());
    }

    fn wait(&self, time: Duration, until: impl Fn(&Orders) -> bool) {
        let waited = self
            .has_changed
            .wait_timeout_while(lock(&self.orders), time, |orders| !until(orders));
        drop(waited.unwrap_or_else(PoisonError::into_inner));
    }
}
