//! The unreadable ranges of a medium.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

/// Ranges that must not be accessed, since each attempt raises a processor exception. While there
/// are none, a check costs one atomic load.
#[derive(Debug, Default)]
pub(super) struct BadRanges {
    any: AtomicBool,
    ranges: RwLock<Vec<Range<u64>>>,
}

impl BadRanges {
    pub(super) fn new(ranges: Vec<Range<u64>>) -> Self {
        Self {
            any: AtomicBool::new(!ranges.is_empty()),
            ranges: RwLock::new(ranges),
        }
    }

    /// The first bad range that overlaps `len` bytes at `at`.
    pub(super) fn within(&self, at: u64, len: u64) -> Option<Range<u64>> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let ranges = self.ranges.read().unwrap_or_else(PoisonError::into_inner);
        let mut touched = ranges.iter().filter(|bad| bad.start < at + len && at < bad.end);
        touched.next().cloned()
    }

    /// Adds a bad range.
    pub(super) fn add(&self, bad: Range<u64>) {
        let mut ranges = self.ranges.write().unwrap_or_else(PoisonError::into_inner);
        if !ranges.contains(&bad) {
            ranges.push(bad);
        }
        self.any.store(true, Ordering::Release);
    }

    /// Removes `good`, which was rewritten, from the bad ranges.
    pub(super) fn remove(&self, good: &Range<u64>) {
        let mut ranges = self.ranges.write().unwrap_or_else(PoisonError::into_inner);
        let left = ranges.iter().flat_map(|bad| {
            let before = bad.start..bad.end.min(good.start);
            let behind = bad.start.max(good.end)..bad.end;
            [before, behind].into_iter().filter(|part| !part.is_empty())
        });
        *ranges = left.collect();
        self.any.store(!ranges.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_rewritten_is_good_and_the_rest_is_not() {
        let bad = BadRanges::new(vec![0..512, 1024..1536]);
        assert_eq!(bad.within(500, 100), Some(0..512));
        assert_eq!(bad.within(512, 512), None);
        assert_eq!(bad.within(600, 0), None);
        bad.remove(&(256..1100));
        assert_eq!(bad.within(255, 1000), Some(0..256));
        assert_eq!(bad.within(256, 844), None);
        assert_eq!(bad.within(1099, 2), Some(1100..1536));
        bad.remove(&(0..2000));
        assert_eq!(bad.within(0, 4096), None);
        bad.add(64..128);
        assert_eq!(bad.within(100, 1), Some(64..128));
    }
}
