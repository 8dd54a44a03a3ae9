//! A map whose order depends only on its history: a new entry comes last, and the last entry takes
//! the place of a removed one.

use std::fmt::Debug;
use std::sync::Arc;

use serde::{Serialize, Serializer};

use super::indexed::Indexed;
use super::{Blob, Item, Pack};
use crate::items::collect_seq;

/// Most bytes of a packed table. Each change copies them.
const PACK_BYTES: usize = 8 << 10;

/// The entries of a hash or a set, or the scores of a sorted set. As in Redis, a table that has
/// outgrown its pack does not return to it.
#[derive(Clone, Debug)]
pub(crate) enum Table<V: Packable> {
    /// Each key is followed by its value, if that takes a string.
    Packed(Pack),
    Indexed(Arc<Indexed<V>>),
}

/// A value in a table.
pub(crate) trait Packable: Clone + PartialEq {
    /// The value as callers pass and get it.
    type Ref<'a>: Copy + PartialEq + Serialize;
    /// A second index of a large table, which `enter` and `leave` maintain.
    type Order: Clone + Debug + Default;
    /// Strings in a pack for each entry.
    const WIDTH: usize = 2;
    /// Most entries in a pack. This is Redis's default.
    const PACK_LEN: usize = 512;

    fn pack<'a>(value: Self::Ref<'a>) -> Item<'a>;
    fn unpack(item: Item<'_>) -> Self::Ref<'_>;
    fn own(value: Self::Ref<'_>) -> Self;
    fn lend(&self) -> Self::Ref<'_>;
    fn heap_bytes(&self) -> usize {
        0
    }
    fn enter(&self, _key: &Blob, _order: &mut Self::Order) {}
    fn leave(&self, _key: &Blob, _order: &mut Self::Order) {}
}

impl Packable for Blob {
    type Ref<'a> = Item<'a>;
    type Order = ();

    fn pack<'a>(value: Self::Ref<'a>) -> Item<'a> {
        value
    }
    fn unpack(item: Item<'_>) -> Item<'_> {
        item
    }
    fn own(value: Item<'_>) -> Self {
        value.into()
    }
    fn lend(&self) -> Item<'_> {
        self.item()
    }
    fn heap_bytes(&self) -> usize {
        Blob::heap_bytes(self)
    }
}

impl Packable for () {
    type Ref<'a> = ();
    type Order = ();
    const WIDTH: usize = 1;

    fn pack<'a>((): Self::Ref<'a>) -> Item<'a> {
        Item::Borrowed(&[])
    }
    fn unpack(_: Item<'_>) {}
    fn own((): ()) {}
    fn lend(&self) {}
}

impl<V: Packable> Default for Table<V> {
    fn default() -> Self {
        Self::Packed(Pack::default())
    }
}

impl<V: Packable> PartialEq for Table<V> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Indexed(one), Self::Indexed(other)) => {
                Arc::ptr_eq(one, other) || one.entries == other.entries
            }
            _ => self.iter().eq(other.iter()),
        }
    }
}

