//! How much longer a manager waits before it takes over, after short tenures of its own.
//!
//! On starved processors each active manager seems dead in turn, and an election only adds work. A
//! manager that is replaced while it runs knows that the election was not caused by a death. A
//! manager that has died remembers nothing, so deaths and restarts never cause a backoff.

use std::time::{Duration, Instant};

/// How long a replacement counts. A tenure between two replacements within this time was short.
const REMEMBERED_FOR: Duration = Duration::from_secs(300);

/// The delay for each number of replacements that count. A single one is usual after a partition,
/// or when two managers take over at the same moment.
///
/// With the longest delay, a silent host is still replaced within a client's default `retry_for`,
/// and a newer build keeps its head start of 5 s over an older one.
const DELAYS: [Duration; 4] = [
    Duration::ZERO,
    Duration::ZERO,
    Duration::from_secs(2),
    Duration::from_secs(4),
];

/// The last times at which a running manager was replaced. See [`Standby::backing_off`].
///
/// [`Standby::backing_off`]: super::Standby::backing_off
#[derive(Clone, Copy, Debug, Default)]
pub struct ElectionBackoff {
    /// The newest comes first.
    replaced: [Option<Instant>; DELAYS.len() - 1],
}

impl ElectionBackoff {
    /// Adds a tenure that has ended `now`, although the process continues.
    #[must_use]
    pub fn replaced_at(mut self, now: Instant) -> Self {
        self.replaced.rotate_right(1);
        self.replaced[0] = Some(now);
        self
    }

    /// How much longer than usual a vacancy must have lasted before this manager takes over.
    pub fn delay(&self, now: Instant) -> Duration {
        let counts = |at: &&Instant| now.saturating_duration_since(**at) < REMEMBERED_FOR;
        DELAYS[self.replaced.iter().flatten().filter(counts).count()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delay at `now` of a manager that was replaced at these times, all in seconds.
    fn delay(replaced: &[u64], now: u64) -> u64 {
        let start = Instant::now();
        let at = |seconds: &u64| start + Duration::from_secs(*seconds);
        let times = replaced.iter().map(at);
        let backoff = times.fold(ElectionBackoff::default(), ElectionBackoff::replaced_at);
        backoff.delay(at(&now)).as_secs()
    }

    #[test]
    fn a_first_failover_and_those_after_long_tenures_are_not_delayed() {
        assert_eq!(delay(&[], 0), 0);
        assert_eq!(delay(&[1], 1), 0);
        assert_eq!(delay(&[0, 300, 600, 900], 900), 0);
    }

    #[test]
    fn short_tenures_raise_the_delay_up_to_a_limit() {
        let replaced = [0, 15, 30, 45, 60];
        let delays = [1, 2, 3, 4, 5].map(|count| delay(&replaced[..count], 60));
        assert_eq!(delays, [0, 2, 4, 4, 4]);
    }

    #[test]
    fn the_delay_ends_once_the_site_is_calm() {
        let delays = [314, 315, 330].map(|now| delay(&[0, 15, 30, 45], now));
        assert_eq!(delays, [4, 2, 0]);
    }
}
