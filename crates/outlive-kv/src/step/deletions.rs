//! Packs the keys of a long row of deletions, so that a script can delete many keys.

use super::Step;
use crate::commands::{Call, Manner};
use crate::error::CommandError;
use crate::journal_versions::NEWEST;
use crate::request::encoded_bytes;

/// A row stays plain up to this size. Packing a few keys would save nothing.
const PLAIN_BYTES: usize = 64 << 10;

/// What a step has deleted.
#[derive(Default)]
pub(super) struct Deletions {
    /// The size of its latest effects that are all deletions, as plain commands.
    row_bytes: usize,
    /// The size that its packed deletions would have as plain commands.
    pub(super) packed_bytes: usize,
}

impl Step<'_> {
    /// Records the call if it continues a long row of deletions. Returns whether it did.
    pub(super) fn pack_deletion(&mut self, call: &Call<'_>) -> Result<bool, CommandError> {
        if !matches!(call.command.manner, Manner::Deletes) {
            self.deletions.row_bytes = 0;
            return Ok(false);
        }
        let bytes = encoded_bytes(call.words.iter().copied());
        let is_long = self.deletions.row_bytes > PLAIN_BYTES;
        self.deletions.row_bytes += bytes;
        if !is_long {
            return Ok(false);
        }
        self.effects.push_deletion(call.database, call.args());
        self.deletions.packed_bytes += bytes;
        self.version = NEWEST;
        // A deletion serves no waiting client, so a failure aborts the step and drops its effects.
        self.check_room(0).map(|()| true)
    }
}
