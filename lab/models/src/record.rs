//! The two places for the view on one member, and what they contain after a power cut or a bad page
//! (rule R8).
//!
//! The other models assume that a member has one view, that a new one replaces it whole or not at
//! all, and that the member never returns to a view before the last one that it has confirmed. This
//! model proves that.

use crate::case::{Case, Size};
use crate::search::Model;

const OWNERS: u8 = 3;
/// Views that each owner writes at most.
const VIEWS: u8 = 4;

/// What one place contains.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Slot {
    Zeros,
    /// Torn by a power cut, or unreadable.
    Broken,
    View {
        generation: u8,
        number: u8,
    },
}

use Slot::{Broken, View, Zeros};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    placed: [Slot; 2],
    persistent: [Slot; 2],
    /// The newest view of which an owner knows that it is persistent here.
    confirmed: Slot,
    /// The newest view that a finished flush covers, while the answer has not reached the owner.
    answer: Slot,
    generation: u8,
    /// The number of the owner's last view.
    number: u8,
    /// The connection is new, and has not yet made persistent what it found.
    is_new: bool,
    power_cuts: u8,
    bad_pages: u8,
    repairs: u8,
    reconnects: u8,
}

#[derive(Clone, Copy)]
enum Step {
    /// A new view.
    Write(usize),
    /// The confirmed view, to the place that still has an older one.
    Copy(usize),
    Persist,
    /// As `Persist`, but the answer is still on its way.
    Flush,
    Answer,
    Reconnect,
    TakeOver,
    /// For each place: 0 keeps the old bytes, 1 the new ones, 2 a mixture.
    PowerCut([u8; 2]),
    BadPage(usize),
    /// The place shares its page with a control block, which is unreadable and is written again.
    Repair(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// A new view replaces the older one, even if the newer one is not persistent.
    OverOlderCopy,
    /// Views with odd numbers go to one place, views with even numbers to the other.
    AlternatesByNumber,
    /// Each view is written to one place only.
    WrittenOnce,
    /// A repair of the page writes zeros over the view.
    RepairZeroesView,
    /// A new connection writes before it has made persistent what it found.
    WritesBeforePersist,
    /// A confirmation counts, although a later write to the same place was posted before it
    /// arrived.
    LateAnswerCounts,
}

struct Record {
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let mut cases = vec![Case::holds(
        "record: 3 owners, 2 power cuts, 1 bad page",
        Size::Small,
        Record { bug: None },
    )];
    for (name, bug) in [
        ("record: views-over-both-copies", Bug::OverOlderCopy),
        ("record: view-over-newest", Bug::AlternatesByNumber),
        ("record: view-in-one-page", Bug::WrittenOnce),
        ("record: repair-zeroes-view", Bug::RepairZeroesView),
        ("record: found-view-not-persistent", Bug::WritesBeforePersist),
        ("record: late-answer-counts", Bug::LateAnswerCounts),
    ] {
        cases.push(Case::caught(name, Record { bug: Some(bug) }));
    }
    cases
}

impl Record {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// R8: the other place has the newest confirmed view, persistent.
    fn may_write(&self, now: &State, place: usize) -> bool {
        now.persistent[1 - place] == now.confirmed && now.placed[1 - place] == now.confirmed
    }

    fn write(&self, after: &mut State, place: usize, bytes: Slot) {
        // The answer would confirm bytes that are being replaced.
        if after.answer == after.placed[place] && !self.has(Bug::LateAnswerCounts) {
            after.answer = Zeros;
        }
        after.placed[place] = bytes;
    }

