//! A string as a collection returns it.

use std::cmp::Ordering;
use std::ops::Deref;

use serde::{Serialize, Serializer};

/// With a length and the tag of an enum, this many bytes fill three words.
const INLINE: usize = 22;

/// A borrowed string, or the digits of one that is stored as a number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Item<'a> {
    Borrowed(&'a [u8]),
    Inline(Inline),
}

/// A short string that needs no allocation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Inline {
    len: u8,
    bytes: [u8; INLINE],
}

impl Inline {
    /// `None` if the string is too long.
    pub(crate) fn new(string: &[u8]) -> Option<Self> {
        let mut bytes = [0; INLINE];
        bytes.get_mut(..string.len())?.copy_from_slice(string);
        let len = u8::try_from(string.len()).ok()?;
        Some(Self { len, bytes })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl Item<'_> {
    pub(crate) fn digits(mut number: u64) -> Self {
        let mut digits = Inline::default();
        while number > 0 || digits.len == 0 {
            digits.bytes[usize::from(digits.len)] = b'0' + (number % 10) as u8;
            digits.len += 1;
            number /= 10;
        }
        digits.bytes[..usize::from(digits.len)].reverse();
        Self::Inline(digits)
    }
}

impl Deref for Item<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Inline(inline) => inline.bytes(),
        }
    }
}

impl<'a> From<&'a [u8]> for Item<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self::Borrowed(bytes)
    }
}

/// Compares and serializes a type as the bytes to which it dereferences, however it holds them.
macro_rules! as_bytes {
    ($type:ty) => {
        impl AsRef<[u8]> for $type {
            fn as_ref(&self) -> &[u8] {
                self
            }
        }
        impl PartialEq for $type {
            fn eq(&self, other: &Self) -> bool {
                **self == **other
            }
        }
        impl Eq for $type {}
        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }
        impl Ord for $type {
            fn cmp(&self, other: &Self) -> Ordering {
                (**self).cmp(other)
            }
        }
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(self)
            }
        }
    };
}
as_bytes!(Item<'_>);
as_bytes!(super::Blob);
