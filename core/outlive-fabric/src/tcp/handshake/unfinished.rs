//! Unfinished handshakes. Their number is bounded, and a flood of them cannot lock other clients
//! out.
//!
//! When there is no slot for a new connection, another handshake is evicted, from the source that
//! holds the most. Handshakes that were refused and only deliver the reason go first, then those
//! that have not named an existing ticket; among equals, the oldest. So a client that opens
//! connections and stays silent evicts its own. Unless it was refused, a handshake cannot be
//! evicted in its first moments, which are all that a client with a ticket needs. Meanwhile the new
//! connection waits in the system's queue.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::ConnectionId;

/// The time in which a handshake cannot be evicted, unless it was refused: a round trip and the
/// wake-up of a thread on a busy machine. At the default limits, it restricts a flood to some
/// thousand accepted connections a second.
const GRACE: Duration = Duration::from_millis(20);

/// The source of a connection, as far as it can be identified: an IPv4 address, or the half of an
/// IPv6 address that names a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(in crate::tcp) struct Source(u128);

impl Source {
    pub(in crate::tcp) fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self(u128::from(u32::from(address))),
            // A host can connect from every address of its network.
            IpAddr::V6(address) => Self(u128::from(address) & !u128::from(u64::MAX)),
        }
    }
}

/// The unfinished handshakes of a listener.
#[derive(Debug)]
pub(in crate::tcp) struct Unfinished {
    /// In the order in which they began.
    waiting: Vec<Waiting>,
    bound: usize,
    bound_per_source: usize,
}

#[derive(Debug)]
struct Waiting {
    connection: ConnectionId,
    source: Source,
    begun: Instant,
    stage: Stage,
}

/// How far a handshake has come. Earlier variants are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::tcp) enum Stage {
    /// It was refused, and only the reason is still to be delivered.
    Refused,
    /// It has not named a ticket that exists.
    Silent,
    /// It has named an existing ticket, and must still send its proof.
    Challenged,
}

impl Unfinished {
    pub(in crate::tcp) fn new(bound: usize, bound_per_source: usize) -> Self {
        Self {
            waiting: Vec::new(),
            bound: bound.max(1),
            bound_per_source: bound_per_source.max(1),
        }
    }

    /// Adds a new connection. Returns the connection that it evicts, which the caller must stop.
    ///
    /// # Errors
    /// When to try again, if no handshake can be evicted yet.
    pub(in crate::tcp) fn begin(
        &mut self,
        connection: ConnectionId,
        source: Source,
        now: Instant,
    ) -> Result<Option<ConnectionId>, Instant> {
        let of_source = self.waiting.iter().filter(|waiting| waiting.source == source);
        let candidate = if of_source.count() >= self.bound_per_source {
            self.first_of(source)
        } else if self.waiting.len() >= self.bound {
            self.largest().and_then(|largest| self.first_of(largest))
        } else {
            None
        };
        let driven_out = match candidate {
            None => None,
            Some(candidate) => {
                let grace_ends = candidate.begun + GRACE;
                if candidate.stage != Stage::Refused && grace_ends > now {
                    return Err(grace_ends);
                }
                Some(candidate.connection)
            }
        };
        if let Some(connection) = driven_out {
            self.end(connection);
        }
        self.waiting.push(Waiting {
            connection,
            source,
            begun: now,
            stage: Stage::Silent,
        });
        Ok(driven_out)
    }

    /// Records that a handshake has reached `stage`.
    pub(in crate::tcp) fn reach(&mut self, connection: ConnectionId, stage: Stage) {
        let mut waiting = self.waiting.iter_mut();
        if let Some(waiting) = waiting.find(|waiting| waiting.connection == connection) {
            waiting.stage = stage;
        }
    }

    /// Removes a handshake that is finished or was evicted. Returns whether it was still present.
    pub(in crate::tcp) fn end(&mut self, connection: ConnectionId) -> bool {
        let before = self.waiting.len();
        self.waiting.retain(|waiting| waiting.connection != connection);
        self.waiting.len() < before
    }

