//! Recognises libstdc++'s containers that allocate outside the heap, by their words.
//!
//! A pointer alone proves nothing, because programs copy uninitialised bytes from their stacks. So
//! the words around it must form a container, and the memory behind it must fit that container.

use std::ops::Range;

use zerocopy::{FromBytes, IntoBytes};

use crate::format::WORD_BYTES;
use crate::sys::peek;

/// The words of a container that are looked at.
pub(crate) const WORDS: usize = 8;
/// A string holds fewer characters in itself.
const LONG_STRING: usize = 16;
/// Without a hint, Linux maps nothing above this address.
const ADDRESS_END: usize = 1 << 48;
/// Reads of other memory in one commit. Numbers that resemble containers must not slow it down.
const MOST_PEEKS: usize = 256;
/// Glibc rounds a block that it maps by itself up to a page, which has at most this size.
const LARGEST_PAGE_BYTES: usize = 64 << 10;

/// Looks at the words of one commit.
pub(crate) struct Recogniser {
    /// The address of `std::pmr::new_delete_resource()`.
    pub(crate) resource: usize,
    pub(crate) heap: Range<usize>,
    /// What malloc has from brk(2). All its other memory lies above the heap's usual addresses.
    pub(crate) data: Range<usize>,
    pub(crate) peeks: usize,
}

impl Recogniser {
    /// Whether a container could begin with this word.
    #[inline]
    pub(crate) fn suspects(&self, word: usize) -> bool {
        self.may_be_block(word) || word == self.resource
    }

    /// The kind of container that begins with a suspected word at the address `here`.
    pub(crate) fn recognise(&mut self, here: usize, words: [usize; WORDS]) -> Option<&'static str> {
        let at = |index: usize| here + index * WORD_BYTES;
        if words[0] == self.resource {
            // It has allocated nothing yet, but a successor has that resource elsewhere.
            return match words[1..] {
                [text, length, ..] if text == at(3) && length < LONG_STRING => Some("string"),
                [next, previous, ..] if next == at(1) && previous == next => Some("list"),
                [_, _, 0, first, last, ..] if first == at(2) && last == first => Some("map or set"),
                [buckets, 1, ..] if buckets == at(7) => Some("unordered map or set"),
                [0, 0, 0, ..] => Some("vector"),
                _ => None,
            };
        }
        match words {
            [start, end, limit, ..]
                if (start..=limit).contains(&end) && self.is_block(start, limit - start) =>
            {
                Some("vector")
            }
            [text, length, capacity, ..] if self.is_string(text, length, capacity) => Some("string"),
            [node, other, ..] if self.may_be_block(other) => match self.peek::<usize>(node + WORD_BYTES)? {
                previous if previous == here => Some("list"),
                parent => (parent == here - WORD_BYTES).then_some("map or set"),
            },
            [table, count, first, node, load_factor, slot, ..]
                if count < ADDRESS_END && self.is_outside(first) =>
            {
                let kind = if slot.wrapping_sub(table) < count * WORD_BYTES {
                    // A freed table is so small that it can look used. A freed node is not.
                    let node_end = load_factor;
                    (self.may_be_block(node) && self.is_block(node, node_end.wrapping_sub(node)))
                        .then_some("deque")
                } else {
                    (load_factor & 0xffff_ffff == 1_f32.to_bits() as usize).then_some("unordered map or set")
                };
                kind.filter(|_| self.is_block(table, count * WORD_BYTES))
            }
            _ => None,
        }
    }

    #[inline]
    fn may_be_block(&self, word: usize) -> bool {
        self.is_outside(word) && word.is_multiple_of(2 * WORD_BYTES)
    }

    #[inline]
    fn is_outside(&self, word: usize) -> bool {
        (self.heap.end..ADDRESS_END).contains(&word) || self.data.contains(&word)
    }

    /// Text is recognised with every malloc. Most of them overwrite the start of a freed block.
    fn is_string(&mut self, text: usize, length: usize, capacity: usize) -> bool {
        (length.max(LONG_STRING)..1 << 40).contains(&capacity)
            && self.peek(text + length) == Some(0_u8)
            && (self.is_block(text, capacity + 1)
                || length >= LONG_STRING
                    && self
                        .peek::<[u8; LONG_STRING]>(text)
                        .is_some_and(|it| !it.contains(&0)))
    }

    /// Whether glibc's malloc has returned `start` for so many `bytes`, and not got it back.
    fn is_block(&mut self, start: usize, bytes: usize) -> bool {
        const PREVIOUS_IS_USED: usize = 1;
        const IS_MAPPED: usize = 2;
        if !(1..1 << 40).contains(&bytes) {
            return false;
        }
        let Some([tag, first, key]) = self.peek::<[usize; 3]>(start - WORD_BYTES) else {
            return false;
        };
        let size = tag & !7;
        if tag & IS_MAPPED != 0 {
            return size.is_multiple_of(4096) && size.wrapping_sub(bytes) <= LARGEST_PAGE_BYTES;
        }
        // A freed block in a cache counts as used. It has a link that its address masks, and then
        // a key, which malloc clears when it returns the block.
        let link = first ^ (start >> 12);
        let is_cached = key != 0 && (link == 0 || self.may_be_block(link) && link.abs_diff(start) < 1 << 30);
        (WORD_BYTES..6 * WORD_BYTES).contains(&size.wrapping_sub(bytes))
            && !is_cached
            && self
                .peek::<usize>(start - WORD_BYTES + size)
                .is_some_and(|next| next & PREVIOUS_IS_USED != 0)
    }

    fn peek<T: FromBytes + IntoBytes>(&mut self, address: usize) -> Option<T> {
        self.peeks += 1;
        if self.peeks <= MOST_PEEKS {
            peek(address)
        } else {
            None
        }
    }
}
