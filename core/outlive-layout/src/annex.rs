//! The annex of a snapshot: its label, and the checksums of its sections.
//!
//! It lies in the unused part of the seal's block, and is committed before the seal. A snapshot is
//! valid without it: it then has no label, and is one section.

use std::ops::Range;

use crate::checksum::{Behind, Checksum};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::pin::PIN_OFFSET;
use crate::{RegionId, Seal};

/// First bytes of an annex.
pub const ANNEX_MAGIC: [u8; 8] = *b"OutlvANX";
/// Offset in the seal's block. The seal has the first sector to itself.
pub const ANNEX_OFFSET: u64 = 512;
/// Longest label in bytes.
pub const MAX_LABEL_BYTES: usize = 256;
/// Most sections. A larger snapshot has longer ones.
const MAX_SECTIONS: usize = 768;
const VERSION: u16 = 1;
/// Magic, version, length of the label, length and number of sections, checksum.
const FIXED_BYTES: usize = 8 + 2 + 2 + 8 + 4 + 4;

const _: () = assert!(ANNEX_OFFSET + (FIXED_BYTES + MAX_LABEL_BYTES + 4 * MAX_SECTIONS) as u64 <= PIN_OFFSET);

/// What is known of a snapshot beside its seal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Annex {
    label: String,
    /// Payload bytes of the snapshot.
    length: u64,
    /// Length of each section but the last. Never 0.
    section_bytes: u64,
    /// The unseeded checksum of each section.
    sums: Vec<u32>,
}

impl Annex {
    /// The annex of `length` bytes, from the unseeded checksums of their chunks. Each chunk but the
    /// last has `chunk_bytes`.
    ///
    /// # Panics
    /// If the label is longer than [`MAX_LABEL_BYTES`], or the chunks do not make up the length.
    pub fn new(label: &str, length: u64, chunk_bytes: u64, chunks: &[Checksum]) -> Self {
        assert!(label.len() <= MAX_LABEL_BYTES, "callers check the label");
        assert_eq!(length.div_ceil(chunk_bytes), chunks.len() as u64);
        let fine = Self {
            label: label.to_owned(),
            length,
            section_bytes: chunk_bytes,
            sums: chunks.iter().map(Checksum::value).collect(),
        };
        let section_bytes = chunk_bytes * chunks.len().div_ceil(MAX_SECTIONS).max(1) as u64;
        let starts = (0..length.div_ceil(section_bytes)).map(|number| number * section_bytes);
        let sums = starts.map(|start| fine.sum(start..length.min(start + section_bytes)));
        Self {
            sums: sums.collect(),
            section_bytes,
            ..fine
        }
    }

    /// The annex in these bytes, if it is whole and belongs to `seal`. Otherwise the one that the
    /// seal implies: no label, and one section.
    pub fn of(region: RegionId, seal: &Seal, bytes: &[u8]) -> Self {
        // The seal's checksum is that of the seed, shifted, XOR that of the payload.
        let mut whole = Seal::payload_checksum(region, seal.generation, seal.sequence);
        whole.append(
            &Checksum::from_value(seal.payload_crc),
            &Behind::bytes(seal.length),
        );
        let stored = Self::decode(region, seal, bytes).ok();
        let fitting = stored.filter(|annex| annex.sum(0..seal.length) == whole.value());
        fitting.unwrap_or_else(|| Self {
            label: String::new(),
            length: seal.length,
            section_bytes: seal.length.max(1),
            sums: Vec::from_iter((seal.length > 0).then_some(whole.value())),
        })
    }

    /// The bytes to store beside `seal`.
    pub fn encode(&self, region: RegionId, seal: &Seal) -> Vec<u8> {
        let mut encoder = Encoder::new();
        encoder.bytes(&ANNEX_MAGIC).u16(VERSION).text(&self.label);
        encoder.u64(self.section_bytes).count(self.sums.len());
        for sum in &self.sums {
            encoder.u32(*sum);
        }
        let mut bytes = encoder.finish();
        bytes.extend(crc(region, seal, &bytes).to_le_bytes());
        bytes
    }

    /// The label that the snapshot was saved with; empty if it has none.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Number of sections.
    pub fn sections(&self) -> usize {
        self.sums.len()
    }

