//! Lets postcard decode a stream. Its own reader needs a buffer whose size is known beforehand.

use std::io::Read;

use postcard::de_flavors::Flavor;
use postcard::{Error, Result};

/// How much is read at once, unless a string is longer.
const READ_BYTES: usize = 64 << 10;

/// The part of a stream that is being decoded.
pub(super) struct Window<'a> {
    stream: &'a mut dyn Read,
    /// Bytes that the stream still has.
    unread: usize,
    buffer: Vec<u8>,
    /// Bytes of the buffer that were decoded.
    taken: usize,
}

impl<'a> Window<'a> {
    pub(super) fn over(stream: &'a mut dyn Read, bytes: usize) -> Self {
        Self {
            stream,
            unread: bytes,
            buffer: Vec::new(),
            taken: 0,
        }
    }

    fn left(&self) -> usize {
        self.buffer.len() - self.taken + self.unread
    }

    /// Moves on, so that the buffer begins with the next `count` bytes.
    #[cold]
    fn slide(&mut self, count: usize) -> Result<()> {
        // A wrong length must not allocate.
        if count > self.left() {
            return Err(Error::DeserializeUnexpectedEnd);
        }
        let (kept, len) = (
            self.buffer.len() - self.taken,
            READ_BYTES.max(count).min(self.left()),
        );
        self.buffer.copy_within(self.taken.., 0);
        self.buffer.resize(len, 0);
        (self.taken, self.unread) = (0, self.unread - (len - kept));
        let read = self.stream.read_exact(&mut self.buffer[kept..]);
        read.map_err(|_| Error::DeserializeUnexpectedEnd)
    }
}

impl<'de> Flavor<'de> for Window<'de> {
    /// The number of bytes that were not decoded.
    type Remainder = usize;
    type Source = ();

    #[inline]
    fn pop(&mut self) -> Result<u8> {
        Ok(self.try_take_n_temp(1)?[0])
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left())
    }

    /// No bytes stay long enough to be borrowed.
    fn try_take_n(&mut self, _count: usize) -> Result<&'de [u8]> {
        Err(Error::WontImplement)
    }

    #[inline]
    fn try_take_n_temp<'a>(&'a mut self, count: usize) -> Result<&'a [u8]>
    where
        'de: 'a,
    {
        if count > self.buffer.len() - self.taken {
            self.slide(count)?;
        }
        self.taken += count;
        Ok(&self.buffer[self.taken - count..self.taken])
    }

    fn finalize(self) -> Result<usize> {
        Ok(self.left())
    }
}
