//! Where two mirrors in sync can differ when their owner has gone: no I/O.
//!
//! Each has everything that was committed. Beyond that they differ in what was in flight: in the
//! head, and at the journal's end. They may also differ in a payload without a seal, in chunks of
//! the raw part that no snapshot names, and behind the journal's end, but nothing reads those.

use std::ops::Range;

use outlive_layout::checksum::Checksum;
use outlive_layout::control::ControlBlock;
use outlive_layout::geometry::{BLOCK_BYTES, CONTROL_OFFSETS};
use outlive_layout::heartbeat::WORD_OFFSET;
use outlive_layout::pin::{PIN_BYTES, PIN_OFFSET};
use outlive_layout::seal::{SEAL_BYTES, SealState};
use outlive_layout::set::SET_HEADER_BYTES;
use outlive_layout::{ExtentMap, Geometry, RegionId, Seal, SetHeader, SetKind};

/// What a new owner knows of the region as its source has it. Offsets are logical ones.
#[derive(Clone, Debug)]
pub(crate) struct InFlight {
    pub(crate) geometry: Geometry,
    pub(crate) map: ExtentMap,
    /// The journal that is in use.
    pub(crate) journal: Range<u64>,
    /// Every set before this offset was committed.
    pub(crate) committed: u64,
    /// The owner has just verified the sets from this offset on.
    pub(crate) verified: u64,
}

/// Verifies adjacent sets whose bytes arrive in pieces.
pub(crate) struct Sets {
    region: RegionId,
    /// Offset of the first incomplete set, and its bytes so far.
    logical: u64,
    begun: Vec<u8>,
}

impl Sets {
    /// For sets from this logical offset on.
    pub(crate) fn from(region: RegionId, logical: u64) -> Self {
        let begun = Vec::new();
        Self {
            region,
            logical,
            begun,
        }
    }

    /// Whether the bytes so far end with a set.
    pub(crate) fn are_whole(&self) -> bool {
        self.begun.is_empty()
    }

    /// How many of the bytes so far belong to a set that is not complete.
    pub(super) fn incomplete_bytes(&self) -> u64 {
        self.begun.len() as u64
    }

    /// Takes the next bytes. Returns whether all sets that are complete with them verify.
    pub(crate) fn add(&mut self, bytes: &[u8]) -> bool {
        self.begun.extend_from_slice(bytes);
        let mut rest = &self.begun[..];
        while rest.len() >= SET_HEADER_BYTES {
            let Ok(header) = SetHeader::decode_at(self.region, self.logical, rest) else {
                return false;
            };
            let index = |bytes| usize::try_from(bytes).expect("64 bits");
            let Some((set, behind)) = rest.split_at_checked(index(header.stride)) else {
                break;
            };
            let sum = Checksum::seeded(self.region, header.generation, self.logical);
            let payload = &set[SET_HEADER_BYTES..][..index(header.length)];
            if header.kind == SetKind::Update && sum.with(payload).value() != header.payload_crc {
                return false;
            }
            (rest, self.logical) = (behind, self.logical + header.stride);
        }
        self.begun.drain(..self.begun.len() - rest.len());
        true
    }
}

impl InFlight {
    /// The journal's sets that were committed, in pieces of at most `most` bytes of the region.
    pub(super) fn committed_pieces(&self, most: u32) -> Vec<Range<u64>> {
        self.pieces(self.journal.start..self.border(), most)
    }

    /// The same for those that may not have been.
    pub(super) fn unsure_pieces(&self, most: u32) -> Vec<Range<u64>> {
        self.pieces(self.border()..self.journal.end, most)
    }

    /// Those of them that the owner has not verified, and what verifies them.
    pub(super) fn unverified(&self, region: RegionId, most: u32) -> (Sets, Vec<Range<u64>>) {
        let logical = self.border();
        (
            Sets::from(region, logical),
            self.pieces(logical..self.verified, most),
        )
    }

    fn border(&self) -> u64 {
        self.committed.min(self.journal.end).max(self.journal.start)
    }

    fn pieces(&self, logical: Range<u64>, most: u32) -> Vec<Range<u64>> {
        let ranges = in_ring(&self.geometry, logical).flat_map(|(_, addresses)| self.map.ranges(addresses));
        let cut = |Range { start, end }: Range<u64>| {
            (start..end)
                .step_by(most as usize)
                .map(move |at| at..end.min(at + u64::from(most)))
        };
        ranges.flat_map(cut).collect()
    }

