//! The source that a reader reads from, and the errors of reading.

use std::time::Duration;

use thiserror::Error;

use crate::Finding;
use crate::checksum::Checksum;
use crate::codec::NewerRelease;

/// Read access to the bytes of one region's data: a fabric connection, a file, a vector.
pub trait Source {
    /// Why bytes could not be read.
    type Error: std::error::Error + 'static;

    /// Fills `into` with the bytes from `offset` on. Writers may be active meanwhile, so the bytes
    /// may be from different moments.
    ///
    /// # Errors
    /// If the bytes could not be read. The content of `into` is then ignored.
    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Self::Error>;

    /// Like [`read_at`](Self::read_at), and adds the bytes to `checksum`. A source that receives
    /// the bytes as a stream can do so while they arrive.
    ///
    /// # Errors
    /// As for `read_at`. The content of `into` and `checksum` is then ignored.
    fn read_summed(
        &mut self,
        offset: u64,
        into: &mut [u8],
        checksum: &mut Checksum,
    ) -> Result<(), Self::Error> {
        self.read_at(offset, into)?;
        checksum.update(into);
        Ok(())
    }

    /// Adds a range to `checksum` without reading it, if the source can. `false`: it cannot, and
    /// `checksum` is unchanged.
    ///
    /// # Errors
    /// As for [`read_at`](Self::read_at). `checksum` is then ignored.
    fn sum(&mut self, _offset: u64, _len: u64, _checksum: &mut Checksum) -> Result<bool, Self::Error> {
        Ok(false)
    }

    /// Whether a range contains only zeroes, if the source can tell without reading it. `false` can
    /// also mean that it cannot tell.
    ///
    /// # Errors
    /// If the source can no longer answer.
    fn is_blank(&mut self, _offset: u64, _len: u64) -> Result<bool, Self::Error> {
        Ok(false)
    }

    /// Reads two ranges (offset and length), the second after the first, and tells whether `blank`
    /// contains only zeroes. `None` unless the source can do all that in one round trip, or if it
    /// cannot read some of it.
    ///
    /// # Errors
    /// If the source can no longer answer.
    fn read_batch(
        &mut self,
        _reads: [(u64, u64); 2],
        _blank: (u64, u64),
    ) -> Result<Option<Batch>, Self::Error> {
        Ok(None)
    }

    /// Reads small ranges (offset and length) in one round trip, each to its own offset in `into`.
    /// `false` if the source cannot do that, or cannot read one. `into` is then ignored.
    ///
    /// # Errors
    /// If the source can no longer answer.
    fn read_each(&mut self, _ranges: &[(u64, usize)], _into: &mut [u8]) -> Result<bool, Self::Error> {
        Ok(false)
    }

    /// Whether `error` means that the device cannot read some of these bytes, while others remain
    /// readable. Readers then treat these bytes as damaged, report them, and continue with the
    /// rest. At any other error they stop.
    fn is_unreadable(_error: &Self::Error) -> bool {
        false
    }

    /// Waits for `time` before unreadable bytes are read again. Only needed for sources with a
    /// device behind them: a device that fails while its path changes can read the bytes
    /// afterwards.
    fn pause(&mut self, _time: Duration) {}
}

/// The result of [`Source::read_batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The bytes of each read.
    pub pieces: [Vec<u8>; 2],
    /// As from [`Source::is_blank`]. `false` for an empty range.
    pub is_blank: bool,
}

impl<S: Source + ?Sized> Source for &mut S {
    type Error = S::Error;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Self::Error> {
        (**self).read_at(offset, into)
    }

    fn read_summed(
        &mut self,
        offset: u64,
        into: &mut [u8],
        checksum: &mut Checksum,
    ) -> Result<(), Self::Error> {
        (**self).read_summed(offset, into, checksum)
    }

    fn sum(&mut self, offset: u64, len: u64, checksum: &mut Checksum) -> Result<bool, Self::Error> {
        (**self).sum(offset, len, checksum)
    }

    fn is_blank(&mut self, offset: u64, len: u64) -> Result<bool, Self::Error> {
        (**self).is_blank(offset, len)
    }

    fn read_batch(
        &mut self,
        reads: [(u64, u64); 2],
        blank: (u64, u64),
    ) -> Result<Option<Batch>, Self::Error> {
        (**self).read_batch(reads, blank)
    }

    fn read_each(&mut self, ranges: &[(u64, usize)], into: &mut [u8]) -> Result<bool, Self::Error> {
        (**self).read_each(ranges, into)
    }

    fn is_unreadable(error: &Self::Error) -> bool {
        S::is_unreadable(error)
    }

    fn pause(&mut self, time: Duration) {
        (**self).pause(time);
    }
}

/// Allocates `len` zero bytes. Returns an error if there is not enough memory, because a set may be
/// larger than the memory of the process that reads it.
pub(crate) fn zeroed<E: std::error::Error + 'static>(len: usize) -> Result<Vec<u8>, ReadError<E>> {
    // With a margin, because glibc serves the second request from its heap, and pads it there.
    let room = Vec::<u8>::new().try_reserve_exact(len.saturating_add(len / 16));
    room.map_err(|_| ReadError::Memory { bytes: len as u64 })?;
    // For zeroed memory the system provides pages on first use. Filling the buffer here would touch
    // every page.
    Ok(vec![0; len])
}

/// Why a region could not be read.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReadError<E: std::error::Error + 'static> {
    /// The source failed.
    #[error("reading {len} bytes at offset {offset} failed")]
    Source {
        /// First requested byte.
        offset: u64,
        /// Number of requested bytes.
        len: u64,
        /// The source's error.
        #[source]
        source: E,
    },
    /// Neither control block copy verifies.
    #[error("this is not a checkpoint region, or both copies of its control block are damaged")]
    NotACheckpoint,
    /// The region is intact, but this build does not know its format.
    #[error("the region was {0}")]
    Newer(NewerRelease),
    /// Committed data is damaged or lost. No other data was returned in its place.
    #[error("{finding}")]
    Corrupt {
        /// The damage and its place.
        finding: Finding,
    },
    /// The region changed during every attempt to read it.
    #[error("the region changed under the reader {attempts} times in a row")]
    Busy {
        /// Number of attempts.
        attempts: u32,
    },
    /// This process has not enough memory for a set. The region itself is not at fault.
    #[error(
        "no memory for {bytes} bytes of a set: a limit of this process or its host leaves no room for them"
    )]
    Memory {
        /// Bytes of the failed allocation.
        bytes: u64,
    },
    /// The region holds no set with this sequence.
    #[error("no set with sequence {sequence} is kept")]
    NoSuchSet {
        /// The requested sequence.
        sequence: u64,
    },
}

/// Number of attempts before bytes count as unreadable.
pub(crate) const LOOKS_AT_UNREADABLE: usize = 3;
/// Pause before unreadable bytes are read again. It is longer than a short failure of a path or a
/// controller, and small compared with the duration of a takeover with damage.
pub(crate) const BEFORE_LOOKING_AGAIN: Duration = Duration::from_millis(20);

/// Whether only some bytes could not be read; see [`Source::is_unreadable`].
pub(crate) fn is_unreadable<S: Source>(error: &ReadError<S::Error>) -> bool {
    matches!(error, ReadError::Source { source, .. } if S::is_unreadable(source))
}
