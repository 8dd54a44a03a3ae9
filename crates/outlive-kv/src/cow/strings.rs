//! A sequence of strings in packs, like Redis's quicklist.

use std::ops::Range;
use std::sync::Arc;

use super::runs::Measure;
use super::{Blob, Item, Pack, Position, Runs, shared};

/// Most strings in a pack. Reaching one steps over those before it.
const PACK_LEN: usize = 128;
/// Most bytes in a pack of several strings. Each change copies them.
const PACK_BYTES: usize = 1 << 10;

/// The elements of a list.
#[derive(Clone, Debug)]
pub(crate) enum Strings {
    Short(Pack),
    Long(Arc<Long>),
}

/// Packs, each with its length. None is empty.
#[derive(Clone, Debug)]
pub(crate) struct Long {
    packs: Runs<(Pack, usize), ByStrings>,
    pack_bytes: usize,
}

#[derive(Clone, Debug)]
struct ByStrings;

impl Measure<(Pack, usize)> for ByStrings {
    fn len((_, len): &(Pack, usize)) -> usize {
        *len
    }
}

impl Default for Strings {
    fn default() -> Self {
        Self::Short(Pack::default())
    }
}

impl PartialEq for Strings {
    /// Leading packs that both share are not read.
    fn eq(&self, other: &Self) -> bool {
        if matches!((self, other), (Self::Long(one), Self::Long(other)) if Arc::ptr_eq(one, other)) {
            return true;
        }
        self.len() == other.len() && {
            let both = self.packs(0).0.zip(other.packs(0).0);
            let alike = both.take_while(|(one, other)| one == other).count();
            let [one, other] = [self, other].map(|all| all.packs(0).0.skip(alike).flat_map(Pack::iter));
            one.eq(other)
        }
    }
}

impl Strings {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Short(pack) => pack.len(),
            Self::Long(long) => long.packs.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Short(pack) => pack.heap_bytes(),
            Self::Long(long) => shared(size_of::<Long>()) + long.packs.heap_bytes() + long.pack_bytes,
        }
    }

    pub(crate) fn get(&self, index: usize) -> Option<Item<'_>> {
        let (mut packs, at) = self.packs(index);
        packs.next()?.get(at)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Item<'_>> {
        self.range(0..self.len())
    }

    /// For each string, whether it equals this one.
    pub(crate) fn matches<'a>(&'a self, string: &'a [u8]) -> impl DoubleEndedIterator<Item = bool> {
        self.packs(0).0.flat_map(move |pack| {
            // A pack can be read only forwards.
            let (mut found, mut len) = ([false; PACK_LEN], 0_usize);
            for is_equal in pack.matches(string, 1) {
                found[len] = is_equal;
                len += 1;
            }
            found.into_iter().take(len)
        })
    }

    /// The strings with these indices.
    pub(crate) fn range(&self, range: Range<usize>) -> impl Iterator<Item = Item<'_>> {
        let (packs, at) = self.packs(range.start);
        packs.flat_map(Pack::iter).skip(at).take(range.len())
    }

    pub(crate) fn push_front(&mut self, string: &[u8]) {
        self.insert(0, string);
    }

    pub(crate) fn push_back(&mut self, string: &[u8]) {
        self.insert(self.len(), string);
    }

    pub(crate) fn pop_front(&mut self) -> Option<Blob> {
        self.take(0)
    }

    pub(crate) fn pop_back(&mut self) -> Option<Blob> {
        self.take(self.len().checked_sub(1)?)
    }

    /// Inserts a string so that it has this index, which is at most the length.
    pub(crate) fn insert(&mut self, index: usize, string: &[u8]) {
        match self {
            Self::Long(long) => Arc::make_mut(long).insert(index, string),
            Self::Short(pack) if pack.is_empty() || has_room(pack, pack.len(), string) => {
                *pack = pack.splice(index..index, &[string]);
            }
            Self::Short(pack) => {
                let mut long = Long {
                    packs: Runs::new(),
                    pack_bytes: 0,
                };
                long.add(0, pack.clone());
                long.insert(index, string);
                *self = Self::Long(Arc::new(long));
            }
        }
    }

    /// Removes the strings with these indices.
    pub(crate) fn remove(&mut self, range: Range<usize>) {
        match self {
            _ if range.is_empty() => {}
            Self::Short(pack) => *pack = pack.without(range),
            Self::Long(long) => Arc::make_mut(long).remove(range),
        }
    }

    fn take(&mut self, index: usize) -> Option<Blob> {
        let taken = self.get(index)?.into();
        self.remove(index..index + 1);
        Some(taken)
    }

    /// The packs from the one with this index on, and the index within that one.
    fn packs(&self, index: usize) -> (impl DoubleEndedIterator<Item = &Pack>, usize) {
        let (short, long, at) = match self {
            Self::Short(pack) => (Some(pack), None, index),
            Self::Long(long) => {
                let (place, at) = long.packs.seek(index);
                (None, Some(long.packs.from(place)), at)
            }
        };
        let long = long.into_iter().flatten().map(|(pack, _)| pack);
        (short.into_iter().chain(long), at)
    }
}

