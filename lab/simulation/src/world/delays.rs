//! Tickets that reach a unit late. Random latencies rarely reorder the handshakes of two owners.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use outlive_fabric::Ticket;

use super::actor::Actor;
use crate::machine;

/// How an actor presents a ticket to the unit with this number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Handshake {
    /// On a new connection.
    Connect(Actor, u8),
    /// On the connection over which it has followed the region.
    Redeem(Actor, u8),
}

#[derive(Clone, Copy)]
pub(super) enum Delay {
    /// Each ticket takes this long.
    By(Duration),
    /// No ticket arrives before this virtual time.
    Until(Duration),
}

/// How long the tickets for writing take to reach their unit.
#[derive(Default)]
pub(super) struct TicketDelays(Mutex<BTreeMap<Handshake, Delay>>);

impl TicketDelays {
    pub(super) fn set(&self, handshake: Handshake, delay: Delay) {
        self.lock().insert(handshake, delay);
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    pub(super) fn await_arrival(&self, handshake: Handshake, ticket: &Ticket) {
        let delay = self.lock().get(&handshake).copied();
        match delay.filter(|_| ticket.terms.rights.allows_write()) {
            Some(Delay::By(time)) => std::thread::sleep(time),
            Some(Delay::Until(time)) => std::thread::sleep(time.saturating_sub(machine::now())),
            None => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Handshake, Delay>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
