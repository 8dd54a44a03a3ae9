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

use super::{Item, shared};

const SHORT: u8 = 9;
const LONG: u8 = 255;
const LONG_HEADER: usize = 5;

/// Most bytes that a thread keeps for its next draft.
const SPARE_BYTES: usize = 32 << 10;

/// Immutable strings. Each operation takes linear time, so users keep a pack small.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct Pack(Arc<[u8]>);

/// The cells of a pack that is being built.
pub(super) struct Draft(Vec<u8>);

impl PartialEq for Pack {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Pack {
    pub(crate) fn of(string: &[u8]) -> Self {
        Self::default().with(string)
    }

    pub(crate) fn len(&self) -> usize {
        cells(&self.0).count()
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
        items(&self.0[offset(&self.0, index)..])
    }

    pub(crate) fn get(&self, index: usize) -> Option<Item<'_>> {
        self.iter_from(index).next()
    }

    /// Whether the string with this index equals `string`. It is faster than [`get`](Self::get).
    #[inline]
    pub(crate) fn has_at(&self, index: usize, string: &[u8]) -> bool {
        cells(&self.0).nth(index).map(Cell::read) == Some(Cell::of(string))
    }

    /// The place of a key among entries of `width` strings, and the strings from there on.
    pub(super) fn find(&self, key: &[u8], width: usize) -> (usize, impl Iterator<Item = Item<'_>> + use<'_>) {
        let (place, at) = seek(&self.0, key, width);
        (place, items(&self.0[at..]))
    }

    /// For each string, whether it equals this one.
    pub(super) fn matches<'a>(&'a self, string: &'a [u8]) -> impl Iterator<Item = bool> {
        let wanted = Cell::of(string);
        cells(&self.0).map(move |cell| Cell::read(cell) == wanted)
    }

    /// A pack with one more string at its end.
    pub(crate) fn with(&self, string: &[u8]) -> Self {
        self.edited(|draft| draft.push(string))
    }

    /// A pack in which `strings` replace those with these indices.
    pub(crate) fn splice(&self, range: Range<usize>, strings: &[&[u8]]) -> Self {
        self.edited(|draft| draft.splice(range, strings))
    }

    /// A pack with any number of changes, for the price of one allocation.
    pub(super) fn edited(&self, edit: impl FnOnce(&mut Draft)) -> Self {
        thread_local!(static SPARE: std::cell::Cell<Vec<u8>> = const { std::cell::Cell::new(Vec::new()) });
        let mut draft = Draft(SPARE.take());
        self.0[..].clone_into(&mut draft.0);
        edit(&mut draft);
        let pack = Self(draft.0[..].into());
        if draft.0.capacity() <= SPARE_BYTES {
            SPARE.set(draft.0);
        }
        pack
    }

    /// Brings the first cache lines into the processor's cache.
    pub(crate) fn prefetch(&self) {
        let byte = |at: usize| self.0.get(at).or(self.0.last()).copied();
        black_box([byte(0), byte(64), byte(128), byte(192)]);
    }
}

impl Draft {
    pub(super) fn heap_bytes(&self) -> usize {
        shared(self.0.len())
    }

    pub(super) fn push(&mut self, string: &[u8]) {
        Cell::of(string).write(&mut self.0);
    }

    pub(super) fn splice(&mut self, range: Range<usize>, strings: &[&[u8]]) {
        self.replace(offset(&self.0, range.start), range.len(), strings);
    }

    /// Replaces the entry with the same first string. Otherwise appends it, and returns its place.
    pub(super) fn put(&mut self, entry: &[&[u8]]) -> Option<usize> {
        let (place, at) = seek(&self.0, entry[0], entry.len());
        let is_new = at == self.0.len();
        self.replace(at, entry.len(), entry);
        is_new.then_some(place)
    }

    /// Replaces up to `count` cells from an offset on.
    fn replace(&mut self, at: usize, count: usize, strings: &[&[u8]]) {
        self.0.drain(at..at + offset(&self.0[at..], count));
        let behind = self.0.len() - at;
        strings.iter().for_each(|string| self.push(string));
        self.0[at..].rotate_left(behind);
    }
}

/// The place and offset of a key among entries of `width` strings, or those of the end.
fn seek(bytes: &[u8], key: &[u8], width: usize) -> (usize, usize) {
    let (wanted, mut place, mut at) = (Cell::of(key), 0, 0);
    while let Some(other) = cells(&bytes[at..])
        .next()
        .filter(|cell| Cell::read(cell) != wanted)
    {
        at += other.len();
        at += offset(&bytes[at..], width - 1);
        place += 1;
    }
    (place, at)
}

/// The offset of the cell with this index, or of the end.
fn offset(bytes: &[u8], index: usize) -> usize {
    cells(bytes).take(index).map(<[u8]>::len).sum()
}

fn items(bytes: &[u8]) -> impl Iterator<Item = Item<'_>> {
    cells(bytes).map(|cell| match Cell::read(cell) {
        Cell::Number(number) => Item::digits(number),
        Cell::Bytes(bytes) => Item::Borrowed(bytes),
    })
}

fn cells(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_string_comes_back_as_it_was() {
        let numbers = "0 00 01 -0 -1 +1 1 1x 255 256 18446744073709551615 18446744073709551616";
        let mut strings: Vec<Vec<u8>> = numbers.split(' ').map(Vec::from).collect();
        strings.extend([0, 1, 245, 246, 247, 256, 70_000].map(|len| vec![LONG; len]));
        let pack = Pack::default().edited(|draft| strings.iter().for_each(|string| draft.push(string)));
        assert!(pack.iter().map(|item| item.to_vec()).eq(strings.clone()));
        for (index, string) in strings.iter().enumerate() {
            assert_eq!(pack.find(string, 1).0, index);
            assert!(pack.has_at(index, string) && !pack.has_at(index + 1, string));
            assert_eq!(pack.splice(index..index + 1, &[string]), pack);
        }
    }
}
