//! The allocator: segregated free lists with boundary tags, as in dlmalloc and TLSF.
//!
//! All its state is in the heap and is committed with the data, so it needs no recovery. That makes
//! the state a stored format, which no allocator library promises to keep. It holds offsets, so it
//! works at any address, and zeroes are an empty heap.
//!
//! ```text
//! heap:        span | first root | occupied classes (2) | first free block of each class |
//!              types | edition | free bytes | blocks
//! used block:  tag | the program's bytes, aligned to 16
//! free block:  tag | next | previous | ... | size
//! tag:         MARK | size | FOLLOWS_FREE | FREE
//! ```
//!
//! No two free blocks are adjacent, and the last block is never free. The program can overwrite all
//! of this, so each offset is checked and each walk is bounded.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use zerocopy::FromBytes;

use crate::format::{GRAIN_BYTES, WORD_BYTES};
use crate::memory::View;
use crate::{Error, Finder, Result};

/// The word that holds the bytes of all blocks together.
const SPAN: usize = 0;
/// The word that begins the list of [roots](crate::roots).
pub(crate) const FIRST_ROOT: usize = 8;
/// Two words with a bit for each class that has a free block.
const OCCUPIED: usize = 16;
const LISTS: usize = 32;
/// The word that leads to the [types](crate::types) of the roots, or is 0.
pub(crate) const TYPES: usize = 2048 - 4 * WORD_BYTES;
/// The word that says which defaults the heap has. Release 0.1.0 leaves it alone.
pub(crate) const EDITION: usize = 2048 - 3 * WORD_BYTES;
/// The word that counts the bytes of free blocks. Release 0.1.0 does not keep it, so no allocation
/// depends on it.
const FREE_BYTES: usize = 2048 - 2 * WORD_BYTES;
const FIRST_BLOCK: usize = 2048 - WORD_BYTES;

const NEXT: usize = WORD_BYTES;
const PREVIOUS: usize = 2 * WORD_BYTES;
const ALIGNMENT: usize = 16;
const LEAST_BLOCK_BYTES: usize = 4 * WORD_BYTES;

const FREE: usize = 1;
const FOLLOWS_FREE: usize = 2;
const SIZE: usize = (1 << 48) - ALIGNMENT;
/// Tells a tag from most data, and from every pointer.
const MARK: usize = 0xb10c << 48;

/// Blocks of the request's own class that are tried before a larger one is split.
const QUICK_TRIES: usize = 8;

/// The allocator of a view. Offsets count bytes from the heap's start.
pub(crate) struct Arena<'a>(pub(crate) &'a mut View);

