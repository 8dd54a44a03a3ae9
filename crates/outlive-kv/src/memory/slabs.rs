//! The bookkeeping of slabs. It computes only offsets, and never touches the memory itself.
//!
//! A slab holds blocks of one size, and an empty slab can take any size. A bitmap outside the slab
//! marks the blocks in use, so the system can take back any page that no such block overlaps.

use std::ops::Range;

/// At most 64 pages, so that one word has a bit for each.
pub(super) const SLAB_BYTES: usize = 256 << 10;
pub(super) const MAX_BLOCK_BYTES: usize = SLAB_BYTES / 2;
/// Every block's offset and size are multiples of this.
pub(super) const ALIGN: usize = 16;
/// Sizes between two powers of two. Rounding up then wastes at most 3 % of a larger block.
const STEPS: usize = 32;
const WORD: usize = u64::BITS as usize;

/// The memory that an allocation of so many bytes takes.
#[inline]
pub(crate) fn block_bytes(bytes: usize) -> usize {
    if bytes > MAX_BLOCK_BYTES {
        return bytes;
    }
    let mask = ALIGN.max(bytes.next_power_of_two() / (2 * STEPS)) - 1;
    (bytes + mask) & !mask
}

pub(super) struct Slabs {
    slabs: Vec<Slab>,
    /// For each multiple of [`ALIGN`], the slabs with both used and free blocks of that size.
    open: Vec<Vec<usize>>,
    empty: Vec<usize>,
    /// A page has two to the power of this many bytes.
    page_shift: u32,
}

#[derive(Default)]
struct Slab {
    block_bytes: usize,
    used_bytes: usize,
    /// A bit for each block in use. Missing words count as zeros.
    used: Vec<u64>,
    /// No earlier word of `used` has a free block.
    first_free: usize,
    /// Its index in the list of open slabs, while it is there.
    open_at: usize,
    /// A bit for each page on which a block was freed since the last release.
    freed_pages: u64,
    /// It is empty, and its memory is not usable.
    is_withdrawn: bool,
}

