//! The hash index of the keys. It grows and shrinks by one small table at a time (linear hashing),
//! so no request waits while all keys are rehashed.

use hashbrown::HashTable;

/// A table is split when the tables hold more keys than this on average. The fullest ones have
/// twice as many, which fit into 4096 buckets.
const KEYS_PER_TABLE: usize = 1600;
/// Two tables are joined when the average has fallen by this factor.
const SPARSE: usize = 3;
/// The bits of a hash that select a bucket. Higher ones select the table.
const BUCKET_BITS: u32 = 12;

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    tables: Vec<HashTable<Slot>>,
    len: usize,
    table_bytes: usize,
}

/// The place of a key. The hash is stored so that a growing table need not read the keys again.
#[derive(Clone, Copy, Debug)]
struct Slot {
    hash: u32,
    place: u32,
}

impl Index {
    pub(super) fn heap_bytes(&self) -> usize {
        self.table_bytes
    }

    /// A place with this hash for which `is_it` is true.
    #[inline]
    pub(super) fn find(&self, hash: u32, is_it: impl Fn(usize) -> bool) -> Option<usize> {
        let table = self.tables.get(self.table_of(hash))?;
        let slot = table.find(spread(hash), |slot| {
            slot.hash == hash && is_it(slot.place as usize)
        })?;
        Some(slot.place as usize)
    }

    pub(super) fn insert(&mut self, hash: u32, place: usize) {
        self.len += 1;
        if self.len > self.tables.len() * KEYS_PER_TABLE {
            let new = self.tables.len();
            self.tables.push(HashTable::new());
            if let Some(bit) = new.checked_ilog2() {
                let old = new - (1 << bit);
                let split = std::mem::take(&mut self.tables[old]);
                for half in [old, new] {
                    self.tables[half] = HashTable::with_capacity(split.len() / 2);
                    self.table_bytes += self.tables[half].allocation_size();
                }
                self.redistribute(split);
            }
        }
        self.put(Slot::new(hash, place));
    }

    pub(super) fn remove(&mut self, hash: u32, place: usize) -> Option<()> {
        let at = self.table_of(hash);
        let table = self.tables.get_mut(at)?;
        table
            .find_entry(spread(hash), |slot| slot.place as usize == place)
            .ok()?
            .remove();
        self.len -= 1;
        if table.num_buckets() > KEYS_PER_TABLE.max(2 * SPARSE * table.len()) {
            let sparse = std::mem::take(table);
            self.redistribute(sparse);
        }
        if self.len * SPARSE < (self.tables.len() - 1) * KEYS_PER_TABLE {
            let last = self.tables.pop()?;
            self.redistribute(last);
        }
        Some(())
    }

    /// Notes that the key with this hash has moved to another place.
    pub(super) fn relocate(&mut self, hash: u32, from: usize, to: usize) -> Option<()> {
        let at = self.table_of(hash);
        *self
            .tables
            .get_mut(at)?
            .find_mut(spread(hash), |slot| slot.place as usize == from)? = Slot::new(hash, to);
        Some(())
    }

    /// A table that has been split in this round takes one more bit of the hash than the others.
    #[inline]
    fn table_of(&self, hash: u32) -> usize {
        let round = self.tables.len().next_power_of_two();
        let at = hash.rotate_right(BUCKET_BITS) as usize & (round - 1);
        std::hint::select_unpredictable(at < self.tables.len(), at, at & !(round / 2))
    }

    fn redistribute(&mut self, table: HashTable<Slot>) {
        self.table_bytes -= table.allocation_size();
        table.into_iter().for_each(|slot| self.put(slot));
    }

    fn put(&mut self, slot: Slot) {
        let at = self.table_of(slot.hash);
        let table = &mut self.tables[at];
        self.table_bytes -= table.allocation_size();
        table.insert_unique(spread(slot.hash), slot, |slot| spread(slot.hash));
        self.table_bytes += table.allocation_size();
    }
}

impl Slot {
    fn new(hash: u32, place: usize) -> Self {
        let place = u32::try_from(place).expect("the keys alone would take hundreds of gigabytes");
        Self { hash, place }
    }
}

/// Spreads the hash over 64 bits: a table selects a bucket by the lowest bits, and distinguishes
/// entries by the highest.
fn spread(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_found_while_small_tables_split_and_join() {
        const KEYS: usize = 40_000;
        let hash = |key: usize| u32::try_from(key).expect("it is small").wrapping_mul(0x9e37_79b1);
        let mut index = Index::default();
        for key in 0..KEYS {
            index.insert(hash(key), key);
            assert_eq!(index.find(hash(key / 2), |_| true), Some(key / 2));
        }
        assert!(
            index
                .tables
                .iter()
                .all(|table| table.num_buckets() <= 1 << BUCKET_BITS)
        );
        for key in 0..KEYS {
            index.relocate(hash(key), key, KEYS + key).expect("it is there");
            index.remove(hash(key), KEYS + key).expect("it has moved");
            assert_eq!(index.find(hash(key), |_| true), None);
        }
        assert_eq!(index.tables.len(), 1);
        assert_eq!(index.heap_bytes(), index.tables[0].allocation_size());
    }
}
