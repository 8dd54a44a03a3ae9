//! Polling interval of a backup: short while sets arrive, longer while there are none.

use std::time::Duration;

use crate::PairConfig;

/// Longest polling interval, even with a slow heartbeat, because commands to a backup wait for the
/// next poll.
const MAX_INTERVAL: Duration = Duration::from_millis(50);
/// How often an idle backup also reads the region's head. Only there does it see that its position
/// in the journal was overwritten, damaged or moved. A takeover does not depend on this, because it
/// reads the head itself.
pub(super) const WHOLE_LOOK: Duration = Duration::from_millis(200);

/// When to poll next.
pub(super) struct Pace {
    shortest: Duration,
    longest: Duration,
    interval: Duration,
}

impl Pace {
    pub(super) fn new(config: &PairConfig) -> Self {
        let shortest = config.follow_every;
        Self {
            shortest,
            longest: config.heartbeat.min(MAX_INTERVAL).max(shortest),
            interval: shortest,
        }
    }

    /// Time until the next poll.
    pub(super) fn interval(&self) -> Duration {
        self.interval
    }

    /// Everything was read, including the head. `was_new`: there were new sets.
    pub(super) fn looked_whole(&mut self, was_new: bool) {
        if was_new {
            self.interval = self.shortest;
        } else {
            self.nothing_new();
        }
    }

    /// There were no new sets: doubles the interval, up to its longest value.
    pub(super) fn nothing_new(&mut self) {
        self.interval = self.interval.saturating_mul(2).min(self.longest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(heartbeat_ms: u64, follow_ms: u64) -> Pace {
        let mut config = PairConfig::new("pair", "a:1", None);
        config.heartbeat = Duration::from_millis(heartbeat_ms);
        config.follow_every = Duration::from_millis(follow_ms);
        Pace::new(&config)
    }

    #[test]
    fn it_slows_down_to_the_heartbeat_and_wakes_at_the_first_set() {
        let mut pace = pace(20, 5);
        let mut intervals = Vec::new();
        for _ in 0..4 {
            intervals.push(pace.interval().as_millis());
            pace.nothing_new();
        }
        assert_eq!(intervals, [5, 10, 20, 20]);
        pace.looked_whole(false);
        assert_eq!(pace.interval().as_millis(), 20);
        pace.looked_whole(true);
        assert_eq!(pace.interval().as_millis(), 5);
    }

    #[test]
    fn what_is_asked_of_a_backup_does_not_wait_for_a_slow_heartbeat() {
        let mut slow = pace(2000, 5);
        let mut rare = pace(20, 100);
        for _ in 0..20 {
            slow.nothing_new();
            rare.nothing_new();
        }
        assert_eq!(slow.interval(), MAX_INTERVAL);
        assert_eq!(rare.interval().as_millis(), 100, "as it was told to");
    }
}
