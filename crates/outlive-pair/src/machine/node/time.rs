//! What the driver and other members learn of the [pair's time](crate::machine::pair_clock).

use crate::batch::{self, Record};
use crate::{Role, Service};

use super::{Clock, Effect, Node, PairClock, Purpose};

/// A primary whose host has another time of day journals the pair's time at least this often. Its
/// heartbeats carry the host's time, so a backup could otherwise take over with that.
const JOURNAL_EVERY_MS: u64 = 1000;

impl<S: Service> Node<S> {
    /// Whether a backup should call [`saw_heartbeat`](Self::saw_heartbeat).
    pub(crate) fn wants_heartbeat(&self) -> bool {
        self.role == Role::Backup && self.pair_clock.wants_heartbeat()
    }

    /// The primary's last heartbeat was at `at_ms`, by its host's clock.
    pub(crate) fn saw_heartbeat(&mut self, host: Clock, at_ms: u64) {
        self.pair_clock.saw_heartbeat(host, at_ms);
    }

    /// The time that a request would get now.
    pub(crate) fn time_ms(&self, host: Clock) -> u64 {
        let mut clock = self.pair_clock;
        clock.now(host, self.serves())
    }

    /// Moves the pair's time forward, for a test of a service.
    pub(crate) fn skip_to(&mut self, host: Clock, at_ms: u64) {
        self.pair_clock.now(host, self.serves());
        self.pair_clock.go_on_from(at_ms);
    }

    /// Whether the driver should send [`Event::Tick`](super::Event::Tick).
    pub(crate) fn wants_to_journal_time(&self, host: Clock) -> bool {
        let mut clock = self.pair_clock;
        let now_ms = clock.now(host, self.serves());
        self.is_time_due(&clock, now_ms)
    }

    pub(super) fn journal_time(&mut self, now: Clock) -> Option<Effect> {
        if !self.is_time_due(&self.pair_clock, now.unix_ms) {
            return None;
        }
        let (at_ms, entries) = (self.replica.advance(now.unix_ms), Vec::new());
        let set = batch::encode(&Record::Requests { at_ms, entries });
        let effect = Effect::Append { set, answers: vec![] };
        self.room.note(&effect);
        Some(effect)
    }

    fn is_time_due(&self, clock: &PairClock, now_ms: u64) -> bool {
        self.role == Role::Primary
            && clock.ahead_ms() != 0
            && now_ms.saturating_sub(self.replica.at_ms()) >= JOURNAL_EVERY_MS
            && !self.replica.is_spoilt()
            && !self.is_outgrown()
            && self.room.takes(batch::set_bound_bytes(0), Purpose::Any)
    }
}
