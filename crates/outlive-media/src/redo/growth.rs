//! Grows a medium while it is in use. The redo log lies behind the medium, so it has to move.
//!
//! With all other operations held back, these steps are made persistent in order:
//!
//! 1. All placed bytes, in place. The log is then empty.
//! 2. The *mark*, which says that the log and the file's length mean nothing.
//! 3. The new length of the file.
//! 4. Both copies of the superblock.
//! 5. A new log at the new end.
//! 6. The removal of the mark.
//!
//! A marked medium is opened with the length in its newest superblock, by steps 3, 5 and 6. So a
//! crash leaves the old or the new length. Nobody learns of the new space before step 6.
//!
//! Growing does not change the format, so earlier releases open a grown medium.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::Settling;
use super::batch::LABELS;
use super::open::{MOST_LOG_BYTES, begin_anew, with_log};
use super::view::View;
use crate::media::check_range;
use crate::superblock::{self, BLOCK};
use crate::{FileWatch, Media, MediaError, Persistence, Superblock};

/// The block behind the superblock's copies.
const MARK_AT: u64 = 2 * BLOCK;
const MARK: &[u8; 24] = b"OUTLIVE medium, growing\n";

/// A backend with its present log.
pub(super) struct Growable {
    backend: Arc<dyn Media>,
    /// Every operation holds the read lock.
    logged: RwLock<Arc<dyn Media>>,
    settling: Settling,
}

/// The mark names the incarnation. An earlier release does not know the mark, and may have used the
/// log since. Its start has then made the mark void.
fn mark(incarnation: u64) -> Vec<u8> {
    [MARK.as_slice(), &incarnation.to_le_bytes()].concat()
}

/// The length of the medium, if it is marked.
pub(super) fn interrupted(backend: &dyn Media) -> Option<u64> {
    let newest = superblock::newest(backend)?;
    let mut found = mark(0);
    backend.load(MARK_AT, &mut found).ok()?;
    let len = newest.geometry.media_len;
    // A file that is shorter than its medium was truncated. Nothing must hide that.
    (found == mark(newest.incarnation) && len <= backend.len()).then_some(len)
}

/// Gives a marked medium of `len` bytes its log, and removes the mark.
pub(super) fn complete(
    backend: Arc<dyn Media>,
    len: u64,
    settling: Settling,
) -> Result<Arc<dyn Media>, MediaError> {
    // A killed unit may have left the mark or the superblock only placed.
    backend.flush().map_err(|source| MediaError::Flush { source })?;
    backend.resize(with_log(len))?;
    let logged = begin_anew(Arc::clone(&backend), settling)?;
    write(&*backend, MARK_AT, &vec![0; mark(0).len()])?;
    Ok(logged.into())
}

fn write(backend: &dyn Media, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
    backend.store(at, bytes)?;
    let flushed = backend.write_back(at..at + bytes.len() as u64);
    flushed.map_err(|source| MediaError::Flush { source })
}

fn failed(cause: impl std::error::Error) -> MediaError {
    let source = cause.source().map(|source| format!(": {source}"));
    let reason = format!("while it grew: {cause}{}", source.unwrap_or_default());
    MediaError::Poisoned { reason }
}

impl Growable {
    pub(super) fn new(backend: Arc<dyn Media>, logged: Arc<dyn Media>, settling: Settling) -> Self {
        Self {
            backend,
            logged: RwLock::new(logged),
            settling,
        }
    }

    fn logged(&self) -> RwLockReadGuard<'_, Arc<dyn Media>> {
        self.logged.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Steps 2 to 4. The inner error says that the file could not be extended.
    fn extend(&self, next: &mut Superblock) -> Result<Result<(), MediaError>, MediaError> {
        write(&*self.backend, MARK_AT, &mark(next.incarnation))?;
        if let Err(error) = self.backend.resize(with_log(next.geometry.media_len)) {
            return Ok(Err(error));
        }
        for _ in 0..2 {
            next.sequence += 1;
            let (at, block) = next.block();
            write(&*self.backend, at, &block)?;
        }
        Ok(Ok(()))
    }
}

impl Media for Growable {
    fn grow(&self, next: &mut Superblock) -> Result<(), MediaError> {
        let not_flushed = |error| MediaError::full_disk_or(error, failed);
        // Most of step 1 happens while clients continue.
        self.logged().flush().map_err(not_flushed)?;
        let mut logged = self.logged.write().unwrap_or_else(PoisonError::into_inner);
        logged.flush().map_err(not_flushed)?;
        let before = logged.len();
        // Ends the old log's thread. If a later step fails, the view refuses all stores.
        *logged = Arc::new(View::new(Arc::clone(&self.backend), before, &[]));
        let extended = self.extend(next).map_err(failed)?;
        let len = extended.as_ref().map_or(before, |()| next.geometry.media_len);
        *logged = complete(Arc::clone(&self.backend), len, self.settling).map_err(failed)?;
        extended
    }

    fn room(&self) -> u64 {
        // The log grows, too.
        let longest_log = MOST_LOG_BYTES + LABELS * BLOCK;
        self.backend.room().saturating_sub(longest_log)
    }

    fn reserve(&self, len: u64) -> Result<(), MediaError> {
        self.backend.reserve(with_log(len))
    }

    fn len(&self) -> u64 {
        self.logged().len()
    }

    fn persistence(&self) -> Persistence {
        self.backend.persistence()
    }

    fn describe(&self) -> String {
        self.backend.describe()
    }

    fn store(&self, at: u64, bytes: &[u8]) -> Result<(), MediaError> {
        self.logged().store(at, bytes)
    }

    fn load(&self, at: u64, into: &mut [u8]) -> Result<(), MediaError> {
        self.logged().load(at, into)
    }

    fn receive(&self, at: u64, len: u64, _: BorrowedFd<'_>) -> Result<Option<io::Result<usize>>, MediaError> {
        check_range(at, len, self.len()).map(|()| None)
    }

    fn zero(&self, at: u64, len: u64) -> Result<(), MediaError> {
        self.logged().zero(at, len)
    }

    fn clear(&self, at: u64, len: u64) -> Result<bool, MediaError> {
        self.logged().clear(at, len)
    }

    fn prepare_writes(&self, range: Range<u64>) {
        self.backend.prepare_writes(range);
    }

    fn file_watch(&self) -> Option<FileWatch> {
        self.backend.file_watch()
    }

    fn local_file(&self, to_write: bool) -> Option<BorrowedFd<'_>> {
        self.backend.local_file(to_write).filter(|_| !to_write)
    }

    fn begin_write_back(&self, range: Range<u64>) {
        self.backend.begin_write_back(range);
    }

    fn is_much(&self, range: &Range<u64>) -> bool {
        self.logged().is_much(range)
    }

    fn write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.logged().write_back(range)
    }

    fn persist(&self, ranges: &[Range<u64>]) -> io::Result<()> {
        self.logged().persist(ranges)
    }

    fn flush(&self) -> io::Result<()> {
        self.logged().flush()
    }
}
