//! HyperLogLogs, which estimate the number of distinct elements. Each is a string in Redis's
//! format, so it can be copied to and from Redis.
//!
//! The string begins with `HYLL`, its encoding, three unused bytes and a cached count. The 16,384
//! registers follow in one of two encodings:
//!
//! - Dense: six bits for each, from the lowest bit of each byte on.
//! - Sparse: runs of equal registers. `00nnnnnn` and `01nnnnnn nnnnnnnn` are n + 1 empty ones, and
//!   `1vvvvvnn` is n + 1 with the value v + 1.
//!
//! Journals are replayed with this code, so the bytes that it writes cannot change.

use crate::error::CommandError;
use crate::value::Text;

mod estimate;
mod murmur;

/// The bits of an element's hash that select its register.
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The highest value that an element gives a register.
const MAX_RANK: u32 = u64::BITS - INDEX_BITS + 1;
const HASH_SEED: u64 = 0xadc8_3b19;

const HEADER_BYTES: usize = 16;
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// The cached count is a little-endian number. Its highest bit is set if it is out of date.
const COUNT_AT: usize = 8;
const STALE: u8 = 0x80;

const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u16 = (1 << REGISTER_BITS) - 1;
const DENSE_BYTES: usize = REGISTERS * REGISTER_BITS / 8;
/// A longer string becomes dense. This is Redis's default for `hll-sparse-max-bytes`.
const MAX_SPARSE_BYTES: usize = 3000;
const MAX_SPARSE_VALUE: u8 = 32;
const MAX_VALUE_RUN: usize = 4;

const NOT_ONE: CommandError = CommandError::text("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: CommandError = CommandError::text("INVALIDOBJ Corrupted HLL object detected");

/// A decoded HyperLogLog.
pub(crate) struct HyperLogLog {
    header: [u8; HEADER_BYTES],
    registers: Registers,
}

enum Registers {
    /// Index and value of each register that is not empty, in order.
    Sparse(Vec<(usize, u8)>),
    /// The dense encoding and a spare byte, so that every register lies in two bytes.
    Dense(Vec<u8>),
}

impl Default for HyperLogLog {
    fn default() -> Self {
        Self {
            header: *b"HYLL\0\0\0\0\0\0\0\0\0\0\0\0",
            registers: Registers::Sparse(Vec::new()),
        }
    }
}

impl HyperLogLog {
    /// # Errors
    /// Redis's errors for a string that is no HyperLogLog, or a damaged one.
    pub(crate) fn decode(text: &Text) -> Result<Self, CommandError> {
        let header = header_of(text)?;
        let registers = match header[ENCODING_AT] {
            DENSE => {
                let mut bytes = Vec::with_capacity(DENSE_BYTES + 1);
                let parts = text.parts_in(HEADER_BYTES..text.len());
                parts.for_each(|part| bytes.extend_from_slice(part));
                bytes.push(0);
                Registers::Dense(bytes)
            }
            _ => {
                let runs = text.parts_in(HEADER_BYTES..text.len()).flatten().copied();
                Registers::Sparse(decode_runs(runs).ok_or(CORRUPT)?)
            }
        };
        Ok(Self { header, registers })
    }

    /// The count of a stored HyperLogLog, from its cache if Redis has filled that.
    ///
    /// # Errors
    /// As [`decode`](Self::decode).
    pub(crate) fn count_of(text: &Text) -> Result<i64, CommandError> {
        let cached = header_of(text)?[COUNT_AT..].try_into().expect("eight bytes");
        match i64::from_le_bytes(cached) {
            count @ 0.. => Ok(count),
            _ => Ok(Self::decode(text)?.count()),
        }
    }

    /// Returns whether a register has changed.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur::hash_64a(element, HASH_SEED);
        let index = usize::try_from(hash % (1 << INDEX_BITS)).expect("14 bits");
        let rank = MAX_RANK.min((hash >> INDEX_BITS).trailing_zeros() + 1);
        self.registers
            .raise(index, u8::try_from(rank).expect("at most 51"))
    }

    /// Adds the elements of another. The result is dense if either is.
    pub(crate) fn merge(&mut self, other: &Self) {
        if matches!(other.registers, Registers::Dense(_)) {
            self.registers.make_dense();
        }
        other
            .registers
            .for_each(|index, value| _ = self.registers.raise(index, value));
    }

    pub(crate) fn count(&self) -> i64 {
        let mut histogram = [0; 1 << REGISTER_BITS];
        histogram[0] = 1 << INDEX_BITS;
        self.registers.for_each(|_, value| {
            histogram[0] -= 1;
            histogram[usize::from(value)] += 1;
        });
        estimate::cardinality(1 << INDEX_BITS, &histogram[..=MAX_RANK as usize])
    }

    /// The string, with its cached count marked as out of date.
    pub(crate) fn encode(mut self) -> Text {
        let mut bytes = self.header.to_vec();
        bytes[HEADER_BYTES - 1] |= STALE;
        bytes[ENCODING_AT] = SPARSE;
        if let Registers::Sparse(filled) = &self.registers
            && filled.iter().all(|(_, value)| *value <= MAX_SPARSE_VALUE)
        {
            encode_runs(filled, &mut bytes);
            if bytes.len() <= MAX_SPARSE_BYTES {
                return Text::from(&bytes[..]);
            }
        }
        bytes.truncate(HEADER_BYTES);
        bytes[ENCODING_AT] = DENSE;
        bytes.extend_from_slice(&self.registers.make_dense()[..DENSE_BYTES]);
        Text::from(&bytes[..])
    }
}

