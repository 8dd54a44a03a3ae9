//! Logs the mirrors that owners report as lost or as back. An owner may have no log of its own.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Instant;

use outlive_fabric::RegionId;
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::events::{Change, Outage, TARGET};
use outlive_proto::v1::{CopyReport, CopyState};

use crate::locks::lock;
use crate::site::parts::KnownRegion;
use crate::site::placement::host_of;

/// What the log has said about each mirror. It outlasts a change of the owner.
#[derive(Debug, Default)]
pub(super) struct Outages(Mutex<HashMap<RegionId, HashMap<UnitId, Outage>>>);

impl Outages {
    pub(super) fn log(&self, region: &KnownRegion, reports: &[CopyReport]) {
        let Some(members) = &region.members else { return };
        let is_mirror = |id: UnitId| members.units.contains(&(id, MemberRole::Mirror));
        let mut all = lock(&self.0);
        let outages = all.entry(region.id).or_default();
        outages.retain(|id, _| is_mirror(*id));
        for unit in region.units.iter().filter(|unit| is_mirror(unit.id())) {
            let Some(report) = reports.iter().find(|report| report.unit == unit.id()) else {
                continue;
            };
            let (outage, region) = (outages.entry(unit.id()).or_default(), &region.name);
            match outage.observe(report.state() == CopyState::InSync, Instant::now()) {
                Some(Change::Began { unlogged }) => {
                    let why = match report.state() {
                        CopyState::Away => "the owner cannot reach it",
                        _ => "it has to catch up",
                    };
                    tracing::warn!(target: TARGET, region, host = host_of(unit), why, unlogged, "a mirror is out of sync");
                }
                Some(Change::Ended { after }) => {
                    tracing::info!(target: TARGET, region, host = host_of(unit), "a mirror is back in sync after {after:.1?}");
                }
                None => {}
            }
        }
    }

    pub(super) fn forget(&self, region: RegionId) {
        lock(&self.0).remove(&region);
    }
}
