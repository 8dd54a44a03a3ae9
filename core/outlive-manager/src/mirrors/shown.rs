//! What the members of a region show the manager, and what follows from that for each of them.

use outlive_fabric::RegionId;
use outlive_layout::heartbeat::floor_offset;
use outlive_layout::view::{VIEW_OFFSETS, View};
use outlive_layout::{FloorRecord, MemberRole, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::{CopyState, ViewProbe};

use crate::limits;
use crate::names::layout_id;
use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::ManagedUnit;

/// What one member showed.
#[derive(Clone, Debug)]
pub(crate) struct Shown {
    pub(super) unit: UnitId,
    role: MemberRole,
    pub(super) incarnation: u64,
    answer: Answer,
    /// The member's floor record, if it has one.
    floor: Option<FloorRecord>,
}

#[derive(Clone, Debug)]
enum Answer {
    View(View),
    Blank,
    Silence,
}

/// Reads what a unit holds of those regions of which it is a member. Waits for a silent unit no
/// longer than a status does.
pub(crate) async fn ask_unit(
    unit: &ManagedUnit,
    regions: &[&KnownRegion],
) -> Result<Vec<(RegionId, Shown)>, ControlError> {
    let id = unit.id();
    let held: Vec<_> = regions
        .iter()
        .filter_map(|region| Some((region.id, region.role_of(id)?)))
        .collect();
    let Some(attachment) = unit.present().filter(|_| !held.is_empty()) else {
        return Ok(Vec::new());
    };
    let probes = held
        .iter()
        .map(|(region, role)| probe(unit, *region, *role))
        .collect();
    // A failure does not end the attachment, because a status asks this too.
    let read = tokio::time::timeout(limits::UNIT_STATUS, attachment.unit.views(probes)).await;
    let read = read.ok().transpose()?.unwrap_or_default();
    let shown = held.into_iter().enumerate().map(|(index, (region, role))| {
        let (view, floor) = (read.views.get(index), read.floors.get(index));
        let view = view.map(|bytes| View::decode(layout_id(region), bytes));
        let shown = Shown {
            unit: id,
            role,
            incarnation: attachment.incarnation,
            answer: view.map_or(Answer::Silence, |view| view.map_or(Answer::Blank, Answer::View)),
            floor: floor.and_then(|bytes| FloorRecord::decode(layout_id(region), bytes)),
        };
        (region, shown)
    });
    Ok(shown.collect())
}

/// A member that has no part yet has no addresses, and so is blank.
fn probe(unit: &ManagedUnit, region: RegionId, role: MemberRole) -> ViewProbe {
    let part = unit.catalog.identified(region);
    let address = |offset| part.as_ref()?.address_of(offset);
    ViewProbe {
        region: region.0.to_vec(),
        addresses: VIEW_OFFSETS.into_iter().filter_map(address).collect(),
        floor_address: address(floor_offset(role)),
    }
}

impl Shown {
    pub(crate) fn view(&self) -> Option<&View> {
        match &self.answer {
            Answer::View(view) => Some(view),
            Answer::Blank | Answer::Silence => None,
        }
    }

    fn is_restarted(&self, newest: &View) -> bool {
        let views = self.view().into_iter().chain([newest]);
        let mut named = views.filter_map(|view| view.member(self.unit));
        named.any(|named| ![0, self.incarnation].contains(&named.incarnation))
    }

    /// R12: whether it has returned with less than another member holds. Under a live owner, a
    /// member that was not restarted is only late.
    fn is_stale(&self, newest: &View, all: &[Self], is_written: bool) -> bool {
        let Some(own) = self.view() else { return false };
        let is_restarted = self.is_restarted(newest);
        let lacks = |other: FloorRecord| match self.floor {
            floor if is_restarted => floor.is_none_or(|floor| floor.is_behind(&other)),
            floor => !is_written && floor.is_some_and(|floor| floor.is_far_behind(&other)),
        };
        let floors = all.iter().filter_map(|other| other.floor);
        let mut floors = floors.filter(|floor| floor.generation >= own.generation);
        is_restarted && own.order() < newest.order() || self.role == MemberRole::Mirror && floors.any(lacks)
    }
}

/// A mirror that has certainly gone back although the newest view names it, if a majority is in
/// sync without it. A floor record proves that only in a closed region, where it is persistent.
pub(super) fn reverted_mirror(all: &[Shown], majority: usize, is_closed: bool) -> Option<UnitId> {
    let newest = all
        .iter()
        .filter_map(Shown::view)
        .max_by_key(|view| view.order())?;
    let is_reverted = |member: &&Shown| {
        let is_named = newest.member(member.unit).is_some_and(|named| named.in_sync);
        let floors = if is_closed { all } else { &[] };
        is_named && member.is_stale(newest, floors, false)
    };
    let reverted = all.iter().find(is_reverted)?;
    let in_sync = all
        .iter()
        .filter(|member| judge(member, all, majority, false) == CopyState::InSync);
    (in_sync.count() >= majority).then_some(reverted.unit)
}

/// Whether a successor could use this member, as a source or for a vote, after the loss of any
/// other one (rules R4, R6 and R12 of `docs/internals/mirroring.md`).
pub(super) fn judge(member: &Shown, all: &[Shown], majority: usize, is_written: bool) -> CopyState {
    let answered = all
        .iter()
        .filter(|other| !matches!(other.answer, Answer::Silence));
    if matches!(member.answer, Answer::Silence) || answered.count() < majority {
        return CopyState::Unspecified;
    }
    let mut views: Vec<_> = all.iter().filter_map(Shown::view).collect();
    views.sort_by_key(|view| std::cmp::Reverse(view.order()));
    let Some(newest) = views.first() else {
        return CopyState::Mending;
    };
    // The member with the newest view may be the one that is lost. Then the second newest counts.
    let counting = &views[..views.len().min(if all.len() > majority { 2 } else { 1 })];
    let is_named = |member: &Shown| {
        let has_view = member.view().is_some() || newest.grown && member.role == MemberRole::Mirror;
        let names = |view: &&View| {
            let named = view.member(member.unit).filter(|named| named.role == member.role);
            named.is_some_and(|named| named.in_sync || named.role == MemberRole::Witness)
        };
        has_view && counting.iter().all(names)
    };
    // Where commits are only placed, a mirror that was restarted may have lost some.
    let has_kept = |member: &Shown| {
        let named = newest.member(member.unit);
        newest.persistent || named.is_some_and(|named| [0, member.incarnation].contains(&named.incarnation))
    };
    let is_fresh = |member: &Shown| !member.is_stale(newest, all, is_written);
    let is_best = || {
        let named: Vec<_> = all
            .iter()
            .filter(|other| other.role == MemberRole::Mirror && is_named(other))
            .collect();
        let are_all_here = named.len() == newest.members.iter().filter(|named| named.in_sync).count();
        let first = named.iter().find(|named| is_fresh(named));
        are_all_here
            && first.is_some_and(|first| first.unit == member.unit)
            && !named.into_iter().any(has_kept)
    };
    if is_named(member)
        && is_fresh(member)
        && (member.role == MemberRole::Witness || has_kept(member) || is_best())
    {
        CopyState::InSync
    } else if member.role == MemberRole::Witness && is_named(member) && !is_written {
        // It has missed views. Unlike a blank witness, it votes.
        CopyState::Away
    } else {
        CopyState::Mending
    }
}

#[cfg(test)]
mod tests {
    use CopyState::{Away, InSync, Mending, Unspecified};
    use outlive_layout::catalog::CopyRule;

    use super::*;

    fn members() -> impl Iterator<Item = (UnitId, MemberRole)> {
        (0..)
            .map(|unit| [unit; 16])
            .zip(CopyRule::TWO.roles().iter().copied())
    }

    /// A view of mirrors 0 and 1, and witness 2, all in incarnation 1.
    fn view(number: u64, in_sync: &[u8], persistent: bool) -> Answer {
        let mut view = View::first(members());
        (view.number, view.persistent) = (number, persistent);
        for member in &mut view.members {
            (member.in_sync, member.incarnation) = (in_sync.contains(&member.unit[0]), 1);
        }
        Answer::View(view)
    }

    fn judged(answers: [&Answer; 3], incarnations: [u64; 3]) -> Vec<CopyState> {
        judged_with(answers, incarnations, [1; 3])
    }

    /// One commit a second has led to each floor.
    fn judged_with(answers: [&Answer; 3], incarnations: [u64; 3], floors: [u64; 3]) -> Vec<CopyState> {
        let shown = members().zip(answers).zip(incarnations).zip(floors);
        let shown = shown.map(|((((unit, role), answer), incarnation), floor)| Shown {
            floor: Some(FloorRecord {
                generation: 0,
                floor,
                snapshot: 0,
                time_ns: floor * 1_000_000_000,
            }),
            unit,
            role,
            incarnation,
            answer: answer.clone(),
        });
        let all: Vec<_> = shown.collect();
        all.iter().map(|member| judge(member, &all, 2, false)).collect()
    }

    #[test]
    fn a_member_is_in_sync_only_if_a_successor_could_use_it_after_any_loss() {
        let (both, first, again) = (
            &view(1, &[0, 1], true),
            &view(2, &[0], true),
            &view(3, &[0, 1], true),
        );
        let (blank, silence) = (&Answer::Blank, &Answer::Silence);
        for (answers, states) in [
            ([both, both, both], [InSync, InSync, InSync]),
            ([first, both, first], [InSync, Mending, InSync]),
            // The owner died while it wrote the view that names the second mirror again.
            ([again, first, first], [InSync, Mending, InSync]),
            ([again, again, first], [InSync, InSync, InSync]),
            ([both, blank, both], [InSync, Mending, InSync]),
            ([both, both, blank], [InSync, InSync, Mending]),
            ([both, both, silence], [InSync, InSync, Unspecified]),
            ([both, silence, silence], [Unspecified; 3]),
        ] {
            assert_eq!(judged(answers, [1; 3]), states, "{answers:?}");
        }
    }

    #[test]
    fn a_member_that_has_returned_with_an_older_view_or_floor_is_behind() {
        let (old, new) = (&view(1, &[0, 1], true), &view(2, &[0, 1], true));
        assert_eq!(judged([old, new, new], [2; 3]), [Mending, InSync, InSync]);
        assert_eq!(judged([new, new, old], [2; 3]), [InSync, InSync, Away]);
        assert_eq!(
            judged_with([new; 3], [2; 3], [9, 8, 1]),
            [InSync, Mending, InSync]
        );
        // Without a restart, the last heartbeat may have reached only one mirror.
        assert_eq!(judged_with([new; 3], [1; 3], [9, 8, 1]), [InSync; 3]);
        assert_eq!(
            judged_with([new; 3], [1; 3], [9, 2, 1]),
            [InSync, Mending, InSync]
        );
    }

    #[test]
    fn a_restart_costs_a_mirror_its_place_only_where_commits_are_placed() {
        let (persistent, placed) = (&view(1, &[0, 1], true), &view(1, &[0, 1], false));
        assert_eq!(judged([persistent; 3], [2, 1, 2]), [InSync; 3]);
        assert_eq!(judged([placed; 3], [2, 1, 2]), [Mending, InSync, InSync]);
        assert_eq!(judged([placed; 3], [2, 2, 2]), [InSync, Mending, InSync]);
    }
}
