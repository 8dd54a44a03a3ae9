//! Sets of addresses, and parts of ranges.

use std::collections::BTreeMap;
use std::ops::Range;

/// The end of each range by its start. No two ranges overlap or touch.
#[derive(Debug, Default)]
pub(super) struct RangeSet(BTreeMap<u64, u64>);

impl RangeSet {
    pub(super) fn add(&mut self, mut range: Range<u64>) {
        while let Some((&start, &end)) = self.0.range(..=range.end).next_back()
            && end >= range.start
        {
            self.0.remove(&start);
            range = start.min(range.start)..end.max(range.end);
        }
        self.0.insert(range.start, range.end);
    }

    /// Removes the first range.
    pub(super) fn pop(&mut self) {
        self.0.pop_first();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().map(|(start, end)| *start..*end)
    }

    /// Joins all ranges into one, with the gaps between them, if there are more than `most`.
    pub(super) fn limit(&mut self, most: usize) {
        if self.0.len() > most
            && let (Some((&start, _)), Some((_, &end))) = (self.0.first_key_value(), self.0.last_key_value())
        {
            self.add(start..end);
        }
    }
}

/// The addresses that are in both ranges, if there are any.
pub(super) fn overlap(a: &Range<u64>, b: &Range<u64>) -> Option<Range<u64>> {
    Some(a.start.max(b.start)..a.end.min(b.end)).filter(|both| !both.is_empty())
}

/// Where `part` lies in memory whose first byte has the address `origin`.
pub(super) fn indices(part: &Range<u64>, origin: u64) -> Range<usize> {
    let index = |address| usize::try_from(address - origin).expect("inside memory that exists");
    index(part.start)..index(part.end)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_set_holds_exactly_what_was_added_and_a_limit_drops_nothing(
            added in prop::collection::vec((0..200_u64, 1..20_u64), 0..20),
        ) {
            let mut set = RangeSet::default();
            added.iter().for_each(|(at, len)| set.add(*at..at + len));
            let was_added = |byte: &u64| added.iter().any(|(at, len)| (*at..at + len).contains(byte));
            prop_assert!(set.iter().flatten().eq((0..220).filter(was_added)));
            set.limit(3);
            prop_assert!(set.iter().count() <= 3);
            prop_assert!(set.iter().flatten().filter(was_added).eq((0..220).filter(was_added)));
        }
    }
}
