//! Hashes a service's state, so that two members can compare theirs.
//!
//! Equal states need not give equal bytes: the order of a hash map or a set differs between
//! processes. So the structure of JSON and MessagePack is hashed, with each key bound to its value.
//! In any other format, equal bytes show equal states, and other bytes show nothing.
//!
//! The hashes are journalled, so their calculation must not change. Another calculation is another
//! kind of hash. They detect accidents, not forgery.

use std::fmt;
use std::io::{self, Write};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};

use super::COPIED_BYTES;
use super::structure::Format;
use crate::Service;
use crate::guard::guard;

/// The hash of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StateHash {
    /// Of a snapshot in an unknown format, or of one that is too large for a copy.
    Bytes(u32),
    /// A [`Structure`](Self::Structure) with [`Keys::Exact`].
    ExactKeys { ordered: u64, unordered: u64 },
    /// Of a [`Service::comparable_state`].
    Supplied(u32),
    /// See [`Value`].
    Structure { ordered: u64, unordered: u64 },
}

/// Whether the order within the key of a map counts in an unordered hash.
#[derive(Clone, Copy)]
pub(crate) enum Keys {
    /// It does, as in journals of format level 3.
    Exact,
    /// It does not, because a key may be made from a set.
    Unordered,
}

/// What a comparison shows about two states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Likeness {
    Equal,
    /// They are equal if the arrays and texts that differ in their order stand for sets.
    ButForOrder,
    /// That is all that a [fingerprint of release 0.2.0](crate::deploy::checks_in_times) shows.
    SameByteCounts,
    Different,
    Unknown,
}

impl Likeness {
    pub(crate) fn is_match(self) -> bool {
        !matches!(self, Self::Different | Self::Unknown)
    }
}

impl StateHash {
    /// The hash of the present state, and the number of bytes that were written for it. If these
    /// exceed `limit_bytes`, the hash may cover only a part.
    pub(crate) fn of(service: &dyn Service, limit_bytes: usize, keys: Keys) -> io::Result<(Self, usize)> {
        let service = service.hosted().unwrap_or(service);
        if let Some(state) = guard(|| service.comparable_state()).map_err(io::Error::other)? {
            return Ok((Self::Supplied(crc32c::crc32c(&state)), state.len()));
        }
        if let Some((ordered, unordered, bytes)) =
            guard(|| service.state_hashes()).map_err(io::Error::other)?
        {
            return Ok((Self::Structure { ordered, unordered }, bytes));
        }
        let (mut copy, mut checksum) = (Some(Vec::new()), 0);
        let length = read_snapshot(service, limit_bytes, |bytes| {
            checksum = crc32c::crc32c_append(checksum, bytes);
            copy.take_if(|copy| copy.len() + bytes.len() > COPIED_BYTES);
            if let Some(copy) = &mut copy {
                copy.extend_from_slice(bytes);
            }
        })?;
        let hash = copy.map_or(Self::Bytes(checksum), |copy| {
            Self::of_payload(service.payload(&copy), keys)
        });
        Ok((hash, length))
    }

    pub(crate) fn of_payload(payload: &[u8], keys: Keys) -> Self {
        let value = Format::ALL
            .iter()
            .find_map(|format| format.walk(payload, Hasher(keys)));
        match (value, keys) {
            (Some(Value { ordered, unordered }), Keys::Exact) => Self::ExactKeys { ordered, unordered },
            (Some(Value { ordered, unordered }), Keys::Unordered) => Self::Structure { ordered, unordered },
            (None, _) => Self::Bytes(crc32c::crc32c(payload)),
        }
    }

    /// A hash of one value, in which only the order of a map's entries does not count.
    pub(crate) fn of_value(bytes: &[u8]) -> u64 {
        // JSON would take some small numbers of MessagePack for digits.
        let mut formats = [Format::MessagePack, Format::Json].into_iter();
        let value = formats.find_map(|format| format.walk(bytes, Hasher(Keys::Exact)));
        value.map_or_else(|| crc32c::crc32c(bytes).into(), |value| value.ordered)
    }

    /// Compares the state of this hash with the present one.
    pub(crate) fn compare_with(self, service: &dyn Service) -> Likeness {
        let keys = match self {
            Self::ExactKeys { .. } => Keys::Exact,
            _ => Keys::Unordered,
        };
        Self::of(service, usize::MAX, keys).map_or(Likeness::Unknown, |(own, _)| self.compare(own))
    }

    pub(crate) fn compare(self, other: Self) -> Likeness {
        use StateHash::{ExactKeys, Structure, Supplied};
        match (self, other) {
            _ if self == other => Likeness::Equal,
            (Structure { unordered: a, .. }, Structure { unordered: b, .. })
            | (ExactKeys { unordered: a, .. }, ExactKeys { unordered: b, .. }) => match a == b {
                true => Likeness::ButForOrder,
                false => Likeness::Different,
            },
            (Supplied(_), Supplied(_)) => Likeness::Different,
            _ => Likeness::Unknown,
        }
    }
}

