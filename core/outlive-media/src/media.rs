//! The interface to a backend.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use outlive_layout::checksum::Checksum;

use crate::{CachedBytes, FileWatch, MediaError, Superblock};

/// The strongest promise of a medium.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// Placed bytes survive the clients, but not the unit.
    PlacedOnly,
    /// Placed bytes survive the unit's process. After [`Media::flush`] they survive loss of power.
    AfterFlush,
    /// The persistence domain holds the memory, but not the processor's caches. [`Media::store`]
    /// writes cache lines back itself. Bytes that a network adapter placed survive loss of power
    /// after [`Media::write_back`].
    AfterWriteBack(Authority),
    /// The persistence domain includes the processor's caches. Bytes survive loss of power as soon
    /// as they are visible.
    WhenPlaced(Authority),
}

/// The source of the claim that memory survives loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// The platform reports it for this memory.
    Platform,
    /// The unit's operator has declared it.
    Operator,
}

/// A range of bytes that outlives its users. Threads may use it concurrently.
///
/// Every call checks its range. If two calls write the same bytes at the same time, each byte has
/// the value of one of them, in no defined order. Readers must verify what they read.
pub trait Media: Send + Sync {
    /// Length in bytes. Only [`resize`](Self::resize) and [`grow`](Self::grow) change it.
    fn len(&self) -> u64;

    /// Whether the length is zero, which is never so for a medium in use.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The strongest promise.
    fn persistence(&self) -> Persistence;

    /// Kind and location of the medium, as text for people.
    fn describe(&self) -> String;

