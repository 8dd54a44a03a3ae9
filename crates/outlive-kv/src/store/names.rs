//! The bytes of the keys, by their places.

use crate::cow::{Item, Pack, Pages, shared};

/// Keys in a pack. An allocation costs about 40 bytes, which is as much as the rest of a counter.
/// With more keys, a lookup would read more cache lines.
const GROUP: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    packs: Pages<Pack>,
    pack_bytes: usize,
}

impl Names {
    pub(super) fn get(&self, place: usize) -> Option<Item<'_>> {
        self.pack(place)?.get(place % GROUP)
    }

    #[inline]
    pub(super) fn has_at(&self, place: usize, key: &[u8]) -> bool {
        self.pack(place)
            .is_some_and(|pack| pack.has_at(place % GROUP, key))
    }

    pub(super) fn pack(&self, place: usize) -> Option<&Pack> {
        self.packs.get(place / GROUP)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Item<'_>> {
        self.packs.iter().flat_map(Pack::iter)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.packs.heap_bytes() + self.pack_bytes
    }

    pub(super) fn share_of(key: &[u8]) -> usize {
        (size_of::<Pack>() + shared(GROUP * (1 + key.len()))) / GROUP
    }

    /// Adds a key at this place, which is behind the last.
    pub(super) fn push(&mut self, place: usize, key: &[u8]) {
        self.replace(
            place,
            self.pack(place)
                .map_or_else(|| Pack::of(key), |pack| pack.with(key)),
        );
    }

    /// Removes the key at a place, and moves the one at the last place there.
    pub(super) fn swap_remove(&mut self, place: usize, last: usize) -> Option<()> {
        if place < last {
            let at = place % GROUP;
            self.replace(place, self.pack(place)?.splice(at..at + 1, &[&self.get(last)?]));
        }
        match last % GROUP {
            0 => self.pack_bytes -= self.packs.pop()?.heap_bytes(),
            at => self.replace(last, self.pack(last)?.splice(at..at + 1, &[])),
        }
        Some(())
    }

    fn replace(&mut self, place: usize, pack: Pack) {
        self.pack_bytes += pack.heap_bytes();
        match self.packs.get_mut(place / GROUP) {
            Some(old) => self.pack_bytes -= std::mem::replace(old, pack).heap_bytes(),
            None => self.packs.push(pack),
        }
    }
}