impl Slabs {
    /// `page_bytes` is a power of two from 4 KiB to [`SLAB_BYTES`].
    pub(super) fn new(page_bytes: usize) -> Self {
        Self {
            slabs: Vec::new(),
            open: vec![Vec::new(); MAX_BLOCK_BYTES / ALIGN + 1],
            empty: Vec::new(),
            page_shift: page_bytes.ilog2(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.slabs.len()
    }

    /// The offset of a new block of 1 to [`MAX_BLOCK_BYTES`] bytes. If that needs a further slab,
    /// or one that was withdrawn, `provide` gets its range and returns whether that is usable.
    pub(super) fn allocate(
        &mut self,
        bytes: usize,
        provide: impl FnOnce(Range<usize>) -> bool,
    ) -> Option<usize> {
        let bytes = block_bytes(bytes);
        let number = match self.open[bytes / ALIGN].last() {
            Some(number) => *number,
            None => {
                let number = self.take_empty(provide)?;
                (self.slabs[number].block_bytes, self.slabs[number].first_free) = (bytes, 0);
                self.list(number);
                number
            }
        };
        let slab = &mut self.slabs[number];
        let block = slab.take_block();
        if slab.is_full() {
            self.open[bytes / ALIGN].pop();
        }
        Some(number * SLAB_BYTES + block * bytes)
    }

    /// Frees the block that [`allocate`](Self::allocate) has returned.
    pub(super) fn free(&mut self, offset: usize) {
        let (number, offset) = (offset / SLAB_BYTES, offset % SLAB_BYTES);
        let slab = &mut self.slabs[number];
        let (block, was_full) = (offset / slab.block_bytes, slab.is_full());
        slab.used[block / WORD] &= !(1 << (block % WORD));
        slab.used_bytes -= slab.block_bytes;
        slab.freed_pages |= bits(
            offset >> self.page_shift,
            (offset + slab.block_bytes - 1) >> self.page_shift,
        );
        if was_full {
            // A slab has at least two blocks, so it is not empty now.
            slab.first_free = block / WORD;
            self.list(number);
        } else if slab.used_bytes == 0 {
            self.unlist(number);
            self.empty.push(number);
        } else {
            slab.first_free = slab.first_free.min(block / WORD);
        }
    }

    /// Passes each range of a slab's pages that has become unused since the last call. If that is
    /// all of it, `withdraw` returns whether it has made that memory unusable.
    pub(super) fn release(
        &mut self,
        number: usize,
        mut unused: impl FnMut(Range<usize>),
        withdraw: impl FnOnce(Range<usize>) -> bool,
    ) {
        let (slab, shift) = (&mut self.slabs[number], self.page_shift);
        let freed = std::mem::take(&mut slab.freed_pages);
        if freed == 0 || SLAB_BYTES - slab.used_bytes < 1 << shift {
            return;
        }
        if slab.used_bytes == 0 {
            (slab.used, slab.is_withdrawn) = (Vec::new(), withdraw(range_of(number)));
        }
        let is_unused =
            |page: &usize| freed & (1 << page) != 0 && !slab.uses(page << shift..(page + 1) << shift);
        let (mut pages, base) = (0..SLAB_BYTES >> shift, number * SLAB_BYTES);
        while let Some(first) = pages.find(is_unused) {
            let end = pages.find(|page| !is_unused(page)).unwrap_or(SLAB_BYTES >> shift);
            unused(base + (first << shift)..base + (end << shift));
        }
    }

    fn take_empty(&mut self, provide: impl FnOnce(Range<usize>) -> bool) -> Option<usize> {
        let number = self.empty.last().copied().unwrap_or(self.len());
        if self.slabs.get(number).is_none_or(|slab| slab.is_withdrawn) && !provide(range_of(number)) {
            return None;
        }
        match self.empty.pop() {
            Some(_) => self.slabs[number].is_withdrawn = false,
            None => self.slabs.push(Slab::default()),
        }
        Some(number)
    }

    fn list(&mut self, number: usize) {
        let slab = &mut self.slabs[number];
        let open = &mut self.open[slab.block_bytes / ALIGN];
        slab.open_at = open.len();
        open.push(number);
    }

    fn unlist(&mut self, number: usize) {
        let Slab {
            block_bytes, open_at, ..
        } = self.slabs[number];
        let open = &mut self.open[block_bytes / ALIGN];
        open.swap_remove(open_at);
        if let Some(moved) = open.get(open_at) {
            self.slabs[*moved].open_at = open_at;
        }
    }
}

impl Slab {
    fn is_full(&self) -> bool {
        self.used_bytes + self.block_bytes > SLAB_BYTES
    }

    /// Takes the first free block. That lies within the slab, which must not be full.
    fn take_block(&mut self) -> usize {
        while self.used.get(self.first_free) == Some(&u64::MAX) {
            self.first_free += 1;
        }
        if self.first_free == self.used.len() {
            self.used.push(0);
        }
        let word = &mut self.used[self.first_free];
        let bit = word.trailing_ones() as usize;
        *word |= 1 << bit;
        self.used_bytes += self.block_bytes;
        self.first_free * WORD + bit
    }

    /// Whether a block in use overlaps these bytes.
    fn uses(&self, bytes: Range<usize>) -> bool {
        let (first, last) = (bytes.start / self.block_bytes, (bytes.end - 1) / self.block_bytes);
        (first / WORD..=last / WORD).any(|at| {
            let mask = bits(first.saturating_sub(at * WORD), (last - at * WORD).min(WORD - 1));
            self.used.get(at).is_some_and(|word| word & mask != 0)
        })
    }
}

fn range_of(slab: usize) -> Range<usize> {
    slab * SLAB_BYTES..(slab + 1) * SLAB_BYTES
}

/// A word whose bits from `first` through `last` are set.
fn bits(first: usize, last: usize) -> u64 {
    (u64::MAX << first) & (u64::MAX >> (WORD - 1 - last))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn blocks_never_overlap_and_exactly_the_unused_pages_are_released(
            page in prop::sample::select(vec![4096, 16 << 10, 64 << 10]),
            sizes in [1_usize..64, 64_usize..3000, 3000..MAX_BLOCK_BYTES, MAX_BLOCK_BYTES - 1..MAX_BLOCK_BYTES + 1],
            steps in prop::collection::vec((0_usize..4, 0_usize..300, 1_usize..40, any::<bool>()), 1..24),
        ) {
            let (mut slabs, mut blocks, mut resident) = (Slabs::new(page), BTreeMap::new(), BTreeSet::new());
            let pages = |start: usize, end: usize| start / page..end.div_ceil(page);
            for (size, count, every, releases) in steps {
                for _ in 0..count.min(3 * SLAB_BYTES / sizes[size]) {
                    let start = slabs.allocate(sizes[size], |_| true).expect("it has room");
                    let end = start + block_bytes(sizes[size]);
                    prop_assert!(start % ALIGN == 0 && start / SLAB_BYTES == (end - 1) / SLAB_BYTES);
                    prop_assert!(blocks.range(..end).next_back().is_none_or(|(_, end)| *end <= start));
                    blocks.insert(start, end);
                    resident.extend(pages(start, end));
                }
                // This frees either few of the blocks, or most of them.
                for (at, start) in Vec::from_iter(blocks.keys().copied()).into_iter().enumerate() {
                    if (at % every == 0) == (count % 3 > 0) {
                        slabs.free(start);
                        blocks.remove(&start);
                    }
                }
                if releases {
                    for number in 0..slabs.len() {
                        let unused = |range: Range<usize>| {
                            assert!(pages(range.start, range.end).all(|page| resident.remove(&page)));
                        };
                        slabs.release(number, unused, |_| false);
                    }
                    let used = blocks.iter().flat_map(|(start, end)| pages(*start, *end));
                    prop_assert_eq!(&resident, &used.collect::<BTreeSet<_>>());
                }
            }
        }
    }

    #[test]
    fn a_freed_block_is_reused_and_an_empty_slab_takes_another_size() {
        let mut slabs = Slabs::new(4096);
        let only_one = |range: Range<usize>| range.start == 0;
        for bytes in [16, MAX_BLOCK_BYTES, 48, 1024] {
            let blocks: Vec<_> = std::iter::from_fn(|| slabs.allocate(bytes, only_one)).collect();
            assert_eq!(blocks.len(), SLAB_BYTES / bytes);
            let freed = [blocks[0], blocks[blocks.len() - 1]];
            freed.iter().rev().for_each(|block| slabs.free(*block));
            assert_eq!(freed.map(|_| slabs.allocate(bytes, only_one)), freed.map(Some));
            blocks.into_iter().for_each(|block| slabs.free(block));
        }
    }

    #[test]
    fn only_an_empty_slab_is_withdrawn_and_it_is_provided_before_its_next_use() {
        let mut slabs = Slabs::new(4096);
        let blocks = [(); 2].map(|()| slabs.allocate(8192, |_| true).expect("it has room"));
        slabs.free(blocks[0]);
        slabs.release(0, drop, |_| panic!("it holds a block"));
        slabs.free(blocks[1]);
        slabs.release(0, drop, |range| range == range_of(0));
        assert_eq!(slabs.allocate(16, |_| false), None);
        assert_eq!(slabs.allocate(16, |range| range == range_of(0)), Some(0));
    }

    #[test]
    fn rounding_wastes_little() {
        for bytes in 0..=MAX_BLOCK_BYTES {
            assert!(
                (bytes..bytes + ALIGN.max(bytes / STEPS)).contains(&block_bytes(bytes)),
                "{bytes}"
            );
        }
    }
}
