//! The unit's incarnations in which sets were committed: a receipt names its own.

use std::collections::VecDeque;

use crate::primary::bounds::INCARNATIONS_KEPT;

/// See the module. There is always a current one.
#[derive(Debug)]
pub(in crate::primary) struct Incarnations {
    current: u64,
    /// Each with the index of the first set that was committed in it, oldest first.
    since: VecDeque<(u64, u64)>,
}

impl Incarnations {
    pub(in crate::primary) fn new(current: u64) -> Self {
        Self {
            current,
            since: VecDeque::from([(0, current)]),
        }
    }

    /// The one that the unit is in, or was when the connection was lost.
    pub(in crate::primary) fn current(&self) -> u64 {
        self.current
    }

    /// The one in which the set of this index was committed.
    pub(in crate::primary) fn of(&self, index: u64) -> u64 {
        let of = self.since.iter().rev().find(|(from, _)| *from <= index);
        of.map_or(self.current, |(_, incarnation)| *incarnation)
    }

    /// The unit is in this one, and commits the sets from index `from` on in it. Returns whether
    /// that is another one.
    pub(in crate::primary) fn enter(&mut self, incarnation: u64, from: u64) -> bool {
        if incarnation == self.current {
            return false;
        }
        self.current = incarnation;
        self.since.push_back((from, incarnation));
        if self.since.len() > INCARNATIONS_KEPT {
            self.since.pop_front();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_set_has_the_one_in_which_it_was_committed() {
        let mut incarnations = Incarnations::new(7);
        assert!(!incarnations.enter(7, 3));
        assert!(incarnations.enter(9, 5));
        assert_eq!([1, 4, 5, 6].map(|index| incarnations.of(index)), [7, 7, 9, 9]);
        for next in 10..10 + INCARNATIONS_KEPT as u64 {
            incarnations.enter(next, next);
        }
        assert!(incarnations.since.len() <= INCARNATIONS_KEPT);
    }
}
