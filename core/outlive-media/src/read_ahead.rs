//! Loads the pages that a journal is about to reach.
//!
//! Before the kernel changes a part of an uncached page, it reads that page. It reads ahead only
//! for readers. After a restart or a shortage of memory, each commit that enters a new page would
//! therefore wait for the device once more.

use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use rustix::fs::{Advice, fadvise};

use crate::superblock::BLOCK;

/// A store that enters a window of this size loads that one and the next.
const WINDOW_BYTES: u64 = 128 << 10;
/// Larger stores replace most of their pages whole, so loading them would be a waste.
const SMALL_BYTES: u64 = 64 << 10;

/// Call it after a store. `file` returns the medium's file. This does not wait for the pages.
pub(crate) fn after_store<'a>(stored: &Range<u64>, file: impl FnOnce() -> Option<BorrowedFd<'a>>) {
    if let Some(pages) = pages_after(stored)
        && let Some(file) = file()
    {
        // Only a hint. Without it, later stores are slower.
        let _ = fadvise(
            file,
            pages.start,
            NonZeroU64::new(pages.end - pages.start),
            Advice::WillNeed,
        );
    }
}

fn pages_after(stored: &Range<u64>) -> Option<Range<u64>> {
    let window = stored.end - stored.end % WINDOW_BYTES;
    let is_partial = stored.end - stored.start < SMALL_BYTES && !stored.end.is_multiple_of(BLOCK);
    (is_partial && stored.start <= window).then(|| window..window + 2 * WINDOW_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stores(bytes: u64) -> impl Iterator<Item = Range<u64>> {
        (0..100 * WINDOW_BYTES / bytes).map(move |number| number * bytes..(number + 1) * bytes)
    }

    #[test]
    fn small_appends_find_their_pages_loaded_for_one_hint_in_a_window() {
        for bytes in [248, 8344] {
            let (mut loaded, mut hints) = (WINDOW_BYTES + bytes, 0);
            for stored in stores(bytes) {
                assert!(stored.start <= loaded, "{stored:?}");
                if let Some(pages) = pages_after(&stored) {
                    (loaded, hints) = (pages.end, hints + 1);
                }
            }
            assert!(hints <= 100, "{hints}");
        }
    }

    #[test]
    fn large_stores_and_whole_pages_load_nothing() {
        for bytes in [3 * BLOCK, SMALL_BYTES + 8] {
            assert!(stores(bytes).all(|stored| pages_after(&stored).is_none()));
        }
    }
}