    fn steps_at(&self, now: &State, place: usize, visit: &mut dyn FnMut(Step, State)) {
        let is_quiet = now.placed == now.persistent;
        let is_older = now.placed[place] <= now.placed[1 - place];
        let next = now.number + 1;
        let may_write = match self.bug {
            Some(Bug::OverOlderCopy) => is_older,
            Some(Bug::AlternatesByNumber) => is_quiet && usize::from(next) % 2 == place,
            Some(Bug::WritesBeforePersist) if now.is_new => is_older,
            _ => self.may_write(now, place),
        };
        let is_ready = !now.is_new || self.has(Bug::WritesBeforePersist);
        if may_write && is_ready && now.number < VIEWS {
            let mut after = *now;
            let generation = now.generation;
            self.write(
                &mut after,
                place,
                View {
                    generation,
                    number: next,
                },
            );
            after.number = next;
            visit(Step::Write(place), after);
        }
        let is_behind = now.placed[place] < now.confirmed && !self.has(Bug::WrittenOnce);
        if is_ready && is_behind && self.may_write(now, place) {
            let mut after = *now;
            self.write(&mut after, place, now.confirmed);
            visit(Step::Copy(place), after);
        }
        // A page may fail once both places have the view. Before that the view has one copy.
        let is_copied = self.has(Bug::WrittenOnce) || now.placed == [now.confirmed; 2];
        if now.bad_pages > 0 && is_quiet && is_copied {
            let mut after = *now;
            after.placed[place] = Broken;
            after.persistent[place] = Broken;
            after.bad_pages -= 1;
            visit(Step::BadPage(place), after);
        }
        let zeroes = self.has(Bug::RepairZeroesView);
        if now.repairs > 0 && is_ready && (zeroes || self.may_write(now, place)) {
            let mut after = *now;
            self.write(&mut after, place, if zeroes { Zeros } else { now.confirmed });
            after.repairs -= 1;
            visit(Step::Repair(place), after);
        }
    }
}

impl Model for Record {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        let first = View {
            generation: 1,
            number: 1,
        };
        let second = if self.has(Bug::WrittenOnce) { Zeros } else { first };
        State {
            placed: [first, second],
            persistent: [first, second],
            confirmed: first,
            answer: Zeros,
            generation: 1,
            number: 1,
            is_new: false,
            power_cuts: 2,
            // Most bugs must show without a bad page.
            bad_pages: u8::from(matches!(self.bug, None | Some(Bug::WrittenOnce))),
            repairs: 1,
            reconnects: 1,
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        for place in 0..2 {
            self.steps_at(now, place, visit);
        }
        let is_quiet = now.placed == now.persistent;
        let newest = now.placed[0].max(now.placed[1]);
        if !is_quiet || now.is_new {
            let after = State {
                persistent: now.placed,
                confirmed: now.confirmed.max(newest),
                is_new: false,
                answer: Zeros,
                ..*now
            };
            visit(Step::Persist, after);
        }
        if !is_quiet && !now.is_new {
            let after = State {
                persistent: now.placed,
                answer: newest,
                ..*now
            };
            visit(Step::Flush, after);
        }
        if now.answer != Zeros {
            let confirmed = now.confirmed.max(now.answer);
            visit(
                Step::Answer,
                State {
                    confirmed,
                    answer: Zeros,
                    ..*now
                },
            );
        }
        let new = State {
            is_new: true,
            answer: Zeros,
            ..*now
        };
        if now.reconnects > 0 {
            visit(
                Step::Reconnect,
                State {
                    reconnects: now.reconnects - 1,
                    ..new
                },
            );
        }
        if now.generation < OWNERS {
            visit(
                Step::TakeOver,
                State {
                    generation: now.generation + 1,
                    number: 0,
                    ..new
                },
            );
        }
        for fates in (0..9)
            .map(|fate| [fate % 3, fate / 3])
            .filter(|_| now.power_cuts > 0)
        {
            let mut after = State {
                power_cuts: now.power_cuts - 1,
                ..new
            };
            for (place, fate) in fates.into_iter().enumerate() {
                after.placed[place] = match fate {
                    0 => now.persistent[place],
                    1 => now.placed[place],
                    _ if now.placed[place] == now.persistent[place] => now.placed[place],
                    _ => Broken,
                };
            }
            after.persistent = after.placed;
            visit(Step::PowerCut(fates), after);
        }
    }

    fn violation(&self, now: &State) -> Option<String> {
        let newest = now.placed[0].max(now.placed[1]);
        (newest < now.confirmed).then(|| format!("{:?} was confirmed, and is lost", now.confirmed))
    }

    fn describe(&self, now: &State, step: Step) -> String {
        match step {
            Step::Write(place) => {
                format!(
                    "view {}.{} is placed at place {place}",
                    now.generation,
                    now.number + 1
                )
            }
            Step::Copy(place) => format!("the confirmed view is placed at place {place}, too"),
            Step::Persist => "everything placed becomes persistent, and the owner knows".to_owned(),
            Step::Flush => "everything placed becomes persistent; the answer is on its way".to_owned(),
            Step::Answer => "the answer reaches the owner".to_owned(),
            Step::Reconnect => "the owner reconnects".to_owned(),
            Step::TakeOver => format!("owner {} takes over", now.generation + 1),
            Step::PowerCut(fates) => {
                let [first, second] = fates.map(|fate| ["old", "new", "torn"][usize::from(fate)]);
                format!("power cut: place 0 is {first}, place 1 is {second}")
            }
            Step::BadPage(place) => format!("the page of place {place} becomes unreadable"),
            Step::Repair(place) => format!("the page of place {place} is written again"),
        }
    }
}
