//! What owners report about the mirrors of their regions.

use std::collections::HashMap;
use std::sync::Mutex;

use outlive_fabric::RegionId;
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::timing::MIRROR_REPORT_OVERDUE;
use outlive_proto::v1::{CopyReport, CopyState, TendRequest};
use tokio::time::Instant;

use super::outages::Outages;
use crate::locks::lock;
use crate::site::parts::KnownRegion;

/// The last report about each mirrored region. It goes with the region.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    last: Mutex<HashMap<RegionId, Report>>,
    outages: Outages,
}

#[derive(Debug)]
struct Report {
    generation: u64,
    heard: Instant,
    members: Vec<CopyReport>,
    min_copies: Option<u32>,
}

impl Reports {
    /// One entry for each member that the region's present owner knows; empty if it has said
    /// nothing yet.
    pub(crate) fn of(&self, region: &KnownRegion) -> Vec<CopyReport> {
        let reports = lock(&self.last);
        let report = reports.get(&region.id);
        let report = report.filter(|report| report.generation == region.generation);
        report.map_or_else(Vec::new, |report| report.members.clone())
    }

    /// What the region's present owner has said about one member, and when.
    pub(crate) fn about(&self, region: &KnownRegion, unit: &[u8]) -> Option<(CopyReport, Instant)> {
        let reports = lock(&self.last);
        let report = reports.get(&region.id)?;
        let member = report.members.iter().find(|member| member.unit == unit)?;
        (report.generation == region.generation).then(|| (member.clone(), report.heard))
    }

    /// The time of the last report, of any generation, if it calls this member in sync or only
    /// late. Either way the owner's connection has lasted, so the unit cannot have gone back.
    pub(crate) fn confirmed(&self, region: RegionId, unit: UnitId) -> Option<Instant> {
        let reports = lock(&self.last);
        let report = reports.get(&region)?;
        let is_late = report
            .members
            .iter()
            .any(|it| it.unit == unit && it.percent == 100);
        (is_late || is_in_sync(&report.members, unit)).then_some(report.heard)
    }

    /// The minimum of copies that the region's present owner goes by, if it has said that.
    pub(crate) fn min_copies(&self, region: &KnownRegion) -> Option<u32> {
        let reports = lock(&self.last);
        let report = reports.get(&region.id)?;
        report
            .min_copies
            .filter(|_| report.generation == region.generation)
    }

    /// What the region's owner has said about its members, if that still holds. An owner that has
    /// died may have lost a mirror since. One that has closed the region has told everything, and a
    /// manager that resyncs it commits nothing.
    pub(crate) fn valid(&self, region: &KnownRegion) -> Vec<CopyReport> {
        match region.owner_is_alive() || region.is_owned_by_manager() || !region.is_open() {
            true => self.of(region),
            false => Vec::new(),
        }
    }

    /// Whether a mirror that is a member certainly has everything. Always true for a region on one
    /// unit.
    pub(crate) fn has_mirror_in_sync(&self, region: &KnownRegion) -> bool {
        if region.members.is_none() {
            return true;
        }
        let reports = self.valid(region);
        let mut members = region.members.iter().flat_map(|members| &members.units);
        members.any(|(id, role)| *role == MemberRole::Mirror && is_in_sync(&reports, *id))
    }

    /// Whether all mirrors certainly have everything.
    pub(crate) fn has_all_in_sync(&self, region: &KnownRegion) -> bool {
        let reports = self.valid(region);
        region.mirrors().all(|unit| is_in_sync(&reports, unit.id()))
    }

    /// Keeps a report. Returns whether it says something new about the members.
    pub(crate) fn note(&self, region: &KnownRegion, request: &TendRequest) -> bool {
        self.outages.log(region, &request.members);
        let members = request.members.iter().take(outlive_layout::view::MAX_MEMBERS);
        let report = Report {
            generation: region.generation,
            heard: Instant::now(),
            members: members.cloned().collect(),
            min_copies: Some(request.min_copies.max(1)),
        };
        let mut reports = lock(&self.last);
        let known = reports.get(&region.id);
        let is_news = known
            .is_none_or(|known| (known.generation, &known.members) != (report.generation, &report.members));
        reports.insert(region.id, report);
        is_news
    }

    /// Voids the last report, because an owner that is let in chooses again which mirror it goes on
    /// from.
    pub(crate) fn admit_owner(&self, region: &KnownRegion) {
        if region.members.is_none() {
            return self.forget(region.id);
        }
        let blank = Report {
            generation: region.generation,
            heard: Instant::now(),
            members: Vec::new(),
            min_copies: None,
        };
        lock(&self.last).insert(region.id, blank);
    }

    /// Whether the region is mirrored, and no owner has called this manager lately.
    pub(crate) fn is_overdue(&self, region: &KnownRegion) -> bool {
        let heard = lock(&self.last).get(&region.id).map(|report| report.heard);
        region.members.is_some() && heard.is_none_or(|at| at.elapsed() > MIRROR_REPORT_OVERDUE)
    }

    pub(crate) fn forget(&self, region: RegionId) {
        lock(&self.last).remove(&region);
        self.outages.forget(region);
    }
}

pub(crate) fn is_in_sync(reports: &[CopyReport], id: UnitId) -> bool {
    let mut reports = reports.iter();
    reports.any(|report| report.unit == id && report.state() == CopyState::InSync)
}
