//! Which units vote after one was replaced, has come back, or has lost its memory (rules R4 and
//! R6).
//!
//! The region begins on A, B and W. Unit D can replace one of them. The same rule admits a new unit
//! and one that has lost its memory: a *blank* member votes only after it gets a view that both
//! other members have, and that was posted after it was found blank.
//!
//! Simplified, beyond what [`views`](crate::views) says: there are no power cuts, and a set is
//! confirmed as soon as it is placed.

mod owner;
mod state;

use crate::case::{Case, Size};
use crate::search::Model;
use state::{A, B, Owner, State, UNITS, Unit, View, W, bit, names};

const NAMES: [&str; 4] = ["A", "B", "W", "D"];

#[derive(Clone, Copy)]
enum Step {
    Admit { owner: usize, at: usize },
    TakeOver { owner: usize, from: usize },
    Post { owner: usize, in_sync: u8 },
    Replace { owner: usize, out: usize, by: usize },
    TakeBack { owner: usize },
    Resync { owner: usize, at: usize },
    StoreSet { at: usize },
    StoreView { at: usize, is_heard: bool },
    Free { at: usize },
    LoseMemory { at: usize },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A new member votes as soon as a view names it.
    NewMemberVotesImmediately,
    /// A former member joins again with what it still has.
    FormerMemberNotBlank,
    /// A successor counts the members that the manager named, not those of the highest view.
    CountsOldMembers,
    /// No bug, but a wrong expectation: a successor can go on whenever only one unit is
    /// unreachable.
    ExpectsSuccessor,
}

#[derive(Clone, Copy)]
struct Members {
    owners: usize,
    /// Views of the first owner, and of each later one.
    views: [u8; 2],
    replacements: u8,
    memory_losses: u8,
    /// Answers to views that are lost.
    lost_answers: u8,
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let two = Members {
        owners: 2,
        views: [2, 1],
        replacements: 1,
        memory_losses: 0,
        lost_answers: 0,
        bug: None,
    };
    let memory = Members {
        memory_losses: 1,
        lost_answers: 1,
        views: [2, 2],
        ..two
    };
    let answer = Members {
        lost_answers: 1,
        views: [3, 1],
        ..two
    };
    let bug = |name, bug| {
        Case::caught(
            name,
            Members {
                bug: Some(bug),
                views: [3, 1],
                ..two
            },
        )
    };
    let former = Members {
        bug: Some(Bug::FormerMemberNotBlank),
        replacements: 2,
        views: [3, 1],
        ..two
    };
    vec![
        bug("members: replace-without-stayers", Bug::NewMemberVotesImmediately),
        bug("members: old-members-counted", Bug::CountsOldMembers),
        Case::caught("members: member-back-with-old-view", former),
        bug(
            "members: no bug: a successor may have to wait",
            Bug::ExpectsSuccessor,
        ),
        Case::holds("members: 1 replacement", Size::Small, two),
        Case::holds(
            "members: 1 replacement, 3 views",
            Size::Large,
            Members { views: [3, 3], ..two },
        ),
        Case::holds("members: 1 replacement, 1 answer lost", Size::Large, answer),
        Case::holds(
            "members: 1 replacement, 1 answer and 1 memory lost",
            Size::Large,
            memory,
        ),
    ]
}

impl Members {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// R4: the highest view on the units that were reached, and the mirrors from which an owner may
    /// continue.
    fn sources(&self, units: &[Unit; 4], reached: u8) -> (View, u8) {
        let there = || {
            UNITS
                .into_iter()
                .filter(|at| reached & bit(*at) != 0 && !units[*at].is_blank())
        };
        let Some(view) = there().map(|at| units[at].view).max_by_key(View::rank) else {
            return (View::default(), 0);
        };
        let members = if self.has(Bug::CountsOldMembers) {
            bit(A) | bit(B) | bit(W)
        } else {
            view.members
        };
        let votes = there().filter(|at| members & bit(*at) != 0).count();
        let sources = there().filter(|at| view.in_sync & bit(*at) != 0);
        (
            view,
            if votes >= 2 {
                sources.fold(0, |all, at| all | bit(at))
            } else {
                0
            },
        )
    }

    fn steps_of_unit(&self, now: &State, at: usize, visit: &mut dyn FnMut(Step, State)) {
        let unit = &now.units[at];
        let who = usize::from(unit.writer);
        if let Some(owner) = now.owners.get(who).filter(|owner| owner.is_working) {
            if owner.joined & bit(at) != 0 && (unit.history[who] == 0 || owner.has_sets[at] == 0) {
                let mut after = *now;
                after.units[at].history[who] = 1;
                after.owners[who].has_sets[at] = 2;
                visit(Step::StoreSet { at }, after);
            }
            if self.may_store_view(now, who, at) {
                let view = owner.newest(who);
                let mut after = *now;
                after.units[at].view = view;
                if unit.is_blank() {
                    after.owners[who].given |= bit(at);
                }
                if now.lost_answers > 0 && unit.view != view {
                    let lost_answers = now.lost_answers - 1;
                    visit(
                        Step::StoreView { at, is_heard: false },
                        State {
                            lost_answers,
                            ..after
                        },
                    );
                }
                if owner.has_view[at] < owner.posted {
                    after.owners[who].has_view[at] = owner.posted;
                    visit(Step::StoreView { at, is_heard: true }, after);
                }
            }
        }
        if unit.is_blank() {
            return;
        }
        let mut blank = *now;
        blank.disconnect(at);
        blank.units[at] = Unit::blank();
        // The region's newest owner frees the space on a unit that is no member any more.
        let newest = now.owners.iter().rev().find(|owner| owner.settled > 0);
        if newest.is_some_and(|owner| owner.settled_members() & bit(at) == 0) {
            visit(Step::Free { at }, blank);
        }
        if now.memory_losses > 0 {
            let memory_losses = now.memory_losses - 1;
            visit(
                Step::LoseMemory { at },
                State {
                    memory_losses,
                    ..blank
                },
            );
        }
    }