    /// Each section's range of the payload, and its unseeded checksum.
    pub fn section_sums(&self) -> impl Iterator<Item = (Range<u64>, u32)> {
        let section =
            |number: u64| self.widened(number * self.section_bytes..number * self.section_bytes + 1);
        self.sums
            .iter()
            .zip(0..)
            .map(move |(sum, number)| (section(number), *sum))
    }

    /// Widens a range of the payload to whole sections.
    pub(crate) fn widened(&self, range: Range<u64>) -> Range<u64> {
        let end = range.end.next_multiple_of(self.section_bytes);
        range.start - range.start % self.section_bytes..end.min(self.length)
    }

    /// The unseeded checksum of a range of whole sections.
    pub(crate) fn sum(&self, range: Range<u64>) -> u32 {
        let behind = Behind::bytes(self.section_bytes);
        let mut joined = Checksum::unseeded();
        for number in range.start / self.section_bytes..range.end.div_ceil(self.section_bytes) {
            let sum = Checksum::from_value(self.sums[usize::try_from(number).expect("64 bits")]);
            match self.length - number * self.section_bytes {
                left if left < self.section_bytes => joined.append(&sum, &Behind::bytes(left)),
                _ => joined.append(&sum, &behind),
            }
        }
        joined.value()
    }

    fn decode(region: RegionId, seal: &Seal, bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut decoder = Decoder::new(bytes);
        if decoder.array("the magic")? != ANNEX_MAGIC {
            return Err(DecodeError::Invalid("the magic"));
        }
        match decoder.u16("the version")? {
            VERSION => {}
            other => return Err(DecodeError::Version(other)),
        }
        let label = decoder.text(MAX_LABEL_BYTES, "the label")?;
        let section_bytes = decoder.u64("the length of a section")?;
        let count = decoder.count(4, "the sections")?;
        if section_bytes == 0 || count > MAX_SECTIONS || seal.length.div_ceil(section_bytes) != count as u64 {
            return Err(DecodeError::Invalid("the sections"));
        }
        let sums = (0..count).map(|_| decoder.u32("a section"));
        let sums = sums.collect::<Result<_, _>>()?;
        let covered = &bytes[..bytes.len() - decoder.left()];
        if decoder.u32("the checksum")? != crc(region, seal, covered) {
            return Err(DecodeError::Checksum);
        }
        Ok(Self {
            label,
            length: seal.length,
            section_bytes,
            sums,
        })
    }
}

fn crc(region: RegionId, seal: &Seal, bytes: &[u8]) -> u32 {
    let seed = Checksum::seeded(region, seal.generation, seal.sequence);
    seed.with(bytes).value()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId([7; 16]);

    fn saved(payload: &[u8], sequence: u64) -> (Seal, Annex) {
        let seal = Seal {
            slot: 0,
            generation: 1,
            sequence,
            time_ns: 0,
            length: payload.len() as u64,
            journal_start: 0,
            floor: 0,
            payload_crc: Seal::payload_checksum(REGION, 1, sequence).with(payload).value(),
        };
        let chunks = payload.chunks(10).map(|chunk| Checksum::unseeded().with(chunk));
        let annex = Annex::new("step 5", seal.length, 10, &chunks.collect::<Vec<_>>());
        (seal, annex)
    }

    #[test]
    fn sections_of_any_payload_fit_and_have_the_checksums_of_their_bytes() {
        for length in [0, 1, 10, 11, 7680, 7681, 50_001] {
            let payload: Vec<u8> = (0..=250).cycle().take(length).collect();
            let (seal, annex) = saved(&payload, 2);
            assert_eq!(Annex::of(REGION, &seal, &annex.encode(REGION, &seal)), annex);
            for annex in [annex, Annex::of(REGION, &seal, &[])] {
                let range = annex.widened(seal.length / 3..seal.length / 2);
                let bytes = &payload[range.start.try_into().unwrap()..range.end.try_into().unwrap()];
                assert_eq!(annex.sum(range), Checksum::unseeded().with(bytes).value());
            }
        }
    }

    #[test]
    fn a_damaged_annex_and_that_of_another_snapshot_are_ignored() {
        let (seal, annex) = saved(&[1; 35], 2);
        let bytes = annex.encode(REGION, &seal);
        for (other, _) in [saved(&[1; 35], 3), saved(&[2; 35], 2)] {
            assert_eq!(Annex::of(REGION, &other, &bytes).label(), "");
        }
        for bit in 0..8 * bytes.len() {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Annex::of(REGION, &seal, &damaged), Annex::of(REGION, &seal, &[]));
        }
    }
}
