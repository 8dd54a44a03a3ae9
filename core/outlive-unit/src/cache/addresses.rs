//! Parts of ranges of addresses.

use std::ops::Range;

/// The addresses that are in both ranges, if there are any.
pub(super) fn overlap(a: &Range<u64>, b: &Range<u64>) -> Option<Range<u64>> {
    Some(a.start.max(b.start)..a.end.min(b.end)).filter(|both| !both.is_empty())
}

/// Where `part` lies in memory whose first byte has the address `origin`.
pub(super) fn indices(part: &Range<u64>, origin: u64) -> Range<usize> {
    let index = |address| usize::try_from(address - origin).expect("inside memory that exists");
    index(part.start)..index(part.end)
}
