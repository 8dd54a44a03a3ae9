//! Decides when a cloud disk completes each request.

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// An idle disk saves up this much of its throughput and of its requests.
const BURST: Duration = Duration::from_millis(100);

/// The limits of a cloud disk. Reads and writes share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Speed {
    /// Millions of bytes a second.
    pub rate_mb: NonZeroU32,
    /// Requests a second.
    pub iops: NonZeroU32,
    /// The least time of each request. Requests overlap.
    pub latency: Duration,
}

impl Speed {
    /// As fast as this machine is.
    pub const UNLIMITED: Self = Self {
        rate_mb: NonZeroU32::MAX,
        iops: NonZeroU32::MAX,
        latency: Duration::ZERO,
    };
}

/// Two token buckets. Each is kept as the time until which its tokens are spent.
pub(super) struct Throttle {
    speed: Speed,
    bytes_spent_until: Duration,
    requests_spent_until: Duration,
}

impl Throttle {
    pub(super) fn new(speed: Speed) -> Self {
        Self {
            speed,
            bytes_spent_until: Duration::ZERO,
            requests_spent_until: Duration::ZERO,
        }
    }

    /// Returns when a request completes that arrives `now`. Both count from the disk's start.
    pub(super) fn admit(&mut self, now: Duration, bytes: u32) -> Duration {
        let earliest = now.saturating_sub(BURST);
        let transfer = Duration::from_micros(bytes.into()) / self.speed.rate_mb.get();
        let request = Duration::from_secs(1) / self.speed.iops.get();
        self.bytes_spent_until = self.bytes_spent_until.max(earliest) + transfer;
        self.requests_spent_until = self.requests_spent_until.max(earliest) + request;
        now.max(self.bytes_spent_until).max(self.requests_spent_until) + self.speed.latency
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds that an idle disk takes for requests that arrive together.
    fn time_ms(requests: usize, bytes: u32) -> u128 {
        let mut throttle = Throttle::new(Speed {
            rate_mb: 100.try_into().unwrap(),
            iops: 2000.try_into().unwrap(),
            latency: Duration::from_millis(1),
        });
        let now = Duration::from_secs(3600);
        let last = (0..requests).map(|_| throttle.admit(now, bytes)).max();
        (last.unwrap() - now).as_millis()
    }

    #[test]
    fn requests_within_the_burst_overlap() {
        assert_eq!(time_ms(1, 4096), 1);
        assert_eq!(time_ms(200, 4096), 1);
    }

    #[test]
    fn small_requests_are_limited_by_their_number_and_large_ones_by_their_bytes() {
        assert_eq!(time_ms(2000, 4096), 1000 - 100 + 1);
        assert_eq!(time_ms(2000, 250_000), 5000 - 100 + 1);
    }
}
