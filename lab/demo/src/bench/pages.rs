//! Page-aligned memory for baselines.
//!
//! Some processors (AMD's Zen 3, measured) copy 16 times slower if the target's offset in its page
//! is 1 to 31 bytes greater than the source's offset. Large allocations begin 16 bytes into a page,
//! and received data often begins at the start of one. Without alignment a baseline would be slow
//! for that reason alone, in some runs and not in others.

use std::ops::{Deref, DerefMut};

const PAGE_BYTES: usize = 4096;

/// A page-aligned buffer.
pub(super) struct Pages {
    bytes: Vec<u8>,
    start: usize,
    len: usize,
}

impl Pages {
    /// Allocates `len` bytes of this value. With 0 the memory stays untouched, so the kernel has
    /// not yet provided its pages.
    pub(super) fn new(value: u8, len: usize) -> Self {
        let bytes = vec![value; len + PAGE_BYTES];
        let start = bytes.as_ptr().align_offset(PAGE_BYTES);
        Self { bytes, start, len }
    }
}

impl Deref for Pages {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..][..self.len]
    }
}

impl DerefMut for Pages {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..][..self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_with_a_page_and_has_its_length() {
        for len in [0, 1, 10_000, 1 << 20] {
            let mut pages = Pages::new(1, len);
            assert_eq!(pages.as_ptr().addr() % PAGE_BYTES, 0);
            assert_eq!(*pages, vec![1; len][..]);
            pages.fill(2);
            assert_eq!(*pages, vec![2; len][..]);
        }
    }
}
