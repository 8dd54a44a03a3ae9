//! Decides when the region's record of a service's containers may be outdated.
//!
//! A container that has just replaced one of the service may have a newer image, to which no other
//! host must go back. So its first write puts the record in doubt, until the owner has inspected
//! it.

use super::bugs::Bug;

/// A container that writes to the directory, and that the owner has not inspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Newcomer {
    /// The record would name it.
    Part,
    /// The record never names it, as with `docker compose run`.
    Visitor,
    /// The engine has not said in time which it is.
    Unknown,
}

/// Counts the doubts, since an inspection ends only those that arose before it began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Doubts {
    raised: u64,
    ended: u64,
}

impl Doubts {
    /// Returns whether the record is in doubt because of this writer.
    pub(crate) fn note_writer(&mut self, newcomer: Newcomer) -> bool {
        let casts_doubt = newcomer != Newcomer::Visitor || Bug::DoubtsOneOffJob.is_planted();
        self.raised += u64::from(casts_doubt);
        casts_doubt
    }

    /// Takes in an inspection that began when the doubts were as `before`.
    pub(crate) fn end(&mut self, before: Self) {
        self.ended = match Bug::ClearsLaterDoubt.is_planted() && before.is_open() {
            true => self.raised,
            false => self.ended.max(before.raised),
        };
    }

    pub(crate) fn is_open(self) -> bool {
        self.ended < self.raised
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_container_that_writes_during_an_inspection_keeps_the_doubt() {
        let mut doubts = Doubts::default();
        assert!(!doubts.note_writer(Newcomer::Visitor) && !doubts.is_open());
        assert!(doubts.note_writer(Newcomer::Part));
        let before = doubts;
        assert!(doubts.note_writer(Newcomer::Unknown));
        doubts.end(before);
        assert!(doubts.is_open());
        doubts.end(doubts);
        assert!(!doubts.is_open());
    }
}
