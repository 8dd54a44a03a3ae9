//! Verifies a sealed snapshot piece by piece, so that other work continues in between.

use crate::checksum::{Behind, Checksum};
use crate::{Geometry, RegionId, Seal};

/// The progress of verifying one snapshot's payload.
#[derive(Clone, Debug)]
pub struct SnapshotCheck {
    seal: Seal,
    summed_bytes: u64,
    checksum: Checksum,
}

impl SnapshotCheck {
    pub(crate) fn new(region: RegionId, seal: &Seal) -> Self {
        Self {
            seal: seal.clone(),
            summed_bytes: 0,
            checksum: Seal::payload_checksum(region, seal.generation, seal.sequence),
        }
    }

    /// The snapshot's seal.
    pub fn seal(&self) -> &Seal {
        &self.seal
    }

    /// Offset and length of the payload that was not added yet.
    pub fn rest(&self, geometry: &Geometry) -> (u64, u64) {
        let offset = geometry.slot_offset(self.seal.slot) + self.summed_bytes;
        (offset, self.seal.length.saturating_sub(self.summed_bytes))
    }

    /// Adds the next `len` bytes of the payload by their [unseeded](Checksum::unseeded) checksum.
    pub fn add(&mut self, piece: &Checksum, len: u32) {
        self.checksum.append(piece, &Behind::bytes(len.into()));
        self.summed_bytes += u64::from(len);
    }

    /// Whether the payload verifies. `None` until all of it was added.
    pub fn verifies(&self) -> Option<bool> {
        (self.summed_bytes >= self.seal.length).then(|| self.checksum.value() == self.seal.payload_crc)
    }
}