    /// Places `bytes` at `at`.
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`] (nothing was placed), [`MediaError::Store`].
    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError>;

    /// Like [`store`](Self::store), for bytes in pinned memory. A file takes them without a copy in
    /// this process.
    ///
    /// # Errors
    /// The same.
    fn store_cached(&self, at: u64, bytes: CachedBytes<'_>) -> Result<(), MediaError> {
        check_range(at, bytes.len(), self.len())?;
        bytes.copy_to(|offset, copy| self.store(at + offset, copy))
    }

    /// Reads `into.len()` bytes at `at`.
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`], [`MediaError::Load`].
    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError>;

    /// Receives up to `len` bytes from `socket` directly into the medium at `at`, with one system
    /// call. Returns the number of bytes (0: end of stream), or the socket's error. `None` if the
    /// backend does not support this: then receive into a buffer and [`store`](Self::store) it.
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`].
    fn receive(
        &self,
        at: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError>;

    /// Sends `before` and then up to `len` bytes at `at` directly from the medium to `socket`, with
    /// one system call that never blocks. Returns the number of bytes sent of both together, or the
    /// socket's error. `None` if the backend does not support this: then [`load`](Self::load) into
    /// a buffer and send that.
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`].
    fn send(
        &self,
        at: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        let _ = (before, socket);
        check_range(at, len, self.len()).map(|()| None)
    }

    /// Adds `len` bytes at `at` to `checksum`, where they lie. `None` if the backend does
    /// not support this: then [`load`](Self::load) them, and sum the copy.
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`].
    fn sum(&self, at: u64, len: u64, checksum: Checksum) -> Result<Option<Checksum>, MediaError> {
        let _ = checksum;
        check_range(at, len, self.len()).map(|()| None)
    }

    /// Places zeros.
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`], [`MediaError::Store`].
    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError>;

    /// Makes a range zero without writing it, in a time that does not depend on its length. Returns
    /// `false` if the backend cannot do this. Then nothing has changed, and [`zero`](Self::zero)
    /// does it. The first write to a cleared range is slower, unless the range was
    /// [prepared](Self::prepare_writes).
    ///
    /// # Errors
    /// [`MediaError::OutOfRange`], [`MediaError::Store`].
    fn clear(&self, at: u64, len: u64) -> Result<bool, MediaError> {
        check_range(at, len, self.len()).map(|()| false)
    }

    /// Announces writes to this range. Parts that were [cleared](Self::clear) and not written since
    /// are filled with written zeros in the background. No reader sees a difference.
    fn prepare_writes(&self, range: Range<u64>) {
        let _ = range;
    }

    /// Takes space on the disk for the parts of a range that have none. No byte changes.
    ///
    /// # Errors
    /// [`MediaError::NoDiskSpace`], [`MediaError::Store`].
    fn allocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        let _ = range;
        Ok(())
    }

    /// Gives the space of a range back to the file system, if that is possible. Its bytes are
    /// undefined afterwards. [Allocate](Self::allocate) it before it is used again.
    ///
    /// # Errors
    /// The device's errors.
    fn deallocate(&self, range: Range<u64>) -> Result<(), MediaError> {
        let _ = range;
        Ok(())
    }

    /// Bytes that are not allocated, and for which the disk has no room now.
    fn shortfall(&self) -> u64 {
        0
    }

    /// Bytes by which the backend can become longer and still leave a margin of its disk to other
    /// files, once all of it is allocated. 0 if its length is fixed.
    fn room(&self) -> u64 {
        0
    }

    /// Takes the space on the disk for a length of `len`, and changes nothing else. This is the
    /// slow part of growing, and other calls continue meanwhile.
    ///
    /// # Errors
    /// [`MediaError::CannotGrow`]. No space was taken.
    fn reserve(&self, len: u64) -> Result<(), MediaError> {
        Err(MediaError::fixed(self.describe(), len))
    }

    /// Sets the length, persistently. Other calls may only use bytes within both lengths meanwhile.
    ///
    /// # Errors
    /// [`MediaError::CannotGrow`]. The length is undefined until a later call succeeds.
    fn resize(&self, len: u64) -> Result<(), MediaError> {
        Err(MediaError::fixed(self.describe(), len))
    }

    /// Takes on the longer geometry of `next`, and renews the superblock with it. Only a backend
    /// from [`redo::open`](crate::redo::open) can. Other calls continue meanwhile.
    ///
    /// # Errors
    /// [`MediaError::Poisoned`] if the medium must be reopened. After any other error it is as
    /// before.
    fn grow(&self, next: &mut Superblock) -> Result<(), MediaError> {
        Err(MediaError::fixed(self.describe(), next.geometry.media_len))
    }

    /// A watch that detects that the medium's file was deleted or replaced, although no operation
    /// fails. `None` if that cannot happen.
    fn file_watch(&self) -> Option<FileWatch> {
        None
    }

    /// The file that holds the medium's bytes from its offset 0 on, for the driver of a network
    /// adapter to map and pin. From then on no byte changes its place in memory. `None` if the
    /// backend has no file that can be pinned.
    ///
    /// # Errors
    /// The system's error.
    fn share(&self) -> io::Result<Option<Arc<File>>> {
        Ok(None)
    }

    /// The file that holds the medium's bytes from its offset 0 on, for a process on the same host
    /// to read. With `to_write`, only if a store through a mapping of it is all that placing takes.
    fn local_file(&self, to_write: bool) -> Option<BorrowedFd<'_>> {
        let _ = to_write;
        None
    }

    /// Makes the bytes that were placed in this range persistent, and as little else as possible.
    /// With [`Persistence::AfterWriteBack`] only bytes from a network adapter need it: those that
    /// [`store`](Self::store) placed are persistent already.
    ///
    /// # Errors
    /// The device's error. From then on nothing about the medium's bytes is certain.
    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        let _ = range;
        self.flush()
    }

    /// Has the device begin to write this range, so that a later flush of it ends sooner. Promises
    /// nothing; that flush reports a failure.
    fn begin_write_back(&self, range: Range<u64>) {
        let _ = range;
    }

    /// Places whole blocks of 4 KiB and makes only them persistent, in one step (write-through).
    /// Both `at` and the address of `blocks` must be multiples of 4 KiB.
    ///
    /// # Errors
    /// As for [`write_back`](Self::write_back).
    fn store_through(&self, at: u64, blocks: &[u8]) -> io::Result<()> {
        self.store(at, blocks).map_err(io::Error::other)?;
        self.write_back(at..at + blocks.len() as u64)
    }

    /// Whether a persist of this range takes so long that other callers should not wait for it.
    /// Then it is [written back](Self::write_back) separately.
    fn is_much(&self, range: &Range<u64>) -> bool {
        let _ = range;
        false
    }

    /// Makes the bytes that were placed in all these ranges persistent, in as few steps as
    /// possible. Must not be called concurrently.
    ///
    /// # Errors
    /// As for [`write_back`](Self::write_back).
    fn persist(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        let _ = ranges;
        self.flush()
    }

    /// Makes all bytes persistent that were placed before this call. Call it through
    /// [`FlushGroup`](crate::FlushGroup), which shares flushes and remembers a failure.
    ///
    /// # Errors
    /// The device's error. From then on nothing about the medium's bytes is certain.
    fn flush(&self) -> io::Result<()>;
}

/// Checks that `len` bytes at `at` lie inside `media_len`.
pub(crate) fn check_range(at: u64, len: u64, media_len: u64) -> Result<(), MediaError> {
    match at.checked_add(len) {
        Some(end) if end <= media_len => Ok(()),
        _ => Err(MediaError::OutOfRange { at, len, media_len }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_do_not_overflow() {
        assert!(check_range(0, 10, 10).is_ok());
        assert!(check_range(10, 0, 10).is_ok());
        for (at, len) in [
            (1, 10),
            (11, 0),
            (u64::MAX, 1),
            (u64::MAX, u64::MAX),
            (5, u64::MAX - 4),
        ] {
            assert!(check_range(at, len, 10).is_err());
        }
    }
}
