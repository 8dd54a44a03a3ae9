//! An owner finds a mirror silent. Is that mirror's host dead, or does the owner's own host hear
//! nothing (rule R10)?
//!
//! The owner runs beside mirror A. One fault happens at any time: B's host dies, or nothing arrives
//! at the owner's host any more, while what it sends still leaves. Either way the two other hosts
//! must be able to go on.

use crate::case::{Case, Size};
use crate::search::Model;

const NAMES: [&str; 2] = ["B", "W"];
const B: usize = 0;
const W: usize = 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Fault {
    #[default]
    None,
    MirrorIsDead,
    OwnerIsDeaf,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    fault: Fault,
    /// The owner has dropped B for its silence.
    doubts: bool,
    /// Of B and W: whether a probe is unanswered, and whether the last one was answered.
    asked: [bool; 2],
    answered: [bool; 2],
    /// The owner has posted the view {A}, and which of B and W have stored it.
    has_posted: bool,
    stored: [bool; 2],
}

#[derive(Clone, Copy)]
enum Step {
    Fail(Fault),
    Ask(usize),
    Hear(usize),
    Doubt,
    Post,
    Store(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The owner leaves a silent mirror out without a probe.
    AsksNobody,
    /// An answer from before the silence counts.
    OldAnswerCounts,
    /// The owner waits for the answers of all members.
    AwaitsAll,
}

struct Hearing {
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let caught = |name, bug| Case::caught(name, Hearing { bug: Some(bug) });
    vec![
        Case::holds("hearing: 1 fault", Size::Small, Hearing { bug: None }),
        caught("hearing: no-roll-call", Bug::AsksNobody),
        caught("hearing: old-answer-counts", Bug::OldAnswerCounts),
        caught("hearing: all-must-answer", Bug::AwaitsAll),
    ]
}

impl Hearing {
    /// R10: with A, which the owner always hears, one more answer makes a majority.
    fn may_post(&self, now: &State) -> bool {
        let is_heard = match self.bug {
            Some(Bug::AsksNobody) => true,
            Some(Bug::AwaitsAll) => now.answered == [true; 2],
            _ => now.answered.contains(&true),
        };
        now.doubts && is_heard
    }
}

impl Model for Hearing {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State::default()
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut step = |step, is_possible: bool, change: &dyn Fn(&mut State)| {
            let mut after = *now;
            change(&mut after);
            if is_possible {
                visit(step, after);
            }
        };
        for fault in [Fault::MirrorIsDead, Fault::OwnerIsDeaf] {
            step(Step::Fail(fault), now.fault == Fault::None, &|after| {
                after.fault = fault
            });
        }
        for at in [B, W] {
            let lives = at == W || now.fault != Fault::MirrorIsDead;
            step(Step::Ask(at), !now.asked[at], &|after| after.asked[at] = true);
            let arrives = now.asked[at] && lives && now.fault != Fault::OwnerIsDeaf;
            step(Step::Hear(at), arrives, &|after| {
                (after.asked[at], after.answered[at]) = (false, true);
            });
            step(Step::Store(at), now.has_posted && lives, &|after| {
                after.stored[at] = true
            });
        }
        step(Step::Doubt, now.fault != Fault::None && !now.doubts, &|after| {
            after.doubts = true;
            if self.bug != Some(Bug::OldAnswerCounts) {
                (after.asked, after.answered) = ([false; 2], [false; 2]);
            }
        });
        step(Step::Post, self.may_post(now), &|after| after.has_posted = true);
    }

    fn violation(&self, now: &State) -> Option<String> {
        match now.fault {
            Fault::OwnerIsDeaf if now.stored.contains(&true) => {
                Some("B and W can be reached, and their view names only A".to_owned())
            }
            Fault::MirrorIsDead if now.doubts && now.answered[W] && !self.may_post(now) => {
                Some("the owner hears A and W, and waits for B".to_owned())
            }
            _ => None,
        }
    }

    fn describe(&self, _: &State, step: Step) -> String {
        match step {
            Step::Fail(Fault::OwnerIsDeaf) => "nothing arrives at the owner's host any more".to_owned(),
            Step::Fail(_) => "B's host dies".to_owned(),
            Step::Ask(at) => format!("the owner asks {}", NAMES[at]),
            Step::Hear(at) => format!("the owner gets the answer of {}", NAMES[at]),
            Step::Doubt => "the owner gives B up for its silence".to_owned(),
            Step::Post => "the owner posts the view {A}".to_owned(),
            Step::Store(at) => format!("{} stores it", NAMES[at]),
        }
    }
}
