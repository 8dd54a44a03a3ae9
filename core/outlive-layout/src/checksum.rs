//! CRC-32C, seeded with the place that the bytes belong to.

mod crc;
mod polynomial;
#[cfg(target_arch = "x86_64")]
mod x86_64;

use std::sync::atomic::AtomicU64;

use self::polynomial::{multiply, past_bytes};
use crate::RegionId;

/// A running CRC-32C whose first input is a seed: region, generation and place. Intact bytes of
/// another region, another generation or an earlier lap of the ring therefore never verify.
#[derive(Clone, Copy, Debug)]
pub struct Checksum(u32);

/// Aligns a value to 8 bytes. CRC-32C processes aligned bytes eight at a time, and those before the
/// first aligned byte one by one.
#[repr(align(8))]
pub(crate) struct Aligned<T>(pub(crate) T);

/// Lookup table: for each byte of a place, the XOR difference to the checksum of place 0. This
/// works because CRC-32C is linear. It needs a quarter of the library's instructions, which matters
/// because every set has a seed.
static PLACES: [[u32; 256]; 8] = {
    let mut places = [[0; 256]; 8];
    let mut place = 0;
    while place < 8 {
        let factor = past_bytes(8 - place as u64);
        let mut byte = 0_u32;
        while byte < 256 {
            places[place][byte as usize] = multiply(byte, factor);
            byte += 1;
        }
        place += 1;
    }
    places
};

/// Checksum of a region, a generation and place 0: the common start of all seeds of that region and
/// generation.
#[derive(Clone, Copy, Debug)]
pub struct Origin(Checksum);

impl Origin {
    /// The origin for this region and generation.
    pub fn new(region: RegionId, generation: u64) -> Self {
        let seed = Checksum::unseeded().with(&region.0);
        Self(seed.with(&generation.to_le_bytes()).with(&0_u64.to_le_bytes()))
    }

    /// The complete seed for `place`: the logical journal offset of a set, the sequence of a
    /// snapshot, or the number of a copy for other structures.
    #[inline]
    pub fn at(&self, place: u64) -> Checksum {
        let bytes = place.to_le_bytes();
        let added = bytes
            .iter()
            .zip(&PLACES)
            .map(|(byte, added)| added[usize::from(*byte)]);
        Checksum(added.fold(self.0.0, |sum, added| sum ^ added))
    }
}

/// Seeds of one region. Caches the origin of the last generation, because most sets have the same
/// generation as the set before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seeds {
    pub(crate) region: RegionId,
    generation: u64,
    origin: Origin,
}

impl Seeds {
    pub(crate) fn new(region: RegionId) -> Self {
        Self {
            region,
            generation: 0,
            origin: Origin::new(region, 0),
        }
    }

    /// As [`Checksum::seeded`].
    #[inline]
    pub(crate) fn at(&mut self, generation: u64, place: u64) -> Checksum {
        if generation != self.generation {
            (self.generation, self.origin) = (generation, Origin::new(self.region, generation));
        }
        self.origin.at(place)
    }
}

impl Checksum {
    /// Starts with the seed of region id, generation and place; see [`Origin`].
    pub fn seeded(region: RegionId, generation: u64, place: u64) -> Self {
        Origin::new(region, generation).at(place)
    }

    /// Starts without a seed, for data that belongs to no region.
    pub fn unseeded() -> Self {
        Self(0)
    }

    /// An unseeded checksum that was computed elsewhere, for example by the unit.
    pub fn from_value(value: u32) -> Self {
        Self(value)
    }

    /// The unseeded checksum of `length` zero bytes.
    pub fn of_zeroes(length: u64) -> Self {
        Self(!multiply(!0, Behind::bytes(length).factor))
    }

    /// Adds `bytes` to the checksum.
    #[inline]
    pub fn update(&mut self, bytes: &[u8]) {
        self.0 = crc::append(self.0, bytes);
    }

    /// Adds the bytes of words that others may write meanwhile. Each word is read once.
    pub fn update_shared(&mut self, words: &[AtomicU64]) {
        self.0 = crc::append_shared(self.0, words);
    }

