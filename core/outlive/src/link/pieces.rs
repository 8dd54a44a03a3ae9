//! A reader's small reads, and the check of its mirror's view after them, in one round trip.

use outlive_layout::Source;
use outlive_layout::view::{BOTH_VIEWS_BYTES, ORDER_OFFSET, VIEW_BYTES, VIEW_OFFSETS};

use super::ahead::Range;
use super::{FirstReads, Link, LinkError, ReadAhead};

impl Link {
    /// Reads the ranges together. One that the unit refuses is left out. If none is, the caller
    /// must ask [`is_current`](Self::is_current) before it reads anything else.
    pub(crate) fn read_pieces(&mut self, mut ranges: Vec<Range>) -> Result<Box<ReadAhead>, LinkError> {
        let orders = VIEW_OFFSETS.map(|view| view + ORDER_OFFSET);
        // R7: a view vouches only for what was read before it.
        let is_last = ranges.is_empty() || self.endpoint.reads_in_order();
        let check = self.view_check.as_ref().filter(|_| is_last);
        if check.is_some() {
            ranges.extend(orders.map(|offset| (offset, 16)));
        }
        let count = ranges.len();
        let read = FirstReads::of(ranges).fetch(&mut *self.endpoint, self.data.key)?;
        let read = read.unwrap_or_default();
        let word = |offset| Some(u64::from_le_bytes(*read.bytes(offset, 8)?.first_chunk()?));
        let is_known = |offset: u64| Some(check?.knows((word(offset)?, word(offset + 8)?)));
        self.has_confirmed_view = read.has_pieces(count) && orders.map(is_known) == [Some(true); 2];
        Ok(read)
    }

    /// Whether what was read until now was current. Always true for a region on one unit.
    pub(crate) fn is_current(&mut self) -> Result<bool, LinkError> {
        if self.view_check.is_none() {
            return Ok(true);
        }
        if !self.has_confirmed_view {
            self.read_pieces(Vec::new())?;
        }
        if std::mem::take(&mut self.has_confirmed_view) {
            return Ok(true);
        }
        // A higher order counts only in a copy that verifies.
        let mut bytes = [0; BOTH_VIEWS_BYTES];
        match self.read(VIEW_OFFSETS[0], &mut bytes) {
            Err(error) if !Self::is_unreadable(&error) => return Err(error),
            _ => {}
        }
        let (first, second) = bytes.split_at(bytes.len() - VIEW_BYTES);
        Ok(self
            .view_check
            .as_ref()
            .is_none_or(|view_check| view_check.confirms([first, second])))
    }
}
