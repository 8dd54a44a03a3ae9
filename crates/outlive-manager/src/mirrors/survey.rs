//! Which mirrors of a region are in sync, as far as the manager knows.
//!
//! An owner's report can be seconds old, ends with the owner, and is unknown to the next manager.
//! The views on the members are what a successor goes by. So the manager reads them for each
//! status, and for regions that have no owner. This only informs: no grant depends on it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outlive_fabric::RegionId;
use outlive_layout::view::{VIEW_OFFSETS, View};
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::v1::{CopyState, ViewProbe};
use tokio::time::Instant;

use crate::limits;
use crate::mirrors::reports::Reports;
use crate::names::layout_id;
use crate::site::majority::every;
use crate::site::parts::KnownRegion;
use crate::site::units::Units;
use crate::unit::managed_unit::ManagedUnit;

/// The last survey of each mirrored region.
#[derive(Debug)]
pub(crate) struct Surveys {
    units: Arc<Units>,
    reports: Arc<Reports>,
    last: Mutex<HashMap<RegionId, Survey>>,
}

/// What the views of a region's members said.
#[derive(Debug)]
struct Survey {
    begun: Instant,
    /// The survey is void when this has changed.
    circumstances: Circumstances,
    /// The members that were asked, with their incarnations.
    states: Vec<(UnitId, u64, CopyState)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Circumstances {
    generation: u64,
    revision: u64,
    is_written: bool,
}

/// What one member showed.
#[derive(Clone, Debug)]
struct Shown {
    unit: UnitId,
    role: MemberRole,
    incarnation: u64,
    answer: Answer,
}

#[derive(Clone, Debug)]
enum Answer {
    View(View),
    Blank,
    Silence,
}

impl Surveys {
    pub(crate) fn new(units: Arc<Units>, reports: Arc<Reports>) -> Self {
        let last = Mutex::default();
        Self { units, reports, last }
    }

    /// Forgets every region for which `exists` returns false.
    pub(crate) fn forget_unless(&self, exists: impl Fn(RegionId) -> bool) {
        self.lock().retain(|region, _| exists(*region));
    }

    /// The state of a member, and when it was read, if that still holds.
    fn of(&self, region: &KnownRegion, unit: &ManagedUnit) -> Option<(CopyState, Instant)> {
        let (now, asked) = (Circumstances::of(region), (unit.id(), unit.incarnation()));
        let surveys = self.lock();
        let survey = surveys.get(&region.id)?;
        let mut states = survey.states.iter();
        let (.., state) = states.find(|(unit, incarnation, _)| (*unit, *incarnation) == asked)?;
        (survey.circumstances == now).then_some((*state, survey.begun))
    }

