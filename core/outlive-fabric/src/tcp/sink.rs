//! The destination of a read whose caller waits for it: the caller's own memory, without an
//! intermediate copy.

use crate::pages;

/// A caller's memory. Reads fill it in the order in which they were posted.
pub(super) struct Sink<'a> {
    into: &'a mut [u8],
    filled: usize,
    /// Gets the bytes that have arrived, in order.
    arrived: &'a mut dyn FnMut(&[u8]),
    shown: usize,
}

/// `arrived` gets the bytes as soon as there are this many, while they are in the processor's
/// cache.
const SHOWN_BYTES: usize = 64 << 10;

/// Memory that does not begin with this many zeroes was used before.
const LOOKED_AT_BYTES: usize = 256;

impl<'a> Sink<'a> {
    pub(super) fn new(into: &'a mut [u8], arrived: &'a mut dyn FnMut(&[u8])) -> Self {
        Self {
            into,
            filled: 0,
            arrived,
            shown: 0,
        }
    }

    /// Has the kernel allocate the memory now, if it may be new. For a buffer that was used before,
    /// the kernel's check of each page would add a third to the work of receiving.
    pub(super) fn populate(&mut self) {
        if self.into.iter().take(LOOKED_AT_BYTES).all(|byte| *byte == 0) {
            pages::populate(self.into);
        }
    }

    /// The destination of the next `len` bytes. `None` if they were not requested.
    pub(super) fn next(&mut self, len: usize) -> Option<&mut [u8]> {
        let end = self.filled.checked_add(len)?;
        self.into.get_mut(self.filled..end)
    }

    /// Records that `count` more bytes are in place.
    pub(super) fn advance(&mut self, count: usize) {
        self.filled += count;
        if self.filled - self.shown >= SHOWN_BYTES || self.filled == self.into.len() {
            (self.arrived)(&self.into[self.shown..self.filled]);
            self.shown = self.filled;
        }
    }
}
