//! The sets workload: clients add each element once. At the end, every acknowledged element must be
//! there.

use std::collections::BTreeSet;
use std::sync::Mutex;

use fastrand::Rng;
use serde::Serialize;

use crate::lock;
use crate::random::permille;

/// What is known about the elements while clients add them.
#[derive(Debug, Default)]
pub struct Adds {
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// Elements that were acknowledged or seen in a read, in this order. They must stay there.
    there: Vec<u64>,
    /// Elements that were sent and not acknowledged.
    unknown: BTreeSet<u64>,
    next: u64,
    doubled: Vec<u64>,
    missing: Vec<u64>,
}

/// The result of the comparison with a final read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SetsVerdict {
    /// Elements that were acknowledged or seen in a read.
    pub acknowledged: u64,
    /// Acknowledged, but missing in the final read. Each one is lost data.
    pub lost: Vec<u64>,
    /// In the final read, but never sent.
    pub unexpected: Vec<u64>,
    /// The first reply said that the set already had the element: it was added before it was
    /// requested, or twice.
    pub doubled: Vec<u64>,
    /// Acknowledged, but missing in a read during the run.
    pub missing_meanwhile: Vec<u64>,
    /// Sent, not acknowledged, and there. This is allowed.
    pub recovered: u64,
}

impl SetsVerdict {
    /// Whether nothing is wrong.
    pub fn holds(&self) -> bool {
        [
            &self.lost,
            &self.unexpected,
            &self.doubled,
            &self.missing_meanwhile,
        ]
        .iter()
        .all(|wrong| wrong.is_empty())
    }
}

impl Adds {
    /// Returns a new element and counts it as sent.
    pub fn send(&self) -> u64 {
        let mut known = lock(&self.known);
        let element = known.next;
        known.next += 1;
        known.unknown.insert(element);
        element
    }

    /// Records an acknowledged addition. `new` is whether the reply called the element new.
    pub fn acknowledge(&self, element: u64, new: bool) {
        let mut known = lock(&self.known);
        if known.unknown.remove(&element) {
            known.there.push(element);
        }
        if !new {
            known.doubled.push(element);
        }
    }

    /// Records a refused addition, which was never carried out.
    pub fn refuse(&self, element: u64) {
        lock(&self.known).unknown.remove(&element);
    }

    /// An element that must be there now, usually a recent one.
    pub(crate) fn pick(&self, random: &mut Rng) -> Option<u64> {
        let known = lock(&self.known);
        let recent = known.there.len().min(64);
        let from = if permille(random, 700) {
            known.there.len() - recent
        } else {
            0
        };
        random.choice(&known.there[from..]).copied()
    }

    /// Records whether a read found an element that must be there.
    pub fn note(&self, element: u64, there: bool) {
        if !there {
            lock(&self.known).missing.push(element);
        }
    }

    /// The number of elements sent.
    pub fn sent(&self) -> u64 {
        lock(&self.known).next
    }

    /// Compares with the final read of all sets.
    pub fn judge(&self, read: &BTreeSet<u64>) -> SetsVerdict {
        let known = lock(&self.known);
        let there: BTreeSet<u64> = known.there.iter().copied().collect();
        SetsVerdict {
            acknowledged: there.len() as u64,
            lost: there.difference(read).copied().collect(),
            unexpected: read
                .iter()
                .copied()
                .filter(|element| !there.contains(element) && !known.unknown.contains(element))
                .collect(),
            doubled: known.doubled.clone(),
            missing_meanwhile: known.missing.clone(),
            recovered: read.intersection(&known.unknown).count() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Elements 0 and 1 are acknowledged, 2 is unknown, 3 is refused.
    fn adds() -> Adds {
        let adds = Adds::default();
        for _ in 0..4 {
            adds.send();
        }
        adds.acknowledge(0, true);
        adds.acknowledge(1, true);
        adds.refuse(3);
        adds
    }

    fn read(elements: &[u64]) -> BTreeSet<u64> {
        elements.iter().copied().collect()
    }

    #[test]
    fn what_nobody_heard_of_may_be_there_or_not() {
        assert!(adds().judge(&read(&[0, 1])).holds());
        let verdict = adds().judge(&read(&[0, 1, 2]));
        assert!(verdict.holds());
        assert_eq!((verdict.acknowledged, verdict.recovered), (2, 1));
    }

    #[test]
    fn a_lost_addition_is_caught() {
        let verdict = adds().judge(&read(&[0, 2]));
        assert_eq!(verdict.lost, [1]);
        assert!(!verdict.holds());
    }

    #[test]
    fn what_was_never_sent_or_was_refused_is_caught() {
        let verdict = adds().judge(&read(&[0, 1, 3, 77]));
        assert_eq!(verdict.unexpected, [3, 77]);
        assert!(!verdict.holds());
    }

    #[test]
    fn an_addition_that_was_done_twice_is_caught() {
        let adds = adds();
        let element = adds.send();
        adds.acknowledge(element, false);
        let verdict = adds.judge(&read(&[0, 1, 4]));
        assert_eq!(verdict.doubled, [4]);
        assert!(!verdict.holds());
    }

    #[test]
    fn one_that_was_missing_for_a_while_is_caught() {
        let adds = adds();
        adds.note(0, false);
        adds.note(1, true);
        let verdict = adds.judge(&read(&[0, 1]));
        assert_eq!(verdict.missing_meanwhile, [0]);
        assert!(!verdict.holds());
    }
}
