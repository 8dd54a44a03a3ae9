//! Grows a medium while it is in use. The redo log lies behind the medium, so it has to move.
//!
//! Loads, stores and persists continue throughout. Persists flush their bytes in place meanwhile,
//! and no step flushes more than a few of the bytes that are only placed. These steps are made
//! persistent in order:
//!
//! 1. The logged bytes, in place, and a batch that voids the log's entries.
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
use std::sync::atomic::Ordering;

use super::open::{SEQUENCES_SKIPPED, begin_anew, with_log};
use super::pieces::Mark;
use super::{BEGINNINGS, IN_LOG, Log, Notes, Shared, lock};
use crate::superblock::{self, BLOCK};
use crate::{Media, MediaError, Superblock};

/// The block behind the superblock's copies.
const MARK_AT: u64 = 2 * BLOCK;
const MARK: &[u8; 24] = b"OUTLIVE medium, growing\n";

/// See [`Media::grow`].
pub(super) fn grow(shared: &Shared, next: &mut Superblock) -> Result<(), MediaError> {
    // Most of step 1 happens while persists still use the log.
    let drained = shared.drain_log();
    drained.map_err(|error| MediaError::full_disk_or(error, failed))?;
    end_log(shared).map_err(failed)?;
    let extended = extend(&*shared.media, next).map_err(failed)?;
    match extended {
        Ok(()) => complete(shared),
        Err(_) => resume(shared),
    }
    .map_err(failed)?;
    extended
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

/// Gives a marked medium the file length and the log for its present length, and removes the mark.
pub(super) fn resume(shared: &Shared) -> Result<(), MediaError> {
    // A killed unit may have left the mark or the superblock only placed.
    shared
        .media
        .flush()
        .map_err(|source| MediaError::Flush { source })?;
    shared.media.resize(with_log(shared.whole().end))?;
    complete(shared)
}

/// Step 1.
fn end_log(shared: &Shared) -> io::Result<()> {
    let _turn = lock(&shared.turn);
    let mut known = lock(&shared.known);
    if known.reliable.take().is_none() {
        return Ok(());
    }
    drop(known);
    shared.write_back_marked(&[shared.whole()], IN_LOG)?;
    let mut log = shared.log_in_order()?;
    // Stores write notes until the batch is persistent, so it must void those as well.
    log.since = lock(&shared.known).sequence + SEQUENCES_SKIPPED;
    log.first = log.number + 1;
    // Even a full disk counts as a failure, because the batch would void all later entries.
    shared.tried(shared.write(&mut log, BEGINNINGS))?;
    *log = Log::default();
    *lock(&shared.notes) = Notes::default();
    lock(&shared.known).pieces.mark_all(Mark::Placed);
    Ok(())
}

/// Steps 2 to 4. The inner error says that the file could not be extended.
fn extend(backend: &dyn Media, next: &mut Superblock) -> Result<Result<(), MediaError>, MediaError> {
    write(backend, MARK_AT, &mark(next.incarnation))?;
    if let Err(error) = backend.resize(with_log(next.geometry.media_len)) {
        return Ok(Err(error));
    }
    for _ in 0..2 {
        next.sequence += 1;
        let (at, block) = next.block();
        write(backend, at, &block)?;
    }
    Ok(Ok(()))
}

/// Steps 5 and 6.
fn complete(shared: &Shared) -> Result<(), MediaError> {
    let label = begin_anew(shared)?;
    write(&*shared.media, MARK_AT, &vec![0; mark(0).len()])?;
    shared.len.store(label.data_len, Ordering::Release);
    lock(&shared.known).reliable = Some(label);
    Ok(())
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
