//! A backend as the rest of the system uses it: flushes are shared, and failures remembered.

use std::fs::File;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::{io, iter};

use outlive_layout::checksum::Checksum;

use crate::deferred::Deferred;
use crate::media::check_range;
use crate::page_cache::Distrusted;
use crate::read_ahead;
use crate::{CachedBytes, FileWatch, FlushGroup, Media, MediaError, Persistence, Superblock};

/// Whether a medium existed when it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// It was created now, or its formatting was interrupted: there is no data to keep.
    New,
    /// It existed already.
    Before,
}

/// A [`Media`] with its [`FlushGroup`]. After a failed flush every operation fails.
pub struct Medium {
    media: Box<dyn Media>,
    group: FlushGroup,
    distrusted: Distrusted,
    deferred: Deferred,
}

impl Medium {
    /// Wraps a backend. A backend must have only one `Medium`.
    pub fn new(media: Box<dyn Media>) -> Self {
        Self {
            media,
            group: FlushGroup::default(),
            distrusted: Distrusted::default(),
            deferred: Deferred::default(),
        }
    }

    /// Length in bytes.
    pub fn len(&self) -> u64 {
        self.media.len()
    }

    /// Whether the length is zero.
    pub fn is_empty(&self) -> bool {
        self.media.is_empty()
    }

    /// The strongest promise.
    pub fn persistence(&self) -> Persistence {
        self.media.persistence()
    }

    /// Kind and location of the medium, as text for people.
    pub fn describe(&self) -> String {
        self.media.describe()
    }

