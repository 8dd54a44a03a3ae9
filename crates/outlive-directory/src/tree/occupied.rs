//! Which chunks of a file count against the region's room.

use std::ops::Range;

use rangemap::RangeSet;

/// The chunks that may have data, and those that the program has reserved.
#[derive(Clone, Debug, Default)]
pub struct Occupied {
    count: u64,
    /// `None` for most files: they have their first `count` chunks, and no reservation.
    sparse: Option<Box<Sparse>>,
}

#[derive(Clone, Debug, Default)]
struct Sparse {
    all: RangeSet<u64>,
    reserved: RangeSet<u64>,
}

impl Occupied {
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn reserved(&self) -> impl Iterator<Item = &Range<u64>> {
        self.sparse.iter().flat_map(|sparse| sparse.reserved.iter())
    }

    /// The number of ranges that are reserved.
    pub(super) fn reservations(&self) -> usize {
        self.sparse.as_ref().map_or(0, |sparse| sparse.reserved.len())
    }

    /// How many of these chunks are not occupied.
    pub(super) fn lacks(&self, chunks: &Range<u64>) -> u64 {
        match &self.sparse {
            _ if chunks.is_empty() => 0,
            None => chunks.end.saturating_sub(chunks.start.max(self.count)),
            Some(sparse) => sparse.all.gaps(chunks).map(|gap| gap.end - gap.start).sum(),
        }
    }

    /// These chunks may have data.
    pub(super) fn fill(&mut self, chunks: Range<u64>) {
        let more = self.lacks(&chunks);
        if more > 0 && (self.sparse.is_some() || chunks.start > self.count) {
            self.sparse().all.insert(chunks);
        }
        self.count += more;
    }

    /// These chunks have no data. Reserved ones stay occupied.
    pub(super) fn clear(&mut self, chunks: &Range<u64>) {
        if chunks.is_empty() {
            return;
        }
        if self.sparse.is_none() && chunks.end >= self.count {
            self.count = self.count.min(chunks.start);
            return;
        }
        let freed: Vec<_> = self.sparse().reserved.gaps(chunks).collect();
        for range in freed {
            self.count -= range.end - range.start - self.lacks(&range);
            self.sparse().all.remove(range);
        }
    }

    pub(super) fn reserve(&mut self, chunks: Range<u64>) {
        if !chunks.is_empty() {
            self.sparse().reserved.insert(chunks.clone());
            self.fill(chunks);
        }
    }

    /// Ends a reservation. The chunks stay occupied until they are cleared.
    pub(super) fn release(&mut self, chunks: Range<u64>) {
        if let Some(sparse) = self.sparse.as_mut().filter(|_| !chunks.is_empty()) {
            sparse.reserved.remove(chunks);
        }
    }

    fn sparse(&mut self) -> &mut Sparse {
        let dense = Some(0..self.count).filter(|dense| !dense.is_empty());
        self.sparse.get_or_insert_with(|| {
            Box::new(Sparse {
                all: dense.into_iter().collect(),
                reserved: RangeSet::new(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_counts_as_a_flag_for_each_chunk_does(steps in prop::collection::vec((0..4, 0..20_u64, 0..20_u64), 0..30)) {
            let (mut occupied, mut model) = (Occupied::default(), [(false, false); 20]);
            for (step, start, end) in steps {
                match step {
                    0 => occupied.fill(start..end),
                    1 => occupied.clear(&(start..end)),
                    2 => occupied.reserve(start..end),
                    _ => occupied.release(start..end),
                }
                for (_, (counts, is_reserved)) in (0..).zip(&mut model).filter(|(at, _)| (start..end).contains(at)) {
                    *is_reserved = step == 2 || *is_reserved && step != 3;
                    *counts = step == 0 || *is_reserved || *counts && step != 1;
                }
                let count = model.iter().filter(|(counts, _)| *counts).count() as u64;
                prop_assert_eq!((occupied.count(), occupied.lacks(&(0..20))), (count, 20 - count));
            }
        }
    }
}
