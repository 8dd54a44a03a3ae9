//! Completes a region's floor record when its owner's connection ends.
//!
//! A set that does not verify counts as torn unless a floor names it, and a killed owner leaves no
//! floor for its last commits. The unit knows which writes it has flushed. In a region with one
//! copy, the sets among them are committed. So the unit names the last one in the owner's place,
//! and later damage to those sets is reported. A commit pays for that with no I/O and no message.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outlive_layout::geometry::SEALS_OFFSET;
use outlive_layout::heartbeat::{FLOOR_BYTES, FLOOR_OFFSET};
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::view::{BOTH_VIEWS_BYTES, VIEW_BYTES, VIEW_OFFSETS};
use outlive_layout::{FloorRecord, RegionId, SetHeader};
use outlive_media::{MediaError, Medium};

use crate::exposure::in_memory;
use crate::registry::METADATA_LEN;
use crate::translation::{Pieces, Translation};

/// Writes that are remembered. An owner sends adjacent sets in one write, and the sets of later
/// writes carry floors of their own.
const MOST_WRITES: usize = 32;
/// An owner joins sets up to this size. A longer write has one set.
const JOINED_BYTES: u64 = 256 << 10;

/// The last commit of one connection.
pub(crate) struct LastCommit {
    medium: Arc<Medium>,
    translation: Arc<Translation>,
    region: RegionId,
    generation: u64,
    /// `None` once the writes prove nothing, or have been used.
    writes: Mutex<Option<Writes>>,
}

/// The latest writes of a connection, oldest first.
#[derive(Default)]
struct Writes(VecDeque<(Range<u64>, Stage)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Begun,
    /// The client has asked to flush it, so all its bytes have arrived.
    Whole,
    Flushed,
}

impl LastCommit {
    pub(crate) fn new(
        medium: Arc<Medium>,
        translation: Arc<Translation>,
        region: RegionId,
        generation: u64,
    ) -> Self {
        Self {
            medium,
            translation,
            region,
            generation,
            writes: Some(Writes::default()).into(),
        }
    }

    pub(crate) fn note_write(&self, range: Range<u64>) {
        self.change(|writes| writes.begin(range));
    }

    pub(crate) fn note_flush_request(&self, range: &Range<u64>) {
        self.change(|writes| writes.advance(range, Stage::Begun, Stage::Whole));
    }

    pub(crate) fn note_flush(&self, range: &Range<u64>) {
        self.change(|writes| writes.advance(range, Stage::Whole, Stage::Flushed));
    }

    /// Call this after a refusal, which may leave a hole before later sets, and when the client
    /// gets a way to write that the unit does not see.
    pub(crate) fn give_up(&self) {
        self.lock().take();
    }

    /// Call this when the connection can write no more, and before another one may. A second call
    /// waits for the first.
    pub(crate) fn record(&self) {
        let mut held = self.lock();
        if let Some(Err(error)) = held.take().map(|writes| self.raise_floor(&writes)) {
            tracing::warn!(region = %self.region, %error, "the last commits of an owner are not recorded");
        }
    }

    fn raise_floor(&self, writes: &Writes) -> Result<(), MediaError> {
        let Some(last) = writes.last_committed(|range| self.last_set_in(range))? else {
            return Ok(());
        };
        // A set that one mirror has flushed may still be missing on another.
        let views = self.load(VIEW_OFFSETS[0], BOTH_VIEWS_BYTES as u64)?;
        let mut both = views
            .iter()
            .take(VIEW_BYTES)
            .chain(views.iter().rev().take(VIEW_BYTES));
        if both.any(|byte| *byte != 0) {
            return Ok(());
        }
        let stored = self.load(FLOOR_OFFSET, FLOOR_BYTES as u64)?;
        let stored = FloorRecord::decode(self.region, &stored);
        if stored.is_some_and(|it| (it.generation, it.floor) >= (last.generation, last.sequence)) {
            return Ok(());
        }
        let record = FloorRecord {
            generation: last.generation,
            floor: last.sequence,
            snapshot: stored.map_or(0, |it| it.snapshot),
            // A new time would look like a sign of life.
            time_ns: stored.map_or(last.time_ns, |it| it.time_ns),
        };
        // Extents consist of whole blocks, so the record lies in one.
        self.on_medium(FLOOR_OFFSET, FLOOR_BYTES as u64)
            .try_for_each(|piece| self.medium.store(piece.start, &record.encode(self.region)))
    }