impl Registers {
    /// Sets a register unless it is as high already. Returns whether it was lower.
    fn raise(&mut self, index: usize, value: u8) -> bool {
        match self {
            Self::Sparse(filled) => match filled.binary_search_by_key(&index, |(index, _)| *index) {
                Ok(at) if filled[at].1 >= value => return false,
                Ok(at) => filled[at].1 = value,
                Err(at) => filled.insert(at, (index, value)),
            },
            Self::Dense(bytes) if dense_value(bytes, index) >= value => return false,
            Self::Dense(bytes) => set_dense_value(bytes, index, value),
        }
        true
    }

    /// Visits the registers that are not empty, in order.
    fn for_each(&self, mut visit: impl FnMut(usize, u8)) {
        match self {
            Self::Sparse(filled) => filled.iter().for_each(|&(index, value)| visit(index, value)),
            Self::Dense(bytes) => (0..REGISTERS)
                .map(|index| (index, dense_value(bytes, index)))
                .filter(|(_, value)| *value > 0)
                .for_each(|(index, value)| visit(index, value)),
        }
    }

    fn make_dense(&mut self) -> &[u8] {
        if let Self::Sparse(_) = self {
            let mut bytes = vec![0; DENSE_BYTES + 1];
            self.for_each(|index, value| set_dense_value(&mut bytes, index, value));
            *self = Self::Dense(bytes);
        }
        match self {
            Self::Dense(bytes) => bytes,
            Self::Sparse(_) => unreachable!("it has just been converted"),
        }
    }
}

fn header_of(text: &Text) -> Result<[u8; HEADER_BYTES], CommandError> {
    let header = text.slice(0..HEADER_BYTES.min(text.len()));
    let header: [u8; HEADER_BYTES] = header[..].try_into().or(Err(NOT_ONE))?;
    match header {
        [b'H', b'Y', b'L', b'L', SPARSE, ..] => Ok(header),
        [b'H', b'Y', b'L', b'L', DENSE, ..] if text.len() == HEADER_BYTES + DENSE_BYTES => Ok(header),
        _ => Err(NOT_ONE),
    }
}

fn dense_value(bytes: &[u8], index: usize) -> u8 {
    let (at, shift) = (index * REGISTER_BITS / 8, index * REGISTER_BITS % 8);
    let both = u16::from_le_bytes([bytes[at], bytes[at + 1]]);
    (both >> shift & REGISTER_MASK).to_le_bytes()[0]
}