    /// The loss of one unit stops the region, although an in-sync mirror is left.
    fn stops_without(&self, now: &State, absent: usize) -> bool {
        let there = 0b1111 & !bit(absent);
        let views = UNITS
            .into_iter()
            .filter(|at| *at != absent)
            .map(|at| now.units[at].view);
        let newest = views.max_by_key(View::rank);
        let has_mirror = newest.is_some_and(|view| view.in_sync & there != 0);
        has_mirror && self.sources(&now.units, there).1 == 0
    }
}

impl Model for Members {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        let members = bit(A) | bit(B) | bit(W);
        let in_sync = bit(A) | bit(B);
        let view = View {
            generation: 1,
            number: 1,
            members,
            in_sync,
        };
        let member = Unit {
            writer: 0,
            fence: 1,
            view,
            ..Unit::blank()
        };
        let mut first = Owner {
            is_working: true,
            posted: 1,
            settled: 1,
            joined: in_sync,
            has_view: [1, 1, 1, 0],
            has_sets: [1, 1, 0, 0],
            ..Owner::default()
        };
        first.views[0] = (members, in_sync);
        State {
            units: [member, member, member, Unit::blank()],
            owners: [first, Owner::default(), Owner::default()],
            acknowledged: [0; 3],
            replacements: self.replacements,
            memory_losses: self.memory_losses,
            lost_answers: self.lost_answers,
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut concluded = |step, mut after: State| {
            self.conclude(&mut after);
            visit(step, after);
        };
        for who in 0..self.owners {
            self.steps_of_owner(now, who, &mut concluded);
        }
        for at in UNITS {
            self.steps_of_unit(now, at, &mut concluded);
        }
    }

    fn exchanged(&self, now: &State) -> Option<State> {
        Some(now.exchanged())
    }

    fn violation(&self, now: &State) -> Option<String> {
        for reached in 1..16 {
            let (_, sources) = self.sources(&now.units, reached);
            let lacks = |at: &usize| {
                let history = now.units[*at].history;
                sources & bit(*at) != 0 && (0..3).any(|owner| history[owner] < now.acknowledged[owner])
            };
            if let Some(from) = UNITS.into_iter().find(lacks) {
                let (reached, from) = (names(reached), NAMES[from]);
                return Some(format!(
                    "a successor on {reached} may continue from {from}, which lacks a set"
                ));
            }
        }
        for (old, new) in [(0, 1), (0, 2), (1, 2)] {
            if now.acknowledged[new] > 0 && now.acknowledged[old] > now.owners[new].base[old] {
                return Some(format!(
                    "owner {new} continued without a set that owner {old} acknowledged"
                ));
            }
        }
        let absent = UNITS
            .into_iter()
            .find(|absent| self.has(Bug::ExpectsSuccessor) && self.stops_without(now, *absent));
        absent.map(|absent| format!("no successor can go on without {}", NAMES[absent]))
    }

    fn describe(&self, before: &State, step: Step) -> String {
        let writer = |at: usize| before.units[at].writer;
        match step {
            Step::Admit { owner, at } => {
                let View { members, in_sync, .. } = before.units[at].view;
                let (members, in_sync) = (names(members), names(in_sync));
                format!(
                    "{} admits owner {owner}, and has a view {{{in_sync}}} of {members}",
                    NAMES[at]
                )
            }
            Step::TakeOver { owner, from } => format!("owner {owner} continues from {}", NAMES[from]),
            Step::Post { owner, in_sync } => format!("owner {owner} posts a view {{{}}}", names(in_sync)),
            Step::Replace { owner, out, by } => {
                format!(
                    "owner {owner} posts a view with {} instead of {}",
                    NAMES[by], NAMES[out]
                )
            }
            Step::TakeBack { owner } => format!("owner {owner} posts a view with the members before"),
            Step::Resync { owner, at } => format!("owner {owner} resyncs {}", NAMES[at]),
            Step::StoreSet { at } => format!("{} stores a set of owner {}", NAMES[at], writer(at)),
            Step::StoreView { at, is_heard } => {
                let answer = if is_heard { "" } else { ", but the answer is lost" };
                format!(
                    "{} stores the newest view of owner {}{answer}",
                    NAMES[at],
                    writer(at)
                )
            }
            Step::Free { at } => format!("{} is no member any more, and its space is freed", NAMES[at]),
            Step::LoseMemory { at } => format!("{} loses its memory", NAMES[at]),
        }
    }
}
