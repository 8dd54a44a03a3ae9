//! What a recovery has found so far, and the result and the repairs that follow from it.

use super::{Recovery, RecoveryOptions, ResumePoint};
use crate::control::encode_copy;
use crate::finding::Finding;
use crate::geometry::{BLOCK_BYTES, CONTROL_OFFSETS, HEARTBEAT_OFFSET};
use crate::head::Head;
use crate::heartbeat::{FLOOR_BYTES, FLOOR_OFFSET, WORD_OFFSET};
use crate::journal::{Beyond, JournalPosition};
use crate::reader::{head_findings, start_of};
use crate::seal::{SEAL_BYTES, SealState};
use crate::set::SetKind;
use crate::slots::{SlotCheck, SlotState, newest_verified};
use crate::unread::LINE_BYTES;
use crate::{Cursor, Geometry, Reader, RegionWrite, Seal, Set, SetHeader};

#[expect(clippy::cast_possible_truncation, reason = "a block is small")]
const BLOCK: usize = BLOCK_BYTES as usize;
#[expect(clippy::cast_possible_truncation, reason = "a line is small")]
const LINE: usize = LINE_BYTES as usize;

/// State of a running recovery.
pub(super) struct Salvage {
    pub(super) options: RecoveryOptions,
    pub(super) head: Head,
    pub(super) slots: Vec<SlotState>,
    /// The newest snapshot, if it is left to the next writer to verify it.
    pub(super) unverified: Option<Seal>,
    pub(super) snapshot: Option<Set>,
    updates: Vec<Set>,
    cleared: Option<u64>,
    pub(super) overrun: Option<(u64, u64)>,
    pub(super) passed: bool,
    pub(super) floor: u64,
    highest_sequence: u64,
    highest_generation: u64,
    pub(super) torn_sets: u64,
    void_sets: u64,
    pub(super) findings: Vec<Finding>,
    pub(super) renewals: Vec<RegionWrite>,
}

impl Salvage {
    pub(super) fn new(head: &Head, options: &RecoveryOptions) -> Self {
        let slots = (0u32..).zip(&head.seals).map(|(slot, state)| match state {
            SealState::Sealed(seal) => SlotState {
                slot,
                seal: Some(seal.clone()),
                check: SlotCheck::Unchecked,
            },
            SealState::Empty | SealState::Broken => SlotState {
                slot,
                seal: None,
                check: SlotCheck::Empty,
            },
        });
        let sealed = head.sealed().map(|seal| seal.sequence).max().unwrap_or(0);
        let recorded = head.floor.map_or(0, |record| record.floor.max(record.snapshot));
        Self {
            options: *options,
            slots: slots.collect(),
            unverified: None,
            snapshot: None,
            updates: Vec::new(),
            cleared: None,
            overrun: None,
            passed: false,
            floor: head.best_floor(),
            highest_sequence: sealed.max(recorded),
            highest_generation: head.generation(),
            torn_sets: 0,
            void_sets: 0,
            findings: head_findings(head),
            renewals: Vec::new(),
            head: head.clone(),
        }
    }

    /// Counts a valid set. An update is kept if its payload is given.
    pub(super) fn take(&mut self, header: &SetHeader, payload: Option<&[u8]>) {
        self.floor = self.floor.max(header.floor);
        match header.kind {
            SetKind::Update => self
                .updates
                .extend(payload.map(|payload| header.clone().into_set(payload.to_vec()))),
            SetKind::Clear => {
                self.cleared = Some(header.sequence);
                self.snapshot = None;
                self.updates.clear();
            }
            SetKind::Snapshot | SetKind::Takeover | SetKind::Wrap => {}
        }
    }

    pub(super) fn beyond(&mut self, beyond: Beyond) {
        self.void_sets = beyond.sets;
        self.highest_sequence = self.highest_sequence.max(beyond.sequence);
        self.highest_generation = self.highest_generation.max(beyond.generation);
        self.findings.extend(beyond.named);
    }

    /// Start of the live journal.
    pub(super) fn tail(&self) -> u64 {
        start_of(self.base()).logical
    }

