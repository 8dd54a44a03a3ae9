//! The keys that have a deadline, in a binary heap.
//!
//! The heap names a key by its place, so it holds no copy of it. Keys with the same deadline are
//! ordered by their bytes. The order of their removal decides the order of the remaining keys, so
//! it must be the same in every member and release.

use super::chunked::Chunked;
use super::names::Names;

#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// Deadlines, each with the place of its key.
    heap: Chunked<(u64, usize)>,
    len: usize,
    /// The position in `heap` for each place. It is meaningless for a key without a deadline.
    positions: Chunked<u32>,
    sum_ms: u128,
}

impl Deadlines {
    /// The earliest deadline, and the place of its key.
    pub(super) fn first(&self) -> Option<(u64, usize)> {
        self.get(0)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The number and the sum of the deadlines after this time, and the latest of the others. It
    /// visits only those others.
    pub(super) fn after(&self, now_ms: u64) -> (usize, u128, u64) {
        let mut latest_ms = 0;
        let (mut count, mut sum_ms, mut open) = (self.len(), self.sum_ms, vec![0]);
        while let Some(at) = open.pop() {
            if let Some((deadline_ms, _)) = self.get(at).filter(|(ms, _)| *ms <= now_ms) {
                count -= 1;
                latest_ms = latest_ms.max(deadline_ms);
                sum_ms -= u128::from(deadline_ms);
                open.extend([2 * at + 1, 2 * at + 2]);
            }
        }
        (count, sum_ms, latest_ms)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.heap.heap_bytes() + self.positions.heap_bytes()
    }

    /// Adds a key that has no deadline yet.
    pub(super) fn insert(&mut self, place: usize, deadline_ms: u64, names: &Names) {
        self.sum_ms += u128::from(deadline_ms);
        self.heap.set(self.len, (deadline_ms, place));
        self.len += 1;
        self.sift(self.len() - 1, names, None);
    }

    /// Removes a key that has a deadline.
    pub(super) fn remove(&mut self, place: usize, names: &Names) {
        self.remove_at(self.positions.at(place) as usize, names, None);
    }

    /// Removes the keys that are due at this time, and returns their places in no certain order.
    /// The caller must take them all. Sorting many keys is faster than comparing them in the heap.
    pub(super) fn take_due(&mut self, now_ms: u64, names: &Names) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let (_, place) = self.first().filter(|(ms, _)| *ms <= now_ms)?;
            self.remove_at(0, names, Some(now_ms));
            Some(place)
        })
    }

    /// Notes that a key with a deadline has moved to a lower place.
    pub(super) fn relocate(&mut self, from: usize, to: usize) {
        let at = self.positions.at(from) as usize;
        self.set(at, (self.heap.at(at).0, to));
    }

    /// Frees the memory that so many keys do not need.
    pub(super) fn shrink_to(&mut self, keys: usize) {
        self.positions.shrink_to(keys);
    }

    fn remove_at(&mut self, at: usize, names: &Names, due_ms: Option<u64>) {
        self.sum_ms -= u128::from(self.heap.at(at).0);
        self.len -= 1;
        if at < self.len {
            self.heap.set(at, self.heap.at(self.len));
            self.sift(at, names, due_ms);
        }
        self.heap.shrink_to(self.len);
    }

    /// Moves an item down to a leaf and then up to where it belongs, which takes one comparison for
    /// each level (Floyd's method). It ignores the bytes of keys that are due at `due_ms`.
    fn sift(&mut self, mut at: usize, names: &Names, due_ms: Option<u64>) {
        let is_before = |(ms, place): (u64, usize), (other_ms, other): (u64, usize)| {
            ms < other_ms || (ms == other_ms && Some(ms) > due_ms && names.get(place) < names.get(other))
        };
        let item = self.heap.at(at);
        while let Some(left) = self.get(2 * at + 1) {
            let right = self.get(2 * at + 2);
            let child = 2 * at + 1 + usize::from(right.is_some_and(|right| is_before(right, left)));
            self.set(at, self.heap.at(child));
            at = child;
        }
        while at > 0 && is_before(item, self.heap.at((at - 1) / 2)) {
            self.set(at, self.heap.at((at - 1) / 2));
            at = (at - 1) / 2;
        }
        self.set(at, item);
    }

    fn get(&self, at: usize) -> Option<(u64, usize)> {
        (at < self.len).then(|| self.heap.at(at))
    }

    fn set(&mut self, at: usize, item: (u64, usize)) {
        self.heap.set(at, item);
        self.positions
            .set(item.1, u32::try_from(at).expect("no more than there are keys"));
    }
}
