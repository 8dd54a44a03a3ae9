//! The lease during which a primary answers reads without asking the units.
//!
//! A confirmation that succeeds shows that no successor had the region when it was sent. The lease
//! lasts for [`LEASE`] from then. A successor begins to serve only [`SUCCESSOR_WAITS_MS`] after it
//! has got the region. Commits never depend on this. `lab/models/src/leasing.rs` is the model.
//!
//! The region records only that a primary holds leases, so both times are part of the format.

use std::time::Duration;

const LEASE: Duration = Duration::from_millis(35);
pub(crate) const SUCCESSOR_WAITS_MS: u64 = 45;
// One clock may be a quarter faster than the other. The successor counts whole milliseconds.
const _: () = assert!(LEASE.as_millis() * 5 <= (SUCCESSOR_WAITS_MS as u128 - 1) * 4);

/// This leaves two thirds of a lease for a round trip.
pub(crate) const RENEW_EVERY: Duration = Duration::from_millis(12);
/// A primary renews its lease for so long after a read, and then costs the units nothing.
const WANTED_FOR: Duration = Duration::from_secs(10);

/// The lease of one tenure. All times are by the holder's clock, since any fixed moment.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    until: Duration,
    wanted_until: Duration,
    /// The confirmation that will renew it, and when that was sent.
    renewal: Option<(u64, Duration)>,
    renews_at: Duration,
}

impl Lease {
    /// Whether reads that have arrived by `now` need no confirmation.
    pub(crate) fn covers_reads(&mut self, now: Duration) -> bool {
        self.wanted_until = now + WANTED_FOR;
        now < self.until
    }

    pub(crate) fn is_wanted(&self, now: Duration) -> bool {
        now < self.wanted_until
    }

    pub(crate) fn is_due(&self, now: Duration) -> bool {
        self.is_wanted(now) && self.renewal.is_none() && now >= self.renews_at
    }

    /// The confirmation with this number is about to be sent.
    pub(crate) fn asks(&mut self, number: u64, now: Duration) {
        if self.renewal.is_none() {
            // A timer that rings a little early must find it due.
            (self.renewal, self.renews_at) = (Some((number, now)), now + RENEW_EVERY * 3 / 4);
        }
    }

    /// This confirmation and every earlier one have succeeded.
    pub(crate) fn confirmed(&mut self, number: u64) {
        if let Some((_, sent)) = self.renewal.take_if(|(awaited, _)| *awaited <= number) {
            self.until = sent + LEASE;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_from_its_request_and_is_renewed_only_while_clients_read() {
        let (mut lease, ms) = (Lease::default(), Duration::from_millis);
        assert!(!lease.is_due(ms(100)) && !lease.covers_reads(ms(100)));
        lease.asks(1, ms(100));
        lease.asks(2, ms(130));
        assert!(!lease.covers_reads(ms(131)) && !lease.is_due(ms(131)));
        lease.confirmed(2);
        assert!(lease.covers_reads(ms(134)) && !lease.covers_reads(ms(135)));
        assert!(lease.is_due(ms(135)) && !lease.is_due(ms(135) + WANTED_FOR));
    }
}
