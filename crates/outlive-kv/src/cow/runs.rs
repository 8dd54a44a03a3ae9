//! A sequence that can change at any position: a list, or a sorted index.

use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use super::sums::Sums;
use super::{allocated, shared};

/// Longest run at first. A change copies the whole run, and moves items within it.
const RUN: usize = 256;
/// Adding a run visits all others. So runs get longer once there are this many for each item of a
/// run, which is from about a million items on.
const RUNS_PER_ITEM: usize = 16;
const LONGEST_RUN: usize = 8 * RUN;
/// Items that a full run passes to a new neighbour when it grows at an end.
const MARGIN: usize = 16;
/// Up to this many runs, adding their lengths is faster than keeping their sums.
const FEW: usize = 8;

/// Items in runs. No run is empty.
#[derive(Clone, Debug)]
pub(crate) struct Runs<T, M = Single> {
    runs: Vec<Run<T>>,
    /// The lengths of the runs. Empty while there are few.
    sums: Sums,
    len: usize,
    items: usize,
    measure: PhantomData<M>,
}

/// How many indices an item takes, which is at least one.
pub(crate) trait Measure<T> {
    fn len(item: &T) -> usize;
}

#[derive(Clone, Debug)]
pub(crate) struct Single;

impl<T> Measure<T> for Single {
    fn len(_: &T) -> usize {
        1
    }
}

#[derive(Clone, Debug)]
struct Run<T> {
    items: Arc<Vec<T>>,
    /// The number of indices that the items take.
    len: usize,
}

/// The position of an item, or of an insertion. Valid until an item is added or removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    run: usize,
    at: usize,
}

impl<T, M> Default for Runs<T, M> {
    fn default() -> Self {
        Self {
            runs: Vec::new(),
            sums: Sums::default(),
            len: 0,
            items: 0,
            measure: PhantomData,
        }
    }
}

impl<T, M: Measure<T>> Runs<T, M> {
    /// Without what the items point to. Each inner run is taken to have a full run's capacity.
    pub(crate) fn heap_bytes(&self) -> usize {
        let slots = match &self.runs[..] {
            [] => 0,
            [only] => only.items.capacity(),
            [first, inner @ .., last] => first.items.capacity() + inner.len() * RUN + last.items.capacity(),
        };
        // Runs that have become longer are about four fifths full.
        let slots = if slots < self.items {
            self.items / 4 * 5
        } else {
            slots
        };
        let handles = allocated(self.runs.capacity() * size_of::<Run<T>>());
        handles + self.runs.len() * shared(size_of::<Vec<T>>()) + slots * size_of::<T>()
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.runs.iter().flat_map(|run| run.items.iter())
    }

    /// The items from this place on.
    pub(crate) fn from(&self, place: Position) -> impl DoubleEndedIterator<Item = &T> {
        let first = self.runs.get(place.run).map(|run| &run.items[place.at..]);
        let others = self.runs.iter().skip(place.run + 1);
        let others = others.flat_map(|run| run.items.iter());
        first.into_iter().flatten().chain(others)
    }

    /// The place of the item that has this index, and the index within that item.
    pub(super) fn seek(&self, index: usize) -> (Position, usize) {
        let Position { run, at: index } = self.place(index);
        let Some(Run { items, len }) = self.runs.get(run) else {
            return (Position { run, at: 0 }, 0);
        };
        // A queue changes at its ends, so the search begins at the nearer one.
        let (mut at, mut begin) = if index < len / 2 {
            (0, 0)
        } else {
            (items.len(), *len)
        };
        while begin > index {
            at -= 1;
            begin -= M::len(&items[at]);
        }
        while begin + M::len(&items[at]) <= index {
            begin += M::len(&items[at]);
            at += 1;
        }
        (Position { run, at }, index - begin)
    }

    /// The run that has this index and the index within it, or else the end. That is an item's
    /// place if each takes one index.
    pub(crate) fn place(&self, index: usize) -> Position {
        let (mut run, mut at) = self.sums.find(index.min(self.len));
        while let Some(rest) = self.runs.get(run).and_then(|run| at.checked_sub(run.len)) {
            (run, at) = (run + 1, rest);
        }
        Position { run, at }
    }

    /// The place of the first item for which `comes_before` is false. The items for which it is
    /// true must come first.
    pub(crate) fn find(&self, mut comes_before: impl FnMut(&T) -> bool) -> Position {
        let run = self
            .runs
            .partition_point(|run| run.items.last().is_some_and(&mut comes_before));
        let at = self
            .runs
            .get(run)
            .map_or(0, |run| run.items.partition_point(comes_before));
        Position { run, at }
    }

    pub(crate) fn get(&self, place: Position) -> Option<&T> {
        self.runs.get(place.run)?.items.get(place.at)
    }
}

