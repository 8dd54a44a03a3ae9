//! Notices that the disk below the directory hangs, without a clock on the way of a change.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::locks::lock;

/// Counts the changes that are made on the disk.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    begun: AtomicU64,
    ended: AtomicU64,
    /// How many had ended at a look that found one under way, and the time of that look.
    seen: Mutex<Option<(u64, Instant)>>,
}

impl Stall {
    pub(crate) fn during<T>(&self, change: impl FnOnce() -> T) -> T {
        self.begun.fetch_add(1, Ordering::Relaxed);
        let made = change();
        self.ended.fetch_add(1, Ordering::Relaxed);
        made
    }

    /// For how long a change has been under way without any ending, as far as earlier calls show.
    /// `is_probed`: a write that is not counted here is under way.
    pub(crate) fn look(&self, now: Instant, is_probed: bool) -> Duration {
        let ended = self.ended.load(Ordering::Relaxed);
        let is_waiting = is_probed || self.begun.load(Ordering::Relaxed) > ended;
        let mut seen = lock(&self.seen);
        let same = seen.filter(|(before, _)| *before == ended);
        *seen = is_waiting.then(|| same.unwrap_or((ended, now)));
        seen.map_or(Duration::ZERO, |(_, since)| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_time_without_any_progress_counts() {
        let (stall, start) = (Stall::default(), Instant::now());
        let look = |at| stall.look(start + Duration::from_secs(at), false).as_secs();
        assert_eq!([look(0), look(20)], [0, 0]);
        stall.during(|| {
            assert_eq!([look(21), look(25)], [0, 4]);
            stall.during(|| ());
            assert_eq!([look(26), look(40)], [0, 14]);
        });
        assert_eq!(look(41), 0);
        let probed = |at| stall.look(start + Duration::from_secs(at), true).as_secs();
        assert_eq!([probed(50), probed(55)], [0, 5]);
        stall.during(|| assert_eq!(probed(60), 10));
        assert_eq!(probed(61), 0);
    }
}
