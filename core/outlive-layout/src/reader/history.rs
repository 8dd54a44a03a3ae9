//! What a region's head says about its history.

use super::Reader;
use crate::head::at;
use crate::heartbeat::FLOOR_OFFSET;
use crate::lineage::{Copier, Lineage, Original, RECORDS, Records};
use crate::{FloorRecord, ReadError, Source};

impl Reader {
    /// The region's lineage, as far as is needed to [relate](Lineage::relate) it to `held`.
    /// Walks the journal only if the head does not show that state.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn lineage_for<S: Source>(
        &mut self,
        source: &mut S,
        held: &Lineage,
    ) -> Result<Lineage, ReadError<S::Error>> {
        let head = self.head(source)?;
        let sealed = head.newest_snapshot().map(|seal| seal.order());
        let shown = sealed.max(self.committed()).unwrap_or_default();
        let lineage = self.records().lineage(shown);
        if !lineage.relate(held).is_missing() {
            return Ok(lineage);
        }
        self.lineage(source)
    }

    /// The lineage up to the region's last set. Walks the journal.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn lineage<S: Source>(&mut self, source: &mut S) -> Result<Lineage, ReadError<S::Error>> {
        let end = self.progress(source)?.last;
        // The walk may have met an owner that has come since.
        self.head(source)?;
        Ok(self.records().lineage(end))
    }

    /// The records of the lineage, at the last read of the head.
    pub fn records(&self) -> Records {
        Records::decode(self.region, at(&self.head_bytes, RECORDS.start))
    }

    /// What the region is a copy of, at the last read of the head.
    pub fn original(&self) -> Option<Original> {
        Original::decode(self.region, at(&self.head_bytes, Original::OFFSET))
    }

    /// The last owner that has copied into the region, at the last read of the head.
    pub fn copier(&self) -> Option<Copier> {
        Copier::decode(self.region, at(&self.head_bytes, Copier::OFFSET))
    }

    /// The owner's generation and the last sequence that it knew to be committed, at the last read
    /// of the head.
    pub fn committed(&self) -> Option<(u64, u64)> {
        let record = FloorRecord::decode(self.region, at(&self.head_bytes, FLOOR_OFFSET))?;
        Some((record.generation, record.floor.max(record.snapshot)))
    }
}
