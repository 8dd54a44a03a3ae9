//! What a member does when its region is gone, is another one, or holds less than the member's
//! memory.
//!
//! A pair's state is in its region and in the memory of its members. If a unit comes back without
//! its medium, or with an older copy of it, the region holds less than the members. This module
//! decides which member continues, and from which state. The rules:
//!
//! 1. **A state is dropped only for a newer one.** A member keeps the state in its memory until it
//!    has read something newer from the region, as the region's lineage shows. A member
//!    that writes its state to a region uses a generation above its own, whatever the region says.
//!    So its work is newer for every member that knew the old state.
//! 2. **Only the last owner is sure to have everything.** It was primary, and no other member has
//!    replaced it. A unit that revokes a primary's access says so on the connection before it
//!    closes it. So a primary whose unit just became unreachable was not replaced. A backup may
//!    lack what was acknowledged since its last read.
//! 3. **The last owner writes its state back by itself** if the region lost sets. It also does so
//!    if the region is gone and was on a medium that does not outlive its unit: there that is an
//!    ordinary restart.
//! 4. **If a medium should have kept the region, an operator decides.** The file system may not be
//!    mounted, or the address may be another unit's. Members keep their state, refuse requests, and
//!    keep checking, until the region is back or an operator tells them to write their state to
//!    what is there.
//! 5. **A member without a state creates no region while another member has a state.** Members
//!    report their state to the manager, and have more to report once the unit is back. So a member
//!    that may lack something waits until the manager has received reports for a while. It also
//!    waits before it opens a region, and before it keeps one that it took over.
//!
//! One case remains: if the unit's memory, the last owner and the reports of its successor are lost
//! together, no member knows the latest state. Then the backups wait for an operator.

use outlive::timing;

/// How long a manager must have received reports before a member without a report counts as gone.
/// Members report several times a second, and find a restarted manager within this time.
pub const LISTEN_MS: u64 = timing::ms(timing::REPORT_OVERDUE);

/// How complete the state in a member's memory is, by the role in which the member got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holds {
    /// It followed the primary, which may have acknowledged more.
    Followed,
    /// It was primary, and another member was granted the region. That member may have served
    /// since.
    Replaced,
    /// It was primary when it lost the unit. Its state includes everything that was acknowledged.
    Served,
}

impl Holds {
    /// The generation of a state whose last set is at `place`. `seen`: the highest generation of
    /// the region that the member has seen.
    ///
    /// The last owner may have lost the unit before a set of its own generation was committed. Its
    /// state is still newer than that of a backup that has read such a set.
    pub fn generation(self, place: Place, seen: u64) -> u64 {
        match self {
            Self::Served => place.generation.max(seen),
            Self::Followed | Self::Replaced => place.generation,
        }
    }
}

/// What the unit has instead of the region that the member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// No region with the pair's name.
    Nothing,
    /// Another region with that name.
    Another {
        /// Whether it has no sets.
        is_empty: bool,
        /// The pair's primary serves in it, and had a state at least as new as this member's.
        is_pairs: bool,
    },
    /// The same region without some committed sets: the unit serves an older copy of its medium, or
    /// lost a part of it.
    Older,
    /// The same region, but a later primary has continued in it without sets that this member had
    /// acknowledged.
    Parted,
}

/// What is known of the states in the memory of the pair's other members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Others {
    /// Another member has a newer state than this one.
    pub are_newer: bool,
    /// How long the manager has received reports. `None`: it refuses to tell this member.
    pub heard_for_ms: Option<u64>,
}

impl Others {
    /// Whether the manager has received reports for too short a time to know every live member.
    pub fn may_be_unheard(&self) -> bool {
        self.heard_for_ms.is_some_and(|heard_ms| heard_ms < LISTEN_MS)
    }
}

/// Whether a member whose state is `holds` must leave the region alone while another member that
/// was primary reports sets that the region lacks. Such a member writes them back.
pub fn yields_to_reports(holds: Option<Holds>, others: Others) -> bool {
    match holds {
        None | Some(Holds::Followed) => true,
        // It may itself have the newest state that is left.
        Some(Holds::Replaced) => others.are_newer,
        Some(Holds::Served) => false,
    }
}

