//! The time of day that sets are marked with. It is for people: nothing depends on it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Now, in nanoseconds since 1970, as it is written into sets.
pub(crate) fn now_ns() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// The time of day, derived from a monotonic time that the caller has read anyway. That saves one
/// clock read per set.
#[derive(Debug)]
pub(crate) struct TimeOfDay {
    looked: Instant,
    then_ns: u64,
}

impl TimeOfDay {
    /// The clock is read again after this time, to follow changes of it.
    const LOOK_EVERY: Duration = Duration::from_millis(100);

    pub(crate) fn new() -> Self {
        Self {
            looked: Instant::now(),
            then_ns: now_ns(),
        }
    }

    /// Like [`now_ns`], for the time `now`.
    pub(crate) fn at_ns(&mut self, now: Instant) -> u64 {
        let since = now.saturating_duration_since(self.looked);
        if since < Self::LOOK_EVERY {
            return self.then_ns.saturating_add(since.subsec_nanos().into());
        }
        self.looked = now;
        self.then_ns = now_ns();
        self.then_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_day_goes_with_the_clock() {
        let mut time = TimeOfDay::new();
        let (began, then) = (time.looked, time.then_ns);
        let later = |ms| began + Duration::from_millis(ms);
        assert_eq!(time.at_ns(later(7)), then + 7_000_000);
        assert_eq!(
            time.at_ns(began - Duration::from_millis(1)),
            then,
            "an earlier look"
        );
        // As if the clock had been set back.
        time.then_ns += 1 << 60;
        assert!(time.at_ns(later(100)) < then + (1 << 59), "read again");
        assert_eq!(time.looked, later(100));
    }
}
