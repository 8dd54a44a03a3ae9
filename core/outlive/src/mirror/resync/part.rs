//! The parts of a resync, and how each is verified while its bytes arrive from the lead (R11).

use std::ops::Range;

use outlive_layout::checksum::{Behind, Checksum};
use outlive_layout::survey::RawChunk;
use outlive_layout::{ExtentMap, Ranges, RegionId};

use super::index;
use crate::mirror::in_flight::Sets;

/// Bytes that the target may lack.
pub(in crate::mirror) struct Part {
    /// Addresses, like all ranges of a part.
    pub(super) range: Range<u64>,
    pub(super) map: ExtentMap,
    proof: Proof,
}

enum Proof {
    None,
    /// The checksum that a section of a snapshot must have, and that of its bytes so far.
    Section(u32, Checksum),
    Sets(Sets),
    /// Adjacent chunks, their kind of checksum, and their bytes so far.
    Chunks(Vec<RawChunk>, fn(&[u8]) -> u64, Vec<u8>),
}

/// What is known of a piece on the lead.
#[derive(Clone, Copy)]
pub(super) enum Content<'a> {
    Bytes(&'a [u8]),
    /// It was not read, because the target has the same checksum.
    Sum(u32),
}

impl Part {
    /// Bytes that were verified before, that the owner has just written, or that nothing reads.
    pub(super) fn plain(range: Range<u64>) -> Self {
        Self::new(range, Proof::None)
    }

    /// A section of a snapshot, with its unseeded checksum.
    pub(super) fn section(range: Range<u64>, sum: u32) -> Self {
        Self::new(range, Proof::Section(sum, Checksum::unseeded()))
    }

    /// Whole sets from this logical offset on. No snapshot's journal begins among them.
    pub(super) fn sets(range: Range<u64>, region: RegionId, logical: u64) -> Self {
        Self::new(range, Proof::Sets(Sets::from(region, logical)))
    }

    /// One or more adjacent chunks.
    pub(super) fn chunks(chunks: &[RawChunk], sum: fn(&[u8]) -> u64) -> Self {
        let range = chunks[0].offset..range_of(&chunks[chunks.len() - 1]).end;
        Self::new(range, Proof::Chunks(chunks.to_vec(), sum, Vec::new()))
    }

    fn new(range: Range<u64>, proof: Proof) -> Self {
        let map = ExtentMap::default();
        Self { range, map, proof }
    }

    /// The same bytes, as [plain](Self::plain) ones.
    pub(super) fn without_proof(self) -> Self {
        Self {
            proof: Proof::None,
            ..self
        }
    }

    /// Whether this piece is needed to verify the others, even if the target has it.
    pub(super) fn needs_bytes_of(&self, piece: &Range<u64>) -> bool {
        matches!(self.proof, Proof::Sets(_) | Proof::Chunks(..)) && *piece != self.range
    }

    /// Takes the next piece. Returns the offset up to which the part may be copied now, or `None`
    /// if it is damaged. What the owner has `overwritten` since the plan is no longer in use, and
    /// need not verify.
    pub(super) fn verify(
        &mut self,
        piece: &Range<u64>,
        content: Content<'_>,
        overwritten: &Ranges,
    ) -> Option<u64> {
        let Range { start, end } = self.range;
        let is_overwritten = |addresses| {
            self.map
                .ranges(addresses)
                .any(|range| overwritten.overlaps(range))
        };
        let is_last = piece.end == end;
        match (&mut self.proof, content) {
            (Proof::None, _) | (Proof::Sets(_) | Proof::Chunks(..), Content::Sum(_)) => Some(piece.end),
            (Proof::Section(..), _) if is_overwritten(start..end) => Some(piece.end),
            (Proof::Section(expected, found), _) => {
                match content {
                    Content::Bytes(bytes) => found.update(bytes),
                    Content::Sum(sum) => found.append(
                        &Checksum::from_value(sum),
                        &Behind::new(index(piece.end - piece.start)),
                    ),
                }
                match is_last {
                    true => (found.value() == *expected).then_some(end),
                    false => Some(start),
                }
            }
            // Without the first set, no reader finds the others.
            (Proof::Sets(_), _) if is_overwritten(start..start + 1) => Some(piece.end),
            (Proof::Sets(sets), Content::Bytes(bytes)) => {
                let verifies = sets.add(bytes) && (!is_last || sets.are_whole());
                verifies.then(|| piece.end - sets.incomplete_bytes())
            }
            (Proof::Chunks(chunks, sum, found), Content::Bytes(bytes)) => {
                found.extend_from_slice(bytes);
                let verifies = |chunk: &RawChunk| {
                    sum(&found[index(chunk.offset - start)..][..index(chunk.len)]) == chunk.sum
                        || is_overwritten(range_of(chunk))
                };
                match is_last {
                    true => chunks.iter().all(verifies).then_some(end),
                    false => Some(start),
                }
            }
        }
    }
}

pub(super) fn range_of(chunk: &RawChunk) -> Range<u64> {
    chunk.offset..chunk.offset + chunk.len
}