/// The region is not as the member knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// What was expected and what was found, as a message for operators.
    pub why: String,
    /// What the unit has.
    pub found: Found,
    /// What the other members have.
    pub others: Others,
    /// The region's medium did not outlive its unit.
    pub is_volatile: bool,
    /// The member remembers from an earlier start that it belongs to a region.
    pub is_expected: bool,
    /// The configuration has what is needed to create the region.
    pub can_make: bool,
}

/// What the member does about a missing region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Create the region if there is none. Continue in it with the state in memory, if there is
    /// one.
    Write,
    /// Continue from the state in the region that was found.
    Adopt,
    /// Check again soon: another member or a short time will resolve it.
    Wait,
    /// Keep the state, refuse requests, and check again periodically: an operator has to act.
    Hold,
    /// There never was a region, and the configuration does not allow creating one.
    Stop,
}

/// Decides for a member whose state in memory is `holds`. `told`: an operator has told it to
/// continue with what is there.
pub fn judge(holds: Option<Holds>, told: bool, missing: &Missing) -> Verdict {
    let verdict = if told {
        as_told(holds, missing)
    } else {
        by_itself(holds, missing)
    };
    let is_early = missing.others.may_be_unheard();
    match verdict {
        // The manager may not have heard yet of a member that has a newer state or has just created
        // the region.
        Verdict::Hold if is_early && !told => Verdict::Wait,
        Verdict::Write if is_early && holds.is_none() && !told => Verdict::Wait,
        verdict => verdict,
    }
}

fn as_told(holds: Option<Holds>, missing: &Missing) -> Verdict {
    match (holds, missing.found) {
        (_, Found::Nothing) if !missing.can_make => Verdict::Hold,
        (Some(_), _) | (None, Found::Nothing) => Verdict::Write,
        (None, _) => Verdict::Adopt,
    }
}

fn by_itself(holds: Option<Holds>, missing: &Missing) -> Verdict {
    let Missing {
        others, is_volatile, ..
    } = *missing;
    match (missing.found, holds) {
        (Found::Parted, _) => Verdict::Hold,
        (Found::Another { is_pairs: true, .. }, Some(Holds::Followed | Holds::Replaced) | None) => {
            Verdict::Adopt
        }
        // The member with the newer state writes it back by itself.
        (Found::Older, _) if others.are_newer => Verdict::Wait,
        (Found::Nothing | Found::Another { is_empty: true, .. }, _) if others.are_newer => {
            match is_volatile {
                true => Verdict::Wait,
                false => Verdict::Hold,
            }
        }
        (Found::Nothing, Some(Holds::Served)) if is_volatile && missing.can_make => Verdict::Write,
        (Found::Nothing, None) if missing.is_expected && !is_volatile => Verdict::Hold,
        (Found::Nothing, None) if missing.can_make => Verdict::Write,
        (Found::Nothing, None) if !missing.is_expected => Verdict::Stop,
        (Found::Another { is_empty, .. }, Some(Holds::Served)) if is_volatile && is_empty => Verdict::Write,
        // While members have a state, only a last owner creates a region here: see the rules.
        (Found::Another { is_empty, .. }, Some(Holds::Followed | Holds::Replaced))
            if is_volatile && !is_empty =>
        {
            Verdict::Adopt
        }
        (Found::Another { .. }, None) if is_volatile => Verdict::Adopt,
        (Found::Older, Some(Holds::Served | Holds::Replaced)) => Verdict::Write,
        (Found::Nothing | Found::Another { .. } | Found::Older, _) => Verdict::Hold,
    }
}

/// Position in a region's history: the last set that a state includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Generation of its writer.
    pub generation: u64,
    /// Sequence of the set.
    pub sequence: u64,
}

/// What a member knows when it finds its own region again, with a state in memory.
pub(crate) struct Facts {
    /// What the region's lineage says of that state.
    pub(crate) lineage: outlive::layers::Relation,
    pub(crate) place: Place,
    /// Everything up to `place` was acknowledged.
    pub(crate) is_acknowledged: bool,
    pub(crate) holds: Option<Holds>,
    pub(crate) others: Others,
    /// A backup can have read so many sets that were never committed.
    pub(crate) most_in_flight: u64,
}

/// How a member goes on in its own region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Opening {
    /// The region has all of the state in memory, and replaces it.
    Read,
    /// The region has less, and this member has everything.
    WriteBack,
    /// The region has less, and another member may have more.
    Lacks,
    /// A later primary has continued without a part of the state.
    Forked,
}

