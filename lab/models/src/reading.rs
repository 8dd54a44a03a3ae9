//! A reader that wants current data, while the owner drops a mirror, resyncs it, and names it in
//! sync again (rule R7).
//!
//! Simplified: there is one owner, since [`views`](crate::views) covers takeovers. A commit reaches
//! all its mirrors in one step. A mirror that is being resynced contains nothing of use.

use crate::case::{Case, Size};
use crate::search::Model;

const MEMBERS: [usize; 3] = [0, 1, 2];
const MIRRORS: [usize; 2] = [0, 1];
const NAMES: [&str; 3] = ["A", "B", "W"];
const VIEWS: usize = 4;
const SETS: u8 = 4;

fn bit(member: usize) -> u8 {
    1 << member
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Reader {
    /// The sets that had been acknowledged when it began. 0: it has not begun.
    expects: u8,
    /// The members whose views it has read, and the highest number among these views.
    asked: u8,
    view: u8,
    /// The mirror that it has read, and the number of sets there.
    read: Option<(u8, u8)>,
    /// It takes what it has read for current.
    is_done: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    /// The in-sync mirrors of each view.
    views: [u8; VIEWS],
    posted: u8,
    /// The newest view on each member.
    stored: [u8; 3],
    /// The number of sets on each mirror. 0 while it is being resynced.
    sets: [u8; 2],
    /// Mirrors that get every operation.
    joined: u8,
    acknowledged: u8,
    reader: Reader,
}

#[derive(Clone, Copy)]
enum Step {
    Commit,
    Post(u8),
    Store(usize),
    BeginResync(usize),
    EndResync(usize),
    BeginReading,
    AskForView(usize),
    Read(usize),
    Accept,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The reader reads the data first and the view afterwards.
    DataBeforeView,
    /// The view of one member is enough.
    ViewOfOneMember,
    /// The reader does not look at the mirror's own view after the data.
    NoSecondLook,
    /// The reader accepts a newer view if it names the mirror, too.
    AcceptsNewerView,
    /// The owner resyncs a mirror whose own view still names it in sync.
    ResyncsUninformed,
}

struct Reading {
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let mut cases = vec![Case::holds(
        "reading: 4 views, 4 sets",
        Size::Small,
        Reading { bug: None },
    )];
    for (name, bug) in [
        ("reading: view-after-data", Bug::DataBeforeView),
        ("reading: view-of-one-member", Bug::ViewOfOneMember),
        ("reading: one-look", Bug::NoSecondLook),
        ("reading: newer-view-accepted", Bug::AcceptsNewerView),
        ("reading: mended-uninformed", Bug::ResyncsUninformed),
    ] {
        cases.push(Case::caught(name, Reading { bug: Some(bug) }));
    }
    cases
}

impl Reading {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn steps_of_owner(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let on_majority = |view: &u8| now.stored.iter().filter(|stored| *stored >= view).count() >= 2;
        let settled = (1..=now.posted).rev().find(on_majority).unwrap_or(1);
        let since_settled = &now.views[usize::from(settled) - 1..usize::from(now.posted)];
        let awaited = since_settled.iter().fold(0, |all, view| all | view);
        if now.acknowledged < SETS && awaited & !now.joined == 0 {
            let mut after = *now;
            after.acknowledged += 1;
            for m in MIRRORS.into_iter().filter(|m| now.joined & bit(*m) != 0) {
                after.sets[m] = after.acknowledged;
            }
            visit(Step::Commit, after);
        }
        let newest = now.views[usize::from(now.posted) - 1];
        let may_post = |view: &u8| *view != newest && view & !newest & !now.joined == 0;
        for view in (1..=3).filter(|view| usize::from(now.posted) < VIEWS && may_post(view)) {
            let mut after = *now;
            after.views[usize::from(now.posted)] = view;
            after.posted += 1;
            after.joined &= view;
            visit(Step::Post(view), after);
        }
        for m in MEMBERS.into_iter().filter(|m| now.stored[*m] < now.posted) {
            let mut after = *now;
            after.stored[m] = now.posted;
            visit(Step::Store(m), after);
        }
        for m in MIRRORS.into_iter().filter(|m| now.joined & bit(*m) == 0) {
            // R5: the mirror must have the settled view. An older one that leaves it out is not
            // enough.
            let is_informed = now.stored[m] >= settled || self.has(Bug::ResyncsUninformed);
            let mut after = *now;
            if now.sets[m] == 0 {
                after.sets[m] = now.acknowledged;
                after.joined |= bit(m);
                visit(Step::EndResync(m), after);
            } else if awaited & bit(m) == 0 && is_informed {
                after.sets[m] = 0;
                visit(Step::BeginResync(m), after);
            }
        }
    }

    fn steps_of_reader(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        let reader = now.reader;
        let with = |reader: Reader| State { reader, ..*now };
        if reader.expects == 0 {
            let expects = now.acknowledged;
            visit(Step::BeginReading, with(Reader { expects, ..reader }));
            return;
        }
        if reader.is_done {
            return;
        }
        let data_first = self.has(Bug::DataBeforeView);
        let needed = if self.has(Bug::ViewOfOneMember) { 1 } else { 2 };
        let has_view = reader.asked.count_ones() >= needed;
        if !has_view && (reader.read.is_some() || !data_first) {
            for m in MEMBERS.into_iter().filter(|m| reader.asked & bit(*m) == 0) {
                let (asked, view) = (reader.asked | bit(m), reader.view.max(now.stored[m]));
                visit(
                    Step::AskForView(m),
                    with(Reader {
                        asked,
                        view,
                        ..reader
                    }),
                );
            }
        }
        let is_named = |m: usize| reader.view > 0 && now.views[usize::from(reader.view) - 1] & bit(m) != 0;
        if reader.read.is_none() && (has_view || data_first) {
            for m in MIRRORS.into_iter().filter(|m| data_first || is_named(*m)) {
                let read = Some((m as u8, now.sets[m]));
                visit(Step::Read(m), with(Reader { read, ..reader }));
            }
        }
        let Some((m, _)) = reader.read.filter(|(m, _)| has_view && is_named(usize::from(*m))) else {
            return;
        };
        // R7: the mirror's own view, read last. A newer one does not do, even if it names the
        // mirror: the mirror may have been dropped and resynced in between.
        let own = now.stored[usize::from(m)];
        let names_it = now.views[usize::from(own) - 1] & bit(usize::from(m)) != 0;
        let accepts_newer = self.has(Bug::NoSecondLook) || (self.has(Bug::AcceptsNewerView) && names_it);
        if own <= reader.view || accepts_newer {
            visit(
                Step::Accept,
                with(Reader {
                    is_done: true,
                    ..reader
                }),
            );
        }
    }
}

impl Model for Reading {
    type State = State;
    type Step = Step;

    fn start(&self) -> State {
        State {
            views: [3, 0, 0, 0],
            posted: 1,
            stored: [1; 3],
            sets: [1; 2],
            joined: 3,
            acknowledged: 1,
            reader: Reader::default(),
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(Step, State)) {
        self.steps_of_owner(now, visit);
        self.steps_of_reader(now, visit);
    }

    fn violation(&self, now: &State) -> Option<String> {
        let (_, found) = now.reader.read?;
        let expects = now.reader.expects;
        (now.reader.is_done && found < expects).then(|| {
            format!("{expects} sets were acknowledged before the reader began, and it accepts {found}")
        })
    }

    fn describe(&self, now: &State, step: Step) -> String {
        let names = |set: u8| {
            let named = MIRRORS.iter().filter(|m| set & bit(**m) != 0);
            named.map(|m| NAMES[*m]).collect::<String>()
        };
        match step {
            Step::Commit => format!("set {} is acknowledged", now.acknowledged + 1),
            Step::Post(view) => format!("the owner posts view {} {{{}}}", now.posted + 1, names(view)),
            Step::Store(m) => format!("{} stores view {}", NAMES[m], now.posted),
            Step::BeginResync(m) => format!("the owner begins to resync {}", NAMES[m]),
            Step::EndResync(m) => format!("{} is equal, and gets every operation", NAMES[m]),
            Step::BeginReading => "a reader begins".to_owned(),
            Step::AskForView(m) => format!("it reads view {} on {}", now.stored[m], NAMES[m]),
            Step::Read(m) => format!("it reads the data on {}", NAMES[m]),
            Step::Accept => "it accepts the data as current".to_owned(),
        }
    }
}