impl Arena<'_> {
    /// Returns the offset of `wanted` bytes with any content.
    pub(crate) fn allocate(&mut self, wanted: usize, alignment: usize) -> Result<usize> {
        if !alignment.is_power_of_two()
            || !self.0.mapping.address().is_multiple_of(alignment)
            || alignment > GRAIN_BYTES
        {
            return Err(Error::invalid(format!(
                "cannot align to {alignment}: use a power of two up to the page size"
            )));
        }
        let heap_bytes = self.0.shape.size;
        let size = LEAST_BLOCK_BYTES.max((wanted.min(heap_bytes) + WORD_BYTES).next_multiple_of(ALIGNMENT));
        let padding = if alignment > ALIGNMENT {
            alignment + LEAST_BLOCK_BYTES
        } else {
            0
        };
        let mut block = self.obtain(size + padding)?.ok_or(Error::Full {
            size: heap_bytes,
            wanted,
        })?;
        if !(block + WORD_BYTES).is_multiple_of(alignment) {
            let front = block;
            block = (front + LEAST_BLOCK_BYTES + WORD_BYTES).next_multiple_of(alignment) - WORD_BYTES;
            self.split(front, block - front)?;
            self.release(front)?;
        }
        if self.tag(block)? & SIZE >= size + LEAST_BLOCK_BYTES {
            self.split(block, size)?;
            self.release(block + size)?;
        }
        if self.0.open.finder() == Finder::Touch {
            self.0.open.touch(block..block + size);
        }
        Ok(block + WORD_BYTES)
    }

    /// Frees what [`allocate`](Self::allocate) has returned.
    pub(crate) fn free(&mut self, offset: usize) -> Result<()> {
        self.release(offset.wrapping_sub(WORD_BYTES))
    }

    /// Bytes of the used blocks and of the allocator's own data.
    pub(crate) fn used(&mut self) -> usize {
        let words = self.0.mapping.words();
        used(|offset| words[offset / WORD_BYTES].load(Relaxed))
    }

    /// Checks the tags of all blocks, and the links and sizes in the free ones.
    pub(crate) fn verify(&mut self) -> Result<()> {
        let (mut block, mut follows_free) = (FIRST_BLOCK, false);
        while block < self.end()? {
            let tag = self.tag(block)?;
            let end = block + (tag & SIZE);
            expect((tag & FOLLOWS_FREE != 0) == follows_free, block)?;
            follows_free = tag & FREE != 0;
            if follows_free {
                self.neighbours(block, tag)?;
                expect(self.read(end - WORD_BYTES)? == tag & SIZE, block)?;
            }
            block = end;
        }
        Ok(())
    }

    /// Keeps those of the ascending `places` that lie in used blocks. It visits every block.
    pub(crate) fn keep_used<T>(&mut self, places: &mut Vec<(usize, T)>) {
        let (mut end, mut is_used) = (FIRST_BLOCK, false);
        places.retain(|(offset, _)| {
            while end <= *offset {
                let Ok(tag) = self.tag(end) else { return false };
                (end, is_used) = (end + (tag & SIZE), tag & FREE == 0);
            }
            is_used
        });
    }

    pub(crate) fn read(&mut self, offset: usize) -> Result<usize> {
        Ok(self.word(offset)?.load(Relaxed))
    }

    pub(crate) fn write(&mut self, offset: usize, value: usize) -> Result<()> {
        self.word(offset)?.store(value, Relaxed);
        self.0.open.touch(offset..offset + WORD_BYTES);
        Ok(())
    }

    /// A longer list has a cycle.
    pub(crate) fn most_blocks(&self) -> usize {
        self.0.top / LEAST_BLOCK_BYTES
    }

    /// A used block of at least `size` bytes.
    fn obtain(&mut self, size: usize) -> Result<Option<usize>> {
        let own = class(size);
        if let Some(block) = self.take_free(own, size, QUICK_TRIES)? {
            return Ok(Some(block));
        }
        let occupied = self.read(OCCUPIED)? as u128 | (self.read(OCCUPIED + WORD_BYTES)? as u128) << 64;
        let larger = occupied & u128::MAX << (own + 1);
        if larger != 0 {
            return self.take_free(larger.trailing_zeros() as usize, size, 1);
        }
        let end = self.end()?;
        if end + size > self.0.shape.size {
            return self.take_free(own, size, self.most_blocks());
        }
        self.0.top = self.0.top.max((end + size).next_multiple_of(GRAIN_BYTES));
        self.write(SPAN, end + size - FIRST_BLOCK)?;
        self.write(end, MARK | size)?;
        Ok(Some(end))
    }

    fn take_free(&mut self, class: usize, least: usize, tries: usize) -> Result<Option<usize>> {
        let mut block = self.read(list(class))?;
        for _ in 0..tries {
            if block == 0 {
                break;
            }
            if self.tag(block)? & SIZE >= least {
                let size = self.unlink(block)?;
                self.write(block, MARK | size)?;
                self.set_bits(block + size, FOLLOWS_FREE, false)?;
                return Ok(Some(block));
            }
            block = self.read(block + NEXT)?;
        }
        Ok(None)
    }

    /// Cuts a used block into two used ones.
    fn split(&mut self, block: usize, first_bytes: usize) -> Result<()> {
        let tag = self.tag(block)?;
        self.write(block, tag & !SIZE | first_bytes)?;
        self.write(block + first_bytes, MARK | ((tag & SIZE) - first_bytes))
    }

    /// Frees a used block, and merges it with free neighbours.
    fn release(&mut self, block: usize) -> Result<()> {
        let tag = self.tag(block)?;
        expect(tag & FREE == 0, block)?;
        let (mut start, mut end) = (block, block + (tag & SIZE));
        let is_last = end == self.end()?;
        if !is_last && self.tag(end)? & FREE != 0 {
            end += self.unlink(end)?;
        }
        if tag & FOLLOWS_FREE != 0 {
            start = block.wrapping_sub(self.read(block - WORD_BYTES)?);
            expect(self.unlink(start)? + start == block, start)?;
        }
        // A second `free` must find no tag here.
        self.write(block, 0)?;
        match is_last {
            true => self.write(SPAN, start - FIRST_BLOCK),
            false => self.link(start, end - start),
        }
    }

    fn link(&mut self, block: usize, size: usize) -> Result<()> {
        let next = self.read(list(class(size)))?;
        if next != 0 {
            self.tag(next)?;
            self.write(next + PREVIOUS, block)?;
        }
        self.write(block, MARK | size | FREE)?;
        self.write(block + NEXT, next)?;
        self.write(block + PREVIOUS, 0)?;
        self.write(block + size - WORD_BYTES, size)?;
        self.set_bits(block + size, FOLLOWS_FREE, true)?;
        self.set_first(class(size), block)?;
        self.count_free(size.cast_signed())
    }

    /// Takes a free block out of its list, and returns its size.
    fn unlink(&mut self, block: usize) -> Result<usize> {
        let tag = self.tag(block)?;
        let (previous, next) = self.neighbours(block, tag)?;
        if next != 0 {
            self.write(next + PREVIOUS, previous)?;
        }
        match previous {
            0 => self.set_first(class(tag & SIZE), next)?,
            _ => self.write(previous + NEXT, next)?,
        }
        self.count_free(-(tag & SIZE).cast_signed())?;
        Ok(tag & SIZE)
    }

    /// A count that is wrong becomes right again when no block is free.
    fn count_free(&mut self, more: isize) -> Result<()> {
        let is_any_free = (self.read(OCCUPIED)? | self.read(OCCUPIED + WORD_BYTES)?) != 0;
        let bytes = self.read(FREE_BYTES)?.saturating_add_signed(more);
        self.write(FREE_BYTES, if is_any_free { bytes } else { 0 })
    }

    /// The previous and the next block in a free block's list. Both must lead back to it.
    fn neighbours(&mut self, block: usize, tag: usize) -> Result<(usize, usize)> {
        let (previous, next) = (self.read(block + PREVIOUS)?, self.read(block + NEXT)?);
        let referrer = match previous {
            0 => list(class(tag & SIZE)),
            _ => previous.saturating_add(NEXT),
        };
        let mut leads_back = |offset| self.read(offset).ok() == Some(block);
        let is_linked = leads_back(referrer) && (next == 0 || leads_back(next.saturating_add(PREVIOUS)));
        expect(tag & FREE != 0 && is_linked, block).map(|()| (previous, next))
    }

    fn set_first(&mut self, class: usize, block: usize) -> Result<()> {
        self.write(list(class), block)?;
        self.set_bits(OCCUPIED + class / 64 * WORD_BYTES, 1 << (class % 64), block != 0)
    }

    fn set_bits(&mut self, offset: usize, bits: usize, are_set: bool) -> Result<()> {
        let word = self.read(offset)?;
        self.write(offset, if are_set { word | bits } else { word & !bits })
    }

    /// The tag of a block that lies within the span.
    fn tag(&mut self, block: usize) -> Result<usize> {
        let (tag, room) = (self.read(block)?, self.end()?.saturating_sub(block));
        let is_tag = tag & !(SIZE | FOLLOWS_FREE | FREE) == MARK && block >= FIRST_BLOCK;
        expect(
            is_tag && (LEAST_BLOCK_BYTES..=room).contains(&(tag & SIZE)),
            block,
        )
        .map(|()| tag)
    }

    /// Where the last block ends.
    pub(crate) fn end(&mut self) -> Result<usize> {
        let span = self.read(SPAN)?;
        expect(
            span <= self.0.top - FIRST_BLOCK && span.is_multiple_of(ALIGNMENT),
            SPAN,
        )
        .map(|()| FIRST_BLOCK + span)
    }

    fn word(&mut self, offset: usize) -> Result<&AtomicUsize> {
        expect(offset < self.0.top && offset.is_multiple_of(WORD_BYTES), offset)?;
        Ok(&self.0.mapping.words()[offset / WORD_BYTES])
    }
}

