//! The description of the memory that an initiator's adapter may reach. The target sends it over
//! the TCP connection as one page.

use std::ops::Range;

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::RemoteKey;

/// The length of each answer, whatever it contains.
pub const ANSWER_BYTES: usize = 4096;
/// The most ranges that fit. A region in more pieces is accessed over TCP.
pub const MAX_RANGES: usize = (ANSWER_BYTES - size_of::<RawHead>()) / size_of::<RawRange>();

/// The longest range of one RDMA FLUSH. The length has 32 bits on the wire, so for a longer range
/// the adapter would flush only the remainder.
const FLUSH_BYTES: u64 = 1 << 31;

const MAGIC: [u8; 4] = *b"OLRD";
const VERSION: u16 = 1;

/// An address in the target's memory, as its adapter addresses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The address.
    pub address: u64,
    /// The key that grants access to it.
    pub key: u32,
}

/// The ranges that an adapter may reach, by the keys of the session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    /// The accessible ranges.
    pub ranges: Vec<RemoteRange>,
    /// The key for flushing any of the ranges. `None` if the target's adapter or memory does not
    /// support flushes.
    pub flush: Option<u32>,
    /// Whether a placed write survives loss of power as soon as a read that was posted after it has
    /// returned.
    pub read_back: bool,
    /// Whether the target's adapter supports atomic writes of 8 bytes.
    pub publish: bool,
    /// Whether windows bind access to the queue pair. Else a protection domain of the connection
    /// does.
    pub windows: bool,
}

