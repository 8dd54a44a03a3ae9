//! How long a service did not answer.

use std::time::{Duration, Instant};

/// The times without a reply to any client.
#[derive(Clone, Copy, Debug)]
pub struct Silence {
    since: Instant,
    longest: Duration,
}

impl Default for Silence {
    /// Begins now.
    fn default() -> Self {
        Self {
            since: Instant::now(),
            longest: Duration::ZERO,
        }
    }
}

impl Silence {
    /// Records a reply. Returns when the silence before it began and ended.
    pub fn end(&mut self) -> (Instant, Instant) {
        let (from, now) = (self.since, Instant::now());
        self.longest = self.longest.max(now.saturating_duration_since(from));
        self.since = now;
        (from, now)
    }

    /// The longest time between two replies.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.longest
    }
}