impl Long {
    fn insert(&mut self, index: usize, string: &[u8]) {
        let is_last = usize::from(index > 0 && index == self.packs.len());
        let (place, at) = self.packs.seek(index - is_last);
        let at = at + is_last;
        match self.packs.get(place) {
            Some((pack, len)) if has_room(pack, *len, string) => {
                return self.replace(place, pack.splice(at..at, &[string]), len + 1);
            }
            Some((pack, len)) if (1..*len).contains(&at) => {
                let behind = pack.without(0..at);
                self.replace(place, pack.without(at..*len), at);
                self.add(index, behind);
            }
            _ => {}
        }
        self.add(index, Pack::of(&[string]));
    }

    fn remove(&mut self, mut range: Range<usize>) {
        while !range.is_empty()
            && let (place, at) = self.packs.seek(range.start)
            && let Some((pack, len)) = self.packs.get(place)
        {
            let count = range.len().min(len - at);
            range.end -= count;
            if count < *len {
                self.replace(place, pack.without(at..at + count), len - count);
            } else {
                self.pack_bytes -= pack.heap_bytes();
                self.packs.remove(place);
            }
        }
    }

    /// Inserts a pack at an index that lies between two packs, or at an end.
    fn add(&mut self, index: usize, pack: Pack) {
        self.pack_bytes += pack.heap_bytes();
        let len = pack.len();
        self.packs.insert(self.packs.seek(index).0, (pack, len));
    }

    fn replace(&mut self, place: Position, pack: Pack, len: usize) {
        self.pack_bytes += pack.heap_bytes();
        self.pack_bytes -= self.packs.replace(place, (pack, len)).0.heap_bytes();
    }
}

fn has_room(pack: &Pack, len: usize, string: &[u8]) -> bool {
    len < PACK_LEN && pack.heap_bytes() + string.len() <= PACK_BYTES
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(vector: &[Blob]) -> Strings {
        let mut strings = Strings::default();
        vector.iter().for_each(|string| strings.push_back(string));
        strings
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn it_does_what_a_vector_does_and_its_clones_stay(
            begin in prop_oneof![0_usize..4, 0_usize..5000],
            width in prop_oneof![Just(1_usize), Just(60), Just(1200)],
            steps in proptest::collection::vec((0_u8..8, any::<prop::sample::Index>()), 1..400),
        ) {
            let string = |n: usize| Blob::from(format!("{n}{}", "x".repeat(n * 37 % width)).as_bytes());
            let mut vector: Vec<Blob> = (0..begin).map(string).collect();
            let mut strings = of(&vector);
            let (frozen, before) = (strings.clone(), vector.clone());
            for (step, (what, at)) in steps.into_iter().enumerate() {
                let at = at.index(vector.len() + 1);
                let range = at..vector.len().min(at + step % 40);
                prop_assert_eq!(strings.get(at), vector.get(at).map(Blob::item));
                prop_assert!(strings.range(range.clone()).eq(vector[range.clone()].iter().map(Blob::item)));
                match what {
                    0..5 => {
                        let at = [0, vector.len(), at, at, at][usize::from(what)];
                        strings.insert(at, &string(step));
                        vector.insert(at, string(step));
                    }
                    5 => prop_assert_eq!(strings.pop_back(), vector.pop()),
                    6 => prop_assert_eq!(strings.pop_front(), (!vector.is_empty()).then(|| vector.remove(0))),
                    _ => {
                        strings.remove(range.clone());
                        vector.drain(range);
                    }
                }
                prop_assert_eq!(strings.len(), vector.len());
            }
            prop_assert!(strings.iter().eq(vector.iter().map(Blob::item)));
            let wanted = string(2);
            prop_assert!(strings.matches(&wanted).rev().eq(vector.iter().rev().map(|one| *one == wanted)));
            prop_assert!(frozen.iter().eq(before.iter().map(Blob::item)));
            prop_assert!(strings == of(&vector));
            prop_assert_eq!(strings == frozen, vector == before);
            if let Strings::Long(long) = &strings {
                prop_assert_eq!(long.pack_bytes, strings.packs(0).0.map(Pack::heap_bytes).sum::<usize>());
            }
        }
    }
}
