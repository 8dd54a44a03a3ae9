//! Rejected clients, reported at a limited rate so that they cannot flood the log.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use super::source::SourceHost;
use crate::Name;

/// Failures of one source that are reported without delay. After that, one per second is.
const BURST: u32 = 10;
const REFILL: Duration = Duration::from_secs(1);
/// Sources in the table. A source that was removed starts again with a full burst.
const MAX_SOURCES: usize = 1024;
/// How the reasons begin that are about a certificate.
pub(super) const REFUSED_BY_US: &str = "client certificate refused: ";
pub(super) const REFUSED_BY_CLIENT: &str = "the client refused us: ";

/// A rejected client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// Its address.
    pub source: SocketAddr,
    /// The name in the client's certificate, if it presented one. This is a claim, not a proof.
    pub claimed: Option<Name>,
    /// Why it was rejected.
    pub reason: String,
    /// Number of earlier failures of the same source that were not reported.
    pub untold: u64,
}

/// Limits the reports with a token bucket per source.
#[derive(Debug, Default)]
pub(super) struct LogLimiter {
    sources: HashMap<SourceHost, Bucket>,
}

#[derive(Debug)]
struct Bucket {
    tokens: u32,
    filled: Instant,
    untold: u64,
}

impl LogLimiter {
    /// Returns `None` if this failure of `source` must not be reported, and otherwise the number of
    /// unreported failures before it.
    pub(super) fn allow(&mut self, source: IpAddr, now: Instant) -> Option<u64> {
        let source = SourceHost::of(source);
        if !self.sources.contains_key(&source) && self.sources.len() >= MAX_SOURCES {
            self.forget_the_quietest();
        }
        let bucket = self.sources.entry(source).or_insert(Bucket {
            tokens: BURST,
            filled: now,
            untold: 0,
        });
        bucket.refill(now);
        if bucket.tokens == 0 {
            bucket.untold += 1;
            return None;
        }
        bucket.tokens -= 1;
        Some(std::mem::take(&mut bucket.untold))
    }

    fn forget_the_quietest(&mut self) {
        let quietest = self.sources.iter().min_by_key(|(_, bucket)| bucket.filled);
        if let Some(source) = quietest.map(|(source, _)| *source) {
            self.sources.remove(&source);
        }
    }
}

impl Bucket {
    fn refill(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(self.filled).as_secs() / REFILL.as_secs();
        if passed > 0 {
            let earned = u32::try_from(passed).unwrap_or(BURST);
            self.tokens = self.tokens.saturating_add(earned).min(BURST);
            self.filled = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_told_once_it_ebbs() {
        let mut limiter = LogLimiter::default();
        let now = Instant::now();
        let source = IpAddr::from([10, 0, 0, 1]);
        for _ in 0..BURST {
            assert_eq!(limiter.allow(source, now), Some(0));
        }
        for _ in 0..500 {
            assert_eq!(limiter.allow(source, now), None);
        }
        assert_eq!(
            limiter.allow(IpAddr::from([10, 0, 0, 2]), now),
            Some(0),
            "another source"
        );
        assert_eq!(limiter.allow(source, now + REFILL), Some(500));
        assert_eq!(limiter.allow(source, now + REFILL), None);
    }

    #[test]
    fn the_addresses_of_an_ipv6_network_share_one_burst() {
        let mut limiter = LogLimiter::default();
        let now = Instant::now();
        let addresses = (1..100).map(|last| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, last]));
        let reported = addresses.filter_map(|address| limiter.allow(address, now));
        assert_eq!(reported.count(), BURST as usize);
    }

    #[test]
    fn sources_are_bounded() {
        let mut limiter = LogLimiter::default();
        let now = Instant::now();
        for number in 0..u32::try_from(MAX_SOURCES).unwrap() * 2 {
            limiter.allow(IpAddr::from(number.to_be_bytes()), now);
        }
        assert_eq!(limiter.sources.len(), MAX_SOURCES);
    }
}
