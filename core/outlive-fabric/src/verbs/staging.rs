//! Registered memory between the caller and the network. Operations copy their data through it,
//! unless that is [lent](super::lending).
//!
//! Buffers are allocated and freed in the order of posting, so it is a ring.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use super::sys::chain::Local;
use super::sys::domain::Purpose;
use super::sys::{Domain, Registration};
use super::totals::count_copy;
use crate::mapping::Mapping;

/// Buffers begin at multiples of this, so that no two share a cache line.
const ALIGN: usize = 64;

pub(super) struct Staging {
    memory: Registration,
    ring: Ring,
}

impl Staging {
    /// `len` bytes for buffers, and one spare byte after them.
    pub(super) fn new(domain: &Arc<Domain>, len: usize) -> io::Result<Self> {
        let mapping = Arc::new(Mapping::anonymous(len + 1)?);
        Ok(Self {
            memory: Registration::new(domain, &mapping, (0, len + 1), Purpose::Local)?,
            ring: Ring::new(len),
        })
    }

    /// Allocates a buffer of `len` bytes. `None` while there is no room.
    pub(super) fn take(&mut self, len: usize) -> Option<usize> {
        self.ring.take(len)
    }

    /// Whether [`take`](Self::take) would succeed.
    pub(super) fn has_room(&self, len: usize) -> bool {
        self.ring.find(len).is_some()
    }

    /// Frees the oldest place.
    pub(super) fn give_back(&mut self) {
        self.ring.give_back();
    }

    /// A byte outside of all buffers: the destination of reads whose data is not needed.
    pub(super) fn spare(&self) -> usize {
        self.ring.len
    }

    pub(super) fn local(&self, at: usize, len: usize) -> Local {
        self.memory.local(at, len)
    }

    /// The CRC-32C of what a completed read has fetched.
    pub(super) fn checksum(&self, at: usize, len: usize) -> u32 {
        self.memory.mapping().checksum(at, len)
    }

    pub(super) fn store(&self, at: usize, bytes: &[u8]) {
        count_copy(bytes.len());
        self.memory.mapping().store(at, bytes);
    }

    pub(super) fn load(&self, at: usize, into: &mut [u8]) {
        count_copy(into.len());
        self.memory.mapping().load(at, into);
    }
}

/// The allocated parts of the ring.
#[derive(Debug)]
struct Ring {
    len: usize,
    /// The start of the next place.
    head: usize,
    /// The start and the end of each allocated buffer.
    taken: VecDeque<(usize, usize)>,
}

impl Ring {
    fn new(len: usize) -> Self {
        Self {
            len,
            head: 0,
            taken: VecDeque::new(),
        }
    }

    fn take(&mut self, len: usize) -> Option<usize> {
        let at = self.find(len)?;
        self.head = at + occupied(len);
        self.taken.push_back((at, self.head));
        Some(at)
    }

    /// The start of a free range for `len` bytes.
    fn find(&self, len: usize) -> Option<usize> {
        let free = |at: usize, end: usize| (at + occupied(len) <= end).then_some(at);
        match self.taken.front() {
            None => free(0, self.len),
            // The free space lies after the head, and before the oldest buffer.
            Some((first, _)) if self.head > *first => free(self.head, self.len).or_else(|| free(0, *first)),
            Some((first, _)) => free(self.head, *first),
        }
    }

    fn give_back(&mut self) {
        self.taken.pop_front();
    }
}

/// The length of the buffer that `len` bytes get.
fn occupied(len: usize) -> usize {
    len.max(1).next_multiple_of(ALIGN)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn places_never_overlap(steps in prop::collection::vec((0..700_usize, any::<bool>()), 1..200)) {
            let mut ring = Ring::new(4096);
            let mut taken: VecDeque<std::ops::Range<usize>> = VecDeque::new();
            for (len, give_back) in steps {
                if give_back {
                    ring.give_back();
                    taken.pop_front();
                } else if let Some(at) = ring.take(len) {
                    let place = at..at + len.max(1);
                    prop_assert!(place.end <= 4096 && at % ALIGN == 0);
                    for other in &taken {
                        prop_assert!(place.end <= other.start || other.end <= place.start);
                    }
                    taken.push_back(place);
                } else {
                    // Only lack of room may fail an allocation: an empty ring can hold any buffer
                    // up to its size.
                    prop_assert!(!taken.is_empty());
                }
            }
        }
    }

    #[test]
    fn all_of_it_can_be_used() {
        let mut ring = Ring::new(256);
        assert_eq!(
            [ring.take(128), ring.take(128), ring.take(1)],
            [Some(0), Some(128), None]
        );
        ring.give_back();
        assert_eq!(
            [ring.take(64), ring.take(64), ring.take(1)],
            [Some(0), Some(64), None]
        );
        ring.give_back();
        assert_eq!(ring.take(128), Some(128));
    }
}