impl<T> Runs<T> {
    /// Whether both have equal items. Leading runs that they share are not read.
    pub(crate) fn has_items_of(&self, other: &Self) -> bool
    where
        T: PartialEq,
    {
        let both = self.runs.iter().zip(&other.runs);
        let run = both
            .take_while(|(one, other)| Arc::ptr_eq(&one.items, &other.items))
            .count();
        let rest = Position { run, at: 0 };
        self.len == other.len && self.from(rest).eq(other.from(rest))
    }

    /// The items with these indices.
    pub(crate) fn range(&self, range: Range<usize>) -> impl DoubleEndedIterator<Item = &T> {
        let (from, to) = (self.place(range.start), self.place(range.end));
        let last = (to.run + 1).min(self.runs.len());
        let runs = self.runs.get(from.run..last).unwrap_or_default();
        runs.iter().zip(from.run..last).flat_map(move |(run, number)| {
            let begin = if number == from.run { from.at } else { 0 };
            let end = if number == to.run { to.at } else { run.len };
            run.items.get(begin..end).unwrap_or_default()
        })
    }

    /// The index of a place.
    pub(crate) fn index(&self, place: Position) -> usize {
        let before = if self.runs.len() > FEW {
            self.sums.of_first(place.run)
        } else {
            self.runs[..place.run].iter().map(|run| run.len).sum()
        };
        before + place.at
    }
}

impl<T: Clone> Runs<T> {
    pub(crate) fn get_mut(&mut self, place: Position) -> Option<&mut T> {
        Arc::make_mut(&mut self.runs.get_mut(place.run)?.items).get_mut(place.at)
    }

    pub(crate) fn push_back(&mut self, item: T) {
        self.insert(self.place(self.len), item);
    }
}

impl<T: Clone, M: Measure<T>> Runs<T, M> {
    /// Inserts an item before the one at `place`.
    pub(crate) fn insert(&mut self, mut place: Position, item: T) {
        if place.run == self.runs.len() && place.run > 0 {
            place.run -= 1;
            place.at = self.runs[place.run].items.len();
        }
        if self.runs.is_empty() {
            self.runs = vec![Run::with_capacity(1)];
        }
        let longest = (self.runs.len() / RUNS_PER_ITEM)
            .next_power_of_two()
            .clamp(RUN, LONGEST_RUN);
        let len = self.runs[place.run].items.len();
        if len >= longest {
            // A sequence that grows at an end gets nearly full runs. Both parts keep some items and
            // some room, so that the next changes neither add nor remove a run.
            let kept = match place.at {
                0 => MARGIN,
                at if at == len => len - MARGIN,
                _ => len / 2,
            };
            self.runs.insert(place.run + 1, Run::with_capacity(longest));
            self.pass(place.run, kept, place.run + 1);
            self.recount();
            if place.at > kept {
                place.run += 1;
                place.at -= kept;
            }
        }
        self.items += 1;
        self.resize(place.run, 0, M::len(&item)).insert(place.at, item);
    }

    /// Replaces an item, which must exist, and returns it.
    pub(super) fn replace(&mut self, place: Position, item: T) -> T {
        let (old, new) = (M::len(&self.runs[place.run].items[place.at]), M::len(&item));
        std::mem::replace(&mut self.resize(place.run, old, new)[place.at], item)
    }

    pub(crate) fn remove(&mut self, place: Position) -> Option<T> {
        let len = M::len(self.get(place)?);
        self.items -= 1;
        let items = self.resize(place.run, len, 0);
        let item = items.remove(place.at);
        if items.capacity() > RUN.max(4 * items.len()) {
            items.shrink_to(RUN.max(2 * items.len()));
        }
        self.tidy(place.run);
        Some(item)
    }

    /// The items of a run, for a change that removes and adds so many indices.
    fn resize(&mut self, run: usize, removed: usize, added: usize) -> &mut Vec<T> {
        self.sums.add(run, added.cast_signed() - removed.cast_signed());
        self.len = self.len - removed + added;
        let run = &mut self.runs[run];
        run.len = run.len - removed + added;
        Arc::make_mut(&mut run.items)
    }

    /// Removes the run if it is empty, or joins it with a neighbour if both together are short.
    fn tidy(&mut self, run: usize) {
        let is_short =
            |second: &usize| self.runs[second - 1].items.len() + self.runs[*second].items.len() <= RUN / 2;
        if self.runs[run].len == 0 {
            self.runs.remove(run);
            self.recount();
        } else if let Some(second) = (run.max(1)..self.runs.len().min(run + 2)).find(is_short) {
            self.pass(second, 0, second - 1);
            self.tidy(second);
        }
    }

