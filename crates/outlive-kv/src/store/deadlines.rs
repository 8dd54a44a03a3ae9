//! The keys that have a deadline, in a binary heap.
//!
//! The heap names a key by its place, so it holds no copy of it. Keys with the same deadline are
//! ordered by their bytes. The order of their removal decides the order of the remaining keys, so
//! it must be the same in every member and release.

use super::names::Names;

#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// Deadlines, each with the place of its key.
    heap: Vec<(u64, usize)>,
    /// The position in `heap` for each place. It is meaningless for a key without a deadline.
    positions: Vec<u32>,
    sum_ms: u128,
}

impl Deadlines {
    /// The earliest deadline, and the place of its key.
    pub(super) fn first(&self) -> Option<(u64, usize)> {
        self.heap.first().copied()
    }

    pub(super) fn len(&self) -> usize {
        self.heap.len()
    }

    /// The number and the sum of the deadlines after this time, and the latest of the others. It
    /// visits only those others.
    pub(super) fn after(&self, now_ms: u64) -> (usize, u128, u64) {
        let mut latest_ms = 0;
        let (mut count, mut sum_ms, mut open) = (self.len(), self.sum_ms, vec![0]);
        while let Some(at) = open.pop() {
            if let Some((deadline_ms, _)) = self.heap.get(at).filter(|(ms, _)| *ms <= now_ms) {
                count -= 1;
                latest_ms = latest_ms.max(*deadline_ms);
                sum_ms -= u128::from(*deadline_ms);
                open.extend([2 * at + 1, 2 * at + 2]);
            }
        }
        (count, sum_ms, latest_ms)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.heap.capacity() * size_of::<(u64, usize)>() + self.positions.capacity() * size_of::<u32>()
    }

    /// Adds a key that has no deadline yet.
    pub(super) fn insert(&mut self, place: usize, deadline_ms: u64, names: &Names) {
        self.positions.resize(self.positions.len().max(place + 1), 0);
        self.sum_ms += u128::from(deadline_ms);
        self.heap.push((deadline_ms, place));
        self.sift(self.len() - 1, names, None);
    }

    /// Removes a key that has a deadline.
    pub(super) fn remove(&mut self, place: usize, names: &Names) {
        self.remove_at(self.positions[place] as usize, names, None);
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
        let at = self.positions[from] as usize;
        self.set(at, (self.heap[at].0, to));
    }

    /// Frees the memory that so many keys do not need.
    pub(super) fn shrink_to(&mut self, keys: usize) {
        self.positions.truncate(keys);
        self.positions.shrink_to_fit();
        self.heap.shrink_to_fit();
    }

    fn remove_at(&mut self, at: usize, names: &Names, due_ms: Option<u64>) {
        self.sum_ms -= u128::from(self.heap.swap_remove(at).0);
        if at < self.len() {
            self.sift(at, names, due_ms);
        }
    }

    /// Moves an item down to a leaf and then up to where it belongs, which takes one comparison for
    /// each level (Floyd's method). It ignores the bytes of keys that are due at `due_ms`.
    fn sift(&mut self, mut at: usize, names: &Names, due_ms: Option<u64>) {
        let is_before = |(ms, place): (u64, usize), (other_ms, other): (u64, usize)| {
            ms < other_ms || (ms == other_ms && Some(ms) > due_ms && names.get(place) < names.get(other))
        };
        let item = self.heap[at];
        while let Some(left) = self.heap.get(2 * at + 1) {
            let right = self.heap.get(2 * at + 2);
            let child = 2 * at + 1 + usize::from(right.is_some_and(|right| is_before(*right, *left)));
            self.set(at, self.heap[child]);
            at = child;
        }
        while at > 0 && is_before(item, self.heap[(at - 1) / 2]) {
            self.set(at, self.heap[(at - 1) / 2]);
            at = (at - 1) / 2;
        }
        self.set(at, item);
    }

    fn set(&mut self, at: usize, item: (u64, usize)) {
        self.heap[at] = item;
        self.positions[item.1] = u32::try_from(at).expect("no more than there are keys");
    }
}
