//! Surveys seals and the payloads of snapshots.

use super::{Piece, PieceKind, STRIPE_BYTES, Surveyor, index};
use crate::annex::{ANNEX_OFFSET, Annex};
use crate::checksum::{Behind, Checksum};
use crate::geometry::BLOCK_BYTES;
use crate::head::Head;
use crate::seal::{SEAL_BYTES, SealState};
use crate::{Geometry, Seal, Source};

/// The checksum of each stripe of a payload on one mirror; `None` where the device cannot read it.
type Sums = Vec<Option<u32>>;

/// For each stripe of a payload that verifies: the mirror that has it, and its checksum.
type Whole = (Vec<usize>, Sums);

/// Two damaged payloads are pieced together if they differ in at most this many stripes. Each of
/// the combinations has a chance of one in 2³² to verify wrongly.
const MOST_DIFFERING: usize = 8;

impl<S: Source> Surveyor<'_, S> {
    pub(super) fn snapshots(&mut self, geometry: &Geometry) {
        for slot in 0..geometry.slots {
            // Read again for each slot, because a large snapshot takes long.
            let heads = self.heads();
            let sealed = heads.iter().filter_map(|(_, head)| sealed(head, slot));
            let known = sealed.max_by_key(|seal| seal.order()).cloned();
            if let Some(seal) = known.or_else(|| self.stale_seal(geometry, &heads, slot)) {
                self.snapshot(geometry, &heads, &seal);
            } else {
                self.empty_slot(geometry, &heads, slot);
            }
        }
        let lost = self.heads().into_iter().map(|(_, head)| head.lost_snapshot());
        if let Some(sequence) = lost.min().flatten() {
            self.lose(Piece {
                kind: PieceKind::Seal,
                offset: geometry.seal_offset(0),
                sequence,
            });
        }
    }

    /// A stale mirror's seal for a slot that has none on the mirrors in sync, if it is the one that
    /// they have lost. Otherwise it might belong to an earlier snapshot, or of one that was never
    /// committed.
    fn stale_seal(&mut self, geometry: &Geometry, heads: &[(usize, Head)], slot: u32) -> Option<Seal> {
        self.stale().into_iter().find_map(|stale| {
            let seal = sealed(&self.head(stale)?, slot)?.clone();
            let is_lost = heads.iter().any(|(place, head)| {
                let Some(record) = head.floor.filter(|_| has_lost(head, &seal)) else {
                    return false;
                };
                let is_of_owner = record.generation == seal.generation;
                if is_of_owner && head.lost_snapshot() == Some(seal.sequence) {
                    return true;
                }
                let is_known = is_of_owner || record.snapshot >= seal.sequence;
                is_known && {
                    let sums = self.sums(geometry, *place, &seal);
                    self.verifies(&seal, &sums)
                }
            });
            is_lost.then_some(seal)
        })
    }

    /// Patches the broken seals of a slot that is empty on another mirror in sync.
    fn empty_slot(&mut self, geometry: &Geometry, heads: &[(usize, Head)], slot: u32) {
        let is_empty =
            |head: &Head| state(head, slot) == Some(&SealState::Empty) && head.lost_snapshot().is_none();
        if !heads.iter().any(|(_, head)| is_empty(head)) {
            return;
        }
        let piece = Piece {
            kind: PieceKind::Seal,
            offset: geometry.seal_offset(slot),
            sequence: 0,
        };
        let is_broken = |head: &Head| state(head, slot) == Some(&SealState::Broken);
        for (place, _) in heads.iter().filter(|(_, head)| is_broken(head)) {
            // A writer may have been writing the seal.
            if self.head(*place).is_some_and(|now| is_broken(&now)) {
                self.patch(*place, piece, &[0; SEAL_BYTES]);
            }
        }
    }

    fn snapshot(&mut self, geometry: &Geometry, heads: &[(usize, Head)], seal: &Seal) {
        let has = |(_, head): &&(usize, Head)| sealed(head, seal.slot) == Some(seal) || has_lost(head, seal);
        let holders: Vec<_> = heads.iter().filter(has).collect();
        let sums = holders
            .iter()
            .map(|(place, _)| (*place, self.sums(geometry, *place, seal)));
        let sums: Vec<_> = sums.collect();
        let whole = sums.iter().find(|(_, sums)| self.verifies(seal, sums)).cloned();
        let whole = whole.or_else(|| {
            self.stale().into_iter().find_map(|place| {
                let sums = self.sums(geometry, place, seal);
                self.verifies(seal, &sums).then_some((place, sums))
            })
        });
        let whole = whole.map(|(place, sums)| (vec![place; sums.len()], sums));
        let whole = whole.or_else(|| self.pieced_together(geometry, seal, sums.first()?));
        let block = self.seal_block(geometry, seal);
        let piece = |kind, offset| Piece {
            kind,
            offset,
            sequence: seal.sequence,
        };
        let payload = piece(PieceKind::Snapshot, geometry.slot_offset(seal.slot));
        for ((place, head), (_, sums)) in holders.into_iter().zip(sums) {
            let offset = geometry.seal_offset(seal.slot);
            let held = self.read(*place, offset, BLOCK_BYTES);
            let held = held.and_then(|held| self.annex(geometry, seal, &held));
            // A writer invalidates the seal before it overwrites the payload.
            if self
                .head(*place)
                .is_none_or(|now| state(&now, seal.slot) != state(head, seal.slot))
            {
                continue;
            }
            if let Some((annex, block)) = &block
                && held.as_ref() != Some(annex)
            {
                self.patch(*place, piece(PieceKind::Seal, offset), block);
            }
            match &whole {
                _ if self.verifies(seal, &sums) => {}
                Some(whole) => self.patch_payload((*place, &sums), whole, payload, seal),
                None if self.found.lost.contains(&payload) => {}
                None => self.lose(payload),
            }
        }
    }

    /// Takes each stripe from the `first` mirror or from one other, where both are damaged.
    fn pieced_together(&mut self, geometry: &Geometry, seal: &Seal, first: &(usize, Sums)) -> Option<Whole> {
        let (first, own) = first;
        let mut others = self.all().into_iter().filter(|other| other != first);
        others.find_map(|other| {
            let its = self.sums(geometry, other, seal);
            let differing: Vec<_> = (0..own.len()).filter(|at| own[*at] != its[*at]).collect();
            if differing.len() > MOST_DIFFERING {
                return None;
            }
            (1..1_u32 << differing.len()).find_map(|taken| {
                let (mut sources, mut sums) = (vec![*first; own.len()], own.clone());
                for (bit, at) in differing.iter().enumerate() {
                    if (taken >> bit) & 1 == 1 {
                        (sources[*at], sums[*at]) = (other, its[*at]);
                    }
                }
                self.verifies(seal, &sums).then_some((sources, sums))
            })
        })
    }

    /// The block with this seal and its annex, from the first mirror that has both intact.
    fn seal_block(&mut self, geometry: &Geometry, seal: &Seal) -> Option<(Annex, Vec<u8>)> {
        let implied = Annex::of(self.region, seal, &[]);
        let mut without_annex = None;
        for place in self.all() {
            let Some(block) = self.read(place, geometry.seal_offset(seal.slot), BLOCK_BYTES) else {
                continue;
            };
            match self.annex(geometry, seal, &block) {
                Some(annex) if annex != implied => return Some((annex, block)),
                Some(annex) => without_annex = without_annex.or(Some((annex, block))),
                None => {}
            }
        }
        without_annex
    }

    /// The annex in a block, if that holds this seal.
    fn annex(&self, geometry: &Geometry, seal: &Seal, block: &[u8]) -> Option<Annex> {
        let has_seal =
            Seal::decode(self.region, geometry, seal.slot, block) == SealState::Sealed(seal.clone());
        has_seal.then(|| Annex::of(self.region, seal, &block[index(ANNEX_OFFSET)..]))
    }

    /// Patches the stripes that differ from those of the mirror that has the payload intact.
    fn patch_payload(&mut self, (place, sums): (usize, &Sums), whole: &Whole, piece: Piece, seal: &Seal) {
        let (sources, right) = whole;
        let stripes = stripes(seal).zip(sources).zip(sums.iter().zip(right));
        for (((at, len), source), (_, right)) in stripes.filter(|(_, (sum, right))| sum != right) {
            let bytes = self.read(*source, piece.offset + at, len);
            match bytes.filter(|bytes| Some(Checksum::unseeded().with(bytes).value()) == *right) {
                Some(bytes) => self.add_patch(place, piece.offset + at, &bytes),
                // The other mirror has failed or changed since it was verified.
                None => return self.lose(piece),
            }
        }
        self.found.mirrors[place].damaged.push(piece);
    }

    fn sums(&mut self, geometry: &Geometry, place: usize, seal: &Seal) -> Sums {
        let offset = geometry.slot_offset(seal.slot);
        stripes(seal)
            .map(|(at, len)| self.sum(place, offset + at, len))
            .collect()
    }

    fn verifies(&self, seal: &Seal, sums: &Sums) -> bool {
        let mut joined = Seal::payload_checksum(self.region, seal.generation, seal.sequence);
        for ((_, len), sum) in stripes(seal).zip(sums) {
            let Some(sum) = sum else { return false };
            joined.append(&Checksum::from_value(*sum), &Behind::bytes(len));
        }
        joined.value() == seal.payload_crc
    }
}

/// Offset in the payload and length of each stripe.
fn stripes(seal: &Seal) -> impl Iterator<Item = (u64, u64)> + use<> {
    let length = seal.length;
    let starts = (0..length).step_by(index(STRIPE_BYTES));
    starts.map(move |at| (at, STRIPE_BYTES.min(length - at)))
}

fn state(head: &Head, slot: u32) -> Option<&SealState> {
    head.seals.get(index(slot.into()))
}

fn sealed(head: &Head, slot: u32) -> Option<&Seal> {
    match state(head, slot)? {
        SealState::Sealed(seal) => Some(seal),
        SealState::Empty | SealState::Broken => None,
    }
}

/// Whether a mirror may have held this seal and lost it. A writer empties seals, too, but never
/// that of the newest snapshot.
fn has_lost(head: &Head, seal: &Seal) -> bool {
    match state(head, seal.slot) {
        Some(SealState::Broken) => true,
        Some(SealState::Empty) => head.lost_snapshot() == Some(seal.sequence),
        Some(SealState::Sealed(_)) | None => false,
    }
}