impl Facts {
    /// The lineage decides. The numbers of the region's `sets` count only where it is missing.
    pub(crate) fn decide(&self, sets: impl Iterator<Item = Place> + Clone) -> Opening {
        let relation = match self.lineage {
            outlive::layers::Relation::Contained => Relation::Has,
            outlive::layers::Relation::Lost => Relation::Lacks,
            outlive::layers::Relation::Forked => Relation::Parted,
            outlive::layers::Relation::Unknown => self.relate_by_numbers(sets),
        };
        let has_everything = self.is_acknowledged && self.holds > Some(Holds::Followed);
        match relation {
            Relation::Has => Opening::Read,
            Relation::Lacks if has_everything && !self.others.are_newer => Opening::WriteBack,
            Relation::Lacks => Opening::Lacks,
            Relation::Parted => Opening::Forked,
        }
    }

    fn relate_by_numbers(&self, sets: impl Iterator<Item = Place> + Clone) -> Relation {
        let last = sets.clone().max().unwrap_or_default();
        let missing = self.place.sequence.saturating_sub(last.sequence);
        match relate(self.place, self.is_acknowledged, sets) {
            Relation::Lacks if !self.is_acknowledged && missing <= self.most_in_flight => Relation::Has,
            relation => relation,
        }
    }
}

/// How a region's history relates to a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The region has all of the state, or is newer.
    Has,
    /// The region has less, and no later primary has continued in it.
    Lacks,
    /// A later primary has continued without a part of the state.
    Parted,
}

