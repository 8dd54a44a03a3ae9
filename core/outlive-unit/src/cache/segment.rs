//! One piece of pinned memory. A region has one, and one more for each extension since then.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use outlive_fabric::verbs::{CacheMemory, Pin};
use outlive_media::{CachePages, CachedBytes};

use super::addresses::indices;

/// The memory for a range of a region's virtual addresses.
pub(super) struct Segment {
    pub(super) range: Range<u64>,
    /// Declared before `memory`, so that the fabric's mapping is empty when it is removed.
    pages: CachePages,
    pub(super) memory: Arc<CacheMemory>,
    pinned_bytes: Arc<AtomicU64>,
}

impl Segment {
    /// Allocates and pins zeros. They count in `pinned_bytes` until the segment is dropped.
    pub(super) fn pin(range: Range<u64>, pin: &Pin, pinned_bytes: &Arc<AtomicU64>) -> io::Result<Self> {
        let len = range.end - range.start;
        let no_memory = |error| io::Error::other(format!("the unit cannot allocate the memory: {error}"));
        let pages = CachePages::new(len).map_err(no_memory)?;
        let memory = Arc::new(CacheMemory::new(Arc::clone(pages.file()), len));
        pin(&memory)?;
        pinned_bytes.fetch_add(len, Ordering::Relaxed);
        Ok(Self {
            range,
            pages,
            memory,
            pinned_bytes: Arc::clone(pinned_bytes),
        })
    }

    /// The bytes of a part of its range.
    pub(super) fn bytes(&self, part: &Range<u64>) -> CachedBytes<'_> {
        let part = indices(part, self.range.start);
        self.pages.bytes(part.start, part.len())
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        self.pinned_bytes
            .fetch_sub(self.range.end - self.range.start, Ordering::Relaxed);
    }
}
