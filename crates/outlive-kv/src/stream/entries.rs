//! The entries of a stream, in chunks that a snapshot shares.
//!
//! A member that restored a snapshot has other chunks than the one that wrote it. So nothing that
//! this module returns may depend on where a chunk ends.

use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Id;
use super::record::{Record, append};
use crate::cow::{Blob, Position, Runs, allocated, shared};
use crate::items::{collect_seq, each_entry};

/// Most entries of a chunk. A lookup reads them in order.
const CHUNK_ENTRIES: usize = 100;
/// Most bytes of a chunk with several entries. A change behind a snapshot copies them.
const CHUNK_BYTES: usize = 4 << 10;

/// Entries in the order of their ids.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entries {
    chunks: Runs<Arc<Chunk>>,
    len: usize,
    size: usize,
    /// The memory of all chunks.
    chunk_bytes: usize,
}

/// At least one record. Each is shortened by `ms` and `names`, so none depends on another.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Chunk {
    ms: u64,
    names: Blob,
    records: Vec<u8>,
    len: usize,
    last: Id,
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The sum of the [sizes](Record::size) of all entries.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.chunks.heap_bytes() + self.chunk_bytes
    }

    /// The id of the first entry, or 0-0.
    pub(crate) fn first_id(&self) -> Id {
        self.iter().next().map_or(Id::ZERO, |record| record.id)
    }

    /// The id of the last entry, or 0-0.
    pub(crate) fn last_id(&self) -> Id {
        let last = self.chunks.iter().next_back();
        last.map_or(Id::ZERO, |chunk| chunk.last)
    }

    pub(crate) fn get(&self, id: Id) -> Option<Record<'_>> {
        self.from(id).next().filter(|record| record.id == id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    /// The entries from this id on.
    pub(crate) fn from(&self, start: Id) -> impl Iterator<Item = Record<'_>> {
        let records = self.chunks.from(self.find(start)).flat_map(|chunk| chunk.iter());
        records.skip_while(move |record| record.id < start)
    }

    /// The entries with greater ids.
    pub(crate) fn after(&self, id: Id) -> impl Iterator<Item = Record<'_>> {
        self.from(id).skip_while(move |record| record.id == id)
    }

    /// The entries up to this id, the last one first.
    pub(crate) fn back_from(&self, end: Id) -> impl Iterator<Item = Record<'_>> {
        let chunks = self.chunks.range(0..self.chunks.index(self.find(end)) + 1);
        let records = chunks.flat_map(|chunk| chunk.iter().collect::<Vec<_>>());
        records.rev().skip_while(move |record| record.id > end)
    }

    /// Appends an entry, whose id must be greater than all others.
    pub(super) fn push(&mut self, record: Record<'_>) {
        self.len += 1;
        self.size += record.size();
        let last = self.chunks.place(self.chunks.len().saturating_sub(1));
        if let Some(chunk) = self.chunks.get(last) {
            if chunk.len < CHUNK_ENTRIES && chunk.records.len() + record.size() <= CHUNK_BYTES {
                return self.change(last, |chunk| chunk.push(record));
            }
            // A larger chunk has one entry, and was allocated for it.
            if chunk.records.len() <= 2 * CHUNK_BYTES {
                self.change(last, |chunk| chunk.records.shrink_to_fit());
            }
        }
        let mut chunk = Chunk {
            ms: record.id.ms,
            names: record.names.into(),
            records: Vec::new(),
            len: 0,
            last: record.id,
        };
        chunk.push(record);
        self.chunk_bytes += chunk.heap_bytes();
        self.chunks.push_back(Arc::new(chunk));
    }

    /// Removes an entry. Returns whether it existed.
    pub(super) fn remove(&mut self, id: Id) -> bool {
        let place = self.find(id);
        let chunk = self.chunks.get(place);
        let at = chunk.and_then(|chunk| chunk.iter().position(|record| record.id == id));
        at.is_some_and(|at| self.remove_in(place, at, 1) == 1)
    }

    pub(super) fn remove_first(&mut self, mut count: usize) {
        while count > 0 && self.len > 0 {
            count -= self.remove_in(self.chunks.place(0), 0, count);
        }
    }

    /// Removes up to `most` entries of one chunk, behind the first `kept`. Returns their number.
    fn remove_in(&mut self, place: Position, kept: usize, most: usize) -> usize {
        let chunk = self.chunks.get(place).expect("the caller found it");
        let count = most.min(chunk.len - kept);
        let mut rest = &chunk.records[..];
        let before = (0..kept).filter_map(|_| chunk.take(&mut rest)).last();
        let before = before.map_or(Id::ZERO, |record| record.id);
        let from = chunk.records.len() - rest.len();
        let removed = (0..count).filter_map(|_| chunk.take(&mut rest));
        self.size -= removed.map(|record| record.size()).sum::<usize>();
        self.len -= count;
        let to = chunk.records.len() - rest.len();
        if count == chunk.len {
            self.chunk_bytes -= chunk.heap_bytes();
            self.chunks.remove(place);
            return count;
        }
        self.change(place, |chunk| {
            chunk.records.drain(from..to);
            chunk.len -= count;
            if chunk.len == kept {
                chunk.last = before;
            }
        });
        count
    }

    fn change(&mut self, place: Position, change: impl FnOnce(&mut Chunk)) {
        let chunk = self.chunks.get_mut(place).expect("the caller found it");
        self.chunk_bytes -= chunk.heap_bytes();
        change(Arc::make_mut(chunk));
        self.chunk_bytes += chunk.heap_bytes();
    }

    /// The first chunk with this id or a greater one.
    fn find(&self, id: Id) -> Position {
        self.chunks.find(|chunk| chunk.last < id)
    }
}

impl Chunk {
    fn heap_bytes(&self) -> usize {
        shared(size_of::<Self>()) + self.names.heap_bytes() + allocated(self.records.capacity())
    }

    fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        let mut rest = &self.records[..];
        std::iter::from_fn(move || self.take(&mut rest))
    }

    fn take<'a>(&'a self, rest: &mut &'a [u8]) -> Option<Record<'a>> {
        let record: Record<'_>;
        (record, *rest) = postcard::take_from_bytes(rest).ok()?;
        Some(record.complete(self.ms, &self.names))
    }

    fn push(&mut self, record: Record<'_>) {
        append(&record.shorten(self.ms, &self.names), &mut self.records);
        self.len += 1;
        self.last = record.id;
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && (self.chunks.has_items_of(&other.chunks) || self.iter().eq(other.iter()))
    }
}

/// In a snapshot, each record is shortened by the one before it.
impl Serialize for Entries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut last = Record::default();
        let records = self.iter().map(|record| {
            let before = std::mem::replace(&mut last, record);
            record.shorten(before.id.ms, before.names)
        });
        collect_seq(serializer, self.len, records)
    }
}

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (mut entries, mut is_valid) = (Self::default(), true);
        let (mut last_id, mut last_names) = (Id::default(), Blob::from(&[][..]));
        each_entry(deserializer, |id, (names, values): (Blob, Blob)| {
            let record = Record {
                id,
                names: &names,
                values: &values,
            };
            let record = record.complete(last_id.ms, &last_names);
            is_valid = is_valid && record.id > last_id && record.is_valid();
            if is_valid {
                entries.push(record);
            }
            last_id = record.id;
            if !names.is_empty() {
                last_names = names;
            }
        })?;
        is_valid
            .then_some(entries)
            .ok_or_else(|| D::Error::custom("an invalid entry"))
    }
}