    /// Like [`Media::store`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        self.write_deferred(at, bytes.len() as u64)?;
        self.media.store(at, bytes)?;
        read_ahead::after_store(&(at..at + bytes.len() as u64), || self.local_file(false));
        Ok(())
    }

    /// Like [`Media::store_cached`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn store_cached(&self, at: u64, bytes: CachedBytes<'_>) -> Result<(), MediaError> {
        self.write_deferred(at, bytes.len())?;
        self.media.store_cached(at, bytes)?;
        read_ahead::after_store(&(at..at + bytes.len()), || self.local_file(false));
        Ok(())
    }

    /// Like [`store`](Self::store), for a few bytes that change all the time, and whose earlier
    /// value is as good after a crash. A file gets them only when they are persisted or changed in
    /// another way. Until then, other processes that read the file find the earlier value.
    ///
    /// # Errors
    /// The same.
    pub fn store_deferred(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        self.group.check()?;
        check_range(at, bytes.len() as u64, self.len())?;
        // Other backends are mapped memory, which sockets and adapters access directly.
        let is_file = self.local_file(false).is_some() && self.local_file(true).is_none();
        if is_file && self.deferred.keep(at, bytes) {
            return Ok(());
        }
        self.store(at, bytes)
    }

    /// Gives the backend the deferred stores among these bytes. Fails on a poisoned medium.
    fn write_deferred(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.group.check()?;
        self.deferred.write_out(&*self.media, at..at.saturating_add(len))
    }

    /// Like [`Media::load`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        self.group.check()?;
        let range = at..at.saturating_add(into.len() as u64);
        self.distrusted.reload(range, || self.media.local_file(false));
        self.deferred.load(&*self.media, at, into)
    }

    /// For a scrub: the next [`load`](Self::load) of these bytes reads the device, even if the page
    /// cache holds them.
    pub fn distrust_cache(&self, range: Range<u64>) {
        if self.persistence() == Persistence::AfterFlush {
            self.distrusted.add(range.start..range.end.min(self.len()));
        }
    }

    /// Like [`Media::receive`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn receive(
        &self,
        at: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        self.group.check()?;
        self.media.receive(at, len, socket)
    }

    /// Like [`Media::send`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn send(
        &self,
        at: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<io::Result<usize>>, MediaError> {
        self.group.check()?;
        self.media.send(at, len, before, socket)
    }

    /// Like [`Media::sum`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn sum(&self, at: u64, len: u64, checksum: Checksum) -> Result<Option<Checksum>, MediaError> {
        self.group.check()?;
        self.media.sum(at, len, checksum)
    }

    /// Like [`Media::zero`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.write_deferred(at, len)?;
        self.media.zero(at, len)
    }

    /// Like [`Media::clear`].
    ///
    /// # Errors
    /// The same, and [`MediaError::Poisoned`].
    pub fn clear(&self, at: u64, len: u64) -> Result<bool, MediaError> {
        self.write_deferred(at, len)?;
        self.media.clear(at, len)
    }

    /// Like [`Media::prepare_writes`].
    pub fn prepare_writes(&self, range: Range<u64>) {
        self.media.prepare_writes(range);
    }

    /// Like [`Media::allocate`].
    ///
    /// # Errors
    /// The same, and [`MediaError::OutOfRange`] and [`MediaError::Poisoned`].
    pub fn allocate(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.group.check()?;
        check_range(at, len, self.len())?;
        self.media.allocate(at..at + len)
    }

    /// Like [`Media::deallocate`].
    pub(crate) fn deallocate(&self, at: u64, len: u64) -> Result<(), MediaError> {
        check_range(at, len, self.len())?;
        self.write_deferred(at, len)?;
        match self.media.deallocate(at..at + len) {
            Err(MediaError::Flush { source }) => self.poison(source),
            outcome => outcome,
        }
    }

    /// Like [`Media::shortfall`].
    pub(crate) fn shortfall(&self) -> u64 {
        self.media.shortfall()
    }

    /// Like [`Media::room`].
    pub(crate) fn room(&self) -> u64 {
        self.media.room()
    }

    /// Like [`Media::reserve`].
    pub(crate) fn reserve(&self, len: u64) -> Result<(), MediaError> {
        self.group.check()?;
        self.media.reserve(len)
    }

    /// Like [`Media::grow`].
    pub(crate) fn grow(&self, next: &mut Superblock) -> Result<(), MediaError> {
        self.group.check()?;
        match self.media.grow(next) {
            Err(MediaError::Poisoned { reason }) => self.poison(io::Error::other(reason)),
            outcome => outcome,
        }
    }

    /// Like [`Media::begin_write_back`].
    pub fn begin_write_back(&self, range: Range<u64>) {
        self.media.begin_write_back(range);
    }

    /// Like [`Media::file_watch`]. Pass an error that the watch returns to
    /// [`poison`](Self::poison).
    pub fn file_watch(&self) -> Option<FileWatch> {
        self.media.file_watch()
    }

    /// Refuses all further operations, as after a failed flush.
    ///
    /// # Errors
    /// [`MediaError::Poisoned`], always.
    pub fn poison(&self, why: io::Error) -> Result<(), MediaError> {
        self.group.flush_alone(|| Err(why))
    }

    /// Like [`Media::share`].
    ///
    /// # Errors
    /// The same.
    pub fn share(&self) -> io::Result<Option<Arc<File>>> {
        self.media.share()
    }

    /// Like [`Media::local_file`].
    pub fn local_file(&self, to_write: bool) -> Option<BorrowedFd<'_>> {
        self.media.local_file(to_write)
    }

    /// Makes all bytes persistent that were placed before this call. Blocks for a flush, which
    /// concurrent callers share.
    ///
    /// # Errors
    /// [`MediaError::NotPersistent`] if the medium cannot promise this, [`MediaError::Poisoned`].
    pub fn persist(&self) -> Result<(), MediaError> {
        self.persist_ranges(iter::once(0..self.len()))
    }

    /// Makes all bytes persistent that were placed in these ranges before this call, whether by a
    /// thread or by a network adapter. Promises nothing about other bytes.
    ///
    /// # Errors
    /// As for [`persist`](Self::persist).
    pub fn persist_ranges(
        &self,
        ranges: impl IntoIterator<Item = Range<u64>, IntoIter: Clone>,
    ) -> Result<(), MediaError> {
        let mut ranges = ranges.into_iter();
        for range in ranges.clone() {
            // A full disk must not keep the other bytes from being flushed.
            if let Err(error) = self.write_deferred(range.start, range.end.saturating_sub(range.start)) {
                tracing::debug!(%error, "deferred stores stay in memory");
            }
        }
        match self.media.persistence() {
            Persistence::PlacedOnly => Err(MediaError::NotPersistent),
            Persistence::AfterFlush => {
                for range in ranges.clone().filter(|range| self.media.is_much(range)) {
                    self.group.flush_alone(|| self.media.write_back(range))?;
                }
                // Passes the long ranges, too. They are already written back, so they add no work.
                self.group.persist(ranges, |ranges| self.media.persist(ranges))
            }
            Persistence::AfterWriteBack(_) => self
                .group
                .persist_alone(|| ranges.try_for_each(|range| self.media.write_back(range))),
            Persistence::WhenPlaced(_) => self.group.persist_alone(|| Ok(())),
        }
    }

    /// Makes all placed bytes as durable as the medium can. Does nothing on a medium that does not
    /// promise persistence.
    ///
    /// # Errors
    /// [`MediaError::Poisoned`].
    pub fn settle(&self) -> Result<(), MediaError> {
        self.settle_ranges(iter::once(0..self.len()))
    }

    /// Like [`settle`](Self::settle), for the bytes in these ranges.
    ///
    /// # Errors
    /// The same.
    pub fn settle_ranges(
        &self,
        ranges: impl IntoIterator<Item = Range<u64>, IntoIter: Clone>,
    ) -> Result<(), MediaError> {
        match self.persist_ranges(ranges) {
            Err(MediaError::NotPersistent) => Ok(()),
            outcome => outcome,
        }
    }

    /// Makes the bytes in these ranges persistent together with the next persist, if the medium
    /// needs a flush for that. On other media it happens immediately, as by
    /// [`settle_ranges`](Self::settle_ranges).
    ///
    /// # Errors
    /// As for [`settle`](Self::settle).
    pub fn settle_with_next(
        &self,
        ranges: impl IntoIterator<Item = Range<u64>, IntoIter: Clone>,
    ) -> Result<(), MediaError> {
        if self.media.persistence() != Persistence::AfterFlush {
            return self.settle_ranges(ranges);
        }
        self.group.persist_with_next(ranges);
        Ok(())
    }

    /// The reason why all operations are refused, after a failed flush.
    pub fn failure(&self) -> Option<String> {
        self.group.failure()
    }

    /// Number of persists requested since the medium was opened.
    pub fn persists(&self) -> u64 {
        self.group.asked()
    }

    /// Number of flushes begun since the medium was opened.
    pub fn flushes(&self) -> u64 {
        self.group.flushes()
    }

    /// How long the flush that commits wait for has been running; zero if there is none.
    pub fn flushing_for(&self) -> std::time::Duration {
        self.group.flushing_for()
    }
}

impl std::fmt::Debug for Medium {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Medium")
            .field("media", &self.describe())
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}