    /// The snapshot on which the next writer builds.
    fn base(&self) -> Option<&Seal> {
        let verified = || newest_verified(&self.slots)?.seal.as_ref();
        self.unverified.as_ref().or_else(verified)
    }

    pub(super) fn finish(self, reader: &Reader, place: &JournalPosition, tail: u64) -> Recovery {
        let sealed = self.base().map_or(0, |seal| seal.sequence);
        let last_sequence = place.sequence.max(sealed);
        let highest = self.highest_sequence.max(last_sequence).max(self.floor);
        let end = (place.generation, place.sequence).max(self.base().map_or((0, 0), Seal::order));
        let repairs = self.repairs(reader);
        let snapshot = newest_verified(&self.slots).map(SlotState::order);
        let point = ResumePoint {
            geometry: reader.geometry().clone(),
            newest_control_copy: self.head.control.newest_copy,
            head: place.logical,
            tail,
            generation: self.highest_generation.max(place.generation),
            last_sequence,
            next_sequence: highest.saturating_add(1),
            floor: self.floor.min(last_sequence),
            recorded_snapshot: self.head.floor.map_or(0, |record| record.snapshot),
            slots: self.slots,
        };
        Recovery {
            point,
            snapshot: self.snapshot,
            updates: self.updates,
            cleared: self.cleared,
            overrun: self.overrun,
            again: false,
            passed: self.passed,
            last_sequence,
            torn_sets: self.torn_sets,
            void_sets: self.void_sets,
            findings: self.findings,
            repairs,
            records: reader.records(),
            end,
            cursor: Cursor::new(*place, snapshot),
        }
    }

    fn repairs(&self, reader: &Reader) -> Vec<RegionWrite> {
        let control = &self.head.control;
        let mut repairs = Vec::new();
        if control.damaged_copy.is_some() || control.outdated_copy {
            let offset = CONTROL_OFFSETS[1 - control.newest_copy];
            let mut bytes = encode_copy(reader.region(), &control.geometry, reader.map());
            if self.head.is_unreadable(offset) {
                bytes.resize(BLOCK, 0);
            }
            repairs.push((offset, bytes));
        }
        let geometry = reader.geometry();
        // Writes of whole lines and blocks go before the partial ones below: the device refuses to
        // write a part of an unreadable piece.
        repairs.extend(self.rewritten(geometry));
        if self.findings.iter().any(Finding::is_corruption) {
            // Reset the floor record and the damaged seals. Otherwise every later reader would stop
            // at the damage that was already accepted.
            repairs.push((FLOOR_OFFSET, vec![0; FLOOR_BYTES]));
            let failed = self.slots.iter().filter(|slot| slot.check == SlotCheck::Failed);
            repairs.extend(failed.map(|slot| (geometry.seal_offset(slot.slot), vec![0; SEAL_BYTES])));
        }
        repairs
    }

    /// Rewrites the unreadable pieces that hold no needed data, or whose loss was accepted. A
    /// device can read a piece again after it was written whole.
    fn rewritten(&self, geometry: &Geometry) -> impl Iterator<Item = RegionWrite> {
        let [word, floor] = [WORD_OFFSET, FLOOR_OFFSET].map(|offset| self.head.is_unreadable(offset));
        let heartbeat = match (word, floor) {
            (true, true) => Some((HEARTBEAT_OFFSET, BLOCK)),
            (true, false) => Some((WORD_OFFSET, LINE)),
            (false, true) => Some((FLOOR_OFFSET, LINE)),
            (false, false) => None,
        };
        let seals = self.slots.iter().map(|slot| geometry.seal_offset(slot.slot));
        let seals = seals.filter(|offset| self.head.is_unreadable(*offset));
        let whole = heartbeat.into_iter().chain(seals.map(|offset| (offset, BLOCK)));
        let whole: Vec<_> = whole.map(|(offset, len)| (offset, vec![0; len])).collect();
        whole.into_iter().chain(self.renewals.iter().cloned())
    }
}
