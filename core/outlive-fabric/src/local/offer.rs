//! The target's answer to a request for its memory: where the initiator finds it.

use std::ops::Range;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::verbs::{ANSWER_BYTES, ExposedRange};
use crate::{RemoteKey, Rights};

const MAGIC: [u8; 8] = *b"OutlvLOC";
const VERSION: u16 = 1;
/// The most ranges of an offer.
pub const MAX_RANGES: usize = (ANSWER_BYTES - size_of::<RawHead>()) / size_of::<RawRange>();

/// Two open files of the target's process, and the ranges that a connection may reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The target's process.
    pub process: u32,
    /// Its descriptor of the medium.
    pub medium: u32,
    /// Its descriptor of the connection's gate.
    pub gate: u32,
    /// Random, and part of the gate's name. It shows that `process` is the target, and not another
    /// process with that id on another host.
    pub nonce: [u8; 16],
    /// The ranges of each key, in order.
    pub ranges: Vec<ExposedRange>,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: [u8; 8],
    version: U16,
    ranges: U16,
    process: U32,
    medium: U32,
    gate: U32,
    nonce: [u8; 16],
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RawRange {
    key: U64,
    offset: U64,
    at: U64,
    len: U64,
    writable: U64,
}

const _: () = assert!(size_of::<RawHead>() == 40 && size_of::<RawRange>() == 40);

impl Offer {
    /// The answer's bytes; `None` if there are too many ranges.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let count = u16::try_from(self.ranges.len()).ok();
        let head = RawHead {
            magic: MAGIC,
            version: VERSION.into(),
            ranges: count.filter(|count| usize::from(*count) <= MAX_RANGES)?.into(),
            process: self.process.into(),
            medium: self.medium.into(),
            gate: self.gate.into(),
            nonce: self.nonce,
        };
        let mut bytes = head.as_bytes().to_vec();
        for range in &self.ranges {
            let raw = RawRange {
                key: range.key.0.into(),
                offset: range.offset.into(),
                at: range.at.into(),
                len: range.len.into(),
                writable: u64::from(range.rights.allows_write()).into(),
            };
            bytes.extend(raw.as_bytes());
        }
        bytes.resize(ANSWER_BYTES, 0);
        Some(bytes)
    }

    /// `None` unless the bytes are an offer of this version, in which no range overflows.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, rest) = RawHead::ref_from_prefix(bytes).ok()?;
        let count = usize::from(head.ranges.get());
        if (head.magic, head.version.get()) != (MAGIC, VERSION) || count > MAX_RANGES {
            return None;
        }
        let (ranges, _) = <[RawRange]>::ref_from_prefix_with_elems(rest, count).ok()?;
        let range = |raw: &RawRange| {
            let (offset, at, len) = (raw.offset.get(), raw.at.get(), raw.len.get());
            offset.max(at).checked_add(len).filter(|_| len > 0)?;
            Some(ExposedRange {
                key: RemoteKey(raw.key.get()),
                offset,
                at,
                len,
                rights: match raw.writable.get() {
                    1 => Rights::ReadWrite,
                    _ => Rights::Read,
                },
            })
        };
        Some(Self {
            process: head.process.get(),
            medium: head.medium.get(),
            gate: head.gate.get(),
            nonce: head.nonce,
            ranges: ranges.iter().map(range).collect::<Option<_>>()?,
        })
    }

    /// The name of the gate's file.
    pub(super) fn gate_name(nonce: [u8; 16]) -> String {
        format!("outlive-gate-{:032x}", u128::from_le_bytes(nonce))
    }
}

/// The parts of `len` bytes at `offset` of a key, in order: each with the number of its range, and
/// its place in that range. `None` unless the ranges hold all of these bytes.
pub fn pieces(
    ranges: &[ExposedRange],
    key: RemoteKey,
    offset: u64,
    len: u64,
) -> Option<impl Iterator<Item = (usize, Range<u64>)>> {
    let end = offset.checked_add(len)?;
    let piece = move |(number, range): (usize, &ExposedRange)| {
        let (from, to) = (offset.max(range.offset), end.min(range.offset + range.len));
        (range.key == key && from < to).then(|| (number, from - range.offset..to - range.offset))
    };
    let pieces = ranges.iter().enumerate().filter_map(piece);
    let reached = pieces.clone().try_fold(offset, |next, (number, piece)| {
        let start = ranges[number].offset;
        (start + piece.start == next).then_some(start + piece.end)
    });
    (len > 0 && reached == Some(end)).then_some(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: u64, offset: u64, len: u64) -> ExposedRange {
        ExposedRange {
            key: RemoteKey(key),
            offset,
            at: 1000 + offset,
            len,
            rights: Rights::ReadWrite,
        }
    }

    #[test]
    fn an_offer_survives_the_wire_unless_it_is_too_long_or_overflows() {
        let of = |ranges| Offer {
            process: 1,
            medium: 2,
            gate: 3,
            nonce: [4; 16],
            ranges,
        };
        let longest = of(vec![range(1, 0, 10); MAX_RANGES]);
        assert_eq!(Offer::decode(&longest.encode().unwrap()), Some(longest));
        assert_eq!(of(vec![range(1, 0, 10); MAX_RANGES + 1]).encode(), None);
        assert_eq!(
            Offer::decode(&of(vec![range(1, 0, u64::MAX)]).encode().unwrap()),
            None
        );
    }

    #[test]
    fn an_access_is_cut_at_the_borders_of_ranges_and_must_lie_inside() {
        let ranges = [range(1, 0, 10), range(2, 0, 99), range(1, 10, 5)];
        let cut = |offset, len| pieces(&ranges, RemoteKey(1), offset, len).map(Vec::from_iter);
        assert_eq!(cut(8, 4), Some(vec![(0, 8..10), (2, 0..2)]));
        assert_eq!(
            [cut(8, 8), cut(15, 1), cut(u64::MAX, 2), cut(3, 0)],
            [None, None, None, None]
        );
    }
}
