//! Reads a snapshot in pieces, so that memory does not grow with the directory.

use super::{BEGIN_BYTES, Part, chunk_bytes_in};
use crate::change::BadRecord;

/// No part is longer. The longest are attributes of 64 KiB.
const MOST_PART_BYTES: usize = 1 << 20;

/// Splits the bytes of a snapshot into its parts.
#[derive(Default)]
pub struct SnapshotParser {
    chunk_bytes: Option<u64>,
    /// The beginning of the next part.
    rest: Vec<u8>,
    /// Bytes before `rest`.
    at: usize,
}

impl SnapshotParser {
    /// Takes the next bytes, and lends each part that they complete to `visit`.
    ///
    /// # Errors
    /// [`BadRecord`], and those of `visit`.
    pub fn feed<E: From<BadRecord>>(
        &mut self,
        piece: &[u8],
        mut visit: impl FnMut(Part<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.rest.extend_from_slice(piece);
        let mut rest = &self.rest[..];
        if self.chunk_bytes.is_none() {
            if rest.len() < BEGIN_BYTES {
                return Ok(());
            }
            self.chunk_bytes = Some(chunk_bytes_in(rest)?);
            rest = &rest[BEGIN_BYTES..];
        }
        loop {
            let at = self.at + self.rest.len() - rest.len();
            let invalid = |reason| BadRecord::Invalid { at, reason };
            match postcard::take_from_bytes::<Part<'_>>(rest) {
                Ok((part, after)) => {
                    part.check().map_err(invalid)?;
                    visit(part)?;
                    rest = after;
                }
                Err(postcard::Error::DeserializeUnexpectedEnd) if rest.len() < MOST_PART_BYTES => {
                    (self.rest, self.at) = (rest.to_vec(), at);
                    return Ok(());
                }
                Err(_) => return Err(invalid("it cannot be decoded").into()),
            }
        }
    }

    /// Returns the size of the snapshot's chunks, after its last piece.
    ///
    /// # Errors
    /// [`BadRecord`] if the snapshot ends within a part.
    pub fn finish(&self) -> Result<u64, BadRecord> {
        let chunk_bytes = self.chunk_bytes.ok_or(BadRecord::Foreign)?;
        let (at, reason) = (self.at, "it is cut short");
        self.rest
            .is_empty()
            .then_some(chunk_bytes)
            .ok_or(BadRecord::Invalid { at, reason })
    }
}