fn set_dense_value(bytes: &mut [u8], index: usize, value: u8) {
    let (at, shift) = (index * REGISTER_BITS / 8, index * REGISTER_BITS % 8);
    let others = u16::from_le_bytes([bytes[at], bytes[at + 1]]) & !(REGISTER_MASK << shift);
    [bytes[at], bytes[at + 1]] = (others | u16::from(value) << shift).to_le_bytes();
}

/// `None` unless the runs cover exactly all registers.
fn decode_runs(mut bytes: impl Iterator<Item = u8>) -> Option<Vec<(usize, u8)>> {
    let (mut filled, mut index) = (Vec::new(), 0);
    while let Some(byte) = bytes.next() {
        let first = index;
        index += 1 + match byte {
            0x00..0x40 => usize::from(byte),
            0x40..0x80 => usize::from(u16::from_be_bytes([byte & 0x3f, bytes.next()?])),
            0x80.. => usize::from(byte & 0x03),
        };
        if index > REGISTERS {
            return None;
        }
        if byte >= 0x80 {
            let value = (byte >> 2 & 0x1f) + 1;
            filled.extend((first..index).map(|index| (index, value)));
        }
    }
    (index == REGISTERS).then_some(filled)
}

fn encode_runs(filled: &[(usize, u8)], bytes: &mut Vec<u8>) {
    let equal = filled.chunk_by(|one, next| (one.0 + 1, one.1) == *next);
    let mut end = 0;
    for run in equal.flat_map(|equal| equal.chunks(MAX_VALUE_RUN)) {
        let (first, value) = run[0];
        encode_empty(first - end, bytes);
        bytes.push(0x80 | (value - 1) << 2 | (run.len() - 1).to_le_bytes()[0]);
        end = first + run.len();
    }
    encode_empty(REGISTERS - end, bytes);
}

fn encode_empty(registers: usize, bytes: &mut Vec<u8>) {
    let [low, high, ..] = registers.saturating_sub(1).to_le_bytes();
    match registers {
        0 => {}
        1..=64 => bytes.push(low),
        _ => bytes.extend([0x40 | high, low]),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn filled(hyperloglog: &HyperLogLog) -> BTreeMap<usize, u8> {
        let mut filled = BTreeMap::new();
        hyperloglog
            .registers
            .for_each(|index, value| _ = filled.insert(index, value));
        filled
    }

    proptest! {
        #[test]
        fn registers_survive_both_encodings(
            registers in prop::collection::btree_map(
                prop_oneof![0..20_usize, 0..REGISTERS, REGISTERS - 3..REGISTERS],
                prop_oneof![8 => 1..3_u8, 1 => 31..35_u8, 1 => Just(63)],
                0..30,
            ),
        ) {
            let mut written = HyperLogLog::default();
            for (index, value) in &registers {
                written.registers.raise(*index, *value);
            }
            let (count, text) = (written.count(), written.encode());
            let is_dense = registers.values().any(|value| *value > MAX_SPARSE_VALUE);
            prop_assert_eq!(text.len() == HEADER_BYTES + DENSE_BYTES, is_dense);
            prop_assert_eq!(HyperLogLog::count_of(&text), Ok(count));
            prop_assert_eq!(filled(&HyperLogLog::decode(&text).expect("decodes")), registers);
        }

        #[test]
        fn any_bytes_behind_a_header_are_read_or_refused(
            runs in prop::collection::vec(any::<u8>(), 0..8),
            dense in any::<u8>(),
        ) {
            let string = |encoding: u8, body: &[u8]| {
                Text::from(&[b"HYLL", &[encoding][..], &[0xff; 11], body].concat()[..])
            };
            prop_assert!(matches!(HyperLogLog::count_of(&string(SPARSE, &runs)), Ok(0..) | Err(CommandError::Other(_))));
            prop_assert_eq!(HyperLogLog::count_of(&string(DENSE, &runs)), Err(NOT_ONE));
            prop_assert!(matches!(HyperLogLog::count_of(&string(DENSE, &[dense; DENSE_BYTES])), Ok(0..)));
        }
    }
}