    /// What to copy from the source's head to that of another mirror. `None` if that would not make
    /// the mirror as good as the source, or would overwrite what verifies with what does not.
    ///
    /// `seals_follow_payloads`: a seal on either mirror proves its payload on both. That is so
    /// where each step of a save was awaited as persistent.
    pub(super) fn head_differences(
        &self,
        (region, len): (RegionId, u64),
        [source, other]: [&[u8]; 2],
        seals_follow_payloads: bool,
    ) -> Option<Vec<Range<u64>>> {
        let at = |offset: u64, len: usize| {
            let from = usize::try_from(offset).ok()?;
            Some((source.get(from..from + len)?, other.get(from..from + len)?))
        };
        let differs = |offset, len| at(offset, len).map(|(source, other)| source != other);
        let mut differences = Vec::new();
        for (copy, offset) in CONTROL_OFFSETS.into_iter().enumerate() {
            let stored_len = ControlBlock::stored_len(source.get(usize::try_from(offset).ok()?..)?);
            if differs(offset, stored_len)? {
                let block = ControlBlock::decode(region, len, source)
                    .filter(|block| block.damaged_copy != Some(copy))?;
                // An older medium may lack what a resize has moved.
                let is_resized = |its: ControlBlock| its.geometry != block.geometry;
                if !seals_follow_payloads && ControlBlock::decode(region, len, other).is_some_and(is_resized)
                {
                    return None;
                }
                differences.push(offset..offset + stored_len as u64);
            }
        }
        for slot in 0..self.geometry.slots {
            let offset = self.geometry.seal_offset(slot);
            if differs(offset, SEAL_BYTES)? {
                let seal = Seal::decode(region, &self.geometry, slot, at(offset, SEAL_BYTES)?.0);
                if !seals_follow_payloads || seal == SealState::Broken {
                    return None;
                }
                differences.push(offset..offset + BLOCK_BYTES);
            } else if differs(offset + PIN_OFFSET, PIN_BYTES)? {
                differences.push(offset + PIN_OFFSET..offset + BLOCK_BYTES);
            }
        }
        // The owner confirms its ownership by reading this word from all mirrors.
        if differs(WORD_OFFSET, size_of::<u64>())? {
            differences.push(WORD_OFFSET..WORD_OFFSET + size_of::<u64>() as u64);
        }
        Some(differences)
    }
}

/// The addresses of these logical offsets, each range with its first logical offset.
pub(super) fn in_ring(
    geometry: &Geometry,
    mut logical: Range<u64>,
) -> impl Iterator<Item = (u64, Range<u64>)> {
    std::iter::from_fn(move || {
        let start = Some(logical.start).filter(|start| *start < logical.end)?;
        let (offset, len) = (
            geometry.journal_offset(start),
            geometry.ring_room(start).min(logical.end - start),
        );
        logical.start += len;
        Some((start, offset..offset + len))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId([5; 16]);
    const LEN: u64 = 1 << 20;

    fn in_flight(journal: Range<u64>, committed: u64) -> InFlight {
        InFlight {
            map: ExtentMap::default(),
            geometry: Geometry::new(LEN, 2, 8192).unwrap(),
            verified: journal.start,
            journal,
            committed,
        }
    }

    #[test]
    fn the_end_of_the_journal_is_cut_at_the_end_of_the_ring() {
        let geometry = in_flight(0..0, 0).geometry;
        let (start, ring) = (geometry.ring_start, geometry.ring_len);
        let wrapped = in_flight(ring - 5000..ring + 1500, ring - 800);
        let end = start + ring;
        let unsure = [end - 800..end, start..start + 1000, start + 1000..start + 1500];
        assert_eq!(wrapped.unsure_pieces(1000), unsure);
        assert_eq!(
            wrapped.committed_pieces(4000),
            [end - 5000..end - 1000, end - 1000..end - 800]
        );
        assert!(in_flight(0..800, 800).unsure_pieces(1000).is_empty());
    }

    #[test]
    fn a_head_is_copied_where_it_differs_and_verifies() {
        let known = in_flight(0..0, 0);
        let whole = known.geometry.format(REGION).remove(0).1;
        let seal = known.geometry.seal_offset(1);
        let changed = |offset: u64| {
            let mut head = whole.clone();
            head[usize::try_from(offset).unwrap()] ^= 1;
            head
        };
        let compare = |heads, is_sure| known.head_differences((REGION, LEN), heads, is_sure);
        assert_eq!(compare([&whole, &whole], false), Some(Vec::new()));
        let damaged = [0, 4096, seal].map(|offset| (offset, changed(offset)));
        for (offset, damaged) in &damaged {
            let copied = compare([&whole, damaged], true).unwrap();
            assert!(matches!(&copied[..], [range] if range.start == *offset));
            assert_eq!(compare([damaged, &whole], true), None, "{offset}");
        }
        assert_eq!(compare([&whole, &damaged[2].1], false), None);
        let copied = compare([&changed(seal + PIN_OFFSET), &whole], false).unwrap();
        assert!(matches!(&copied[..], [range] if range.start == seal + PIN_OFFSET));
    }
}
