//! How long the flushes of a region take, for a console.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

use outlive_proto::v1::RegionActivity;

/// Durations of one region's persists since a manager last asked. For display only, so the
/// counters need not agree exactly.
#[derive(Debug, Default)]
pub(crate) struct FlushTimes {
    /// Without a console, a persist reads no clock.
    is_wanted: AtomicBool,
    count: AtomicU64,
    total_ns: AtomicU64,
    longest_ns: AtomicU64,
}

impl FlushTimes {
    pub(crate) fn time<T>(&self, persist: impl FnOnce() -> T) -> T {
        if !self.is_wanted.load(Relaxed) {
            return persist();
        }
        let began = Instant::now();
        let outcome = persist();
        let took_ns = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.total_ns.fetch_add(took_ns, Relaxed);
        self.longest_ns.fetch_max(took_ns, Relaxed);
        self.count.fetch_add(1, Relaxed);
        outcome
    }

    pub(crate) fn take(&self) -> RegionActivity {
        self.is_wanted.store(true, Relaxed);
        RegionActivity {
            flushes: self.count.swap(0, Relaxed),
            flush_total_ns: self.total_ns.swap(0, Relaxed),
            flush_longest_ns: self.longest_ns.swap(0, Relaxed),
            ..RegionActivity::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persists_are_timed_only_after_a_manager_has_asked() {
        let times = FlushTimes::default();
        times.time(|| ());
        assert_eq!(times.take().flushes, 0);
        times.time(|| ());
        assert_eq!(times.take().flushes, 1);
        assert_eq!(times.take().flushes, 0);
    }
}
