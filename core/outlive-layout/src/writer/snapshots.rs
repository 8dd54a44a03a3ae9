//! Snapshots: the slot that one is written to, and the journal space that it frees once verified.

use super::{WriteError, Writer};
use crate::set::SetKind;
use crate::slots::{self, SlotCheck, SlotState};
use crate::{RegionWrite, SealedSnapshot, SnapshotCheck, SnapshotPlan, bugs, pin};

impl Writer {
    /// Begins a snapshot of `length` bytes: reserves its sequence and records the journal's head.
    /// The snapshot must contain the state after every set planned so far.
    ///
    /// # Errors
    /// [`WriteError::TooLarge`], [`WriteError::SnapshotUnderWay`], [`WriteError::VerifyFirst`],
    /// [`WriteError::AllHeld`].
    pub fn begin_snapshot(&mut self, length: u64, time_ns: u64) -> Result<SnapshotPlan, WriteError> {
        let max = self.geometry.max_snapshot;
        if length > max {
            return Err(WriteError::TooLarge {
                kind: SetKind::Snapshot,
                length,
                max,
            });
        }
        if self.snapshot_under_way.is_some() {
            return Err(WriteError::SnapshotUnderWay);
        }
        let kept = [&self.held[..], &self.pinned].concat();
        let slot = slots::choose(&self.slots, self.geometry.keep_for_s, time_ns, &kept)?;
        let sequence = self.reserve_sequence()?;
        self.last_reserved = Some((sequence, self.last_journal.sequence));
        self.snapshot_under_way = Some(slot);
        if bugs::is_made("reclaim-at-once") {
            self.room.tail = self.room.head;
        }
        let state = self.slot_mut(slot);
        state.check = SlotCheck::Empty;
        // Only a damaged snapshot is overwritten despite its pin.
        if let Some(seal) = state.seal.take() {
            self.note_pin(seal.sequence, false);
        }
        let seal = crate::Seal {
            slot,
            generation: self.generation,
            sequence,
            time_ns,
            length,
            journal_start: self.room.head,
            floor: self.floor,
            payload_crc: 0,
        };
        Ok(SnapshotPlan {
            region: self.region,
            geometry: self.geometry.clone(),
            seal,
        })
    }

    /// Overwrites none of these snapshots until the next call. Returns the first that the region
    /// does not keep; nothing has changed then.
    pub fn hold(&mut self, sequences: &[u64]) -> Option<u64> {
        let is_kept = |sequence: &u64| {
            let mut seals = self.slots.iter().filter_map(|slot| slot.seal.as_ref());
            seals.any(|seal| seal.sequence == *sequence)
        };
        let missing = sequences.iter().copied().find(|sequence| !is_kept(sequence));
        if missing.is_none() {
            self.held = sequences.to_vec();
        }
        missing
    }

    /// The sequences that are [held](Self::hold).
    pub fn held(&self) -> &[u64] {
        &self.held
    }

    /// The write that pins a snapshot, or releases it. `None` if the region does not keep it.
    pub fn plan_pin(&self, sequence: u64, is_pinned: bool) -> Option<RegionWrite> {
        let kept = self.slots.iter().filter(|slot| !slot.is_free());
        let mut seals = kept.filter_map(|slot| slot.seal.as_ref());
        let seal = seals.find(|seal| seal.sequence == sequence)?;
        Some(pin::write(self.region, &self.geometry, seal, is_pinned))
    }

    /// Reports that the region may have a pin for this snapshot, or surely has none.
    pub fn note_pin(&mut self, sequence: u64, is_pinned: bool) {
        self.pinned.retain(|pinned| *pinned != sequence);
        self.pinned.extend(is_pinned.then_some(sequence));
    }

    /// The sequences that are pinned.
    pub fn pinned(&self) -> &[u64] {
        &self.pinned
    }

    /// Reports that the seal is committed. The snapshot is committed, too, but frees no journal
    /// space yet.
    pub fn snapshot_committed(&mut self, snapshot: &SealedSnapshot) {
        let state = self.slot_mut(snapshot.seal.slot);
        state.seal = Some(snapshot.seal.clone());
        state.check = SlotCheck::Unchecked;
    }

    /// Reports that the snapshot was read back and verified. This frees the journal space before
    /// it.
    pub fn snapshot_verified(&mut self, snapshot: &SealedSnapshot) {
        self.snapshot_committed(snapshot);
        self.snapshot_under_way = None;
        self.slot_checked(snapshot.seal.slot, true);
    }

    /// Reports that the snapshot under way was abandoned or did not verify. Its slot is the next to
    /// be overwritten.
    pub fn snapshot_failed(&mut self) {
        if let Some(slot) = self.snapshot_under_way.take() {
            self.slot_mut(slot).check = SlotCheck::Failed;
        }
    }

    /// A check of the newest snapshot, if recovery left it unverified and no other one is under
    /// way. Report the verdict to [`slot_checked`](Self::slot_checked).
    pub fn unverified(&self) -> Option<SnapshotCheck> {
        let newest = self.slots.iter().max_by_key(|slot| slot.order())?;
        let is_due = newest.check == SlotCheck::Unchecked && self.snapshot_under_way.is_none();
        let seal = newest.seal.as_ref().filter(|_| is_due);
        seal.map(|seal| SnapshotCheck::new(self.region, seal))
    }

    /// Reports whether the payload of a slot that recovery left unchecked verifies.
    pub fn slot_checked(&mut self, slot: u32, verifies: bool) {
        let state = self.slot_mut(slot);
        let Some(seal) = state.seal.clone() else { return };
        state.check = if verifies {
            SlotCheck::Verified
        } else {
            SlotCheck::Failed
        };
        if verifies && slots::newest_verified(&self.slots).is_some_and(|newest| newest.slot == slot) {
            self.room.tail = self.room.tail.max(seal.journal_start);
            // The seal that recovery found counts with the first commit: it may only be placed.
            if seal.sequence != self.found_snapshot {
                self.verified_snapshot = seal.sequence;
            }
        }
    }

    fn slot_mut(&mut self, slot: u32) -> &mut SlotState {
        self.slots
            .iter_mut()
            .find(|state| state.slot == slot)
            .expect("plans name slots of this region")
    }
}
