//! Makes the small reads around a snapshot in one round trip.
//!
//! To read a state takes the head, the snapshot, the journal behind it in growing pieces, and the
//! head again. But the last head that a reader saw usually still names the newest snapshot. So it
//! fetches the journal behind that one and *then* the head. If the guess holds, this head serves
//! both times: it is not older than the journal's bytes, as the [verdict](super::walk) requires.

use std::collections::VecDeque;
use std::time::Duration;

use super::Reader;
use crate::bounds::{FOLLOW_CHUNK_BYTES, NEAR_SCAN_BYTES};
use crate::checksum::Checksum;
use crate::source::Batch;
use crate::{ReadError, Source};

/// A source that knows the answers to the reads that are expected next.
///
/// An unexpected read discards them all, since what follows it must not be older.
pub(super) struct Batched<'a, S> {
    source: &'a mut S,
    expected: VecDeque<Expected>,
}

enum Expected {
    /// Bytes at an offset, of which the first `taken` were read.
    Bytes {
        offset: u64,
        bytes: Vec<u8>,
        taken: usize,
    },
    /// Offset and length of a range that holds only zeroes.
    Blank(u64, u64),
}

impl Reader {
    /// Fetches what a read needs besides the snapshot, if the source can do that in one round trip.
    pub(super) fn batched<'a, S: Source>(
        &self,
        source: &'a mut S,
    ) -> Result<Batched<'a, S>, ReadError<S::Error>> {
        let (geometry, logical) = (self.geometry(), self.newest.logical);
        let (offset, room) = self.journal.locate(logical);
        let piece = NEAR_SCAN_BYTES.min(room);
        // In the ring's first lap, zeroes follow the sets.
        let len = match logical < geometry.ring_len {
            true => FOLLOW_CHUNK_BYTES.min(piece),
            false => piece,
        };
        let rest = (offset + len, piece - len);
        let batch = source.read_batch([(offset, len), (0, geometry.head_len())], rest);
        let batch = batch.map_err(|source| ReadError::Source { offset, len, source })?;
        let mut expected = VecDeque::new();
        if let Some(Batch {
            pieces: [journal, head],
            is_blank,
        }) = batch
        {
            let at = |offset, bytes| Expected::Bytes {
                offset,
                bytes,
                taken: 0,
            };
            expected.extend([at(0, head.clone()), at(offset, journal)]);
            expected.extend(is_blank.then_some(Expected::Blank(rest.0, rest.1)));
            expected.push_back(at(0, head));
        }
        Ok(Batched { source, expected })
    }
}

impl<S> Batched<'_, S> {
    /// From now on all reads go to the source.
    pub(super) fn discard(&mut self) {
        self.expected.clear();
    }
}

impl<S: Source> Source for Batched<'_, S> {
    type Error = S::Error;

    fn read_at(&mut self, at: u64, into: &mut [u8]) -> Result<(), Self::Error> {
        if let Some(Expected::Bytes { offset, bytes, taken }) = self.expected.front_mut()
            && at == *offset + *taken as u64
            && let Some(next) = bytes[*taken..].get(..into.len())
        {
            into.copy_from_slice(next);
            *taken += into.len();
            if *taken == bytes.len() {
                self.expected.pop_front();
            }
            return Ok(());
        }
        self.discard();
        self.source.read_at(at, into)
    }

    fn is_blank(&mut self, offset: u64, len: u64) -> Result<bool, Self::Error> {
        if matches!(self.expected.pop_front(), Some(Expected::Blank(at, blank)) if (at, blank) == (offset, len))
        {
            return Ok(true);
        }
        self.discard();
        self.source.is_blank(offset, len)
    }

    /// A snapshot is verified by its seal, whenever it is read.
    fn read_summed(
        &mut self,
        offset: u64,
        into: &mut [u8],
        checksum: &mut Checksum,
    ) -> Result<(), Self::Error> {
        self.source.read_summed(offset, into, checksum)
    }

    fn sum(&mut self, offset: u64, len: u64, checksum: &mut Checksum) -> Result<bool, Self::Error> {
        self.source.sum(offset, len, checksum)
    }

    fn is_unreadable(error: &Self::Error) -> bool {
        S::is_unreadable(error)
    }

    fn pause(&mut self, time: Duration) {
        self.source.pause(time);
    }
}