    /// Like [`update`](Self::update), for method chains.
    #[must_use]
    #[inline]
    pub fn with(mut self, bytes: &[u8]) -> Self {
        self.update(bytes);
        self
    }

    /// Appends a piece by its checksum, without reading its bytes. `behind` must be made for the
    /// piece's length.
    pub fn append(&mut self, piece: &Self, behind: &Behind) {
        self.0 = multiply(self.0, behind.factor) ^ piece.0;
    }

    /// The checksum of all bytes so far.
    #[inline]
    pub fn value(&self) -> u32 {
        self.0
    }
}

/// Shifts a checksum past a fixed number of following bytes. The library's `crc32c_combine` squares
/// matrices at each call, which takes as long as checksumming a mebibyte.
pub struct Behind {
    /// x to the power of the number of following bits, modulo the polynomial.
    factor: u32,
}

impl Behind {
    /// For `length` following bytes.
    pub fn new(length: usize) -> Self {
        Self::bytes(length as u64)
    }

    pub(crate) fn bytes(length: u64) -> Self {
        Self {
            factor: past_bytes(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_the_published_check_value() {
        assert_eq!(Checksum::unseeded().with(b"123456789").value(), 0xe306_9283);
        // RFC 3720, B.4: 32 bytes of zeroes.
        assert_eq!(Checksum::unseeded().with(&[0; 32]).value(), 0x8a91_36aa);
    }

    #[test]
    fn a_seed_is_the_bytes_before() {
        let seeded = Checksum::seeded(RegionId([7; 16]), 1, 2).with(b"x").value();
        let mut plain = vec![7; 16];
        plain.extend_from_slice(&1u64.to_le_bytes());
        plain.extend_from_slice(&2u64.to_le_bytes());
        plain.push(b'x');
        assert_eq!(seeded, Checksum::unseeded().with(&plain).value());
    }

    #[test]
    fn a_place_can_be_looked_up() {
        for bit in 0..64 {
            for place in [
                1 << bit,
                u64::MAX >> bit,
                0x0123_4567_89ab_cdef_u64.rotate_left(bit),
            ] {
                let summed = Checksum::unseeded().with(&[7; 16]).with(&1_u64.to_le_bytes());
                let summed = summed.with(&place.to_le_bytes());
                assert_eq!(
                    Origin::new(RegionId([7; 16]), 1).at(place).value(),
                    summed.value()
                );
            }
        }
    }

    #[test]
    fn zeroes_need_not_be_there() {
        for length in [0_u16, 1, 32, 4096, 10_000] {
            let there = Checksum::unseeded().with(&vec![0; length.into()]);
            assert_eq!(Checksum::of_zeroes(length.into()).value(), there.value());
        }
    }

    #[test]
    fn joining_agrees_with_the_library_for_any_length() {
        for length in [1, 12_345, (1 << 32) + 7, 1 << 55] {
            let mut joined = Checksum(0xdead_beef);
            joined.append(&Checksum(77), &Behind::new(length));
            assert_eq!(joined.value(), crc32c::crc32c_combine(0xdead_beef, 77, length));
        }
    }

    #[test]
    fn in_pieces_or_whole_is_the_same() {
        let bytes: Vec<u8> = (0..=255).cycle().take(10_000).collect();
        let mut pieces = Checksum::unseeded();
        bytes.chunks(77).for_each(|piece| pieces.update(piece));
        assert_eq!(pieces.value(), Checksum::unseeded().with(&bytes).value());
    }

    #[test]
    fn a_piece_can_be_appended_by_its_checksum() {
        let bytes: Vec<u8> = (0..=255).cycle().take(10_000).collect();
        for length in [0, 1, 77, 4096] {
            let behind = Behind::new(length);
            let mut joined = Checksum::seeded(RegionId([7; 16]), 1, 2);
            let mut whole = joined;
            for piece in [&bytes[..length], &bytes[bytes.len() - length..]] {
                joined.append(&Checksum::unseeded().with(piece), &behind);
                whole.update(piece);
            }
            assert_eq!(joined.value(), whole.value());
            assert_eq!(joined.with(b"more").value(), whole.with(b"more").value());
        }
    }
}
