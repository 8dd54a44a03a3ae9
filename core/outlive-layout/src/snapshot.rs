//! A snapshot that is being written into a slot, as plain data for the writer's driver.

use crate::annex::{ANNEX_OFFSET, Annex};
use crate::checksum::Checksum;
use crate::seal::{SEAL_BYTES, Seal, SealState};
use crate::{Geometry, RegionId};

/// A snapshot that was begun. The driver
///
/// 1. posts [`invalidate`](Self::invalidate) and awaits its commit **at the region's level**: from
///    then on the slot is empty;
/// 2. posts the payload at [`payload_offset`](Self::payload_offset), in any number of pieces, adds
///    each to [`checksum`](Self::checksum), and awaits their commit. It then reads the payload
///    back, or requests its checksum from the unit: a payload that differs from what was written is
///    never sealed. A backup's takeover relies on that. An [`annex`](Self::annex) is committed in
///    this step, too;
/// 3. posts the seal from [`seal`](Self::seal) and awaits its commit: the snapshot is committed
///    ([`Writer::snapshot_committed`](crate::Writer::snapshot_committed));
/// 4. reads back the seal, and the payload if step 2 did not, and compares them
///    ([`SealedSnapshot::verify`]). Only
///    [`Writer::snapshot_verified`](crate::Writer::snapshot_verified) frees the journal space
///    before the snapshot. A snapshot that does not verify is withdrawn: post
///    [`SealedSnapshot::withdraw`] and await its commit **at the region's level**, so that readers
///    find the previous snapshot instead of damage.
///
/// Only one snapshot is under way at a time; appends continue meanwhile. After a failure at any
/// step call [`Writer::snapshot_failed`](crate::Writer::snapshot_failed).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPlan {
    pub(crate) region: RegionId,
    pub(crate) geometry: Geometry,
    pub(crate) seal: Seal,
}

/// A snapshot with a complete payload checksum. Its seal can be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedSnapshot {
    pub(crate) region: RegionId,
    pub(crate) geometry: Geometry,
    pub(crate) seal: Seal,
}

impl SnapshotPlan {
    /// The logical offset at which the journal continues behind the snapshot.
    pub fn journal_start(&self) -> u64 {
        self.seal.journal_start
    }

    /// The slot that is overwritten.
    pub fn slot(&self) -> u32 {
        self.seal.slot
    }

    /// The reserved sequence. The snapshot covers every set with a lower one.
    pub fn sequence(&self) -> u64 {
        self.seal.sequence
    }

    /// Announced payload length in bytes.
    pub fn length(&self) -> u64 {
        self.seal.length
    }

    /// Changes the announced length, for a payload whose length was unknown when the snapshot was
    /// begun. Call it before [`seal`](Self::seal), with at most the region's [largest
    /// snapshot](Geometry::max_snapshot).
    pub fn set_length(&mut self, length: u64) {
        self.seal.length = length;
    }

    /// Continues under the geometry of an expansion, in which the slot has other addresses.
    pub fn follow(&mut self, geometry: &Geometry) {
        self.geometry = geometry.clone();
    }

    /// Step 1: the write that invalidates the slot's old seal.
    pub fn invalidate(&self) -> (u64, [u8; SEAL_BYTES]) {
        (self.geometry.seal_offset(self.seal.slot), [0; SEAL_BYTES])
    }

    /// Step 2: offset of the payload.
    pub fn payload_offset(&self) -> u64 {
        self.geometry.slot_offset(self.seal.slot)
    }

    /// Step 2: a checksum to which the driver adds the payload, in order. Needs no lock.
    pub fn checksum(&self) -> Checksum {
        Seal::payload_checksum(self.region, self.seal.generation, self.seal.sequence)
    }

    /// Step 2: the write of the snapshot's annex, if it needs one.
    pub fn annex(&self, annex: &Annex) -> crate::RegionWrite {
        let offset = self.geometry.seal_offset(self.seal.slot) + ANNEX_OFFSET;
        (offset, annex.encode(self.region, &self.seal))
    }

    /// Step 2: as [`annex`](Self::annex), and the same write pins the snapshot.
    pub fn annex_and_pin(&self, annex: &Annex) -> crate::RegionWrite {
        let (offset, mut bytes) = self.annex(annex);
        let (at, pin) = crate::pin::write(self.region, &self.geometry, &self.seal, true);
        bytes.resize(usize::try_from(at - offset).expect("within a block"), 0);
        bytes.extend(pin);
        (offset, bytes)
    }

    /// Step 3: creates the seal from the payload's checksum. The payload must have the announced
    /// length.
    pub fn seal(&self, payload: &Checksum) -> SealedSnapshot {
        let seal = Seal {
            payload_crc: payload.value(),
            ..self.seal.clone()
        };
        SealedSnapshot {
            region: self.region,
            geometry: self.geometry.clone(),
            seal,
        }
    }
}

impl SealedSnapshot {
    /// The snapshot's sequence.
    pub fn sequence(&self) -> u64 {
        self.seal.sequence
    }

    /// Step 3: the write that publishes the snapshot.
    pub fn publish(&self) -> (u64, [u8; SEAL_BYTES]) {
        (
            self.geometry.seal_offset(self.seal.slot),
            self.seal.encode(self.region),
        )
    }

    /// After a failed step 4: the write that withdraws the seal. No data is lost, because the
    /// previous snapshot and the journal behind it were not reclaimed.
    pub fn withdraw(&self) -> (u64, [u8; SEAL_BYTES]) {
        (self.geometry.seal_offset(self.seal.slot), [0; SEAL_BYTES])
    }

    /// Offset and length of the payload, for reading it back.
    pub fn payload(&self) -> (u64, u64) {
        (self.geometry.slot_offset(self.seal.slot), self.seal.length)
    }

    /// A new checksum for the payload that is read back.
    pub fn checksum(&self) -> Checksum {
        Seal::payload_checksum(self.region, self.seal.generation, self.seal.sequence)
    }

    /// Step 4: whether seal and payload were read back as written. `seal_bytes` holds at least
    /// [`SEAL_BYTES`] bytes from the offset at which the seal was published.
    pub fn verify(&self, seal_bytes: &[u8], payload: &Checksum) -> bool {
        let state = Seal::decode(self.region, &self.geometry, self.seal.slot, seal_bytes);
        matches!(state, SealState::Sealed(seal) if seal == self.seal)
            && payload.value() == self.seal.payload_crc
    }

    /// The seal.
    pub fn description(&self) -> &Seal {
        &self.seal
    }
}
