//! A string that may be long. Appending copies at most one piece.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Blob, shared};
use crate::items::{collect_seq, from_bytes};

/// Longest string that is stored as a single piece. Each change copies such a string.
const SHORT: usize = 4 << 10;
/// Bytes per piece of a longer string.
const PIECE: usize = 64 << 10;
/// Longest string whose pieces a snapshot joins in a buffer.
const JOINED: usize = 16 << 20;

/// A piece that all gaps share, so they use no memory until something is written there.
static ZEROS: LazyLock<Arc<Vec<u8>>> = LazyLock::new(|| Arc::new(vec![0; PIECE]));

/// A string value.
#[derive(Clone, Debug)]
pub(crate) enum Text {
    Short(Blob),
    Long(Arc<Long>),
}

/// Pieces of [`PIECE`] bytes. Only the last one may be shorter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Long {
    pieces: Vec<Arc<Vec<u8>>>,
    len: usize,
}

impl Default for Text {
    fn default() -> Self {
        Self::from(&[][..])
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            // Pieces that both share are not read.
            (Self::Long(one), Self::Long(other)) => one == other,
            _ => self.len() == other.len() && self.parts().flatten().eq(other.parts().flatten()),
        }
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Self {
        if bytes.len() <= SHORT {
            return Self::Short(bytes.into());
        }
        let mut long = Long::default();
        long.append(bytes);
        Self::Long(Arc::new(long))
    }
}

impl Text {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Short(blob) => blob.len(),
            Self::Long(long) => long.len,
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Short(blob) => blob.heap_bytes(),
            Self::Long(long) => {
                let spare = long.pieces.last().map_or(0, |last| last.capacity() - last.len());
                shared(size_of::<Long>())
                    + long.pieces.len() * shared(size_of::<Vec<u8>>())
                    + long.len
                    + spare
            }
        }
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) {
        match self {
            Self::Short(blob) => *self = Self::from(&[blob, bytes].concat()[..]),
            Self::Long(long) => Arc::make_mut(long).append(bytes),
        }
    }

    /// Writes bytes at an offset. Zeros fill the gap if the string ends before it.
    pub(crate) fn overwrite(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        let mut long = match std::mem::take(self) {
            Self::Short(blob) if end <= SHORT => {
                let mut text = blob.to_vec();
                text.resize(text.len().max(end), 0);
                text[at..end].copy_from_slice(bytes);
                *self = Self::Short(text[..].into());
                return;
            }
            Self::Short(blob) => {
                let mut long = Long::default();
                long.append(&blob);
                Arc::new(long)
            }
            Self::Long(long) => long,
        };
        Arc::make_mut(&mut long).overwrite(at, bytes);
        *self = Self::Long(long);
    }

    pub(crate) fn bytes(&self) -> Bytes {
        self.slice(0..self.len())
    }

    /// The bytes of this range, which must be within the string.
    pub(crate) fn slice(&self, range: Range<usize>) -> Bytes {
        let mut slice = Vec::with_capacity(range.len());
        self.parts_in(range)
            .for_each(|part| slice.extend_from_slice(part));
        slice.into()
    }

    /// As [`slice`](Self::slice), without a copy.
    pub(crate) fn parts_in(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let mut end = 0;
        self.parts().filter_map(move |part| {
            let begin = end;
            end += part.len();
            let (from, to) = (range.start.clamp(begin, end), range.end.clamp(begin, end));
            (from < to).then(|| &part[from - begin..to - begin])
        })
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let (short, long) = match self {
            Self::Short(blob) => (Some(&**blob), None),
            Self::Long(long) => (None, Some(&long.pieces)),
        };
        let pieces = long.into_iter().flatten().map(|piece| &piece[..]);
        short.into_iter().chain(pieces)
    }
}

impl Long {
    fn overwrite(&mut self, mut at: usize, mut bytes: &[u8]) {
        let end = at + bytes.len();
        while self.len < end {
            let missing = end - self.len;
            if self.len.is_multiple_of(PIECE) && missing >= PIECE {
                self.pieces.push(Arc::clone(&ZEROS));
                self.len += PIECE;
            } else {
                self.append(&ZEROS[..missing.min(PIECE - self.len % PIECE)]);
            }
        }
        while !bytes.is_empty() {
            let piece = Arc::make_mut(&mut self.pieces[at / PIECE]);
            let room = &mut piece[at % PIECE..];
            let (now, later) = bytes.split_at(bytes.len().min(room.len()));
            room[..now.len()].copy_from_slice(now);
            at += now.len();
            bytes = later;
        }
    }

    fn append(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len();
        while !bytes.is_empty() {
            if self.pieces.last().is_none_or(|piece| piece.len() == PIECE) {
                self.pieces.push(Arc::default());
            }
            let piece = Arc::make_mut(self.pieces.last_mut().expect("one has room"));
            let (now, later) = bytes.split_at(bytes.len().min(PIECE - piece.len()));
            piece.extend_from_slice(now);
            piece.shrink_to(PIECE);
            bytes = later;
        }
    }
}

/// Serialized as a byte string in either form. A very long one is written byte by byte, which is
/// slow, but gives the same encoding and needs no second copy.
impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Short(blob) => blob.serialize(serializer),
            Self::Long(long) if long.pieces.len() == 1 => serializer.serialize_bytes(&long.pieces[0]),
            Self::Long(long) if long.len <= JOINED => serializer.serialize_bytes(&self.bytes()),
            Self::Long(long) => collect_seq(serializer, long.len, self.parts().flatten()),
        }
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        from_bytes(deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_reads_and_is_written_as_its_bytes_also_when_it_is_long() {
        let mut text = Text::default();
        let mut bytes = Vec::new();
        let (mut frozen, mut before) = (text.clone(), bytes.clone());
        for count in 0_u8..200 {
            let more = vec![count; usize::from(count) * 11];
            text.append(&more);
            bytes.extend_from_slice(&more);
            assert_eq!(
                text.slice(bytes.len() / 3..bytes.len() / 2),
                bytes[bytes.len() / 3..bytes.len() / 2]
            );
            if count % 50 == 1 {
                let written = postcard::to_stdvec(&text).expect("serialises");
                assert_eq!(written, postcard::to_stdvec(&bytes).expect("serialises"));
                assert_eq!(postcard::from_bytes::<Text>(&written).expect("reads back"), text);
                (frozen, before) = (text.clone(), bytes.clone());
            }
        }
        assert!(matches!(&text, Text::Long(long) if long.pieces.len() > 3));
        assert_eq!((text.bytes(), frozen.bytes()), (bytes.into(), before.into()));
    }

    #[test]
    fn it_is_overwritten_in_place_and_padded_with_zeros() {
        let mut text = Text::default();
        let mut bytes = Vec::new();
        for (at, length) in [
            (3, 2),
            (0, 4),
            (SHORT - 1, 1),
            (SHORT, 1),
            (PIECE - 5, 10),
            (3 * PIECE, 1),
            (7, 2 * PIECE),
        ] {
            let written = vec![u8::try_from(at % 251).expect("small") + 1; length];
            text.overwrite(at, &written);
            bytes.resize(bytes.len().max(at + length), 0);
            bytes[at..at + length].copy_from_slice(&written);
            assert_eq!((text.len(), text.bytes()), (bytes.len(), bytes.clone().into()));
        }
    }
}