/// Like [`Arena::used`], for the bytes of an image.
pub(crate) fn used_in(image: &[u8]) -> usize {
    used(|offset| usize::read_from_prefix(&image[offset..]).map_or(0, |(word, _)| word))
}

fn used(word: impl Fn(usize) -> usize) -> usize {
    word(SPAN)
        .saturating_sub(word(FREE_BYTES))
        .saturating_add(FIRST_BLOCK)
}

/// Below 512 bytes each size is a class. From there on, each power of two has two.
fn class(size: usize) -> usize {
    match size.ilog2() as usize {
        ..9 => size / ALIGNMENT,
        bits => 32 + 2 * (bits - 9) + (size >> (bits - 1) & 1),
    }
}

fn list(class: usize) -> usize {
    LISTS + class * WORD_BYTES
}

/// Fails unless the data at `offset` `is_valid`.
pub(crate) fn expect(is_valid: bool, offset: usize) -> Result<()> {
    if is_valid {
        Ok(())
    } else {
        Err(Error::Overwritten { offset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::finder::Method;
    use crate::format::Header;
    use crate::memory::Memory;

    const HEAP_BYTES: usize = 1 << 20;

    fn view() -> View {
        let options = Options::new(HEAP_BYTES);
        let header = Header {
            shape: options.shape().unwrap(),
            commit: 0,
            top: GRAIN_BYTES,
        };
        Memory::map("h", header, &options, &Method::Touch)
            .and_then(Memory::hand_over)
            .unwrap()
            .1
    }

    #[test]
    fn blocks_keep_their_bytes_and_merge_again() {
        let (mut view, mut random) = (view(), fastrand::Rng::with_seed(1));
        let (mut arena, mut live) = (Arena(&mut view), Vec::new());
        for round in 0.. {
            if round % 100 == 0 {
                arena.verify().unwrap();
                let size = |(at, _): &(usize, Vec<u8>)| arena.tag(at - WORD_BYTES).unwrap() & SIZE;
                let blocks: usize = live.iter().map(size).sum();
                assert_eq!(arena.used(), FIRST_BLOCK + blocks);
            }
            if round < 50_000 && (live.is_empty() || random.u8(..5) < 3) {
                let (bytes, alignment) = (random.usize(..1 << 16) >> random.u8(..16), 1 << random.u8(..10));
                match arena.allocate(bytes, alignment) {
                    Ok(at) => {
                        assert_eq!(at % alignment, 0);
                        let value = random.u8(..);
                        arena.0.mapping.bytes_mut()[at..at + bytes].fill(value);
                        live.push((at, vec![value; bytes]));
                    }
                    Err(error) => assert!(matches!(error, Error::Full { .. }), "{error}"),
                }
            } else if live.is_empty() {
                break;
            } else {
                let (at, bytes) = live.swap_remove(random.usize(..live.len()));
                assert!(arena.0.mapping.bytes()[at..].starts_with(&bytes));
                arena.free(at).unwrap();
                assert!(arena.free(at).is_err(), "freed twice");
            }
        }
        assert_eq!(arena.0.mapping.bytes()[..FIRST_BLOCK], [0; FIRST_BLOCK]);
        assert!(arena.allocate(usize::MAX, 64).is_err());
        assert_eq!(arena.allocate(HEAP_BYTES - 2064, 1).unwrap(), 2048);
    }

    #[test]
    fn a_write_after_free_and_one_past_the_end_are_found() {
        for (block, offset) in [(1, 0), (1, 8), (1, 32), (0, 40)] {
            let mut view = view();
            let mut arena = Arena(&mut view);
            let blocks = [40; 3].map(|bytes| arena.allocate(bytes, 1).unwrap());
            arena.free(blocks[1]).unwrap();
            arena.write(blocks[block] + offset, 4096).unwrap();
            assert!(
                matches!(arena.verify(), Err(Error::Overwritten { .. })),
                "{offset}"
            );
        }
    }

    #[test]
    fn stray_writes_cause_errors_but_no_panic() {
        for seed in 0..300 {
            let (mut view, mut random) = (view(), fastrand::Rng::with_seed(seed));
            let (mut arena, mut blocks) = (Arena(&mut view), vec![0]);
            for _ in 0..300 {
                blocks.extend(arena.allocate(random.usize(..200), 1 << random.u8(..7)));
                let _ = arena.free(blocks[random.usize(..blocks.len())]);
                let _ = arena.root(&random.u8(..4).to_string(), 8, 0);
                let _ = arena.verify();
                let stray = [usize::MAX, random.usize(..1000) * 8, MARK | random.usize(..300)];
                arena
                    .write(random.usize(..1000) * 8, stray[random.usize(..3)])
                    .unwrap();
            }
        }
    }
}