    /// Whether the last survey found this member lacking, even if that survey is void.
    fn was_behind(&self, region: &KnownRegion, unit: &ManagedUnit) -> bool {
        let behind = (unit.id(), unit.incarnation(), CopyState::Mending);
        self.lock()
            .get(&region.id)
            .is_some_and(|survey| survey.states.contains(&behind))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RegionId, Survey>> {
        // Every change leaves the table valid, so a poisoned lock is harmless.
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Circumstances {
    fn of(region: &KnownRegion) -> Self {
        Self {
            generation: region.generation,
            revision: region.members.as_ref().map_or(0, |members| members.revision),
            is_written: region.is_written(),
        }
    }
}

impl Surveys {
    /// The state of a member, and how much of it is resynced. In sync only if that is known.
    pub(crate) fn copy_state(&self, region: &KnownRegion, unit: &ManagedUnit) -> (CopyState, u32) {
        let report = self.reports.about(region, &unit.id());
        let surveyed = self.of(region, unit);
        let lack = report
            .as_ref()
            .map(|(report, _)| (report.state(), report.percent));
        let lack = lack.filter(|(state, _)| *state != CopyState::InSync);
        let heard = report.map(|(_, heard)| heard);
        let state = if region.is_written() {
            if let Some(lack) = lack {
                return lack;
            }
            // A unit that was restarted gets no writes until the owner has noticed that.
            let is_connected = unit.live.presence(region.id, region.generation).connected;
            match surveyed.filter(|survey| stands(*survey, heard)) {
                _ if !is_connected => CopyState::Unspecified,
                Some((state, _)) => state,
                None if heard.is_some() => CopyState::InSync,
                None => CopyState::Unspecified,
            }
        } else {
            // An owner that has closed the region has told everything. One that died has not.
            let since = unit.present().map(|attachment| attachment.since);
            let is_told = !region.is_open() && heard.zip(since).is_some_and(|(heard, since)| since <= heard);
            match (surveyed, lack) {
                (Some((state, _)), _) => state,
                (None, Some(lack)) => return lack,
                (None, None) if is_told => CopyState::InSync,
                (None, None) => CopyState::Unspecified,
            }
        };
        // Hosts that wait for an absent mirror keep raising the generation. That voids surveys.
        let lacks_unit = || region.units.iter().any(|it| it.present().is_none());
        if state == CopyState::Unspecified && lacks_unit() && self.was_behind(region, unit) {
            return (CopyState::Mending, 0);
        }
        (state, if state == CopyState::InSync { 100 } else { 0 })
    }

    /// Whether the region has no owner, and a member in reach has not shown its view since.
    pub(crate) fn lacks_survey(&self, region: &KnownRegion) -> bool {
        let is_unknown = |unit: &Arc<ManagedUnit>| {
            let surveyed = self.of(region, unit);
            unit.present().is_some() && surveyed.is_none_or(|(state, _)| state == CopyState::Unspecified)
        };
        !region.is_written() && region.units.iter().any(is_unknown)
    }

    /// Reads the views of the mirrored ones among these regions. Waits for a silent unit no longer
    /// than a status does.
    pub(crate) async fn survey(&self, regions: &[KnownRegion]) {
        let mirrored: Vec<_> = regions.iter().filter(|region| region.members.is_some()).collect();
        for some in mirrored.chunks(limits::VIEWS_AT_ONCE) {
            let begun = Instant::now();
            let before: Vec<_> = some.iter().map(|region| Circumstances::of(region)).collect();
            let mut shown = self.read_views(some).await;
            let mut surveys = self.lock();
            for (region, circumstances) in some.iter().zip(before) {
                let shown = shown.remove(&region.id).unwrap_or_default();
                let states = shown.iter().map(|member| {
                    let state = judge(member, &shown, region.majority());
                    (member.unit, member.incarnation, state)
                });
                let survey = Survey {
                    begun,
                    circumstances,
                    states: states.collect(),
                };
                if surveys.get(&region.id).is_none_or(|other| other.begun <= begun) {
                    surveys.insert(region.id, survey);
                }
            }
        }
    }

    /// Whether every member has a view that names the region's present members, and no others.
    pub(crate) async fn views_name_members(&self, region: &KnownRegion) -> bool {
        let count = region.members.as_ref().map_or(0, |members| members.units.len());
        let shown = self.read_views(&[region]).await.remove(&region.id);
        let shown = shown.unwrap_or_default();
        let agrees = |view: &&View| {
            let mut named = view.members.iter();
            named.len() == count && named.all(|named| region.role_of(named.unit) == Some(named.role))
        };
        shown.iter().filter_map(Shown::view).filter(agrees).count() == count
    }

    /// Asks all units concurrently. Leaves out those that are unreachable, and those of earlier
    /// builds.
    async fn read_views(&self, regions: &[&KnownRegion]) -> HashMap<RegionId, Vec<Shown>> {
        let ask = async |unit: &Arc<ManagedUnit>| {
            let id = unit.id();
            let held = regions
                .iter()
                .filter_map(|region| Some((region.id, region.role_of(id)?)));
            let held: Vec<_> = held.collect();
            let Some(attachment) = unit.present().filter(|_| !held.is_empty()) else {
                return Ok(Vec::new());
            };
            let probes = held.iter().map(|(region, _)| probe(unit, *region)).collect();
            // A failure must not end the attachment: units of earlier builds lack this call.
            let views = tokio::time::timeout(limits::UNIT_STATUS, attachment.unit.views(probes)).await;
            let views = views.ok().transpose()?.unwrap_or_default();
            let shown = held.into_iter().enumerate().map(|(index, (region, role))| {
                let view = views
                    .get(index)
                    .map(|bytes| View::decode(layout_id(region), bytes));
                let shown = Shown {
                    unit: id,
                    role,
                    incarnation: attachment.incarnation,
                    answer: view.map_or(Answer::Silence, |view| view.map_or(Answer::Blank, Answer::View)),
                };
                (region, shown)
            });
            Ok(shown.collect())
        };
        let all = self.units.all();
        let answers = every(all.iter().map(ask).collect()).await;
        let mut by_region: HashMap<_, Vec<_>> = HashMap::new();
        for (region, shown) in answers.into_iter().flatten().flatten() {
            by_region.entry(region).or_default().push(shown);
        }
        by_region
    }
}

impl KnownRegion {
    /// Whether an owner may change the views at any moment.
    fn is_written(&self) -> bool {
        let is_connected = |unit: &Arc<ManagedUnit>| unit.live.presence(self.id, self.generation).connected;
        self.owner_is_alive() || self.is_owned_by_manager() && self.units.iter().any(is_connected)
    }
}

impl Shown {
    fn view(&self) -> Option<&View> {
        match &self.answer {
            Answer::View(view) => Some(view),
            Answer::Blank | Answer::Silence => None,
        }
    }
}

/// Whether a survey counts, although the owner, last `heard` then, says that the member is in sync.
/// An owner does not see a view rot, and may report while a status waits for a slow unit.
fn stands((state, begun): (CopyState, Instant), heard: Option<Instant>) -> bool {
    heard.is_none_or(|heard| heard <= begun)
        || state != CopyState::InSync && begun.elapsed() < 2 * limits::UNIT_STATUS
}

/// A member that has no part yet has no addresses, and so is blank.
fn probe(unit: &ManagedUnit, region: RegionId) -> ViewProbe {
    let part = unit.catalog.identified(region);
    let addresses = VIEW_OFFSETS
        .iter()
        .filter_map(|offset| part.as_ref()?.address_of(*offset));
    ViewProbe {
        region: region.0.to_vec(),
        addresses: addresses.collect(),
    }
}

/// Whether a successor could use this member, as a source or for a vote, after the loss of any
/// other one (rules R4 and R6 of `docs/mirroring.md`).
fn judge(member: &Shown, all: &[Shown], majority: usize) -> CopyState {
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
    let is_best = || {
        let named: Vec<_> = all
            .iter()
            .filter(|other| other.role == MemberRole::Mirror && is_named(other))
            .collect();
        let are_all_here = named.len() == newest.members.iter().filter(|named| named.in_sync).count();
        are_all_here && named[0].unit == member.unit && !named.into_iter().any(has_kept)
    };
    if is_named(member) && (member.role == MemberRole::Witness || has_kept(member) || is_best()) {
        CopyState::InSync
    } else {
        CopyState::Mending
    }
}

#[cfg(test)]
mod tests {
    use CopyState::{InSync, Mending, Unspecified};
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
        let shown = members().zip(answers).zip(incarnations);
        let shown = shown.map(|(((unit, role), answer), incarnation)| Shown {
            unit,
            role,
            incarnation,
            answer: answer.clone(),
        });
        let all: Vec<_> = shown.collect();
        all.iter().map(|member| judge(member, &all, 2)).collect()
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

    #[tokio::test(start_paused = true)]
    async fn a_report_during_a_status_does_not_hide_what_its_survey_finds() {
        let begun = Instant::now();
        tokio::time::advance(limits::UNIT_STATUS).await;
        let heard = Some(Instant::now());
        assert!(stands((Mending, begun), heard) && stands((Unspecified, begun), heard));
        tokio::time::advance(limits::UNIT_STATUS).await;
        assert!(!stands((Mending, begun), heard) && stands((Mending, begun), Some(begun)));
    }

    #[test]
    fn a_restart_costs_a_mirror_its_place_only_where_commits_are_placed() {
        let (persistent, placed) = (&view(1, &[0, 1], true), &view(1, &[0, 1], false));
        assert_eq!(judged([persistent; 3], [2, 1, 2]), [InSync; 3]);
        assert_eq!(judged([placed; 3], [2, 1, 2]), [Mending, InSync, InSync]);
        assert_eq!(judged([placed; 3], [2, 2, 2]), [InSync, Mending, InSync]);
    }
}
