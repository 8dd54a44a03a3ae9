//! A few strings in one allocation, like Redis's listpack.
//!
//! Each string is a *cell*, whose first byte says what follows:
//!
//! | first byte | what follows |
//! |---|---|
//! | 0 to 8 | so many bytes of a number, whose decimal digits are the string |
//! | 9 to 254 | a string of 0 to 245 bytes |
//! | 255 | a length in four bytes, and the string |
//!
//! A string has exactly one encoding. The format exists only in memory.

use std::hint::black_box;
use std::ops::Range;
use std::sync::Arc;

use super::{Inline, Item, shared};

const SHORT: u8 = 9;
const LONG: u8 = 255;
const LONG_HEADER: usize = 5;

/// Immutable strings. Each operation takes linear time, so users keep a pack small.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct Pack(Arc<[u8]>);

impl PartialEq for Pack {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Pack {
    pub(crate) fn of(strings: &[&[u8]]) -> Self {
        Self::default().splice(0..0, strings)
    }

    pub(crate) fn len(&self) -> usize {
        self.cells().count()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        shared(self.0.len())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Item<'_>> {
        self.iter_from(0)
    }

    pub(super) fn iter_from(&self, index: usize) -> impl Iterator<Item = Item<'_>> {
        self.cells().skip(index).map(|cell| Cell::read(cell).item())
    }

    pub(crate) fn get(&self, index: usize) -> Option<Item<'_>> {
        self.iter_from(index).next()
    }

    /// The position of a string among every `step`th one.
    pub(super) fn position(&self, string: &[u8], step: usize) -> Option<usize> {
        self.matches(string, step).position(|is_equal| is_equal)
    }

    /// For every `step`th string, whether it equals this one.
    pub(super) fn matches<'a>(&'a self, string: &'a [u8], step: usize) -> impl Iterator<Item = bool> {
        let wanted = Cell::of(string);
        self.cells()
            .step_by(step)
            .map(move |cell| Cell::read(cell) == wanted)
    }

    /// A pack in which `strings` replace those with these indices.
    pub(crate) fn splice(&self, range: Range<usize>, strings: &[impl AsRef<[u8]>]) -> Self {
        let mut lengths = self.cells().map(<[u8]>::len);
        let from: usize = lengths.by_ref().take(range.start).sum();
        let removed: usize = lengths.take(range.len()).sum();
        let strings = strings.iter().map(AsRef::as_ref);
        let added: usize = strings.clone().map(|string| LONG_HEADER + string.len()).sum();
        let mut bytes = Vec::with_capacity(self.0.len() - removed + added);
        bytes.extend_from_slice(&self.0[..from]);
        strings.for_each(|string| Cell::of(string).write(&mut bytes));
        bytes.extend_from_slice(&self.0[from + removed..]);
        Self(bytes.into())
    }

    /// A pack without the strings with these indices.
    pub(crate) fn without(&self, range: Range<usize>) -> Self {
        self.splice(range, &[b""; 0])
    }

    /// Brings the first cache lines into the processor's cache.
    pub(crate) fn prefetch(&self) {
        let byte = |at: usize| self.0.get(at).or(self.0.last()).copied();
        black_box([byte(0), byte(64), byte(128), byte(192)]);
    }

    fn cells(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let len = match *rest {
                [] => return None,
                [width @ ..SHORT, ..] => 1 + usize::from(width),
                [LONG, a, b, c, d, ..] => LONG_HEADER + u32::from_le_bytes([a, b, c, d]) as usize,
                [first, ..] => 1 + usize::from(first - SHORT),
            };
            rest.split_off(..len)
        })
    }
}

#[derive(PartialEq)]
enum Cell<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Cell<'a> {
    fn of(string: &'a [u8]) -> Self {
        let append = |number: u64, digit: &u8| {
            number
                .checked_mul(10)?
                .checked_add(char::from(*digit).to_digit(10)?.into())
        };
        match string {
            // A number would not give these strings back.
            [] | [b'0', _, ..] => Self::Bytes(string),
            _ => string
                .iter()
                .try_fold(0, append)
                .map_or(Self::Bytes(string), Self::Number),
        }
    }

    fn read(cell: &'a [u8]) -> Self {
        match cell[0] {
            ..SHORT => Self::Number(cell[1..].iter().fold(0, |high, low| high << 8 | u64::from(*low))),
            LONG => Self::Bytes(&cell[LONG_HEADER..]),
            _ => Self::Bytes(&cell[1..]),
        }
    }

    fn write(self, to: &mut Vec<u8>) {
        match self {
            Self::Number(number) => {
                let bytes = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
                to.push(u8::try_from(bytes.len()).expect("at most eight"));
                to.extend_from_slice(bytes);
            }
            Self::Bytes(bytes) => {
                let first = u8::try_from(bytes.len()).map_or(LONG, |len| len.saturating_add(SHORT));
                to.push(first);
                if first == LONG {
                    let len = u32::try_from(bytes.len()).expect("no request is that long");
                    to.extend_from_slice(&len.to_le_bytes());
                }
                to.extend_from_slice(bytes);
            }
        }
    }

    fn item(self) -> Item<'a> {
        match self {
            Self::Number(number) => Item::Inline(Inline::digits(number)),
            Self::Bytes(bytes) => Item::Borrowed(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_string_comes_back_as_it_was() {
        let numbers = "0 00 01 -0 -1 +1 1 1x 255 256 18446744073709551615 18446744073709551616";
        let mut strings: Vec<Vec<u8>> = numbers.split(' ').map(Vec::from).collect();
        strings.extend([0, 1, 245, 246, 247, 256, 70_000].map(|len| vec![LONG; len]));
        let pack = Pack::default().splice(0..0, &strings);
        assert!(pack.iter().map(|item| item.to_vec()).eq(strings.clone()));
        for (index, string) in strings.iter().enumerate() {
            assert_eq!(pack.position(string, 1), Some(index));
            assert_eq!(pack.splice(index..index + 1, &[string]), pack);
        }
    }
}
