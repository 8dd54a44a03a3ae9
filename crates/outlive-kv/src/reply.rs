//! The reply to a command, and its encoding.

use std::fmt::NumBuffer;

use bytes::Bytes;

use crate::error::CommandError;
use crate::number::integer;

mod long;
mod shape;

pub(crate) use long::{LONG_BYTES, Room};
pub(crate) use shape::Shape;

/// Bytes counted for each item of an array, beside its strings.
pub(crate) const ITEM_BYTES: usize = 16;

/// A reply. Commands use the types of RESP2, which end with `Array`. Only scripts use the others,
/// and return them only to a client that speaks RESP3.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reply {
    /// `+OK` and similar.
    Status(&'static str),
    /// A status that a script has worded.
    StatusText(Bytes),
    /// `-ERR …`.
    Error(String),
    /// `:1`.
    Int(i64),
    /// `$3`, any bytes.
    Bulk(Bytes),
    /// `$-1`: no value.
    Nil,
    /// `*-1`: no list.
    NilArray,
    /// `*2`.
    Array(Vec<Reply>),
    /// `#t`.
    Bool(bool),
    /// `,1.5`, as its text.
    Double(Bytes),
    /// `(123`, as its text.
    BigNumber(Bytes),
    /// `=7`: three bytes that name a format, a colon, and the text.
    Verbatim(Bytes),
    /// `%1`: alternating fields and values.
    Map(Vec<Reply>),
    /// `~2`.
    Set(Vec<Reply>),
    /// Any reply that is encoded already. No script gets this.
    Encoded(Vec<u8>),
}

impl Reply {
    /// `+OK`.
    pub(crate) const OK: Self = Self::Status("OK");

    /// A bulk string.
    pub(crate) fn bulk(value: impl AsRef<[u8]>) -> Self {
        Self::Bulk(Bytes::copy_from_slice(value.as_ref()))
    }

    /// A bulk string, or nil.
    pub(crate) fn maybe(value: Option<impl AsRef<[u8]>>) -> Self {
        value.map_or(Self::Nil, Self::bulk)
    }

    /// A number of items, which always fits an `i64`.
    pub(crate) fn count(n: usize) -> Self {
        Self::Int(i64::try_from(n).unwrap_or(i64::MAX))
    }

    /// 1 or 0.
    pub(crate) fn flag(yes: bool) -> Self {
        Self::Int(i64::from(yes))
    }

    /// An array of bulk strings.
    pub(crate) fn bulks<T: AsRef<[u8]>>(values: impl IntoIterator<Item = T>) -> Self {
        Self::Array(values.into_iter().map(Self::bulk).collect())
    }

    /// An array of arrays, each with two of these items.
    pub(crate) fn pairs(items: impl IntoIterator<Item = Self>) -> Self {
        let mut items = items.into_iter();
        let pair = || Some(Self::Array(vec![items.next()?, items.next()?]));
        Self::Array(std::iter::from_fn(pair).collect())
    }

    /// About how many bytes its strings and arrays take.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Bulk(bytes) | Self::StatusText(bytes) | Self::BigNumber(bytes) | Self::Verbatim(bytes) => {
                bytes.len()
            }
            Self::Array(items) | Self::Map(items) | Self::Set(items) => {
                items.iter().map(|item| item.size() + ITEM_BYTES).sum()
            }
            Self::Encoded(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// Encodes the reply.
    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size() + ITEM_BYTES);
        self.write(&mut out);
        out
    }

    /// As [`to_vec`](Self::to_vec), without a copy of a long reply.
    pub(crate) fn into_vec(self) -> Vec<u8> {
        match self {
            Self::Encoded(bytes) => bytes,
            reply => reply.to_vec(),
        }
    }

    /// Appends the encoded reply.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Status(text) => line(out, b'+', text),
            Self::StatusText(text) => single_line(out, b'+', text),
            Self::Error(text) => single_line(out, b'-', text.as_bytes()),
            Self::Int(n) => line(out, b':', n.format_into(&mut NumBuffer::new())),
            Self::Bulk(bytes) => write_bulk(out, bytes.len(), [&bytes[..]]),
            Self::Nil => line(out, b'$', "-1"),
            Self::NilArray => line(out, b'*', "-1"),
            Self::Array(items) => aggregate(out, b'*', items.len(), items),
            Self::Bool(yes) => line(out, b'#', if *yes { "t" } else { "f" }),
            Self::Double(text) => single_line(out, b',', text),
            Self::BigNumber(text) => single_line(out, b'(', text),
            Self::Verbatim(text) => {
                length(out, b'=', text.len());
                out.extend_from_slice(text);
                out.extend_from_slice(b"\r\n");
            }
            Self::Map(items) => aggregate(out, b'%', items.len() / 2, items),
            Self::Set(items) => aggregate(out, b'~', items.len(), items),
            Self::Encoded(bytes) => out.extend_from_slice(bytes),
        }
    }
}

