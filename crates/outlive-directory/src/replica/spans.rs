//! Keeps a follower's checksums of written pages whole, although it gets only what changes in them.
//! After a takeover, its first snapshot verifies the pages with these checksums.

use std::io;

use super::{ALTERED, Replica, read_full};
use crate::change::{Change, FileId, WRITE_BYTES};
use crate::locks::write;

impl Replica {
    /// If a write is about to change a part of the bytes that one checksum covers, verifies them.
    /// Returns their file and offset, and what they will be afterwards.
    pub(crate) fn span_after(&self, change: &Change<'_>) -> io::Result<Option<(FileId, u64, Vec<u8>)>> {
        let Change::Write {
            file, offset, bytes, ..
        } = *change
        else {
            return Ok(None);
        };
        let chunk_bytes = self.tree().chunk_bytes();
        let span = self
            .tree()
            .node(file)?
            .written
            .around(offset, bytes.len(), chunk_bytes);
        let Some(span) = span.filter(|span| span.length <= WRITE_BYTES) else {
            return Ok(None);
        };
        let (mut found, start) = (vec![0; span.length], offset - span.before as u64);
        read_full(&*self.handle(file)?, &mut found, start)
            .map_err(|error| self.failed_to_read(file, error))?;
        if crc32c::crc32c(&found) != span.sum {
            return Err(self.spoil_contents(file, ALTERED));
        }
        found[span.before..][..bytes.len()].copy_from_slice(bytes);
        Ok(Some((file, start, found)))
    }

    /// Has the next snapshot verify that the file has these bytes.
    pub(crate) fn note_span(&self, file: FileId, offset: u64, bytes: &[u8]) {
        write(&self.tree).note_span(file, offset, bytes);
    }
}
