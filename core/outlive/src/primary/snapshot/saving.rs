//! A snapshot whose bytes are written after it has begun.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use outlive_fabric::verbs::Block;
use outlive_layout::checksum::Checksum;

use super::payload::{Chunk, ChunkPool, Destination};
use crate::primary::Commit;
use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;
use crate::primary::commit::Pending;
use crate::primary::engine::Ending;
use crate::primary::shared::PrimaryShared;
use crate::primary::wait::target::Target;
use crate::{Error, Result};

/// A snapshot that was [begun](crate::primary::Primary::begin_save) and whose bytes are written
/// now, by any one thread. They are sent to the unit as they come, so only some mebibytes are in
/// memory, whatever the state's size. Dropping it without a [commit](Self::commit) abandons the
/// snapshot; the previous one stays.
pub struct Saving {
    pub(in crate::primary) shared: Arc<PrimaryShared>,
    /// Number of the save within this primary.
    pub(in crate::primary) number: u64,
    pub(in crate::primary) sequence: u64,
    pub(super) limit: u64,
    pub(in crate::primary) began: Instant,
    pub(in crate::primary) ending: Arc<Ending>,
    /// Bytes that were not handed to the engine yet.
    pub(in crate::primary) chunk: Option<Block>,
    pub(in crate::primary) pool: ChunkPool,
    /// Bytes written so far.
    pub(in crate::primary) bytes: u64,
    pub(in crate::primary) is_complete: bool,
    /// The error of a failed write.
    pub(in crate::primary) failure: Option<Error>,
}

impl Saving {
    /// The snapshot's sequence. It covers every set with a lower one.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The error of a failed write, if any. The writers of some formats do not pass it on.
    pub fn failure(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    /// Ends the snapshot after all its bytes were written. It counts once the returned commit is
    /// complete.
    ///
    /// # Errors
    /// The error that ended the primary or the snapshot, also if an earlier write met it.
    pub fn commit(mut self) -> Result<Commit> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        self.hand_over_chunk()?;
        self.shared.lock().complete_stream(self.number);
        self.is_complete = true;
        self.shared.announce();
        Ok(Commit {
            pending: Pending::new(&self.shared, Target::Snapshot(self.number)),
            sequence: self.sequence,
            bytes: self.bytes,
            began: self.began,
            snapshot: Some(self.ending.for_commit()),
        })
    }

    /// Asks `source` for the bytes that a rewinding stream wants, until the save has ended.
    pub(super) fn pull<E: From<Error>>(
        mut self,
        length: u64,
        mut source: impl FnMut(u64, &mut [u8]) -> std::result::Result<(), E>,
    ) -> std::result::Result<Commit, E> {
        let number = self.number;
        while let Some(Some(offset)) = self
            .shared
            .wait_until(None, |engine| engine.wanted_offset(number))
        {
            let left = usize::try_from(length - offset).unwrap_or(usize::MAX);
            let mut block = self.pool.take();
            source(offset, block.append_zeroes(left.min(SNAPSHOT_CHUNK_BYTES)))?;
            let chunk = Chunk::Copied(block, self.pool.clone());
            let sum = Checksum::unseeded().with(&chunk);
            self.shared.lock().supply(number, offset, chunk, sum);
        }
        self.bytes = length;
        Ok(self.commit()?)
    }

    fn take(&mut self, bytes: &[u8]) -> Result<usize> {
        let chunk = self.chunk.get_or_insert_with(|| self.pool.take());
        let now = bytes.len().min(SNAPSHOT_CHUNK_BYTES - chunk.len());
        let total = self.bytes + now as u64;
        if total > self.limit {
            // The region may have been expanded since the save began.
            self.limit = self.shared.lock().writer.geometry().max_snapshot;
        }
        if total > self.limit {
            return Err(Error::TooLarge {
                region: self.shared.name.clone(),
                bytes: self.bytes + bytes.len() as u64,
                limit: self.limit,
            });
        }
        chunk.append(&bytes[..now]);
        self.bytes = total;
        if chunk.len() == SNAPSHOT_CHUNK_BYTES {
            self.hand_over_chunk()?;
        }
        Ok(now)
    }

    fn hand_over_chunk(&mut self) -> Result<()> {
        match self.chunk.take().filter(|block| !block.is_empty()) {
            Some(block) => self.hand_over(Chunk::Copied(block, self.pool.clone()), Destination::Payload),
            None => Ok(()),
        }
    }

    /// Hands a chunk to the engine. Waits for room, and drives the connection meanwhile.
    pub(super) fn hand_over(&mut self, chunk: Chunk, place: Destination) -> Result<()> {
        let sum = Checksum::unseeded().with(&chunk);
        let mut next = Some((chunk, sum, place));
        let number = self.number;
        let taken = self
            .shared
            .wait_until(None, |engine| engine.take_chunk(number, &mut next));
        taken.unwrap_or(Err(Error::Closed))?;
        self.shared.lock().turn();
        Ok(())
    }
}

impl Write for Saving {
    /// The source of an error is an [`Error`]: the one that ended the primary or the snapshot, or
    /// [`Error::TooLarge`].
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(error) = &self.failure {
            return Err(io::Error::other(error.clone()));
        }
        self.take(bytes).map_err(|error| {
            self.failure = Some(error.clone());
            io::Error::other(error)
        })
    }

    /// Does nothing: written bytes are sent anyway, and the commit tells whether they arrived.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Saving {
    fn drop(&mut self) {
        if !self.is_complete {
            self.shared.lock().abandon_stream(self.number);
            self.shared.announce();
        }
    }
}