impl<V: Packable> Table<V> {
    pub(crate) fn of<'a>(entries: impl IntoIterator<Item = (impl AsRef<[u8]>, V::Ref<'a>)>) -> Self {
        let mut table = Self::default();
        table.extend(entries);
        table
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Packed(pack) => pack.len() / V::WIDTH,
            Self::Indexed(table) => table.entries.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.get_index(0).is_none()
    }

    /// Without the [`order`](Self::order).
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Packed(pack) => pack.heap_bytes(),
            Self::Indexed(table) => table.heap_bytes(),
        }
    }

    /// The second index, unless the table is packed.
    pub(crate) fn order(&self) -> Option<&V::Order> {
        match self {
            Self::Packed(_) => None,
            Self::Indexed(table) => Some(&table.order),
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<V::Ref<'_>> {
        self.find(key).map(|(_, value)| value)
    }

    pub(crate) fn contains_key(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Item<'_>, V::Ref<'_>)> {
        let (mut packed, entries) = match self {
            Self::Packed(pack) => (Some(pack.iter()), None),
            Self::Indexed(table) => (None, Some(table.entries.iter())),
        };
        let entries = entries.into_iter().flatten().map(Self::lend);
        std::iter::from_fn(move || Self::unpack(packed.as_mut()?)).chain(entries)
    }

    pub(crate) fn get_index(&self, place: usize) -> Option<(Item<'_>, V::Ref<'_>)> {
        match self {
            Self::Packed(pack) => Self::unpack(pack.iter_from(place * V::WIDTH)),
            Self::Indexed(table) => table.entries.get(place).map(Self::lend),
        }
    }

    /// Sets a key and returns whether it is new.
    pub(crate) fn insert(&mut self, key: &[u8], value: V::Ref<'_>) -> bool {
        self.extend([(key, value)]) == 1
    }

    /// Sets these keys and returns how many are new. An existing key keeps its place.
    pub(crate) fn extend<'a>(
        &mut self,
        entries: impl IntoIterator<Item = (impl AsRef<[u8]>, V::Ref<'a>)>,
    ) -> usize {
        let (mut entries, mut added, mut fits) = (entries.into_iter(), 0, true);
        if let Self::Packed(pack) = self {
            *pack = pack.edited(|draft| {
                while fits && let Some((key, value)) = entries.next() {
                    let new = draft.put(&[key.as_ref(), &V::pack(value)][..V::WIDTH]);
                    added += usize::from(new.is_some());
                    fits = new != Some(V::PACK_LEN) && draft.heap_bytes() <= PACK_BYTES;
                }
            });
        }
        if !fits {
            let mut table = Indexed::new();
            for (key, value) in self.iter() {
                table.insert(&key, V::own(value));
            }
            *self = Self::Indexed(Arc::new(table));
        }
        if let Self::Indexed(table) = self {
            let table = Arc::make_mut(table);
            added += entries
                .filter(|(key, value)| table.insert(key.as_ref(), V::own(*value)))
                .count();
        }
        added
    }

    /// Removes a key and returns whether it existed.
    pub(crate) fn swap_remove(&mut self, key: &[u8]) -> bool {
        let place = self.find(key).map(|(place, _)| place);
        place.and_then(|place| self.swap_remove_index(place)).is_some()
    }

    /// Removes the entry at a place and returns its key.
    pub(crate) fn swap_remove_index(&mut self, place: usize) -> Option<Blob> {
        let pack = match self {
            Self::Packed(pack) => pack,
            Self::Indexed(table) => return Arc::make_mut(table).swap_remove(place),
        };
        let key = pack.get(place * V::WIDTH)?.into();
        let last = Self::strings(pack.len() / V::WIDTH - 1);
        let (moved, value) = Self::unpack(pack.iter_from(last.start))?;
        let rest = pack.edited(|draft| {
            draft.splice(Self::strings(place), &[&*moved, &V::pack(value)][..V::WIDTH]);
            draft.splice(last, &[]);
        });
        *pack = rest;
        Some(key)
    }

    /// A key's place and value.
    fn find(&self, key: &[u8]) -> Option<(usize, V::Ref<'_>)> {
        match self {
            Self::Packed(pack) => {
                let (place, strings) = pack.find(key, V::WIDTH);
                Self::unpack(strings).map(|(_, value)| (place, value))
            }
            Self::Indexed(table) => table.find(key).map(|(place, value)| (place, value.lend())),
        }
    }

    /// The indices of an entry's strings in a pack.
    fn strings(place: usize) -> std::ops::Range<usize> {
        place * V::WIDTH..(place + 1) * V::WIDTH
    }

    fn lend((key, value): &(Blob, V)) -> (Item<'_>, V::Ref<'_>) {
        (key.item(), value.lend())
    }

    fn unpack<'a>(mut strings: impl Iterator<Item = Item<'a>>) -> Option<(Item<'a>, V::Ref<'a>)> {
        let key = strings.next()?;
        let value = if V::WIDTH == 1 { key } else { strings.next()? };
        Some((key, V::unpack(value)))
    }
}

impl<V: Packable> Serialize for Table<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        collect_seq(serializer, self.len(), self.iter())
    }
}

#[cfg(test)]
mod tests {
    use indexmap::IndexMap;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_keeps_the_order_of_an_index_map_in_either_form(
            width in 0_usize..400,
            steps in proptest::collection::vec((0_u8..5, 0_usize..200), 1..1500),
        ) {
            let (mut table, mut map) = (Table::<Blob>::default(), IndexMap::new());
            for (step, (what, place)) in steps.into_iter().enumerate() {
                let key = format!("{place:02}").into_bytes();
                let value = Blob::from(format!("{step}{}", "x".repeat(step % 3 * width)).as_bytes());
                match what {
                    0..3 => prop_assert_eq!(table.insert(&key, value.item()), map.insert(key.clone(), value).is_none()),
                    3 => prop_assert_eq!(table.swap_remove(&key), map.swap_remove(&key).is_some()),
                    _ => prop_assert_eq!(table.swap_remove_index(place), map.swap_remove_index(place).map(|(key, _)| Blob::from(&key[..]))),
                }
                prop_assert_eq!(table.get(&key), map.get(&key).map(Blob::item));
            }
            prop_assert!(table.iter().eq(map.iter().map(|(key, value)| (Item::Borrowed(key), value.item()))));
            let mut again = Table::<Blob>::default();
            prop_assert_eq!(again.extend(map.keys().map(|key| (Item::Borrowed(key), Item::Borrowed(key))).chain(table.iter())), map.len());
            prop_assert_eq!(again, table);
        }
    }

    #[test]
    fn equality_ignores_the_form() {
        let mut packed = Table::<()>::default();
        packed.insert(b"member", ());
        let mut indexed = packed.clone();
        indexed.insert(&[0; PACK_BYTES], ());
        assert_ne!(packed, indexed);
        indexed.swap_remove_index(1);
        assert!(matches!(
            (&packed, &indexed),
            (Table::Packed(_), Table::Indexed(_))
        ));
        assert_eq!(packed, indexed);
    }
}
