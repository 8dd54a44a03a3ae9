//! A vector that grows and shrinks at its end.

use std::sync::Arc;

use super::{allocated, shared};

/// Items per page. A change copies the whole page. The copies are reference counts, which take some
/// dozen nanoseconds each.
const PAGE: usize = 64;
/// Pages per block. A change copies the block's reference counts. A clone of 100 million items
/// copies those of about 6000 blocks.
const BLOCK: usize = 256;

type Block<T> = Vec<Arc<[T]>>;

/// Full pages, and a tail that is shorter than a page.
#[derive(Clone, Debug)]
pub(crate) struct Pages<T> {
    blocks: Vec<Arc<Block<T>>>,
    /// Items in full pages.
    full: usize,
    tail: Vec<T>,
}

impl<T> Default for Pages<T> {
    fn default() -> Self {
        Self {
            blocks: Vec::new(),
            full: 0,
            tail: Vec::new(),
        }
    }
}

/// The length alone determines the blocks. Those that both vectors share are not read.
impl<T: PartialEq> PartialEq for Pages<T> {
    fn eq(&self, other: &Self) -> bool {
        let mut blocks = self.blocks.iter().zip(&other.blocks);
        (self.full, &self.tail) == (other.full, &other.tail)
            && blocks.all(|(one, other)| Arc::ptr_eq(one, other) || one == other)
    }
}

impl<T> Pages<T> {
    pub(crate) fn len(&self) -> usize {
        self.full + self.tail.len()
    }

    /// Without what the items point to.
    pub(crate) fn heap_bytes(&self) -> usize {
        let page = size_of::<Arc<[T]>>() + shared(PAGE * size_of::<T>());
        self.full / PAGE * page + allocated(self.tail.capacity() * size_of::<T>())
    }

    pub(crate) fn get(&self, place: usize) -> Option<&T> {
        if place >= self.full {
            return self.tail.get(place - self.full);
        }
        let page = place / PAGE;
        Some(&self.blocks[page / BLOCK][page % BLOCK][place % PAGE])
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        let pages = self.blocks.iter().flat_map(|block| block.iter());
        pages.flat_map(|page| page.iter()).chain(&self.tail)
    }
}

impl<T: Clone> Pages<T> {
    pub(crate) fn get_mut(&mut self, place: usize) -> Option<&mut T> {
        if place >= self.full {
            return self.tail.get_mut(place - self.full);
        }
        let page = place / PAGE;
        let block = Arc::make_mut(&mut self.blocks[page / BLOCK]);
        Some(&mut Arc::make_mut(&mut block[page % BLOCK])[place % PAGE])
    }

    pub(crate) fn push(&mut self, item: T) {
        self.tail.push(item);
        if self.tail.len() < PAGE {
            return;
        }
        let page = self.tail.drain(..).collect();
        match self.blocks.last_mut() {
            Some(block) if block.len() < BLOCK => Arc::make_mut(block).push(page),
            _ => self.blocks.push(Arc::new(vec![page])),
        }
        self.full += PAGE;
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        if self.tail.is_empty()
            && let Some(block) = self.blocks.last_mut()
        {
            let block = Arc::make_mut(block);
            let page = block.pop().expect("no block is empty");
            if block.is_empty() {
                self.blocks.pop();
            }
            self.tail.extend_from_slice(&page);
            self.full -= PAGE;
        }
        self.tail.pop()
    }

    /// Removes an item and moves the last one to its place.
    pub(crate) fn swap_remove(&mut self, place: usize) -> Option<T> {
        if place >= self.len() {
            return None;
        }
        let last = self.pop()?;
        match self.get_mut(place) {
            Some(item) => Some(std::mem::replace(item, last)),
            None => Some(last),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_does_what_a_vector_does_and_its_clones_stay(
            begin in 0_usize..40_000,
            steps in proptest::collection::vec((0_u8..4, any::<prop::sample::Index>()), 1..300),
        ) {
            let mut vector: Vec<usize> = (0..begin).collect();
            let mut pages = Pages::default();
            vector.iter().for_each(|item| pages.push(*item));
            let (frozen, before) = (pages.clone(), vector.clone());
            for (step, (what, place)) in steps.into_iter().enumerate() {
                let place = if vector.is_empty() { 0 } else { place.index(vector.len()) };
                match what {
                    0 => {
                        vector.push(step);
                        pages.push(step);
                    }
                    1 => prop_assert_eq!(pages.pop(), vector.pop()),
                    2 if vector.is_empty() => prop_assert_eq!(pages.swap_remove(0), None),
                    2 => prop_assert_eq!(pages.swap_remove(place), Some(vector.swap_remove(place))),
                    _ => {
                        let items = (pages.get_mut(place), vector.get_mut(place));
                        if let (Some(one), Some(other)) = items {
                            (*one, *other) = (step, step);
                        }
                    }
                }
                prop_assert_eq!((pages.len(), pages.get(place)), (vector.len(), vector.get(place)));
            }
            prop_assert!(pages.iter().eq(&vector));
            prop_assert!(frozen.iter().eq(&before));
        }
    }

    #[test]
    fn a_comparison_reads_no_shared_block() {
        // These would be unequal if they were read.
        let mut pages = Pages::default();
        (0..PAGE).for_each(|_| pages.push(f64::NAN));
        assert!(pages == pages.clone());
    }

    thread_local!(static COPIED: Cell<usize> = const { Cell::new(0) });

    struct Item;

    impl Clone for Item {
        fn clone(&self) -> Self {
            COPIED.with(|copied| copied.set(copied.get() + 1));
            Self
        }
    }

    #[test]
    fn a_change_behind_a_clone_copies_one_page_and_the_next_one_there_nothing() {
        let mut pages = Pages::default();
        (0..1_000_000).for_each(|_| pages.push(Item));
        let frozen = pages.clone();
        assert!(COPIED.take() < PAGE);
        *pages.get_mut(500_000).expect("there") = Item;
        assert_eq!(COPIED.take(), PAGE);
        *pages.get_mut(500_001).expect("there") = Item;
        assert_eq!(COPIED.take(), 0);
        assert_eq!(frozen.len(), 1_000_000);
    }
}
