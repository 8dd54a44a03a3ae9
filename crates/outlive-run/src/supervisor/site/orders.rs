//! What the operator and the manager tell a supervisor.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// What a running supervisor is told to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// End the program, let another host take over, and end.
    Stop,
    /// End the program, let another host take over, and become a standby.
    HandOver,
}

/// An [`Order`], or one that only the manager gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::supervisor) enum Told {
    Stop,
    HandOver,
    /// End the program, and let no host run it.
    StopEverywhere,
}

impl From<Order> for Told {
    fn from(order: Order) -> Self {
        match order {
            Order::Stop => Self::Stop,
            Order::HandOver => Self::HandOver,
        }
    }
}

/// The orders as they arrive. One to stop is final.
pub(in crate::supervisor) struct Orders {
    given: Receiver<Told>,
    stop: Cell<Option<Told>>,
}

impl Orders {
    pub(in crate::supervisor) fn new(given: Receiver<Told>) -> Self {
        Self {
            given,
            stop: Cell::new(None),
        }
    }

    /// Waits for an order, but not longer than `time`.
    pub(in crate::supervisor) fn wait(&self, time: Duration) -> Option<Told> {
        let told = self.stop.get().or_else(|| match self.given.recv_timeout(time) {
            Ok(told) => Some(told),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                thread::sleep(time);
                None
            }
        });
        self.stop.set(told.filter(|told| *told != Told::HandOver));
        told
    }

    /// Like [`wait`](Self::wait), for a host that has nothing to hand over.
    pub(in crate::supervisor) fn stop_within(&self, time: Duration) -> Option<Told> {
        let mut told = self.wait(time);
        while told == Some(Told::HandOver) {
            told = self.wait(Duration::ZERO);
        }
        told
    }
}
