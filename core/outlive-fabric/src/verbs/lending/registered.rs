//! A caller's memory whose registrations last from one save to the next.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{LazyLock, Mutex, MutexGuard};

use bytes::Bytes;

use super::{Buffer, lock, owns_tables, segments};
use crate::verbs::has_adapter;

type Table = BTreeMap<usize, Buffer>;

/// Keeps memory registered with RDMA adapters between saves whose parts begin where it does. It
/// keeps the memory allocated, too. On a host without an adapter it does nothing.
///
/// The memory must be writable, and must keep its pages: no `mmap` over it, and no `MADV_DONTNEED`.
/// Otherwise the adapter sends the old pages, and the save fails its verification.
#[derive(Debug)]
pub struct Registered {
    /// The addresses of the segments that it has put into the table.
    starts: Vec<usize>,
}

impl Registered {
    /// Registers nothing yet: a save does that, segment by segment.
    pub fn new(memory: &Bytes) -> Self {
        let mut starts = Vec::new();
        if let Some(mut table) = table() {
            for segment in segments(memory, 0..memory.len()) {
                if let Entry::Vacant(entry) = table.entry(segment.as_ptr().addr()) {
                    starts.push(*entry.key());
                    entry.insert(Buffer::lent(segment, true));
                }
            }
        }
        Self { starts }
    }

    /// Unpins all such memory until its next save, except what is being sent. Call it before a
    /// fork, which copies private pages for the child immediately if they are pinned.
    pub fn unpin_all() {
        for buffer in table().iter().flat_map(|table| table.values()) {
            lock(&buffer.0.pins).clear();
        }
    }

    pub(super) fn find(segment: &[u8]) -> Option<Buffer> {
        let table = table()?;
        let found = table.get(&segment.as_ptr().addr());
        found.filter(|buffer| buffer.contains(segment)).cloned()
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        for start in &self.starts {
            // Deregistered after the lock is released.
            drop(table().and_then(|mut table| table.remove(start)));
        }
    }
}

/// The segments by their addresses. An entry owns its memory, so no other can get its address.
fn table() -> Option<MutexGuard<'static, Table>> {
    static HAS_ADAPTER: LazyLock<bool> = LazyLock::new(has_adapter);
    static TABLE: Mutex<Table> = Mutex::new(Table::new());
    (owns_tables() && *HAS_ADAPTER).then(|| lock(&TABLE))
}
