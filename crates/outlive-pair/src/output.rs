//! Replies that wait for their commit.
//!
//! A reply leaves only when two conditions hold. Every set that it may reflect is committed. And an
//! operation on the write connection that began after the request arrived has succeeded, which
//! proves ownership. A commit is such an operation; a batch with only reads asks for a
//! confirmation, unless a lease covers it. Replies leave in the order in which their requests were
//! carried out.

use std::collections::VecDeque;

use crate::CallError;

/// Identifies a call in progress within one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// A reply, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The call that it answers.
    pub call: CallId,
    /// The reply or the error.
    pub result: Result<Vec<u8>, CallError>,
    /// Whether the request is journalled. Its effect may then survive even if the caller gets no
    /// answer.
    pub journalled: bool,
}

/// The answers that are held.
#[derive(Debug, Default)]
pub struct Output {
    held: VecDeque<Held>,
    answers: usize,
    last_appended: u64,
    next_confirm: u64,
    committed: u64,
    confirmed: u64,
}

#[derive(Debug)]
struct Held {
    /// Every set up to this sequence must be committed.
    after: u64,
    /// This confirmation must have succeeded. Set for answers without a commit of their own.
    confirm: Option<u64>,
    answers: Vec<Answer>,
}

impl Output {
    /// Holds `answers` until `sequence`, the set just appended for them, is committed.
    pub fn hold_for_commit(&mut self, sequence: u64, answers: Vec<Answer>) {
        self.last_appended = self.last_appended.max(sequence);
        self.answers += answers.len();
        self.held.push_back(Held {
            after: sequence,
            confirm: None,
            answers,
        });
    }

    /// Holds `answers` until every appended set is committed and a confirmation has succeeded. The
    /// caller posts that confirmation next. Returns its number.
    pub fn hold_for_confirm(&mut self, answers: Vec<Answer>) -> u64 {
        self.next_confirm += 1;
        self.answers += answers.len();
        // One that only renews a lease must not hold the later answers back.
        if !answers.is_empty() {
            self.held.push_back(Held {
                after: self.last_appended,
                confirm: Some(self.next_confirm),
                answers,
            });
        }
        self.next_confirm
    }

    /// Holds `answers` only until every appended set is committed, because a lease covers them.
    /// Returns those that may leave now.
    pub(crate) fn hold_leased(&mut self, answers: Vec<Answer>) -> Vec<Answer> {
        self.hold_for_commit(self.last_appended, answers);
        self.release()
    }

    /// Every set up to `sequence` is committed. Returns the answers that may leave now.
    pub fn committed(&mut self, sequence: u64) -> Vec<Answer> {
        self.committed = self.committed.max(sequence);
        self.release()
    }

    /// This confirmation and every earlier one have succeeded. Returns the answers that may leave
    /// now.
    pub fn confirmed(&mut self, confirm: u64) -> Vec<Answer> {
        self.confirmed = self.confirmed.max(confirm);
        self.release()
    }

    /// The member is no longer primary. Returns an error for every answer that is held: the outcome
    /// is unknown if the request was journalled, and nothing was carried out otherwise. Nothing is
    /// held afterwards.
    pub fn fail(&mut self, primary: Option<&str>) -> Vec<Answer> {
        let primary = primary.map(str::to_owned);
        let held = std::mem::take(self).held;
        held.into_iter()
            .flat_map(|held| held.answers)
            .map(|answer| {
                let primary = primary.clone();
                let error = if answer.journalled {
                    CallError::OutcomeUnknown { primary }
                } else {
                    CallError::NotPrimary { primary }
                };
                Answer {
                    result: Err(error),
                    ..answer
                }
            })
            .collect()
    }

    /// Whether no answer is held.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Number of answers that are held.
    pub fn len(&self) -> usize {
        self.answers
    }

    /// Highest sequence that is known to be committed.
    pub fn committed_sequence(&self) -> u64 {
        self.committed
    }

    fn release(&mut self) -> Vec<Answer> {
        let mut free = Vec::new();
        while let Some(held) = self.held.pop_front_if(|held| {
            held.after <= self.committed && held.confirm.is_none_or(|confirm| confirm <= self.confirmed)
        }) {
            if free.is_empty() {
                free = held.answers;
            } else {
                free.extend(held.answers);
            }
        }
        self.answers -= free.len();
        free
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(call: u64, journalled: bool) -> Vec<Answer> {
        vec![Answer {
            call: CallId(call),
            result: Ok(vec![]),
            journalled,
        }]
    }

    fn calls(answers: &[Answer]) -> Vec<u64> {
        answers.iter().map(|answer| answer.call.0).collect()
    }

    #[test]
    fn the_renewal_of_a_lease_holds_no_leased_read_back() {
        let mut output = Output::default();
        output.hold_for_confirm(Vec::new());
        assert_eq!(calls(&output.hold_leased(answer(1, false))), [1]);
    }

    #[test]
    fn replies_leave_in_order_and_never_before_their_commit() {
        let mut output = Output::default();
        output.hold_for_commit(7, answer(1, true));
        let confirm = output.hold_for_confirm(answer(2, false));
        output.hold_for_commit(9, answer(3, true));
        assert_eq!(output.len(), 3);
        assert!(
            output.confirmed(confirm).is_empty(),
            "the read saw set 7, which is not committed"
        );
        assert_eq!(calls(&output.committed(7)), [1, 2]);
        assert_eq!(calls(&output.committed(9)), [3]);
        assert!(output.is_empty());
    }

    #[test]
    fn a_read_waits_for_its_confirmation_though_all_is_committed() {
        let mut output = Output::default();
        output.hold_for_commit(7, vec![]);
        assert!(output.committed(7).is_empty());
        let first = output.hold_for_confirm(answer(1, false));
        let second = output.hold_for_confirm(answer(2, false));
        assert!(output.committed(7).is_empty());
        assert_eq!(calls(&output.confirmed(first)), [1]);
        assert_eq!(calls(&output.confirmed(second)), [2]);
    }

    #[test]
    fn a_lost_role_tells_what_may_have_happened() {
        let mut output = Output::default();
        output.hold_for_commit(7, answer(1, true));
        output.hold_for_confirm(answer(2, false));
        let told: Vec<_> = output
            .fail(Some("b:1"))
            .into_iter()
            .map(|answer| answer.result)
            .collect();
        let primary = Some("b:1".to_owned());
        assert_eq!(
            told,
            [
                Err(CallError::OutcomeUnknown {
                    primary: primary.clone()
                }),
                Err(CallError::NotPrimary { primary })
            ]
        );
        assert_eq!((output.is_empty(), output.len()), (true, 0));
        assert!(output.committed(100).is_empty());
    }
}
