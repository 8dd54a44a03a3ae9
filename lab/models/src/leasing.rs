//! A primary answers reads during a lease. When may a successor acknowledge a write?
//!
//! Three members own the region in turn, at any time. Each may or may not take leases. Time passes
//! in steps, and each clock counts a step as two or three units. Any member may pause for any time,
//! and answers of the units may be late.

use crate::case::{Case, Size};
use crate::search::Model;

const MEMBERS: usize = 3;
/// In units of the holder's clock.
const LEASE: u8 = 6;
/// In units of the successor's clock, which may be faster by a half.
const WAIT: u8 = 9;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Member {
    /// What remains of its wait. `None` before its takeover, and from its beginning on.
    waits: Option<u8>,
    has_begun: bool,
    takes_leases: bool,
    /// What would remain of the lease that it has asked for, and whether the units have agreed.
    asked: Option<(u8, bool)>,
    lease: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct State {
    owner: usize,
    /// What the region records of the last member that has begun.
    is_leased: bool,
    members: [Member; MEMBERS],
}

#[derive(Clone, Copy)]
enum Step {
    /// The bits name the members whose clocks are fast.
    Pass(u8),
    TakeOver,
    Begin(bool),
    Ask(usize),
    Agree(usize),
    Hear(usize),
    End,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The successor goes by its own option, and not by the region's record.
    OwnOption,
    /// The lease counts from the answer.
    FromAnswer,
    /// The successor waits only as long as a lease lasts.
    NoMargin,
    /// The successor replaces the record before it waits.
    RecordsFirst,
    /// A primary keeps its lease after it has recorded its end.
    ReadsAfterEnd,
}

struct Leasing {
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let caught = |name, bug| Case::caught(name, Leasing { bug: Some(bug) });
    vec![
        Case::holds("leasing: 3 owners", Size::Small, Leasing { bug: None }),
        caught("leasing: own-option", Bug::OwnOption),
        caught("leasing: from-answer", Bug::FromAnswer),
        caught("leasing: no-margin", Bug::NoMargin),
        caught("leasing: records-first", Bug::RecordsFirst),
        caught("leasing: reads-after-end", Bug::ReadsAfterEnd),
    ]
}

impl Member {
    fn pass(&mut self, units: u8) {
        let asked = self.asked.as_mut().map(|(left, _)| left);
        for left in [self.waits.as_mut(), asked, Some(&mut self.lease)]
            .into_iter()
            .flatten()
        {
            *left = left.saturating_sub(units);
        }
    }
}

impl Model for Leasing {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        let mut start = State::default();
        start.members[0].waits = Some(0);
        start
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut step = |step, is_possible: bool, change: &dyn Fn(&mut State)| {
            if is_possible {
                let mut after = *now;
                change(&mut after);
                visit(step, after);
            }
        };
        let (has, owner) = (|bug| self.bug == Some(bug), now.members[now.owner]);
        for fast in 0..1 << MEMBERS {
            step(Step::Pass(fast), true, &|after| {
                for (at, member) in after.members.iter_mut().enumerate() {
                    member.pass(2 + (fast >> at & 1));
                }
            });
        }
        step(Step::TakeOver, now.owner + 1 < MEMBERS, &|after| {
            let wait = if has(Bug::NoMargin) { LEASE } else { WAIT };
            after.owner += 1;
            after.members[after.owner].waits = Some(if now.is_leased { wait } else { 0 });
            after.is_leased &= !has(Bug::RecordsFirst);
        });
        for takes_leases in [false, true] {
            let skips_wait = has(Bug::OwnOption) && !takes_leases;
            let may_begin = owner.waits.is_some_and(|left| left == 0 || skips_wait);
            step(Step::Begin(takes_leases), may_begin, &|after| {
                after.is_leased = takes_leases;
                after.members[now.owner] = Member {
                    has_begun: true,
                    takes_leases,
                    ..Member::default()
                };
            });
        }
        step(Step::End, owner.takes_leases, &|after| {
            after.is_leased = false;
            if !has(Bug::ReadsAfterEnd) {
                after.members[now.owner] = Member::default();
            }
        });
        for (at, member) in now.members.iter().enumerate() {
            step(
                Step::Ask(at),
                member.takes_leases && member.asked.is_none(),
                &|after| {
                    after.members[at].asked = Some((LEASE, false));
                },
            );
            let Some((left, is_agreed)) = member.asked else {
                continue;
            };
            step(Step::Agree(at), at == now.owner, &|after| {
                after.members[at].asked = Some((left, true));
            });
            step(Step::Hear(at), is_agreed, &|after| {
                let lease = if has(Bug::FromAnswer) { LEASE } else { left };
                (after.members[at].lease, after.members[at].asked) = (lease, None);
            });
        }
    }

    fn violation(&self, now: &State) -> Option<String> {
        let writer = now.members.iter().rposition(|member| member.has_begun)?;
        let reader = now.members[..writer].iter().position(|member| member.lease > 0)?;
        Some(format!(
            "member {writer} acknowledges writes while member {reader} answers reads"
        ))
    }

    fn describe(&self, before: &State, step: Step) -> String {
        let owner = before.owner;
        match step {
            Step::Pass(fast) => format!("time passes, quickly for the members {fast:03b}"),
            Step::TakeOver => format!("member {} fences member {owner}", owner + 1),
            Step::Begin(true) => format!("member {owner} begins, and records that it takes leases"),
            Step::Begin(false) => format!("member {owner} begins without leases"),
            Step::Ask(at) => format!("member {at} asks for a confirmation"),
            Step::Agree(at) => format!("the units confirm that member {at} is the owner"),
            Step::Hear(at) => format!("member {at} gets that answer"),
            Step::End => format!("member {owner} records its end"),
        }
    }
}
