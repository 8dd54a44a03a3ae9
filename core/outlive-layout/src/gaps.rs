//! The gap record, with which a mirror that is not in sync says what it lacks.
//!
//! A mirror that is being resynced gets every new write, so its seals and its floor record name
//! more than it has. This record makes the exceptions, and any owner can continue from it.

use crate::codec::{DecodeError, Decoder};
use crate::geometry::CONTROL_OFFSETS;
use crate::record::Format;
use crate::view::VIEW_OFFSETS;
use crate::{Ranges, RegionId};

const FORMAT: Format = Format {
    magic: *b"OutlvGAP",
    version: 1,
    seed: GAPS_OFFSET,
};
/// Offset in the region's data: in the sector after the first view, which each member has to
/// itself.
pub const GAPS_OFFSET: u64 = VIEW_OFFSETS[0] + 512;
/// The room for the record.
pub const GAPS_BYTES: u64 = CONTROL_OFFSETS[1] - GAPS_OFFSET;
/// Most ranges in a record. Those with the least distance are joined.
const MAX_RANGES: usize = 64;
const RANGE_BYTES: usize = 16;

/// Says that a mirror has what its own head names as committed, except in these ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GapRecord {
    /// The generation of the owner that wrote it. A later owner may not know this record.
    pub generation: u64,
    /// The unit's incarnation. The record is not flushed, so it holds in no other.
    pub incarnation: u64,
    /// Offsets in the region's data.
    pub ranges: Ranges,
}

impl GapRecord {
    /// Encodes and seals the record, for [`GAPS_OFFSET`].
    pub fn encode(&self, region: RegionId) -> Vec<u8> {
        let ranges = self.ranges.coarsened(MAX_RANGES);
        FORMAT.seal(region, |encoder| {
            encoder.u64(self.generation).u64(self.incarnation);
            encoder.count(ranges.iter().count());
            for range in ranges.iter() {
                encoder.u64(range.start).u64(range.end);
            }
        })
    }

    /// Decodes a record; `None` if it does not verify (never written, torn, or of a later version).
    pub fn decode(region: RegionId, bytes: &[u8]) -> Option<Self> {
        FORMAT.unseal(region, bytes, Self::fields)
    }

    fn fields(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            generation: decoder.u64("the generation")?,
            incarnation: decoder.u64("the incarnation")?,
            ranges: (0..decoder.count(RANGE_BYTES, "the ranges")?)
                .map(|_| Ok(decoder.u64("a start")?..decoder.u64("an end")?))
                .collect::<Result<_, DecodeError>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId([3; 16]);

    fn record(ranges: u64) -> GapRecord {
        GapRecord {
            generation: 7,
            incarnation: 9,
            ranges: (1..=ranges).map(|at| at * at * 10..at * at * 10 + 5).collect(),
        }
    }

    #[test]
    fn a_record_counts_only_whole_and_in_its_own_region() {
        let bytes = record(3).encode(REGION);
        assert_eq!(GapRecord::decode(REGION, &bytes), Some(record(3)));
        assert_eq!(GapRecord::decode(RegionId([4; 16]), &bytes), None);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x80;
            assert_eq!(GapRecord::decode(REGION, &damaged), None, "{at}");
        }
    }

    #[test]
    fn any_number_of_gaps_fits_and_none_is_forgotten() {
        let bytes = record(1000).encode(REGION);
        assert!(bytes.len() as u64 <= GAPS_BYTES);
        let stored = GapRecord::decode(REGION, &bytes).unwrap().ranges;
        assert!(
            record(1000)
                .ranges
                .iter()
                .all(|gap| stored.within(gap.clone()).eq([gap]))
        );
    }
}