    /// Moves a run's items behind the first `kept` to the end of another run.
    fn pass(&mut self, from: usize, kept: usize, to: usize) {
        let [from, to] = self
            .runs
            .get_disjoint_mut([from, to])
            .expect("they are neighbours");
        let len: usize = from.items[kept..].iter().map(M::len).sum();
        (from.len, to.len) = (from.len - len, to.len + len);
        Arc::make_mut(&mut to.items).extend(Arc::make_mut(&mut from.items).drain(kept..));
    }

    /// Adds up the lengths again, because the number of runs has changed. This costs less than the
    /// change itself, which moves the runs behind it.
    fn recount(&mut self) {
        self.sums = if self.runs.len() > FEW {
            self.runs.iter().map(|run| run.len).collect()
        } else {
            Sums::default()
        };
    }
}

impl<T> Run<T> {
    fn with_capacity(items: usize) -> Self {
        let items = Arc::new(Vec::with_capacity(items));
        Self { items, len: 0 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_queue_leaves_no_tiny_runs() {
        let mut runs = Runs::<usize>::default();
        // Jobs in the order of their times, before a full run of later ones.
        for time in (10_000..10_000 + RUN).chain(0..10_000) {
            runs.insert(runs.find(|there| *there < time), time);
        }
        assert!(runs.runs.len() < 100, "{}", runs.runs.len());
        for time in (0..10_000).filter(|time| time % 100 > 0) {
            runs.remove(runs.find(|there| *there < time));
        }
        assert!(runs.runs.len() < 8, "{}", runs.runs.len());
    }

    proptest! {
        #[test]
        fn it_does_what_a_vector_does_and_its_clones_stay(
            begin in 0_usize..6000,
            steps in proptest::collection::vec((0_u8..7, any::<prop::sample::Index>()), 1..600),
        ) {
            let mut vector: Vec<usize> = (0..begin).collect();
            let mut runs = Runs::<usize>::default();
            vector.iter().for_each(|item| runs.push_back(*item));
            let (frozen, before) = (runs.clone(), vector.clone());
            for (step, (what, place)) in steps.into_iter().enumerate() {
                let at = place.index(vector.len() + 1);
                let place = runs.place(at);
                prop_assert_eq!((runs.index(place), runs.get(place)), (at, vector.get(at)));
                match what {
                    0 => {
                        runs.insert(runs.place(0), step);
                        vector.insert(0, step);
                    }
                    1 => {
                        runs.push_back(step);
                        vector.push(step);
                    }
                    2 => prop_assert_eq!(runs.remove(runs.place(vector.len().saturating_sub(1))), vector.pop()),
                    3 => prop_assert_eq!(runs.remove(runs.place(0)), (!vector.is_empty()).then(|| vector.remove(0))),
                    4 | 5 => {
                        runs.insert(place, step);
                        vector.insert(at, step);
                    }
                    _ => prop_assert_eq!(runs.remove(place), (at < vector.len()).then(|| vector.remove(at))),
                }
                prop_assert_eq!(runs.len(), vector.len());
            }
            prop_assert!(runs.iter().eq(&vector));
            prop_assert!(runs.iter().rev().eq(vector.iter().rev()));
            let half = vector.len() / 3..vector.len() / 2;
            prop_assert!(runs.range(half.clone()).rev().eq(vector[half.clone()].iter().rev()));
            prop_assert!(runs.from(runs.place(half.start)).eq(&vector[half.start..]));
            prop_assert!(frozen.iter().eq(&before));
            prop_assert!(runs.runs.iter().all(|run| run.len == run.items.len() && (1..=RUN).contains(&run.len)));
        }

        #[test]
        fn what_is_sorted_is_found(items in proptest::collection::btree_set(0_u32..5000, 0..2000), wanted in 0_u32..5000) {
            let mut runs = Runs::<u32>::default();
            items.iter().rev().for_each(|item| runs.insert(runs.find(|there| there < item), *item));
            let found = runs.get(runs.find(|item| *item < wanted));
            prop_assert_eq!(found, items.range(wanted..).next());
            prop_assert!(runs.iter().eq(&items));
        }
    }

    #[test]
    fn a_huge_sequence_gets_longer_runs_and_still_splits_them_after_it_has_shrunk() {
        let (mut runs, many) = (Runs::<usize>::default(), 2 * RUN * RUNS_PER_ITEM);
        let single = |item| Run {
            items: Arc::new(vec![item]),
            len: 1,
        };
        (runs.runs, runs.len, runs.items) = ((0..many).map(single).collect(), many, many);
        runs.recount();
        (many..many + 7 * RUN).for_each(|item| runs.push_back(item));
        assert_eq!(runs.runs.len(), many + 3);
        runs.runs.drain(..many - 1);
        runs.len -= many - 1;
        runs.recount();
        let mut model = Vec::from_iter(runs.iter().copied());
        for index in [RUN, 0, 6 * RUN] {
            runs.insert(runs.place(index), index);
            model.insert(index, index);
        }
        assert!(runs.runs.len() > 4 && runs.iter().eq(&model));
    }
}