    /// The source that holds the most handshakes. Among equals, the one that has waited longest.
    fn largest(&self) -> Option<Source> {
        let mut counts: HashMap<Source, usize> = HashMap::new();
        for waiting in &self.waiting {
            *counts.entry(waiting.source).or_default() += 1;
        }
        let most = counts.values().copied().max()?;
        let mut waiting = self.waiting.iter();
        waiting
            .find(|waiting| counts[&waiting.source] == most)
            .map(|waiting| waiting.source)
    }

    /// The handshake of a source that is evicted first.
    fn first_of(&self, source: Source) -> Option<&Waiting> {
        let of_source = self.waiting.iter().filter(|waiting| waiting.source == source);
        // Among those at the same stage, this returns the oldest.
        of_source.min_by_key(|waiting| waiting.stage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(last: u8) -> Source {
        Source::of(IpAddr::from([10, 0, 0, last]))
    }

    fn id(number: u64) -> ConnectionId {
        ConnectionId(number)
    }

    /// Begins each handshake one grace period after the previous one, so that only their order
    /// matters.
    struct Slowly(Unfinished, Instant);

    impl Slowly {
        fn new(bound: usize, bound_per_source: usize) -> Self {
            Self(Unfinished::new(bound, bound_per_source), Instant::now())
        }

        fn begin(&mut self, number: u64, from: u8) -> Option<ConnectionId> {
            self.1 += GRACE;
            self.0
                .begin(id(number), source(from), self.1)
                .expect("graces are over")
        }
    }

    #[test]
    fn a_flood_drives_out_itself() {
        let mut unfinished = Slowly::new(4, 4);
        assert_eq!(unfinished.begin(1, 1), None);
        for number in 2..=4 {
            assert_eq!(unfinished.begin(number, 2), None);
        }
        for number in 5..100 {
            assert_eq!(unfinished.begin(number, 2), Some(id(number - 3)));
        }
        assert_eq!(unfinished.begin(100, 3), Some(id(97)));
        assert_eq!(unfinished.0.waiting.len(), 4);
    }

    #[test]
    fn one_source_has_a_part_of_the_places_only() {
        let mut unfinished = Slowly::new(8, 2);
        assert_eq!(unfinished.begin(1, 1), None);
        assert_eq!(unfinished.begin(2, 1), None);
        assert_eq!(unfinished.begin(3, 1), Some(id(1)));
        assert_eq!(unfinished.begin(4, 2), None);
    }

    #[test]
    fn refused_clients_are_evicted_first_and_those_that_named_a_ticket_last() {
        let mut unfinished = Slowly::new(3, 3);
        for number in 1..=3 {
            unfinished.begin(number, 1);
        }
        unfinished.0.reach(id(1), Stage::Challenged);
        unfinished.0.reach(id(3), Stage::Refused);
        assert_eq!(unfinished.begin(4, 1), Some(id(3)));
        assert_eq!(unfinished.begin(5, 1), Some(id(2)));
        unfinished.0.reach(id(4), Stage::Challenged);
        unfinished.0.reach(id(5), Stage::Challenged);
        assert_eq!(unfinished.begin(6, 1), Some(id(1)));
    }

    #[test]
    fn for_a_moment_nobody_is_driven_out() {
        let (mut unfinished, now) = (Unfinished::new(1, 1), Instant::now());
        assert_eq!(unfinished.begin(id(1), source(1), now), Ok(None));
        let early = now + GRACE / 2;
        assert_eq!(unfinished.begin(id(2), source(1), early), Err(now + GRACE));
        assert_eq!(unfinished.begin(id(2), source(1), now + GRACE), Ok(Some(id(1))));
        unfinished.reach(id(2), Stage::Refused);
        assert_eq!(unfinished.begin(id(3), source(1), now + GRACE), Ok(Some(id(2))));
    }

    #[test]
    fn a_finished_handshake_makes_room() {
        let (mut unfinished, now) = (Unfinished::new(1, 1), Instant::now());
        assert_eq!(unfinished.begin(id(1), source(1), now), Ok(None));
        assert!(unfinished.end(id(1)));
        assert!(!unfinished.end(id(1)));
        assert_eq!(unfinished.begin(id(2), source(1), now), Ok(None));
    }

    #[test]
    fn a_network_of_addresses_is_one_source() {
        let of = |text: &str| Source::of(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:1"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), source(1));
        assert_ne!(source(1), source(2));
    }
}
