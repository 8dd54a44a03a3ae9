//! Operations that were posted to the mirrors and not delivered yet, in order.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use outlive_fabric::{Completion, OpId, Outcome, Refusal};

use super::members::Members;

/// See the module. Operations are numbered from 1.
#[derive(Debug, Default)]
pub(super) struct Ops {
    waiting: VecDeque<Op>,
    last: u64,
}

/// One operation.
#[derive(Debug)]
pub(super) struct Op {
    /// The members that have completed it, and those that joined later.
    done: Members,
    /// The answer that counts, and the mirror that gave it.
    answer: Option<(usize, Answer)>,
    posted: Instant,
    /// When the first mirror whose answer counts had completed it.
    first_done: Option<Instant>,
}

pub(super) type Answer = Result<Outcome, Refusal>;

impl Ops {
    /// Adds an operation, and returns its number.
    pub(super) fn push(&mut self) -> u64 {
        self.last += 1;
        self.waiting.push_back(Op {
            done: Members::default(),
            answer: None,
            posted: Instant::now(),
            first_done: None,
        });
        self.last
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Number of the oldest operation that was not delivered.
    pub(super) fn first(&self) -> u64 {
        self.last + 1 - self.waiting.len() as u64
    }

    /// A member has completed an operation. An answer counts only from an awaited mirror. Returns
    /// the mirror whose answer differs from that of the `lead`, if one does.
    pub(super) fn completed(
        &mut self,
        number: u64,
        index: usize,
        answer: Option<Answer>,
        lead: usize,
    ) -> Option<usize> {
        let at = usize::try_from(number.checked_sub(self.first())?).ok()?;
        let op = self.waiting.get_mut(at)?;
        op.done = op.done.with(index);
        let answer = answer?;
        op.first_done.get_or_insert_with(Instant::now);
        let Some((by, known)) = &mut op.answer else {
            op.answer = Some((index, answer));
            return None;
        };
        let differs = is_compared(known) && *known != answer;
        let other = if index == lead { *by } else { index };
        if index == lead {
            (*by, *known) = (index, answer);
        }
        differs.then_some(other)
    }

    /// A member gets operations only from now on: it need not complete the earlier ones.
    pub(super) fn joined(&mut self, index: usize) {
        for op in &mut self.waiting {
            op.done = op.done.with(index);
        }
    }

    /// Takes the oldest operation if all of `awaited` have completed it.
    pub(super) fn pop(&mut self, awaited: Members) -> Option<Completion> {
        let front = self.waiting.front()?;
        if !front.done.includes(awaited) || front.answer.is_none() {
            return None;
        }
        let op = OpId(self.first());
        let (_, result) = self.waiting.pop_front()?.answer?;
        Some(Completion { op, result })
    }

    /// Whether the oldest operation lacks an answer that counts.
    pub(super) fn lacks_answer(&self) -> bool {
        self.waiting.front().is_some_and(|front| front.answer.is_none())
    }

    /// The oldest operation, if some mirror has completed it and others have not: since when those
    /// are late, how long the faster one took, and which have completed it.
    pub(super) fn late(&self) -> Option<(Instant, Duration, Members)> {
        let front = self.waiting.front()?;
        let first_done = front.first_done?;
        Some((first_done, first_done - front.posted, front.done))
    }
}

/// Whether two mirrors must give the same answer. A persist can be carried out in different ways.
fn is_compared(answer: &Answer) -> bool {
    matches!(answer, Ok(Outcome::Read(_) | Outcome::Checksum(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Members {
        [0, 1].into_iter().collect()
    }

    #[test]
    fn an_operation_is_delivered_once_all_awaited_mirrors_have_it_and_in_order() {
        let mut ops = Ops::default();
        let [first, second] = [(); 2].map(|()| ops.push());
        let placed = || Some(Ok(Outcome::Placed));
        ops.completed(first, 0, placed(), 0);
        ops.completed(second, 0, placed(), 0);
        ops.completed(second, 1, placed(), 0);
        assert!(ops.pop(all()).is_none());
        assert_eq!(ops.late().map(|(_, _, done)| done), Some(Members::one(0)));
        ops.completed(first, 1, placed(), 0);
        assert_eq!(ops.pop(all()).map(|done| done.op), Some(OpId(first)));
        assert_eq!(ops.pop(all()).map(|done| done.op), Some(OpId(second)));
        assert_eq!((ops.len(), ops.first()), (0, second + 1));
    }

    #[test]
    fn the_lead_is_believed_where_two_mirrors_differ() {
        for lead_first in [true, false] {
            let mut ops = Ops::default();
            let number = ops.push();
            let mut answers = [(0, 7), (1, 8)];
            if !lead_first {
                answers.reverse();
            }
            let differing =
                answers.map(|(index, sum)| ops.completed(number, index, Some(Ok(Outcome::Checksum(sum))), 0));
            assert_eq!(differing, [None, Some(1)]);
            assert_eq!(ops.pop(all()).unwrap().result, Ok(Outcome::Checksum(7)));
        }
    }
}
