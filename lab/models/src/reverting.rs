//! Which mirror may a client read after one member has returned with any earlier state of its
//! medium (rule R12)?
//!
//! An owner writes sets and views to the mirrors A and B and the witness W. Any member may restart,
//! and one may go back. In each state the owner could end, so each state is checked as a client
//! would find it: with all three members, and with each one unreachable.
//!
//! Simplified: there is one history, since [`views`](crate::views) shows that owners do not
//! overlap. All writes are persistent, and a resync is one step.

use crate::case::{Case, Size};
use crate::search::Model;

const NAMES: [&str; 3] = ["A", "B", "W"];
const W: usize = 2;
const MIRRORS: [usize; 2] = [0, 1];
const ALL: [usize; 3] = [0, 1, W];
const MAJORITIES: [[usize; 2]; 3] = [[0, 1], [0, W], [1, W]];

#[derive(Clone, Copy)]
struct Bounds {
    sets: u8,
    views: u8,
    restarts: u8,
    bug: Option<Bug>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The vote of a restarted member spares the client the third one.
    RestartedVotes,
    /// A restarted mirror serves although it lacks the view that names it.
    IgnoresOwnView,
    /// Two restarted mirrors with the same view count as equal.
    DoesNotCompare,
    /// The floor on the witness is not looked at.
    IgnoresWitness,
    /// A restarted mirror that lacks the view never serves, even if no other can be better.
    RefusesAfterPowerCut,
    /// A view names a mirror's new incarnation before its resync.
    NamesNewIncarnation,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct View {
    number: u8,
    in_sync: [bool; 2],
    incarnations: [u8; 3],
    /// Only for the checks: the sets that were acknowledged when it was posted.
    acknowledged: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Medium {
    view: View,
    /// A mirror's sets, or the witness's floor.
    sets: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct State {
    media: [Medium; 3],
    incarnations: [u8; 3],
    /// The owner's newest view, and the members that have confirmed it.
    posted: View,
    confirmed: [bool; 3],
    /// The mirrors that get the owner's sets.
    joined: [bool; 2],
    acknowledged: u8,
    copy: Option<(usize, Medium)>,
    reverted: Option<usize>,
    restarts: u8,
}

#[derive(Clone, Copy)]
enum Step {
    Post([bool; 2]),
    At(usize, &'static str),
}

impl State {
    fn is_settled(&self) -> bool {
        self.confirmed.iter().filter(|has| **has).count() >= 2
    }

    fn restart(&mut self, at: usize) {
        self.incarnations[at] += 1;
        if at != W {
            self.joined[at] = false;
        }
    }

    fn highest(&self, heard: &[usize]) -> View {
        let views = heard.iter().map(|at| self.media[*at].view);
        views.max_by_key(|view| view.number).expect("a majority")
    }

    fn is_unchanged(&self, view: &View, at: usize) -> bool {
        view.incarnations[at] == self.incarnations[at]
    }
}

impl Bounds {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The mirrors among which a client may choose that has heard these members.
    fn sources(&self, now: &State, heard: &[usize]) -> Vec<usize> {
        let view = now.highest(heard);
        let named = || MIRRORS.into_iter().filter(|at| view.in_sync[*at]);
        let here = || named().filter(|at| heard.contains(at));
        if here().any(|at| now.is_unchanged(&view, at)) {
            return here().filter(|at| now.is_unchanged(&view, *at)).collect();
        }
        let is_older = |at: usize| heard.contains(&at) && now.media[at].view.number < view.number;
        let ignores_view =
            named().all(is_older) && !self.has(Bug::RefusesAfterPowerCut) || self.has(Bug::IgnoresOwnView);
        let has_floor = heard.contains(&W) && !self.has(Bug::IgnoresWitness);
        let floor = if has_floor { now.media[W].sets } else { 0 };
        let fresh = || here().filter(|at| (ignores_view || !is_older(*at)) && now.media[*at].sets >= floor);
        let most = fresh().map(|at| now.media[at].sets).max();
        fresh()
            .filter(|at| Some(now.media[*at].sets) == most || self.has(Bug::DoesNotCompare))
            .collect()
    }

    /// Whether a client that has chosen `source` need not wait for the third member.
    fn is_certain(&self, now: &State, heard: &[usize], source: usize) -> bool {
        let remembers =
            |at: &usize| now.is_unchanged(&now.media[*at].view, *at) || self.has(Bug::RestartedVotes);
        heard.iter().all(remembers) && now.is_unchanged(&now.highest(heard), source)
    }

    /// The sets that `source` must have.
    fn owed(&self, now: &State, heard: &[usize], source: usize) -> u8 {
        let Some(reverted) = now.reverted else {
            return now.acknowledged;
        };
        let has_other = |view: View| MIRRORS.iter().any(|at| view.in_sync[*at] && *at != reverted);
        let has_all = heard.len() == ALL.len() || self.is_certain(now, heard, source);
        if has_all && has_other(now.posted) && has_other(now.highest(&ALL)) {
            return now.acknowledged;
        }
        // Two faults. The client is bound by what the members that it hears have recorded.
        let view = now.highest(heard);
        let by_view = if has_other(view) { view.acknowledged } else { 0 };
        let is_witnessed = heard.contains(&W) && view.number == now.posted.number;
        by_view.max(if is_witnessed { now.media[W].sets } else { 0 })
    }
}

impl Model for Bounds {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        let view = View {
            number: 1,
            in_sync: [true; 2],
            ..View::default()
        };
        State {
            media: [Medium { view, sets: 0 }; 3],
            posted: view,
            confirmed: [true; 3],
            joined: [true; 2],
            ..State::default()
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let mut step = |is_possible: bool, step, change: &dyn Fn(&mut State)| {
            if !is_possible {
                return;
            }
            let mut after = *now;
            change(&mut after);
            let awaited = MIRRORS.into_iter().filter(|at| after.posted.in_sync[*at]);
            let has = awaited.map(|at| {
                if after.joined[at] && after.confirmed[at] {
                    after.media[at].sets
                } else {
                    0
                }
            });
            if after.is_settled() {
                after.acknowledged = after.acknowledged.max(has.min().unwrap_or(0));
            }
            visit(step, after);
        };
        let is_complete = |at: usize| now.joined[at] && now.media[at].sets >= now.acknowledged;
        for in_sync in [[true, false], [false, true], [true, true]] {
            let may_name = MIRRORS.iter().all(|at| !in_sync[*at] || is_complete(*at));
            let may_post = may_name && now.is_settled() && now.posted.number < self.views;
            step(may_post, Step::Post(in_sync), &|it| {
                let (number, incarnations, acknowledged) =
                    (it.posted.number + 1, it.incarnations, it.acknowledged);
                it.posted = View {
                    number,
                    in_sync,
                    incarnations,
                    acknowledged,
                };
                it.confirmed = [false; 3];
            });
        }
        for at in MIRRORS {
            let may_store = now.joined[at] && now.media[at].sets < self.sets;
            step(may_store, Step::At(at, "stores a set"), &|it| {
                it.media[at].sets += 1
            });
            let is_left_out = now.is_settled() && now.confirmed[at] && !now.posted.in_sync[at];
            step(
                is_left_out && now.joined[1 - at],
                Step::At(at, "is resynced"),
                &|it| {
                    (it.media[at].sets, it.joined[at]) = (it.media[1 - at].sets, true);
                },
            );
        }
        step(true, Step::At(W, "stores the floor"), &|it| {
            it.media[W].sets = it.acknowledged
        });
        for at in ALL {
            // A mirror that was lost gets no view that names it.
            let is_lost = at != W && now.posted.in_sync[at] && !now.joined[at];
            step(
                !is_lost || self.has(Bug::NamesNewIncarnation),
                Step::At(at, "stores the view"),
                &|it| {
                    it.media[at].view = it.posted;
                    it.media[at].view.incarnations[at] = it.incarnations[at];
                    it.confirmed[at] = true;
                },
            );
            step(now.restarts < self.restarts, Step::At(at, "restarts"), &|it| {
                it.restart(at);
                it.restarts += 1;
            });
            let may_copy = now.copy.is_none() && now.reverted.is_none();
            step(may_copy, Step::At(at, "is copied"), &|it| {
                it.copy = Some((at, it.media[at]))
            });
        }
        if let Some((at, medium)) = now.copy {
            step(true, Step::At(at, "returns with the copy"), &|it| {
                (it.media[at], it.copy, it.reverted) = (medium, None, Some(at));
                it.restart(at);
            });
        }
    }

    fn violation(&self, now: &State) -> Option<String> {
        let view = now.highest(&ALL);
        let is_intact = MIRRORS
            .iter()
            .any(|at| view.in_sync[*at] && now.reverted != Some(*at));
        if is_intact && self.sources(now, &ALL).is_empty() {
            return Some("all members answer, a mirror in sync is intact, and none serves".to_owned());
        }
        let mut groups = MAJORITIES.iter().map(|two| &two[..]).chain([&ALL[..]]);
        groups.find_map(|heard| {
            let mut sources = self.sources(now, heard).into_iter();
            let source = sources.find(|at| now.media[*at].sets < self.owed(now, heard, *at))?;
            let heard: String = heard.iter().map(|at| NAMES[*at]).collect();
            Some(format!(
                "a client hears {heard}, and reads {}, which lacks a set",
                NAMES[source]
            ))
        })
    }

    fn describe(&self, _: &State, step: Step) -> String {
        match step {
            Step::Post(in_sync) => {
                let named: String = MIRRORS
                    .iter()
                    .filter(|at| in_sync[**at])
                    .map(|at| NAMES[*at])
                    .collect();
                format!("the owner posts a view {{{named}}}")
            }
            Step::At(at, does) => format!("{} {does}", NAMES[at]),
        }
    }
}

pub(crate) fn cases() -> Vec<Case> {
    let small = Bounds {
        sets: 2,
        views: 3,
        restarts: 1,
        bug: None,
    };
    let large = Bounds { restarts: 2, ..small };
    let bugs = [
        ("restarted-votes", Bug::RestartedVotes),
        ("own-view-ignored", Bug::IgnoresOwnView),
        ("not-compared", Bug::DoesNotCompare),
        ("witness-ignored", Bug::IgnoresWitness),
        ("stuck-after-power-cut", Bug::RefusesAfterPowerCut),
        ("new-incarnation-named", Bug::NamesNewIncarnation),
    ];
    let caught = bugs.map(|(name, bug)| {
        Case::caught(
            &format!("reverting: {name}"),
            Bounds {
                bug: Some(bug),
                ..small
            },
        )
    });
    let holds = [
        Case::holds("reverting: 3 views, 1 restart", Size::Small, small),
        Case::holds("reverting: 3 views, 2 restarts", Size::Large, large),
    ];
    caught.into_iter().chain(holds).collect()
}
