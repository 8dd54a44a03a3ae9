//! The pin of a snapshot: no writer overwrites a pinned snapshot.
//!
//! It lies at the end of the seal's block, so setting it cannot tear seal or annex. It names its
//! snapshot, so it says nothing about the next one in that slot.

use crate::checksum::Checksum;
use crate::geometry::BLOCK_BYTES;
use crate::{Geometry, RegionId, RegionWrite, Seal};

/// Offset in the seal's block.
pub const PIN_OFFSET: u64 = BLOCK_BYTES - PIN_BYTES as u64;
/// Length of a pin: its mark twice, so that a damaged bit releases nothing.
pub const PIN_BYTES: usize = 2 * MARK_BYTES;
const MARK_BYTES: usize = 8;
const MAGIC: [u8; 4] = *b"OPIN";

/// The write that pins the snapshot with this seal, or releases it.
pub(crate) fn write(region: RegionId, geometry: &Geometry, seal: &Seal, is_pinned: bool) -> RegionWrite {
    let bytes = match is_pinned {
        true => mark(region, seal).repeat(2),
        false => vec![0; PIN_BYTES],
    };
    (geometry.seal_offset(seal.slot) + PIN_OFFSET, bytes)
}

/// Whether `bytes` begin with a pin of the snapshot with this seal.
pub(crate) fn is_pinned(region: RegionId, seal: &Seal, bytes: &[u8]) -> bool {
    let mut marks = bytes.chunks(MARK_BYTES).take(2);
    marks.any(|found| found.starts_with(&MAGIC) && found == mark(region, seal))
}

fn mark(region: RegionId, seal: &Seal) -> Vec<u8> {
    let sum = Checksum::seeded(region, seal.generation, seal.sequence).with(&MAGIC);
    [MAGIC, sum.value().to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId([7; 16]);

    fn seal(generation: u64, sequence: u64) -> Seal {
        Seal {
            slot: 1,
            generation,
            sequence,
            time_ns: 0,
            length: 0,
            journal_start: 0,
            floor: 0,
            payload_crc: 0,
        }
    }

    #[test]
    fn a_pin_survives_a_damaged_byte_and_holds_no_other_snapshot() {
        let geometry = Geometry::new(1 << 20, 2, 0).unwrap();
        let (_, bytes) = write(REGION, &geometry, &seal(1, 2), true);
        for at in 0..PIN_BYTES {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0xff;
            assert!(is_pinned(REGION, &seal(1, 2), &damaged));
        }
        assert!(!is_pinned(REGION, &seal(1, 3), &bytes));
        assert!(!is_pinned(REGION, &seal(2, 2), &bytes));
        let (_, released) = write(REGION, &geometry, &seal(1, 2), false);
        assert!(!is_pinned(REGION, &seal(1, 2), &released));
    }
}
