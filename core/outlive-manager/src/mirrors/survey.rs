//! Which mirrors of a region are in sync, as far as the manager knows.
//!
//! An owner's report can be seconds old, ends with the owner, and is unknown to the next manager.
//! The views on the members are what a successor goes by. So the manager reads them for each
//! status, and for regions that have no owner. Clients still choose their mirror themselves.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use outlive_fabric::RegionId;
use outlive_layout::UnitId;
use outlive_layout::view::View;
use outlive_proto::v1::CopyState;
use tokio::time::Instant;

use crate::limits;
use crate::locks::lock;
use crate::mirrors::reports::Reports;
use crate::mirrors::shown::{Shown, ask_unit, judge, reverted_mirror};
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

impl Surveys {
    pub(crate) fn new(units: Arc<Units>, reports: Arc<Reports>) -> Self {
        let last = Mutex::default();
        Self { units, reports, last }
    }

    /// Forgets every region for which `exists` returns false.
    pub(crate) fn forget_unless(&self, exists: impl Fn(RegionId) -> bool) {
        lock(&self.last).retain(|region, _| exists(*region));
    }

    /// The state of a member, and when it was read, if that still holds.
    fn of(&self, region: &KnownRegion, unit: &ManagedUnit) -> Option<(CopyState, Instant)> {
        let (now, asked) = (Circumstances::of(region), (unit.id(), unit.incarnation()));
        let surveys = lock(&self.last);
        let survey = surveys.get(&region.id)?;
        let mut states = survey.states.iter();
        let (.., state) = states.find(|(unit, incarnation, _)| (*unit, *incarnation) == asked)?;
        (survey.circumstances == now).then_some((*state, survey.begun))
    }

    /// Whether the last survey found this member in this state, even if that survey is void.
    fn was(&self, state: CopyState, region: &KnownRegion, unit: &ManagedUnit) -> bool {
        let found = (unit.id(), unit.incarnation(), state);
        lock(&self.last)
            .get(&region.id)
            .is_some_and(|survey| survey.states.contains(&found))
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
        if state == CopyState::Unspecified && lacks_unit() && self.was(CopyState::Mending, region, unit) {
            return (CopyState::Mending, 0);
        }
        (state, if state == CopyState::InSync { 100 } else { 0 })
    }

    /// Whether a member in reach may have an older medium: neither an owner nor a survey has found
    /// it in sync since its unit has started.
    pub(crate) fn has_member_in_doubt(&self, region: &KnownRegion) -> bool {
        let is_in_doubt = |unit: &Arc<ManagedUnit>| {
            let confirmed = self.reports.confirmed(region.id, unit.id());
            let is_new = unit
                .present()
                .is_some_and(|attachment| confirmed < Some(attachment.since));
            is_new && !self.was(CopyState::InSync, region, unit)
        };
        region.members.is_some() && region.units.iter().any(is_in_doubt)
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
            let mut surveys = lock(&self.last);
            for (region, circumstances) in some.iter().zip(before) {
                let shown = shown.remove(&region.id).unwrap_or_default();
                let states = shown.iter().map(|member| {
                    let state = judge(member, &shown, region.majority(), circumstances.is_written);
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

    /// Reads the region's views, and returns a mirror that an owner must not begin from.
    pub(crate) async fn find_reverted(&self, region: &KnownRegion) -> Option<UnitId> {
        let shown = self.read_views(&[region]).await.remove(&region.id)?;
        reverted_mirror(&shown, region.majority(), !region.is_open())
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

    /// Asks all units concurrently. Leaves out those that are unreachable.
    async fn read_views(&self, regions: &[&KnownRegion]) -> HashMap<RegionId, Vec<Shown>> {
        let all = self.units.all();
        let answers = every(all.iter().map(|unit| ask_unit(unit, regions)).collect()).await;
        let mut by_region: HashMap<_, Vec<_>> = HashMap::new();
        for (region, shown) in answers.into_iter().flatten().flatten() {
            by_region.entry(region).or_default().push(shown);
        }
        by_region
    }
}

impl KnownRegion {
    /// Whether an owner may change the views at any moment.
    pub(super) fn is_written(&self) -> bool {
        let is_connected = |unit: &Arc<ManagedUnit>| unit.live.presence(self.id, self.generation).connected;
        self.owner_is_alive() || self.is_owned_by_manager() && self.units.iter().any(is_connected)
    }
}

/// Whether a survey counts, although the owner, last `heard` then, says that the member is in sync.
/// An owner does not see a view rot, and may report while a status waits for a slow unit.
fn stands((state, begun): (CopyState, Instant), heard: Option<Instant>) -> bool {
    heard.is_none_or(|heard| heard <= begun)
        || state != CopyState::InSync && begun.elapsed() < 2 * limits::UNIT_STATUS
}

#[cfg(test)]
mod tests {
    use CopyState::{Mending, Unspecified};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_report_during_a_status_does_not_hide_what_its_survey_finds() {
        let begun = Instant::now();
        tokio::time::advance(limits::UNIT_STATUS).await;
        let heard = Some(Instant::now());
        assert!(stands((Mending, begun), heard) && stands((Unspecified, begun), heard));
        tokio::time::advance(limits::UNIT_STATUS).await;
        assert!(!stands((Mending, begun), heard) && stands((Mending, begun), Some(begun)));
    }
}
