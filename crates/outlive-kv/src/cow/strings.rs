//! A sequence of strings in packs, like Redis's quicklist.

use std::ops::Range;
use std::sync::Arc;

use super::runs::Measure;
use super::{Item, Pack, Position, Runs, shared};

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
#[derive(Clone, Debug, Default)]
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

impl<S: AsRef<[u8]>> FromIterator<S> for Strings {
    fn from_iter<I: IntoIterator<Item = S>>(strings: I) -> Self {
        let (mut strings, mut long) = (strings.into_iter().peekable(), Long::default());
        loop {
            let pack = Pack::default().edited(|draft| {
                let mut len = 0;
                while let Some(string) =
                    strings.next_if(|next| has_room(draft.heap_bytes(), len, next.as_ref()))
                {
                    draft.push(string.as_ref());
                    len += 1;
                }
            });
            match long.packs.len() {
                0 if strings.peek().is_none() => return Self::Short(pack),
                _ if pack.is_empty() => return Self::Long(Arc::new(long)),
                len => long.add(len, pack),
            }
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
        self.packs(0).0.all(Pack::is_empty)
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

    /// The indices of this string among so many of the first strings, or backwards among the last.
    pub(crate) fn find<'a>(
        &'a self,
        string: &'a [u8],
        backwards: bool,
        among: usize,
    ) -> impl Iterator<Item = usize> {
        let mut matches = self.packs(0).0.flat_map(move |pack| {
            // A pack can be read only forwards.
            let (mut found, mut len) = ([false; PACK_LEN], 0_usize);
            for is_equal in pack.matches(string) {
                found[len] = is_equal;
                len += 1;
            }
            found.into_iter().take(len)
        });
        let len = self.len();
        (0..len.min(among)).filter_map(move |step| match backwards {
            false => matches.next()?.then_some(step),
            true => matches.next_back()?.then_some(len - 1 - step),
        })
    }

    /// The strings with these indices.
    pub(crate) fn range(&self, range: Range<usize>) -> impl Iterator<Item = Item<'_>> {
        let (packs, mut at) = self.packs(range.start);
        let strings = packs.flat_map(move |pack| pack.iter_from(std::mem::take(&mut at)));
        strings.take(range.len())
    }

    /// Inserts a string so that it has this index, which is at most the length.
    pub(crate) fn insert(&mut self, index: usize, string: &[u8]) {
        match self {
            Self::Long(long) => Arc::make_mut(long).insert(index, string),
            Self::Short(pack) if has_room(pack.heap_bytes(), pack.len(), string) => {
                *pack = pack.splice(index..index, &[string]);
            }
            Self::Short(pack) => {
                let mut long = Long::default();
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
            Self::Short(pack) => *pack = pack.splice(range, &[]),
            Self::Long(long) => Arc::make_mut(long).remove(range),
        }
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
            Some((pack, len)) if has_room(pack.heap_bytes(), *len, string) => {
                return self.replace(place, pack.splice(at..at, &[string]), len + 1);
            }
            Some((pack, len)) if (1..*len).contains(&at) => {
                let behind = pack.splice(0..at, &[]);
                self.replace(place, pack.splice(at..*len, &[]), at);
                self.add(index, behind);
            }
            _ => {}
        }
        self.add(index, Pack::of(string));
    }

    fn remove(&mut self, mut range: Range<usize>) {
        while !range.is_empty()
            && let (place, at) = self.packs.seek(range.start)
            && let Some((pack, len)) = self.packs.get(place)
        {
            let count = range.len().min(len - at);
            range.end -= count;
            if count < *len {
                self.replace(place, pack.splice(at..at + count, &[]), len - count);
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

fn has_room(heap_bytes: usize, len: usize, string: &[u8]) -> bool {
    len == 0 || (len < PACK_LEN && heap_bytes + string.len() <= PACK_BYTES)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::cow::Blob;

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
            let mut strings = Strings::from_iter(&vector);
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
                    _ => {
                        let (first, last) = (0..vector.len().min(1), vector.len().saturating_sub(1)..vector.len());
                        let range = [first, last, range][usize::from(what - 5)].clone();
                        strings.remove(range.clone());
                        vector.drain(range);
                    }
                }
                prop_assert_eq!(strings.len(), vector.len());
            }
            prop_assert!(strings.iter().eq(vector.iter().map(Blob::item)));
            let wanted = string(2);
            prop_assert!(strings.find(&wanted, true, usize::MAX).eq((0..vector.len()).rev().filter(|at| vector[*at] == wanted)));
            prop_assert!(frozen.iter().eq(before.iter().map(Blob::item)));
            prop_assert!(strings == Strings::from_iter(&vector));
            prop_assert_eq!(strings == frozen, vector == before);
            if let Strings::Long(long) = &strings {
                prop_assert_eq!(long.pack_bytes, strings.packs(0).0.map(Pack::heap_bytes).sum::<usize>());
            }
        }
    }
}
