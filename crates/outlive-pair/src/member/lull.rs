//! Decides whether a primary with nothing in flight polls for the next call, or sleeps.
//!
//! A client that waits for each reply sends its next request sooner than a thread falls asleep and
//! wakes up. Slower clients must not cost any polling.

use std::time::{Duration, Instant};

/// How long to poll: about the cost of waking the client, and then this thread.
pub(super) const LOOK: Duration = Duration::from_micros(100);

/// The time from the last reply to the next call.
#[derive(Default)]
pub(super) struct Lull {
    since: Option<Instant>,
    was_short: bool,
}

impl Lull {
    pub(super) fn begin(&mut self, now: Instant) {
        self.since = Some(now);
    }

    pub(super) fn end(&mut self, now: Instant) {
        if let Some(since) = self.since.take() {
            // A lull in which the thread slept includes its wake-up.
            self.was_short = now < since + 2 * LOOK;
        }
    }

    pub(super) fn ends_soon(&self, now: Instant) -> bool {
        self.was_short && self.since.is_some_and(|since| now < since + LOOK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_polls_only_after_a_short_lull_and_not_for_long() {
        let (mut lull, mut now) = (Lull::default(), Instant::now());
        for (polls, lasts) in [(false, LOOK), (true, LOOK), (true, 3 * LOOK), (false, LOOK)] {
            lull.begin(now);
            assert_eq!(lull.ends_soon(now), polls);
            assert!(!lull.ends_soon(now + LOOK));
            now += lasts;
            lull.end(now);
            assert!(!lull.ends_soon(now));
        }
    }
}
