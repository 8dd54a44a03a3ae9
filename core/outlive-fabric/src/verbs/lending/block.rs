//! The library's own memory for bytes that it has to copy anyway.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;

use super::{Buffer, lock};

/// The capacity of a block is a multiple of this.
const BLOCK_BYTES: usize = 512 << 10;
/// The most memory in spare blocks: what a streamed save has in flight.
const SPARE_BYTES: usize = 37 << 20;

/// Bytes that are only appended to, and never move. So an adapter can read the earlier ones
/// meanwhile.
#[derive(Debug)]
pub struct Block {
    bytes: Vec<u8>,
    buffer: Buffer,
}

/// Used blocks, whose memory and registrations serve again.
#[derive(Debug, Default)]
pub struct SpareBlocks {
    blocks: VecDeque<Block>,
    bytes: usize,
}

impl Block {
    fn new(capacity: usize) -> Self {
        let bytes = Vec::with_capacity(capacity);
        let buffer = Buffer::new(bytes.as_ptr(), bytes.capacity(), None, true);
        Self { bytes, buffer }
    }

    /// How many more bytes fit.
    #[inline]
    pub fn room(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Appends bytes.
    ///
    /// # Panics
    /// If they do not fit.
    #[inline]
    pub fn append(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.room(), "callers stay inside");
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends `len` zeroes, for the caller to overwrite.
    ///
    /// # Panics
    /// If they do not fit.
    pub fn append_zeroes(&mut self, len: usize) -> &mut [u8] {
        assert!(len <= self.room(), "callers stay inside");
        let start = self.bytes.len();
        self.bytes.resize(start + len, 0);
        &mut self.bytes[start..]
    }

    /// What [`post_write_from`](crate::Endpoint::post_write_from) needs to send from it.
    #[inline]
    pub fn buffers(&self) -> &[Buffer] {
        std::slice::from_ref(&self.buffer)
    }

    /// Whether an adapter has registered it.
    pub fn is_registered(&self) -> bool {
        lock(&self.buffer.0.pins).iter().any(|pin| pin.pinned.is_some())
    }
}

impl Deref for Block {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Clone for Block {
    fn clone(&self) -> Self {
        let mut copy = Self::new(self.len());
        copy.append(self);
        copy
    }
}

impl Drop for Block {
    /// Leaves the memory to the buffer, which an endpoint may still hold.
    fn drop(&mut self) {
        self.buffer
            .0
            .orphan
            .get_or_init(|| std::mem::take(&mut self.bytes));
    }
}

impl SpareBlocks {
    /// An empty block with room for `len` bytes. One that an endpoint still holds is not reused.
    pub fn take(&mut self, len: usize) -> Block {
        let capacity = len.max(1).next_multiple_of(BLOCK_BYTES);
        let serves = |block: &mut Block| {
            (capacity..=2 * capacity).contains(&block.bytes.capacity())
                && Arc::get_mut(&mut block.buffer.0).is_some()
        };
        // The newest one is the most likely to be in the processor's cache.
        let found = self.blocks.iter_mut().rposition(serves);
        let Some(mut block) = found.and_then(|at| self.blocks.remove(at)) else {
            return Block::new(capacity);
        };
        self.bytes -= block.bytes.capacity();
        block.bytes.clear();
        block
    }

    /// Keeps a block. The oldest ones are freed if they take too much memory.
    pub fn give_back(&mut self, block: Block) {
        self.bytes += block.bytes.capacity();
        self.blocks.push_back(block);
        while self.bytes > SPARE_BYTES
            && let Some(oldest) = self.blocks.pop_front()
        {
            self.bytes -= oldest.bytes.capacity();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_neither_reused_nor_freed_while_an_endpoint_holds_it() {
        let mut spare = SpareBlocks::default();
        let mut block = spare.take(3);
        block.append(b"set");
        let held = block.buffers()[0].clone();
        spare.give_back(block);
        let other = spare.take(3);
        let address = other.as_ptr();
        assert_ne!(address.addr(), held.0.addresses.start);
        spare.give_back(other);
        assert_eq!(spare.take(3).as_ptr(), address);
        drop(spare);
        assert_eq!(held.0.orphan.get().unwrap(), b"set");
    }

    #[test]
    fn a_very_large_block_is_not_kept() {
        let mut spare = SpareBlocks::default();
        let large = spare.take(SPARE_BYTES + 1);
        spare.give_back(large);
        assert_eq!((spare.bytes, spare.blocks.len()), (0, 0));
    }
}
