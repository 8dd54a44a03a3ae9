//! Decides when the device begins to write a connection's bytes before a persist asks for them.
//!
//! A connection's thread receives nothing while it flushes, so network and device would take turns.
//! A connection that has persisted many bytes in one request will probably do so again. Its next
//! writes go to the device while more arrive. Bytes that are only to be placed cost the device
//! nothing.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes are written out in aligned windows of this size: the largest unit of the page cache, so
/// that no page is dirtied again while the device writes it.
const WINDOW_BYTES: u64 = 2 << 20;
/// Most windows between two persists: twice the largest piece of a save.
const MOST_WINDOWS: u64 = 128;

/// The state of one connection. Only the connection's thread changes it.
#[derive(Debug, Default)]
pub(crate) struct WriteBehind {
    /// Windows that may still be written out before the next persist.
    windows: AtomicU64,
    /// Bytes placed since the last persist. The range that a persist names can be far longer.
    unpersisted: AtomicU64,
}

impl WriteBehind {
    /// The connection has persisted what it placed. The pieces of a save double while they are
    /// fast.
    pub(crate) fn persisted(&self) {
        let len = self.unpersisted.swap(0, Ordering::Relaxed);
        let windows = (len / WINDOW_BYTES * 4).min(MOST_WINDOWS);
        self.windows.fetch_max(windows, Ordering::Relaxed);
    }

    /// The connection has placed this range of the medium. Returns the windows that it completes,
    /// if they should be written out now.
    pub(crate) fn placed(&self, range: Range<u64>) -> Option<Range<u64>> {
        self.unpersisted
            .fetch_add(range.end - range.start, Ordering::Relaxed);
        let (first, end) = (range.start / WINDOW_BYTES, range.end / WINDOW_BYTES);
        if first == end {
            return None;
        }
        let left = self.windows.load(Ordering::Relaxed).checked_sub(end - first)?;
        self.windows.store(left, Ordering::Relaxed);
        Some(first * WINDOW_BYTES..end * WINDOW_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written_out(behind: &WriteBehind) -> Vec<Range<u64>> {
        let writes = (0..1000).map(|number| number * 300_000..(number + 1) * 300_000);
        writes.filter_map(|range| behind.placed(range)).collect()
    }

    #[test]
    fn only_after_a_long_persist_a_bounded_number_of_whole_windows_is_written_out() {
        let behind = WriteBehind::default();
        behind.placed(0..4096);
        behind.persisted();
        assert_eq!(written_out(&behind), []);
        behind.persisted();
        let windows = (0..MOST_WINDOWS).map(|number| number * WINDOW_BYTES..(number + 1) * WINDOW_BYTES);
        assert_eq!(written_out(&behind), windows.collect::<Vec<_>>());
    }
}