/// The first line of an encoded value.
pub(crate) struct Head {
    pub sign: u8,
    /// The length of a string or a collection, which is negative for a null.
    pub number: Option<i64>,
    /// The bytes of this line, with its end.
    pub bytes: usize,
}

impl Head {
    pub(crate) fn of(value: &[u8]) -> Option<Self> {
        let end = value.windows(2).position(|pair| pair == b"\r\n")?;
        Some(Self {
            sign: value[0],
            number: integer(value.get(1..end)?).ok(),
            bytes: end + 2,
        })
    }

    /// The bytes of a string that follow this line, and the number of values that follow those.
    pub(crate) fn rest(&self) -> Option<(usize, usize)> {
        let count = || usize::try_from(self.number?).ok();
        Some(match self.sign {
            b'$' | b'*' if self.number? < 0 => (0, 0),
            b'$' | b'=' => (count()?.checked_add(2)?, 0),
            b'*' | b'~' => (0, count()?),
            b'%' => (0, count()?.checked_mul(2)?),
            _ => (0, 0),
        })
    }
}

/// Appends a bulk string whose parts have `len` bytes in all.
#[inline]
pub(crate) fn write_bulk<'a>(out: &mut Vec<u8>, len: usize, parts: impl IntoIterator<Item = &'a [u8]>) {
    out.reserve(len + ITEM_BYTES);
    length(out, b'$', len);
    parts.into_iter().for_each(|part| out.extend_from_slice(part));
    out.extend_from_slice(b"\r\n");
}

/// Appends a line with a length, without allocating its text.
#[inline]
pub(crate) fn length(out: &mut Vec<u8>, kind: u8, len: usize) {
    out.push(kind);
    out.extend_from_slice(len.format_into(&mut NumBuffer::new()).as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn line(out: &mut Vec<u8>, kind: u8, text: &str) {
    out.push(kind);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// As [`line()`] for any text. A line break would end it early and desynchronise the client.
fn single_line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend(
        text.iter()
            .map(|byte| if b"\r\n".contains(byte) { b' ' } else { *byte }),
    );
    out.extend_from_slice(b"\r\n");
}

fn aggregate(out: &mut Vec<u8>, kind: u8, len: usize, items: &[Reply]) {
    length(out, kind, len);
    items.iter().for_each(|item| item.write(out));
}

impl From<CommandError> for Reply {
    fn from(error: CommandError) -> Self {
        Self::Error(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_each_type_as_redis_does() {
        let nested = Reply::Array(vec![
            Reply::Int(i64::MIN),
            Reply::bulk("ab"),
            Reply::Nil,
            Reply::NilArray,
            Reply::Array(vec![]),
        ]);
        assert_eq!(
            &nested.to_vec()[..],
            b"*5\r\n:-9223372036854775808\r\n$2\r\nab\r\n$-1\r\n*-1\r\n*0\r\n"
        );
        assert_eq!(&Reply::NilArray.to_vec()[..], b"*-1\r\n");
        assert_eq!(&Reply::OK.to_vec()[..], b"+OK\r\n");
        assert_eq!(&Reply::Error("ERR a\r\nb".into()).to_vec()[..], b"-ERR a  b\r\n");
    }
}
