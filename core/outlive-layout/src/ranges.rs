//! A set of offsets, kept as ranges.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::set::SET_ALIGN;

/// Ranges that neither overlap nor touch, as their ends by their starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    /// The ranges in their order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().map(|(start, end)| *start..*end)
    }

    /// The parts of `range` that are in the set, in their order.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let before = self.0.range(..range.start).next_back();
        let inside = self.0.range(range.start..range.end.max(range.start));
        let overlapping = before.into_iter().chain(inside);
        overlapping
            .map(move |(start, end)| range.start.max(*start)..range.end.min(*end))
            .filter(|part| !part.is_empty())
    }

    /// Whether any part of `range` is in the set.
    pub fn overlaps(&self, range: Range<u64>) -> bool {
        self.within(range).next().is_some()
    }

    /// Adds a range.
    pub fn insert(&mut self, Range { mut start, mut end }: Range<u64>) {
        if start >= end {
            return;
        }
        while let Some((&from, &to)) = self.0.range(..=end).next_back().filter(|(_, to)| **to >= start) {
            self.0.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        self.0.insert(start, end);
    }

    /// Adds a range that was written. If only the padding of a set separates it from the range
    /// before it, the two are joined, so that a journal takes one range and not one for each set.
    pub fn insert_write(&mut self, written: Range<u64>) {
        let before = self.0.range(..written.start).next_back().map(|(_, end)| *end);
        let padded = before.filter(|end| end.next_multiple_of(SET_ALIGN) == written.start);
        self.insert(padded.unwrap_or(written.start)..written.end);
    }

    /// Takes a range out.
    pub fn remove(&mut self, range: Range<u64>) {
        let overlaps = |(_, end): &(&u64, &u64)| **end > range.start && !range.is_empty();
        while let Some((&start, &end)) = self.0.range(..range.end).next_back().filter(overlaps) {
            self.0.remove(&start);
            self.extend([start..range.start, range.end..end]);
        }
    }

    /// The smallest set of at most `most` ranges that includes this one.
    #[must_use]
    pub fn coarsened(&self, most: usize) -> Self {
        let neighbours = self.iter().zip(self.iter().skip(1));
        let mut between: Vec<_> = neighbours.map(|(one, next)| one.end..next.start).collect();
        between.sort_unstable_by_key(|range| range.end - range.start);
        let ends = self.0.keys().next().zip(self.0.values().next_back());
        let mut coarse = Self::from_iter(ends.map(|(start, end)| *start..*end));
        for widest in between.into_iter().rev().take(most - 1) {
            coarse.remove(widest);
        }
        coarse
    }
}

impl Extend<Range<u64>> for Ranges {
    fn extend<I: IntoIterator<Item = Range<u64>>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

impl FromIterator<Range<u64>> for Ranges {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> Self {
        let mut all = Self::default();
        all.extend(ranges);
        all
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_behave_like_a_set_of_offsets(
            steps in prop::collection::vec((any::<bool>(), 0..60_u64, 0..12_u64), 0..30),
        ) {
            let (mut ranges, mut offsets) = (Ranges::default(), BTreeSet::new());
            for (adds, start, len) in steps {
                let range = start..start + len;
                prop_assert!(ranges.within(range.clone()).flatten().eq(offsets.range(range.clone()).copied()));
                if adds {
                    offsets.extend(range.clone());
                    ranges.insert(range);
                } else {
                    offsets.retain(|offset| !range.contains(offset));
                    ranges.remove(range);
                }
                prop_assert!(ranges.iter().flatten().eq(offsets.iter().copied()));
                let coarse = ranges.coarsened(2);
                prop_assert_eq!(coarse.iter().count(), ranges.iter().count().min(2));
                prop_assert!(offsets.iter().all(|offset| coarse.overlaps(*offset..offset + 1)));
            }
        }
    }

    #[test]
    fn writes_are_joined_across_padding_only() {
        let mut written = Ranges::default();
        [0..13, 16..24, 32..40]
            .into_iter()
            .for_each(|write| written.insert_write(write));
        assert!(written.iter().eq([0..24, 32..40]));
    }
}