/// Whether two snapshots of this service [match](Likeness::is_match).
pub(crate) fn snapshots_match(service: &dyn Service, one: &[u8], other: &[u8]) -> bool {
    let hash = |snapshot| StateHash::of_payload(service.payload(snapshot), Keys::Unordered);
    let header = |snapshot: &[u8]| snapshot.len() - service.payload(snapshot).len();
    one == other || one[..header(one)] == other[..header(other)] && hash(one).compare(hash(other)).is_match()
}

/// Whether the service's frozen state has exactly these bytes. That needs no copy of them.
pub(super) fn freezes_as(service: &dyn Service, snapshot: &[u8]) -> bool {
    let mut rest = Some(snapshot);
    let mut sink = Sink {
        take: |piece: &[u8]| rest = rest.and_then(|rest| rest.strip_prefix(piece)),
        bytes: 0,
        limit_bytes: snapshot.len(),
    };
    let written = guard(|| service.freeze().map(|frozen| frozen.write_to(&mut sink)));
    matches!(written, Ok(Some(Ok(())))) && rest.is_some_and(<[u8]>::is_empty)
}

/// Passes the service's snapshot to `take` in pieces, and returns its length. It stops as soon as
/// that exceeds `limit_bytes`.
pub(crate) fn read_snapshot(
    service: &dyn Service,
    limit_bytes: usize,
    take: impl FnMut(&[u8]),
) -> io::Result<usize> {
    let mut sink = Sink {
        take,
        bytes: 0,
        limit_bytes,
    };
    let written = guard(|| match service.freeze() {
        Some(frozen) => frozen.write_to(&mut sink),
        None => sink.write_all(&service.snapshot()),
    });
    if sink.bytes <= limit_bytes {
        written.map_err(io::Error::other)??;
    }
    Ok(sink.bytes)
}

struct Sink<F> {
    take: F,
    bytes: usize,
    limit_bytes: usize,
}

