//! A pool of payload buffers that the caller has returned, for reuse by later sets.
//!
//! Allocating and freeing a small set takes longer than verifying it.

use crate::Set;

/// Maximum size of the pool.
const MOST_BYTES: usize = 8 << 20;
/// A larger buffer is not kept: its allocation costs little beside filling it, and a small set
/// would waste it.
const LARGEST_BYTES: usize = 16 << 10;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Spare {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

impl Spare {
    /// Empties `sets`, and keeps the memory of their payloads as far as there is room.
    pub(super) fn take_back(&mut self, sets: &mut Vec<Set>) {
        // In reverse, so that each buffer gets the same position in the next batch.
        while let Some(Set { bytes: buffer, .. }) = sets.pop() {
            if buffer.capacity() <= LARGEST_BYTES && self.bytes + cost(&buffer) <= MOST_BYTES {
                self.bytes += cost(&buffer);
                self.buffers.push(buffer);
            }
        }
    }

    /// A copy of `payload`.
    #[inline]
    pub(super) fn copy_of(&mut self, payload: &[u8]) -> Vec<u8> {
        let Some(mut buffer) = self.buffers.pop() else {
            return payload.to_vec();
        };
        self.bytes -= cost(&buffer);
        buffer.clear();
        buffer.extend_from_slice(payload);
        buffer
    }
}

fn cost(buffer: &Vec<u8>) -> usize {
    size_of::<Vec<u8>>() + buffer.capacity()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::following::clear_mark;

    fn set_of(bytes: Vec<u8>) -> Set {
        Set {
            bytes,
            ..clear_mark(1, 1)
        }
    }

    #[test]
    fn a_buffer_serves_again_and_shows_nothing_of_its_last_set() {
        let mut spare = Spare::default();
        let mut sets = vec![set_of(b"a long one".to_vec())];
        let address = sets[0].bytes.as_ptr();
        spare.take_back(&mut sets);
        let copy = spare.copy_of(b"short");
        assert_eq!((copy.as_ptr(), &copy[..]), (address, &b"short"[..]));
        assert_eq!((sets.len(), spare.bytes), (0, 0));
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut spare = Spare::default();
        spare.take_back(&mut vec![set_of(vec![0; LARGEST_BYTES + 1])]);
        assert!(spare.buffers.is_empty());
        for len in [LARGEST_BYTES, 0] {
            spare.take_back(&mut vec![set_of(vec![0; len]); 2 * MOST_BYTES / LARGEST_BYTES]);
            assert!(spare.buffers.iter().map(cost).sum::<usize>() <= MOST_BYTES);
        }
    }
}
