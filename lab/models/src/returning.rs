//! A mirror returns, and gets only what it lacks. What may an owner take it to have (rule R14)?
//!
//! The owner relies on the mirror's own floor record, except for the sets in its gap record. The
//! mirror meets broken connections, power cuts, a return to an earlier state of its host, and
//! owners of a release that knows no gap record.
//!
//! Simplified: a write arrives at once, or not at all. A seal is trusted as a floor record is, and
//! [`resyncing`](crate::resyncing) has the copying of a piece.

use crate::case::{Case, Size};
use crate::search::Model;

/// Sets, one bit each.
type Sets = u8;

/// What the mirror stores.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Stored {
    sets: Sets,
    /// The sets that its floor record names as committed.
    floor: Sets,
    /// Whether it names the mirror.
    view: Stamped<bool>,
    gaps: Option<Stamped<Sets>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Stamped<T> {
    value: T,
    generation: u8,
    incarnation: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Host {
    placed: Stored,
    persistent: Stored,
    incarnation: u8,
}

/// What the mirror is to the owner.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Link {
    InSync,
    /// It is left out, and gets every write.
    Late,
    Broken,
    /// It has confirmed a view that leaves it out. A gap record counts from this generation on.
    Connected(u8),
    /// It gets every write, and still needs these sets.
    Copying(Sets),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    committed: Sets,
    host: Host,
    /// A snapshot of the host with its memory. A power cut makes it one of the disk.
    earlier: Option<Host>,
    link: Link,
    generation: u8,
    knows_gaps: bool,
    faults: u8,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    JoinsWithoutRecord,
    RecordOutlivesRestart,
    RecordOutlivesOwner,
    WritesPassView,
    PlacedOutlivesRestart,
}

#[derive(Clone, Copy)]
struct Returning {
    sets: u32,
    faults: u8,
    commits_persist: bool,
    bug: Option<Bug>,
}

pub(crate) fn cases() -> Vec<Case> {
    let model = |sets, faults, commits_persist, bug| Returning {
        sets,
        faults,
        commits_persist,
        bug,
    };
    let bug = |name, bug| Case::caught(name, model(2, 3, bug != Bug::PlacedOutlivesRestart, Some(bug)));
    vec![
        Case::holds(
            "returning: 2 sets, 3 faults",
            Size::Small,
            model(2, 3, true, None),
        ),
        Case::holds("returning: level placed", Size::Small, model(2, 3, false, None)),
        Case::holds(
            "returning: 3 sets, 4 faults",
            Size::Large,
            model(3, 4, true, None),
        ),
        bug("returning: joins-without-record", Bug::JoinsWithoutRecord),
        bug("returning: record-outlives-restart", Bug::RecordOutlivesRestart),
        bug("returning: record-outlives-owner", Bug::RecordOutlivesOwner),
        bug("returning: writes-pass-view", Bug::WritesPassView),
        bug("returning: placed-outlives-restart", Bug::PlacedOutlivesRestart),
    ]
}

impl State {
    fn stamped<T>(&self, value: T) -> Stamped<T> {
        Stamped {
            value,
            generation: self.generation,
            incarnation: self.host.incarnation,
        }
    }

    fn record(&mut self, gaps: Sets) {
        if self.knows_gaps {
            self.host.placed.gaps = Some(self.stamped(gaps));
        }
    }

    fn write_view(&mut self, names: bool) {
        self.host.placed.view = self.stamped(names);
        self.host.persistent.view = self.host.placed.view;
    }
}

