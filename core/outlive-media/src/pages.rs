//! Page arithmetic. A system has pages of 4, 16 or 64 KiB, while blocks on the medium always have 4
//! KiB.

use std::ops::Range;

/// The system's page size. `msync` and `madvise` need a start that is a multiple of it, and round
/// the length up to it.
pub(crate) fn page_size() -> usize {
    rustix::param::page_size()
}

/// The whole pages that overlap the range, for `msync`.
pub(crate) fn touched(range: Range<usize>, page: usize) -> Range<usize> {
    let start = range.start / page * page;
    if range.is_empty() {
        return start..start;
    }
    start..range.end.next_multiple_of(page)
}

/// The whole pages inside the range, which `madvise` may drop. If there are none, an empty range
/// inside it.
pub(crate) fn covered(range: Range<usize>, page: usize) -> Range<usize> {
    let start = range.start.next_multiple_of(page).min(range.end);
    start..(range.end / page * page).max(start)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SIZES: [usize; 3] = [4 << 10, 16 << 10, 64 << 10];

    #[test]
    fn a_block_of_the_medium_may_be_a_part_of_a_page() {
        let block = 20 << 10..24 << 10;
        assert_eq!(touched(block.clone(), 4 << 10), block);
        assert_eq!(touched(block.clone(), 16 << 10), 16 << 10..32 << 10);
        assert_eq!(touched(block.clone(), 64 << 10), 0..64 << 10);
        assert_eq!(covered(block.clone(), 4 << 10), block);
        assert!(covered(block.clone(), 16 << 10).is_empty());
        assert!(covered(block, 64 << 10).is_empty());
        assert_eq!(covered(1..200 << 10, 64 << 10), 64 << 10..192 << 10);
    }

    proptest! {
        #[test]
        fn pages_are_whole_and_hold_what_they_must(
            start in 0_usize..1 << 20, len in 0_usize..1 << 20, size in 0..SIZES.len(),
        ) {
            let (page, range) = (SIZES[size], start..start + len);
            let touched = touched(range.clone(), page);
            if len > 0 {
                prop_assert!(touched.start.is_multiple_of(page) && touched.end.is_multiple_of(page));
                prop_assert!(touched.start <= start && touched.end >= range.end);
                prop_assert!(start - touched.start < page && touched.end - range.end < page);
            }
            let covered = covered(range.clone(), page);
            prop_assert!(covered.start >= start && covered.end <= range.end);
            if !covered.is_empty() {
                prop_assert!(covered.start.is_multiple_of(page) && covered.end.is_multiple_of(page));
                prop_assert!(covered.start - start < page && range.end - covered.end < page);
            }
        }
    }
}