/// Compares a state up to `place` with the sets in a region. `is_acknowledged`: everything up to
/// `place` was acknowledged, so a later primary must have begun after it. Sets that were only read
/// may never have been committed, and then belong to no history.
///
/// A member asks this only if the region's lineage does not decide.
pub fn relate(place: Place, is_acknowledged: bool, sets: impl IntoIterator<Item = Place>) -> Relation {
    let (mut last, mut later_from) = (Place::default(), None::<u64>);
    for set in sets {
        last = last.max(set);
        if set.generation > place.generation {
            later_from = Some(later_from.map_or(set.sequence, |from| from.min(set.sequence)));
        }
    }
    match later_from {
        Some(from) if is_acknowledged && from <= place.sequence => Relation::Parted,
        Some(_) => Relation::Has,
        None if last >= place => Relation::Has,
        None => Relation::Lacks,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARD: Others = Others {
        are_newer: false,
        heard_for_ms: Some(LISTEN_MS),
    };

    fn missing(found: Found) -> Missing {
        Missing {
            why: "it is gone".into(),
            found,
            others: HEARD,
            is_volatile: false,
            is_expected: false,
            can_make: true,
        }
    }

    fn on_memory(found: Found) -> Missing {
        Missing {
            is_volatile: true,
            ..missing(found)
        }
    }

    fn place(generation: u64, sequence: u64) -> Place {
        Place { generation, sequence }
    }

    const OTHER: Found = Found::Another {
        is_empty: false,
        is_pairs: false,
    };
    const EMPTY: Found = Found::Another {
        is_empty: true,
        is_pairs: false,
    };
    const ALL: [Option<Holds>; 4] = [
        None,
        Some(Holds::Followed),
        Some(Holds::Replaced),
        Some(Holds::Served),
    ];

    #[test]
    fn a_region_that_should_have_been_kept_is_not_recreated_by_a_member_with_its_state() {
        for holds in &ALL[1..] {
            for found in [Found::Nothing, OTHER, EMPTY] {
                assert_eq!(judge(*holds, false, &missing(found)), Verdict::Hold, "{holds:?}");
                let told = judge(*holds, true, &missing(found));
                assert_eq!(
                    told,
                    Verdict::Write,
                    "{holds:?}, {found:?}: an operator's word counts"
                );
            }
        }
    }

    #[test]
    fn after_a_restart_of_a_memory_unit_its_last_owner_goes_on_and_the_others_follow_it() {
        let verdicts = |found| ALL.map(|holds| judge(holds, false, &on_memory(found)));
        use Verdict::{Adopt, Hold, Write};
        assert_eq!(verdicts(Found::Nothing), [Write, Hold, Hold, Write]);
        assert_eq!(verdicts(EMPTY), [Adopt, Hold, Hold, Write]);
        assert_eq!(verdicts(OTHER), [Adopt, Adopt, Adopt, Hold]);
    }

    #[test]
    fn a_member_that_is_behind_another_waits_for_it() {
        for holds in ALL {
            for found in [Found::Nothing, Found::Older] {
                let missing = Missing {
                    others: Others {
                        are_newer: true,
                        ..HEARD
                    },
                    ..on_memory(found)
                };
                assert_eq!(
                    judge(holds, false, &missing),
                    Verdict::Wait,
                    "{holds:?}, {found:?}"
                );
            }
        }
    }

    #[test]
    fn a_member_that_is_behind_says_so_if_the_other_one_needs_an_operator() {
        let missing = Missing {
            others: Others {
                are_newer: true,
                ..HEARD
            },
            ..missing(Found::Nothing)
        };
        for holds in ALL {
            assert_eq!(judge(holds, false, &missing), Verdict::Hold, "{holds:?}");
        }
    }

    #[test]
    fn a_new_member_makes_the_region_only_when_others_would_have_been_heard_of() {
        let early = Missing {
            others: Others {
                heard_for_ms: Some(LISTEN_MS - 1),
                ..HEARD
            },
            ..missing(Found::Nothing)
        };
        assert_eq!(judge(None, false, &early), Verdict::Wait);
        assert_eq!(judge(None, true, &early), Verdict::Write);
        assert_eq!(judge(None, false, &missing(Found::Nothing)), Verdict::Write);
        let refused = Missing {
            others: Others::default(),
            ..missing(Found::Nothing)
        };
        assert_eq!(judge(None, false, &refused), Verdict::Write);
        let remembered = Missing {
            is_expected: true,
            ..missing(Found::Nothing)
        };
        assert_eq!(judge(None, false, &remembered), Verdict::Hold);
        let nobody_may = Missing {
            can_make: false,
            ..missing(Found::Nothing)
        };
        assert_eq!(judge(None, false, &nobody_may), Verdict::Stop);
    }

    #[test]
    fn an_older_copy_is_rewritten_by_the_member_that_has_everything() {
        let verdicts = ALL.map(|holds| judge(holds, false, &missing(Found::Older)));
        use Verdict::{Hold, Write};
        assert_eq!(verdicts, [Hold, Hold, Write, Write]);
        for holds in ALL {
            assert_eq!(judge(holds, false, &missing(Found::Parted)), Verdict::Hold);
        }
    }

    #[test]
    fn a_last_owner_is_newer_than_a_backup_that_read_its_uncommitted_set() {
        // The owner of generation 4 had committed nothing yet when the unit became unreachable.
        let owner = Holds::Served.generation(place(3, 41), 4);
        let backup = Holds::Followed.generation(place(4, 42), 4);
        assert_eq!((owner, backup), (4, 4));
        assert_eq!(
            Holds::Replaced.generation(place(3, 41), 4),
            3,
            "the owner of generation 4 has replaced this member"
        );
    }

    #[test]
    fn only_a_last_owner_ignores_that_another_member_reports_more_than_the_region_has() {
        let newer = Others {
            are_newer: true,
            ..HEARD
        };
        assert_eq!(
            ALL.map(|holds| yields_to_reports(holds, newer)),
            [true, true, true, false]
        );
        assert_eq!(
            ALL.map(|holds| yields_to_reports(holds, HEARD)),
            [true, true, false, false]
        );
    }

    #[test]
    fn histories_are_compared_by_generation_and_sequence() {
        let mine = place(7, 900);
        for (sets, expected) in [
            (vec![], Relation::Lacks),
            (vec![place(7, 899)], Relation::Lacks),
            (vec![place(3, 2000)], Relation::Lacks),
            (vec![place(7, 900)], Relation::Has),
            (vec![place(6, 800), place(7, 901), place(8, 902)], Relation::Has),
            (
                vec![place(6, 800), place(8, 801), place(8, 1000)],
                Relation::Parted,
            ),
        ] {
            assert_eq!(relate(mine, true, sets.clone()), expected, "{sets:?}");
        }
        let unsure = relate(mine, false, [place(8, 801)]);
        assert_eq!(
            unsure,
            Relation::Has,
            "what was only read may never have been committed"
        );
    }
}