/// A part of the range that a key exposes, contiguous at the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteRange {
    /// The session's key that exposes it.
    pub key: RemoteKey,
    /// Its offset in the key's address space.
    pub offset: u64,
    /// The length in bytes.
    pub len: u64,
    /// Its start at the target.
    pub remote: Remote,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHead {
    magic: [u8; 4],
    version: U16,
    count: U16,
    flags: U32,
    flush: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawRange {
    key: U64,
    offset: U64,
    len: U64,
    address: U64,
    remote_key: U32,
    reserved: U32,
}

const CAN_FLUSH: u32 = 1;
const WINDOWS: u32 = 1 << 1;
const READ_BACK: u32 = 1 << 2;
const PUBLISH: u32 = 1 << 3;
const FLAGS: u32 = CAN_FLUSH | WINDOWS | READ_BACK | PUBLISH;

impl Offer {
    /// Encodes the answer. `None` if there are more ranges than fit.
    pub fn encode(&self) -> Option<[u8; ANSWER_BYTES]> {
        let mut bytes = [0; ANSWER_BYTES];
        let count = u16::try_from(self.ranges.len()).ok()?;
        if self.ranges.len() > MAX_RANGES {
            return None;
        }
        let flags = [
            (self.flush.is_some(), CAN_FLUSH),
            (self.windows, WINDOWS),
            (self.read_back, READ_BACK),
            (self.publish, PUBLISH),
        ];
        let flags: u32 = flags
            .into_iter()
            .filter(|(set, _)| *set)
            .map(|(_, flag)| flag)
            .sum();
        let head = RawHead {
            magic: MAGIC,
            version: VERSION.into(),
            count: count.into(),
            flags: flags.into(),
            flush: self.flush.unwrap_or_default().into(),
        };
        let (first, rest) = bytes.split_at_mut(size_of::<RawHead>());
        first.copy_from_slice(head.as_bytes());
        for (range, into) in self
            .ranges
            .iter()
            .zip(rest.as_chunks_mut::<{ size_of::<RawRange>() }>().0)
        {
            let raw = RawRange {
                key: range.key.0.into(),
                offset: range.offset.into(),
                len: range.len.into(),
                address: range.remote.address.into(),
                remote_key: range.remote.key.into(),
                reserved: U32::ZERO,
            };
            into.copy_from_slice(raw.as_bytes());
        }
        Some(bytes)
    }

    /// Decodes an answer. `None` if the bytes are not valid.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (head, rest) = RawHead::ref_from_prefix(bytes).ok()?;
        if head.magic != MAGIC || head.version.get() != VERSION || head.flags.get() & !FLAGS != 0 {
            return None;
        }
        let (raw, _) = <[RawRange]>::ref_from_prefix_with_elems(rest, head.count.get().into()).ok()?;
        let ranges = raw.iter().map(|range| {
            let remote = Remote {
                address: range.address.get(),
                key: range.remote_key.get(),
            };
            // A range whose end overflows is invalid, so later arithmetic cannot overflow.
            range.offset.get().checked_add(range.len.get())?;
            remote.address.checked_add(range.len.get())?;
            Some(RemoteRange {
                key: RemoteKey(range.key.get()),
                offset: range.offset.get(),
                len: range.len.get(),
                remote,
            })
        });
        Some(Self {
            ranges: ranges.collect::<Option<_>>()?,
            flush: (head.flags.get() & CAN_FLUSH != 0).then(|| head.flush.get()),
            read_back: head.flags.get() & READ_BACK != 0,
            publish: head.flags.get() & PUBLISH != 0,
            windows: head.flags.get() & WINDOWS != 0,
        })
    }

    /// The pieces of `range` of `key`, in order: the address and length of each. They cover the
    /// whole range if the target offers everything that the key exposes.
    pub fn pieces(&self, key: RemoteKey, range: Range<u64>) -> impl Iterator<Item = (Remote, u64)> {
        self.ranges.iter().filter_map(move |offered| {
            if offered.key != key {
                return None;
            }
            let start = range.start.max(offered.offset);
            let end = range.end.min(offered.offset + offered.len);
            (start < end).then(|| {
                let remote = Remote {
                    address: offered.remote.address + (start - offered.offset),
                    key: offered.remote.key,
                };
                (remote, end - start)
            })
        })
    }

    /// As [`pieces`](Self::pieces), but split so that one flush can cover each piece.
    pub fn flushes(&self, key: RemoteKey, range: Range<u64>) -> impl Iterator<Item = (Remote, u64)> {
        self.pieces(key, range).flat_map(|(remote, len)| {
            (0..len.div_ceil(FLUSH_BYTES)).map(move |number| {
                let done = number * FLUSH_BYTES;
                let address = remote.address + done;
                (Remote { address, ..remote }, (len - done).min(FLUSH_BYTES))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn offer() -> impl Strategy<Value = Offer> {
        let range = (
            any::<u64>(),
            0..1_u64 << 62,
            0..1_u64 << 62,
            0..1_u64 << 62,
            any::<u32>(),
        );
        let range = range.prop_map(|(key, offset, len, address, remote)| RemoteRange {
            key: RemoteKey(key),
            offset,
            len,
            remote: Remote { address, key: remote },
        });
        let ranges = prop::collection::vec(range, 0..=MAX_RANGES);
        (ranges, any::<Option<u32>>(), any::<[bool; 3]>()).prop_map(
            |(ranges, flush, [read_back, publish, windows])| Offer {
                ranges,
                flush,
                read_back,
                publish,
                windows,
            },
        )
    }

    proptest! {
        #[test]
        fn offers_survive_the_wire(offer in offer()) {
            let bytes = offer.encode().unwrap();
            prop_assert_eq!(Offer::decode(&bytes), Some(offer));
        }

        #[test]
        fn hostile_bytes_do_not_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..200), valid: bool) {
            if valid && bytes.len() > 6 {
                bytes[..4].copy_from_slice(&MAGIC);
                bytes[4..6].copy_from_slice(&VERSION.to_le_bytes());
            }
            if let Some(offer) = Offer::decode(&bytes) {
                let _ = offer.pieces(RemoteKey(0), 0..u64::MAX).count();
            }
        }
    }

    #[test]
    fn a_range_is_cut_at_the_borders_of_what_is_offered() {
        let range = |key, offset, len, address| RemoteRange {
            key: RemoteKey(key),
            offset,
            len,
            remote: Remote { address, key: 9 },
        };
        let offer = Offer {
            ranges: vec![range(1, 0, 10, 500), range(2, 0, 30, 900), range(1, 10, 5, 100)],
            ..Offer::default()
        };
        let pieces = |range| {
            let pieces = offer.pieces(RemoteKey(1), range);
            pieces
                .map(|(remote, len)| (remote.address, len))
                .collect::<Vec<_>>()
        };
        assert_eq!(pieces(8..12), [(508, 2), (100, 2)]);
        assert_eq!(pieces(10..15), [(100, 5)]);
        assert_eq!(pieces(3..3), []);
    }

    #[test]
    fn a_flush_covers_ranges_whose_length_has_more_than_32_bits() {
        let len = (9 << 30) + 5;
        let offer = Offer {
            ranges: vec![RemoteRange {
                key: RemoteKey(1),
                offset: 0,
                len,
                remote: Remote {
                    address: 4096,
                    key: 9,
                },
            }],
            ..Offer::default()
        };
        let mut end = 4096 + 7;
        for (remote, len) in offer.flushes(RemoteKey(1), 7..len) {
            assert_eq!((remote.address, remote.key), (end, 9));
            assert!(u32::try_from(len).is_ok_and(|len| len > 0), "{len}");
            end += len;
        }
        assert_eq!(end, 4096 + len);
    }

    #[test]
    fn more_ranges_than_fit_are_not_offered() {
        let range = RemoteRange {
            key: RemoteKey(1),
            offset: 0,
            len: 1,
            remote: Remote { address: 1, key: 1 },
        };
        let offer = Offer {
            ranges: vec![range; MAX_RANGES + 1],
            ..Offer::default()
        };
        assert_eq!(offer.encode(), None);
    }
}