    /// The last of this owner's sets that follow each other from the start of a write.
    fn last_set_in(&self, write: &Range<u64>) -> Result<Option<SetHeader>, MediaError> {
        let header = |bytes: &[u8]| {
            let header = SetHeader::decode_anywhere(self.region, bytes).ok();
            header.filter(|it| it.generation == self.generation)
        };
        let len = write.end - write.start;
        let Some(mut last) = header(&self.load(write.start, len.min(SET_HEADER_BYTES as u64))?) else {
            return Ok(None);
        };
        let mut next = last.stride;
        if next < len {
            let bytes = self.load(write.start, len.min(JOINED_BYTES))?;
            while let Some(found) = bytes.get(in_memory(next)..).and_then(header) {
                (next, last) = (next.saturating_add(found.stride), found);
            }
        }
        Ok(Some(last))
    }

    /// Bytes beyond the region's end are left out.
    fn load(&self, offset: u64, len: u64) -> Result<Vec<u8>, MediaError> {
        let mut bytes = Vec::new();
        for piece in self.on_medium(offset, len) {
            let start = bytes.len();
            bytes.resize(start + in_memory(piece.len), 0);
            self.medium.load(piece.start, &mut bytes[start..])?;
        }
        Ok(bytes)
    }

    fn on_medium(&self, offset: u64, len: u64) -> Pieces<'_> {
        let start = METADATA_LEN + offset;
        self.translation.pieces(start..start + len)
    }

    fn change(&self, change: impl FnOnce(&mut Writes)) {
        if let Some(writes) = &mut *self.lock() {
            change(writes);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Writes>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writes {
    fn begin(&mut self, range: Range<u64>) {
        // Heartbeats would push the sets out.
        if range.start < SEALS_OFFSET {
            return;
        }
        self.0
            .retain(|(earlier, _)| earlier.end <= range.start || range.end <= earlier.start);
        if self.0.len() == MOST_WRITES {
            self.0.pop_front();
        }
        self.0.push_back((range, Stage::Begun));
    }

    fn advance(&mut self, range: &Range<u64>, from: Stage, to: Stage) {
        for (write, stage) in &mut self.0 {
            if *stage == from && range.start <= write.start && write.end <= range.end {
                *stage = to;
            }
        }
    }

    /// The last flushed set, unless an earlier one is not flushed. The flush of a snapshot can
    /// cover a part of the journal by chance.
    fn last_committed<S, E>(
        &self,
        last_set_in: impl Fn(&Range<u64>) -> Result<Option<S>, E>,
    ) -> Result<Option<S>, E> {
        let mut found = None;
        for (write, stage) in self.0.iter().rev() {
            match (*stage == Stage::Flushed, &found) {
                (true, None) => found = last_set_in(write)?,
                (false, Some(_)) if last_set_in(write)?.is_some() => found = None,
                _ => {}
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RING: u64 = 1 << 20;

    /// The offset in the ring of the last committed write. Writes before the ring hold no sets.
    fn committed(writes: &Writes) -> Option<u64> {
        let set_in = |write: &Range<u64>| Ok::<_, ()>(write.start.checked_sub(RING));
        writes.last_committed(set_in).unwrap()
    }

    fn flush(writes: &mut Writes, range: Range<u64>) {
        writes.advance(&range, Stage::Begun, Stage::Whole);
        writes.advance(&range, Stage::Whole, Stage::Flushed);
    }

    #[test]
    fn a_write_counts_only_after_a_flush_that_was_asked_for_behind_it() {
        let (mut writes, all) = (Writes::default(), 0..2 * RING);
        writes.begin(RING..RING + 200);
        writes.advance(&all, Stage::Begun, Stage::Whole);
        assert_eq!(committed(&writes), None);
        writes.begin(RING + 200..RING + 400);
        writes.advance(&all, Stage::Whole, Stage::Flushed);
        assert_eq!(committed(&writes), Some(0), "the second may have arrived in part");
        writes.begin(RING + 8..RING + 16);
        assert_eq!(committed(&writes), None, "the first was overwritten");
    }

    #[test]
    fn neither_a_snapshot_nor_heartbeats_hide_a_commit_or_make_one() {
        let mut writes = Writes::default();
        writes.begin(RING..RING + 200);
        flush(&mut writes, RING..RING + 200);
        (0..100).for_each(|at| writes.begin(at..at + 1));
        writes.begin(RING + 9000..RING + 9200);
        writes.begin(RING + 200..RING + 400);
        writes.begin(RING / 2..RING);
        flush(&mut writes, RING / 2..RING + 400);
        assert_eq!(committed(&writes), Some(0));
    }
}