/// Passes on a step with its description, and the change that it makes.
type Take<'a> = &'a mut dyn FnMut(&'static str, &dyn Fn(&mut State));

impl Returning {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn writes(&self, now: &State, take: Take<'_>) {
        let gets_writes = matches!(now.link, Link::InSync | Link::Late | Link::Copying(_));
        let set = now.committed + 1;
        if now.committed.count_ones() < self.sets {
            take("the owner commits a set", &|after| {
                after.committed |= set;
                after.host.placed.sets |= if gets_writes { set } else { 0 };
                if now.link == Link::InSync && self.commits_persist {
                    after.host.persistent.sets |= set;
                }
            });
        }
        if gets_writes {
            take("the mirror gets a floor record", &|after| {
                after.host.placed.floor = now.committed
            });
        }
        take("the unit flushes", &|after| {
            after.host.persistent = now.host.placed
        });
    }

    fn resync(&self, now: &State, take: Take<'_>) {
        let Stored {
            view, floor, gaps, ..
        } = now.host.placed;
        match now.link {
            Link::InSync => take("a view leaves the late mirror out", &|after| {
                after.record(0);
                after.write_view(false);
                if self.has(Bug::WritesPassView) {
                    after.host.persistent.view = view;
                }
                after.link = Link::Late;
            }),
            Link::Broken => take("the mirror returns, and confirms that it is left out", &|after| {
                let keeps = view.incarnation == now.host.incarnation
                    || self.commits_persist
                    || self.has(Bug::PlacedOutlivesRestart);
                if view.value && keeps {
                    after.record(0);
                }
                after.write_view(false);
                after.link = Link::Connected(view.generation);
            }),
            Link::Connected(since) => take("the owner plans, and the mirror gets every write", &|after| {
                let counts = |gaps: &Stamped<Sets>| {
                    now.knows_gaps
                        && (gaps.generation >= since || self.has(Bug::RecordOutlivesOwner))
                        && (gaps.incarnation == now.host.incarnation || self.has(Bug::RecordOutlivesRestart))
                };
                let lacking = now.committed & !gaps.filter(counts).map_or(0, |gaps| floor & !gaps.value);
                if !self.has(Bug::JoinsWithoutRecord) {
                    after.record(lacking);
                }
                after.link = Link::Copying(lacking);
            }),
            Link::Late | Link::Copying(0) => take("the mirror flushes, and a view names it", &|after| {
                after.host.persistent = now.host.placed;
                after.write_view(true);
                after.link = Link::InSync;
            }),
            Link::Copying(lacking) => {
                take("the owner records the progress", &|after| after.record(lacking));
                take("the owner copies a set", &|after| {
                    let first = 1 << lacking.trailing_zeros();
                    after.host.placed.sets |= first;
                    after.link = Link::Copying(lacking & !first);
                });
            }
        }
    }

    /// Each of these also breaks the connection.
    fn faults(now: &State, take: Take<'_>) {
        take("the connection breaks", &|_| {});
        for (text, knows_gaps) in [
            ("another owner takes over", true),
            ("an owner of an earlier release takes over", false),
        ] {
            take(text, &|after| {
                (after.generation, after.knows_gaps) = (now.generation + 1, knows_gaps)
            });
        }
        if let Some(earlier) = now.earlier {
            take("the host goes back to its snapshot", &|after| {
                after.host = earlier
            });
        }
        for survivors in 0..16 {
            take("the mirror loses power", &|after| {
                let of = |bit: u8| {
                    if survivors >> bit & 1 == 1 {
                        now.host.placed
                    } else {
                        now.host.persistent
                    }
                };
                let left = Stored {
                    sets: of(0).sets,
                    floor: of(1).floor,
                    view: of(2).view,
                    gaps: of(3).gaps,
                };
                after.host = Host {
                    placed: left,
                    persistent: left,
                    incarnation: now.faults + 1,
                };
            });
        }
    }
}

impl Model for Returning {
    type State = State;
    type Step = &'static str;

    fn start(&self) -> State {
        let view = Stamped {
            value: true,
            generation: 1,
            incarnation: 0,
        };
        let empty = Stored {
            sets: 0,
            floor: 0,
            view,
            gaps: None,
        };
        State {
            committed: 0,
            host: Host {
                placed: empty,
                persistent: empty,
                incarnation: 0,
            },
            earlier: None,
            link: Link::InSync,
            generation: 1,
            knows_gaps: true,
            faults: 0,
        }
    }

    fn steps(&self, now: &State, visit: &mut dyn FnMut(&'static str, State)) {
        let mut take = |text, change: &dyn Fn(&mut State)| {
            let mut after = *now;
            change(&mut after);
            visit(text, after);
        };
        self.writes(now, &mut take);
        self.resync(now, &mut take);
        if now.faults == self.faults {
            return;
        }
        if now.earlier.is_none() {
            take("a snapshot of the host is taken", &|after| {
                after.earlier = Some(now.host)
            });
        }
        Self::faults(now, &mut |text, change| {
            take(text, &|after| {
                change(after);
                (after.link, after.faults) = (Link::Broken, now.faults + 1);
                after.earlier.take_if(|_| now.faults + 1 == self.faults);
            });
        });
    }

    fn violation(&self, now: &State) -> Option<String> {
        let lacks = now.link == Link::InSync && now.host.placed.sets != now.committed;
        lacks.then(|| "the mirror is in sync, and lacks a committed set".to_owned())
    }

    fn describe(&self, _: &State, step: &'static str) -> String {
        step.to_owned()
    }
}
