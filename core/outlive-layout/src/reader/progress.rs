//! How far one mirror's copy of a region has come, to tell it from an older copy.

use super::{Reader, start_of};
use crate::{FloorRecord, ReadError, Source};

/// The newest things that a copy holds. Of two copies of one history, the later one is greater.
///
/// What the head calls committed counts as held, so a damaged copy does not pass for an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Progress {
    /// Generation and sequence of the last set. A later owner can reuse the sequences of sets that
    /// were in flight.
    pub(super) last: (u64, u64),
    snapshot: u64,
    /// The sequence of the control block.
    geometry: u64,
    /// The highest sequence of any generation.
    sequence: u64,
}

impl Progress {
    /// Whether the copy has come as far as `record` says that commits have.
    pub fn includes(&self, record: &FloorRecord) -> bool {
        self.sequence >= record.floor && self.snapshot >= record.snapshot
    }
}

impl Reader {
    /// Walks the journal behind the newest snapshot, for at most one lap. Reads no snapshot.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn progress<S: Source>(&mut self, source: &mut S) -> Result<Progress, ReadError<S::Error>> {
        let head = self.head(source)?;
        let mut place = start_of(head.newest_snapshot());
        let snapshot = place.sequence.max(head.floor.map_or(0, |record| record.snapshot));
        let lap_end = place.logical.saturating_add(self.geometry().ring_len);
        self.journal.forget();
        while place.logical < lap_end
            && let Ok(header) = self.journal.step(source, &place)?
        {
            place.pass(&header);
        }
        let committed = head.best_floor().max(snapshot);
        Ok(Progress {
            last: (place.generation, place.sequence).max((head.generation(), committed)),
            snapshot,
            geometry: self.geometry().sequence,
            sequence: place.sequence.max(committed),
        })
    }
}
