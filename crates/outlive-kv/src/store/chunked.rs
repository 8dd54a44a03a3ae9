//! An array in small chunks, so that no change fills, moves or frees much memory at once.

/// Items of a chunk.
const CHUNK: usize = 1024;

/// It may have gaps, whose items are missing or have the default value.
#[derive(Clone, Debug, Default)]
pub(super) struct Chunked<T> {
    chunks: Vec<Vec<T>>,
    capacity: usize,
}

impl<T: Copy + Default> Chunked<T> {
    pub(super) fn heap_bytes(&self) -> usize {
        self.capacity * size_of::<T>()
    }

    /// An item that has been set.
    pub(super) fn at(&self, index: usize) -> T {
        self.chunks[index / CHUNK][index % CHUNK]
    }

    pub(super) fn set(&mut self, index: usize, item: T) {
        if self.chunks.len() <= index / CHUNK {
            self.chunks.resize(index / CHUNK + 1, Vec::new());
        }
        let (chunk, at) = (&mut self.chunks[index / CHUNK], index % CHUNK);
        if chunk.len() <= at {
            self.capacity -= chunk.capacity();
            chunk.resize((at + 1).next_power_of_two(), T::default());
            self.capacity += chunk.capacity();
        }
        chunk[at] = item;
    }

    /// Frees the chunks that so many items and one more do not need.
    pub(super) fn shrink_to(&mut self, len: usize) {
        while self.chunks.len() > len / CHUNK + 1 {
            self.capacity -= self.chunks.pop().map_or(0, |chunk| chunk.capacity());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_and_removed_items_take_no_memory() {
        let mut array = Chunked::<u8>::default();
        array.set(1000 * CHUNK - 1, 7);
        array.set(CHUNK - 1, 8);
        assert_eq!((array.at(1000 * CHUNK - 1), array.heap_bytes()), (7, 2 * CHUNK));
        array.shrink_to(CHUNK);
        assert_eq!((array.at(CHUNK - 1), array.heap_bytes()), (8, CHUNK));
    }
}
