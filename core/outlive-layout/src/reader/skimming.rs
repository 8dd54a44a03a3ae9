//! How a frequent follower avoids reading the whole head, which is mostly padding.
//!
//! It reads only the records that decide where the journal ends. If they show nothing but further
//! commits of the same owner, the rest of its last head is still valid.

use super::Reader;
use crate::control::{CONTROL_BYTES, ControlBlock};
use crate::geometry::CONTROL_OFFSETS;
use crate::head::{Head, at};
use crate::heartbeat::{FLOOR_BYTES, FLOOR_OFFSET};
use crate::journal::JournalPosition;
use crate::seal::SEAL_BYTES;
use crate::{FloorRecord, ReadError, Source};

impl Reader {
    /// While this is on, [`follow`](Self::follow) reads little more than the new sets. It then
    /// misses a change of the pins, and may notice a damaged set only with the owner's next
    /// heartbeat. So turn it off for one call now and then.
    pub fn set_skimming(&mut self, is_on: bool) {
        self.skims = is_on;
    }

    /// Generation and sequence of the newest snapshot, at the last read of the head.
    pub fn newest_order(&self) -> Option<(u64, u64)> {
        self.newest_seal.as_ref().map(crate::Seal::order)
    }

    /// The present head, for a walk that has stopped at `place`. Its heartbeat word may be old.
    pub(super) fn head_at_end<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
    ) -> Result<Head, ReadError<S::Error>> {
        // Each owner writes one record of the lineage, which only a whole head has.
        if self.skims
            && self.records().of(place.generation).is_some()
            && let Some(head) = self.skim_head(source)?
        {
            return Ok(head);
        }
        self.head(source)
    }

    /// `None` if the whole head must be read.
    fn skim_head<S: Source>(&mut self, source: &mut S) -> Result<Option<Head>, ReadError<S::Error>> {
        let geometry = self.geometry();
        let controls = CONTROL_OFFSETS.map(|offset| (offset, CONTROL_BYTES));
        let seals = (0..geometry.slots).map(|slot| (geometry.seal_offset(slot), SEAL_BYTES));
        let ranges: Vec<_> = [(FLOOR_OFFSET, FLOOR_BYTES)]
            .into_iter()
            .chain(controls)
            .chain(seals)
            .collect();
        let (before, mut now) = (&self.head_bytes, self.head_bytes.clone());
        let is_read = source
            .read_each(&ranges, &mut now)
            .map_err(|source| ReadError::Source {
                offset: 0,
                len: geometry.head_len(),
                source,
            })?;
        let is_same = |&(offset, len): &(u64, usize)| at(before, offset)[..len] == at(&now, offset)[..len];
        let owner = |bytes| FloorRecord::decode(self.region, at(bytes, FLOOR_OFFSET)).map(|it| it.generation);
        if !is_read || owner(before) != owner(&now) || !ranges[1..].iter().all(is_same) {
            return Ok(None);
        }
        let control = ControlBlock::decode(self.region, self.data_len, &now);
        let head = control.map(|control| Head::decode(self.region, control, &now, Vec::new()));
        self.head_bytes = now;
        Ok(head)
    }
}
