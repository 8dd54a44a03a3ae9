//! A region on one unit becomes a mirrored one, while owners come and go.
//!
//! The region is on A, the *old member*. The manager makes B and W with a view that names A alone,
//! and then writes the new members into the catalogs, A's last. An owner that asks from then on
//! learns of three members. It writes its first view to A before any other member.
//!
//! Simplified: one step writes and confirms. Of all that may happen to the mirrored region, only
//! one thing does: B is resynced, named in sync, and goes on without A.

use crate::case::{Case, Size};
use crate::search::Model;

const A: usize = 0;
const B: usize = 1;
const W: usize = 2;
const UNITS: [usize; 3] = [A, B, W];
const NAMES: [&str; 3] = ["A", "B", "W"];
const OWNERS: usize = 3;
const SETS: u8 = 3;
/// The view that B and W begin with. With it, A is the source although it has no view.
const GROWN: u8 = 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Stage {
    #[default]
    Waiting,
    /// It owns a region on one unit.
    Single,
    /// It has found A in sync, and its first view is not settled.
    Beginning,
    /// A is in sync.
    Mirrored,
    /// B goes on without A.
    WithoutA,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Owner {
    stage: Stage,
    /// The number of members for which the manager has given it tickets.
    members: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    owners: [Owner; OWNERS],
    /// The last owner that each unit has admitted, counted from 1.
    admitted: [u8; 3],
    /// 0: no view. Numbers rise from owner to owner. Odd: A is in sync. Even: B is.
    views: [u8; 3],
    /// Sets on A and B.
    sets: [u8; 2],
    acknowledged: u8,
    /// The number of members in A's catalog.
    members: u8,
    /// An owner went on without an acknowledged set.
    has_lost: bool,
}

#[derive(Clone, Copy)]
enum Step {
    Grow,
    Ask(usize),
    Admit(usize, usize),
    GoOn(usize),
    StoreView(usize, usize),
    Commit(usize),
    DropA(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The owner writes its first view to all members in one step.
    OthersBeforeOldMember,
    /// The new members begin without a view.
    NewMembersBlank,
    /// Tickets for a region on one unit stay valid when the manager names the new members.
    OldTicketsSurvive,
}

struct Growing {
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let bug = |name, bug| Case::caught(name, Growing { bug: Some(bug) });
    vec![
        Case::holds("growing: 3 owners", Size::Small, Growing { bug: None }),
        bug("growing: old-member-last", Bug::OthersBeforeOldMember),
        bug("growing: new-members-blank", Bug::NewMembersBlank),
        bug("growing: old-tickets-survive", Bug::OldTicketsSurvive),
    ]
}

impl Growing {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn steps_of_owner(&self, now: &State, who: usize, visit: &mut dyn FnMut(Step, State)) {
        let admits = |unit: usize| usize::from(now.admitted[unit]) == who + 1;
        let owner = now.owners[who];
        let with = |stage, members| {
            let mut after = *now;
            after.owners[who] = Owner { stage, members };
            after
        };
        if owner.members < now.members {
            let mut after = with(Stage::Waiting, now.members);
            if now.members > 1 && !self.has(Bug::OldTicketsSurvive) {
                // The manager has voided all earlier tickets, and stopped their connections.
                let is_old = |owner: &&mut Owner| owner.members == 1;
                after
                    .owners
                    .iter_mut()
                    .filter(is_old)
                    .for_each(|owner| *owner = Owner::default());
            }
            visit(Step::Ask(who), after);
        }
        for unit in UNITS.into_iter().take(usize::from(owner.members)) {
            if usize::from(now.admitted[unit]) <= who {
                let mut after = *now;
                after.admitted[unit] = who as u8 + 1;
                visit(Step::Admit(who, unit), after);
            }
        }
        let first = first_view(who);
        match owner.stage {
            Stage::Waiting if owner.members > 0 => {
                if let Some((stage, sets)) = find(now, owner.members, admits) {
                    let mut after = with(stage, owner.members);
                    after.has_lost |= sets < now.acknowledged;
                    visit(Step::GoOn(who), after);
                }
            }
            Stage::Beginning | Stage::Mirrored => {
                for unit in UNITS
                    .into_iter()
                    .filter(|unit| admits(*unit) && now.views[*unit] < first)
                {
                    if unit != A && now.views[A] == 0 && !self.has(Bug::OthersBeforeOldMember) {
                        continue;
                    }
                    let mut after = *now;
                    after.views[unit] = first;
                    if after.views.iter().filter(|view| **view == first).count() >= 2 {
                        after.owners[who].stage = Stage::Mirrored;
                    }
                    visit(Step::StoreView(who, unit), after);
                }
            }
            _ => {}
        }
        if owner.stage == Stage::Mirrored && UNITS.into_iter().all(|at| admits(at) && now.views[at] == first)
        {
            let mut after = with(Stage::WithoutA, owner.members);
            after.sets[B] = now.sets[A];
            (after.views[B], after.views[W]) = (first + 1, first + 1);
            visit(Step::DropA(who), after);
        }
        let lead = if owner.stage == Stage::WithoutA { B } else { A };
        let may_commit = matches!(owner.stage, Stage::Single | Stage::Mirrored | Stage::WithoutA);
        if may_commit && admits(lead) && now.acknowledged < SETS {
            let mut after = *now;
            after.sets[lead] += 1;
            after.acknowledged = after.acknowledged.max(after.sets[lead]);
            visit(Step::Commit(who), after);
        }
    }
}

/// The owner's view that names A alone. The next number names B.
fn first_view(who: usize) -> u8 {
    GROWN + 2 * (who as u8 + 1)
}

/// The owner's next stage and the sets that it finds, if enough units have admitted it.
fn find(now: &State, members: u8, admits: impl Fn(usize) -> bool) -> Option<(Stage, u8)> {
    if members == 1 {
        return admits(A).then_some((Stage::Single, now.sets[A]));
    }
    let there = || {
        UNITS
            .into_iter()
            .filter(|unit| admits(*unit) && now.views[*unit] != 0)
    };
    let newest = there().map(|unit| now.views[unit]).max()?;
    let (stage, source) = match newest % 2 {
        1 => (Stage::Beginning, A),
        _ => (Stage::WithoutA, B),
    };
    let is_source = admits(source) && (now.views[source] != 0 || newest == GROWN);
    (is_source && there().count() >= 2).then_some((stage, now.sets[source]))
}

impl Model for Growing {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        let mut owners = [Owner::default(); OWNERS];
        owners[0] = Owner {
            stage: Stage::Single,
            members: 1,
        };
        State {
            owners,
            admitted: [1, 0, 0],
            views: [0; 3],
            sets: [1, 0],
            acknowledged: 1,
            members: 1,
            has_lost: false,
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        for who in 0..OWNERS {
            self.steps_of_owner(now, who, visit);
        }
        if now.members == 1 {
            let view = if self.has(Bug::NewMembersBlank) { 0 } else { GROWN };
            visit(
                Step::Grow,
                State {
                    members: 3,
                    views: [0, view, view],
                    ..*now
                },
            );
        }
    }

    fn violation(&self, now: &State) -> Option<String> {
        if now.has_lost {
            return Some("an owner went on without an acknowledged set".to_owned());
        }
        let is_stuck = find(now, now.members, |_| true).is_none();
        is_stuck.then(|| "all units can be reached, and no owner can go on".to_owned())
    }

    fn describe(&self, now: &State, step: Step) -> String {
        match step {
            Step::Grow => "the manager makes B and W, and writes the members into the catalogs".to_owned(),
            Step::Ask(who) => format!("owner {who} gets tickets for {} members", now.members),
            Step::Admit(who, unit) => format!("{} admits owner {who}", NAMES[unit]),
            Step::GoOn(who) => format!("owner {who} goes on"),
            Step::StoreView(who, unit) => format!("{} stores owner {who}'s view {{A}}", NAMES[unit]),
            Step::Commit(who) => format!("owner {who} has a set acknowledged"),
            Step::DropA(who) => format!("owner {who} has resynced B, and goes on without A"),
        }
    }
}
