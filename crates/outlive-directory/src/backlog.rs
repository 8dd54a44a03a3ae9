//! Room for the first snapshot of a restored directory.
//!
//! An owner saves a snapshot before its changes outnumber the free places. A backup skips
//! snapshots, so a restored journal can have more changes than that.

use std::collections::HashMap;

use outlive::{Growth, Primary};
use rangemap::RangeSet;

use crate::change::{BadRecord, Change, FileId, changes, note_in};
use crate::chunks::Places;

/// The chunks that the updates after a snapshot have changed.
pub struct Backlog {
    chunk_bytes: u64,
    changed: HashMap<FileId, RangeSet<u64>>,
}

/// Whether an update has changes. Otherwise it is empty, or a note that only the next owner of the
/// same region may act on.
pub fn has_changes(update: &[u8]) -> bool {
    !update.is_empty() && note_in(update).is_none()
}

impl Backlog {
    /// After a snapshot with chunks of this size.
    pub fn new(chunk_bytes: u64) -> Self {
        Self {
            chunk_bytes,
            changed: HashMap::new(),
        }
    }

    /// Counts an update that [has changes](has_changes).
    ///
    /// # Errors
    /// [`BadRecord`].
    pub fn add(&mut self, update: &[u8]) -> Result<(), BadRecord> {
        let mut note = |file, first: u64, last: u64| {
            let chunks = first / self.chunk_bytes..last / self.chunk_bytes + 1;
            self.changed.entry(file).or_default().insert(chunks);
        };
        for change in changes(update)? {
            match change? {
                Change::Write {
                    file, offset, bytes, ..
                } => {
                    note(file, offset, offset + bytes.len().saturating_sub(1) as u64);
                }
                // Chunks of zeros take no place, so only the edges count.
                Change::Zero {
                    file, offset, length, ..
                } => {
                    note(file, offset, offset);
                    note(file, offset + length, offset + length);
                }
                Change::Size { file, size, .. } => note(file, size, size),
                _ => {}
            }
        }
        Ok(())
    }

    /// Grows the region by the places that the next snapshot might lack.
    ///
    /// # Errors
    /// As for [`Primary::grow`].
    pub fn make_room(&self, primary: &Primary) -> outlive::Result<()> {
        let ranges = self.changed.values().flat_map(RangeSet::iter);
        let changed: u64 = ranges.map(|range| range.end - range.start).sum();
        if changed <= Places::of_owner(primary, Some(self.chunk_bytes)).changes() {
            return Ok(());
        }
        let now = primary.room();
        primary.grow(&Growth::new(
            now.size + changed * self.chunk_bytes,
            now.max_snapshot,
            now.journal,
        ))
    }
}