impl<F: FnMut(&[u8])> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len();
        if self.bytes > self.limit_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        (self.take)(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The hashes of one value. The order of a map's entries counts in neither.
#[derive(Clone, Copy)]
struct Value {
    ordered: u64,
    /// It also ignores the order within arrays and texts, as which sets are written.
    unordered: u64,
}

/// Keeps values of different types apart.
#[derive(Clone, Copy)]
enum Kind {
    Null = 1,
    Bool = 2,
    Natural = 3,
    Negative = 4,
    Float = 5,
    Text = 6,
    Array = 7,
    Map = 8,
}

impl Value {
    fn new(kind: Kind, ordered: u64, unordered: u64) -> Self {
        Self {
            ordered: bind(kind as u64, ordered),
            unordered: bind(kind as u64, unordered),
        }
    }

    fn scalar(kind: Kind, bits: u64) -> Self {
        Self::new(kind, bits, bits)
    }
}

/// The hash of two numbers in this order.
fn bind(first: u64, second: u64) -> u64 {
    mix(mix(first).wrapping_add(second))
}

/// One step of SplitMix64. Sums of its results are hashes of their inputs in any order.
fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

#[derive(Clone, Copy)]
struct Hasher(Keys);

impl<'de> DeserializeSeed<'de> for Hasher {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Hasher {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let (mut ordered, mut unordered) = (0_u64, 0_u64);
        while let Some((key, value)) = map.next_entry_seed(self, self)? {
            let unordered_key = match self.0 {
                Keys::Exact => key.ordered,
                Keys::Unordered => key.unordered,
            };
            ordered = ordered.wrapping_add(bind(key.ordered, value.ordered));
            unordered = unordered.wrapping_add(bind(unordered_key, value.unordered));
        }
        Ok(Value::new(Kind::Map, ordered, unordered))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let (mut ordered, mut unordered) = (0_u64, 0_u64);
        while let Some(element) = elements.next_element_seed(self)? {
            ordered = bind(ordered, element.ordered);
            unordered = unordered.wrapping_add(element.unordered);
        }
        Ok(Value::new(Kind::Array, ordered, unordered))
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Value, E> {
        let unordered = bytes
            .iter()
            .fold(0, |sum, byte| mix((*byte).into()).wrapping_add(sum));
        Ok(Value::new(
            Kind::Text,
            unordered ^ u64::from(crc32c::crc32c(bytes)),
            unordered,
        ))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        self.visit_bytes(text.as_bytes())
    }

    /// An extension type of MessagePack.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        self.deserialize(from)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::scalar(Kind::Null, 0))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::scalar(Kind::Bool, value.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::scalar(Kind::Natural, number))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        let kind = if number < 0 { Kind::Negative } else { Kind::Natural };
        Ok(Value::scalar(kind, number.unsigned_abs()))
    }

    /// A `restore` may turn 0 into 0.0, which is the same state.
    fn visit_f64<E: Error>(self, number: f64) -> Result<Value, E> {
        #[allow(
            clippy::cast_possible_truncation,
            reason = "it is used only if nothing was cut off"
        )]
        let whole = number as i64;
        match whole as f64 == number {
            true => self.visit_i64(whole),
            false => Ok(Value::scalar(Kind::Float, number.to_bits())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Likeness::*;
    use super::*;

    fn compare(one: &[u8], other: &[u8]) -> Likeness {
        let hash = |payload| StateHash::of_payload(payload, Keys::Unordered);
        hash(one).compare(hash(other))
    }

    #[test]
    fn a_frozen_state_is_compared_across_its_pieces() {
        struct Pieces;
        impl Service for Pieces {
            fn is_read_only(&self, _: &[u8]) -> bool {
                unreachable!()
            }
            fn apply(&mut self, _: &[u8], _: crate::Moment) -> Vec<u8> {
                unreachable!()
            }
            fn query(&self, _: &[u8], _: crate::Moment) -> Vec<u8> {
                unreachable!()
            }
            fn snapshot(&self) -> Vec<u8> {
                unreachable!()
            }
            fn restore(&mut self, _: &[u8]) -> Result<(), crate::RestoreError> {
                unreachable!()
            }
            fn freeze(&self) -> Option<crate::Frozen> {
                Some(crate::Frozen::new(|to| {
                    to.write_all(b"ab").and(to.write_all(b"cd"))
                }))
            }
        }
        for snapshot in ["abcd", "abc", "abcde", "xbcd", "abcx", "cd", ""] {
            assert_eq!(freezes_as(&Pieces, snapshot.as_bytes()), snapshot == "abcd");
        }
    }

    #[test]
    fn each_key_is_bound_to_its_value_and_each_element_to_its_array() {
        let packed = |json| {
            let value: serde_json::Value = serde_json::from_str(json).expect("JSON");
            rmp_serde::to_vec(&value).expect("any value")
        };
        for (one, other, expected) in [
            (r#"{"a":1,"b":2}"#, r#" {"b": 2.0, "\u0061": 1}"#, Equal),
            (r#"{"a":1,"b":2}"#, r#"{"a":2,"b":1}"#, Different),
            (r#"{"a b":1,"b c":2}"#, r#"{"b a":1,"c b":2}"#, ButForOrder),
            (r#"{"a b":1,"b c":2}"#, r#"{"b a":2,"c b":1}"#, Different),
            (r#"{"ab":1,"ba":2}"#, r#"{"ab":2,"ba":1}"#, ButForOrder),
            (
                r#"{"free":[1,2],"taken":[3]}"#,
                r#"{"free":[1,3],"taken":[2]}"#,
                Different,
            ),
            (r#"[["a",1],["b",2]]"#, r#"[["a",2],["b",1]]"#, Different),
            ("[1,1,2]", "[1,2,2]", Different),
            ("[12,-1]", "[21,-1]", Different),
            ("[1]", "[-1]", Different),
            ("[[]]", "[{}]", Different),
            (r#"{"set":[1,2]}"#, r#"{"set":[2,1]}"#, ButForOrder),
            (r#"{"set":"a,b"}"#, r#"{"set":"b,a"}"#, ButForOrder),
        ] {
            assert_eq!(compare(one.as_bytes(), other.as_bytes()), expected, "{one}");
            assert_eq!(compare(&packed(one), &packed(other)), expected, "{one}");
        }
        assert_eq!(compare(b"\x91\xd4\x01a", b"\x91\xd4\x01b"), Different);
    }

    #[test]
    fn in_other_formats_only_equal_bytes_show_anything() {
        for bytes in [
            &b"a=1,b=2"[..],
            b"\x80\x04K\x01.",
            b"{} x",
            &[b'['; 9999],
            &[0x91; 9999],
        ] {
            assert_eq!(compare(bytes, bytes), Equal);
            assert_eq!(compare(bytes, b"a=2,b=1"), Unknown);
            assert_eq!(compare(bytes, b"{}"), Unknown);
        }
    }

    #[test]
    fn the_calculation_stays() {
        let hash = |keys| StateHash::of_payload(br#"{"a":[null,true,1,-2,0.5,"text"]}"#, keys);
        let ordered = 11_892_641_969_114_008_165;
        let unordered = 890_242_218_802_595_843;
        assert_eq!(hash(Keys::Exact), StateHash::ExactKeys { ordered, unordered });
        let unordered = 11_970_468_678_120_326_312;
        assert_eq!(hash(Keys::Unordered), StateHash::Structure { ordered, unordered });
    }
}
