//! A read-only view of a manager for a console in the same process.
//!
//! Unlike the call `Status`, it answers while units are unreachable, and it separates what the
//! manager has in memory from what it must ask its units. So a silent unit delays no news about
//! pairs.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::MemberRole;
use outlive_layout::heartbeat::FLOOR_OFFSET;
use outlive_proto::ControlError;
use outlive_proto::v1::{ActivityProbe, Build, RegionActivity, StatusRequest, StatusResponse, UnitStatus};

use crate::access::rights::{Sight, Want};
use crate::api::failure_audit::CallAudit;
use crate::api::state::ManagerState;
use crate::ownership::takeovers::TakeoverRecord;
use crate::site::majority::every;
use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::ManagedUnit;

/// Most regions in an overview, which is made several times a second.
const REGIONS: usize = 10_000;
/// Regions copied under one lock of the catalog. A takeover may wait for that lock.
const PAGE: usize = 100;

/// A read-only view of a manager. Clones share it; it may be used from any thread and runtime.
#[derive(Clone, Debug)]
pub struct Observer {
    pub(crate) shared: Arc<ManagerState>,
}

/// What an identity may see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Visible {
    /// Units, and all regions and pairs.
    Everything,
    /// These regions and their pairs.
    Regions(HashSet<RegionId>),
}

impl Observer {
    /// The first 10,000 regions and all pairs, without units and without an access check.
    ///
    /// # Errors
    /// `SUPERSEDED` if another manager is active.
    pub fn overview(&self) -> Result<StatusResponse, ControlError> {
        let shared = &self.shared;
        if let Some(why) = &*shared.units.superseded.borrow() {
            return Err(why.clone());
        }
        let regions = in_pages(|after| shared.units.page_in(Sight::All, after, PAGE));
        Ok(StatusResponse {
            region_count: match regions.len() {
                all @ ..REGIONS => all as u64,
                _ => shared.units.count(Sight::All),
            },
            regions: regions
                .iter()
                .map(|region| shared.inspector.region_of(region))
                .collect(),
            pairs: shared.pairs.status(|_| true),
            archives: shared.inspector.all_archives(),
            site_purpose: crate::site::purpose::shown(&shared.units.site_purpose()),
            listening_ms: Some(shared.pairs.listening_ms()),
            etcd: shared.units.store.status(),
            build: Some(Build::current()),
            format_level: shared.units.highest_format_level(),
            managers: shared.units.managers.get().cloned(),
            certificates: shared.units.certificate_ends(None),
            ..StatusResponse::default()
        })
    }

    /// The latest takeovers, the newest first.
    #[must_use]
    pub fn takeovers(&self) -> Vec<Arc<TakeoverRecord>> {
        self.shared.takeovers.newest_first()
    }

    /// Checks a caller that asks for a login. That counts towards its rate of opens, and a refusal
    /// is recorded like that of any call.
    ///
    /// # Errors
    /// `NO_ACCESS`; `TOO_FAST`.
    pub fn admit(&self, caller: &Caller) -> Result<(), ControlError> {
        let shared = &self.shared;
        let allowed = shared
            .units
            .authorise(caller, &Want::Answer)
            .and_then(|()| shared.grants.open_rate.check(caller));
        allowed
            .map_err(|error| CallAudit::of(caller, &StatusRequest {}).record_failure(&shared.failures, error))
    }

    /// What a caller may see now.
    ///
    /// # Errors
    /// `NO_ACCESS` if its identity was revoked or its certificate replaced.
    pub fn visible_to(&self, caller: &Caller) -> Result<Visible, ControlError> {
        let units = &self.shared.units;
        units.authorise(caller, &Want::Answer)?;
        if units.is_administrator(caller) {
            return Ok(Visible::Everything);
        }
        let regions = in_pages(|after| units.page(caller, after, PAGE));
        Ok(Visible::Regions(regions.iter().map(|region| region.id).collect()))
    }

    /// Asks all units for their state. One that does not answer is listed as unreachable.
    pub async fn units(&self) -> Vec<UnitStatus> {
        let mut statuses = self.shared.inspector.each_unit_status().await.unwrap_or_default();
        // A failed unit refuses the manager, but it does answer.
        let failed = statuses.iter_mut().filter(|status| !status.poisoned.is_empty());
        for member in failed.filter_map(|status| status.member.as_mut()) {
            member.away.clear();
        }
        statuses
    }

    /// Asks the units about these checkpoint regions. Returns an entry for each mirror whose unit
    /// has answered within `timeout`.
    pub async fn activity(&self, regions: &[RegionId], timeout: Duration) -> Vec<RegionActivity> {
        let ask = async |unit: &Arc<ManagedUnit>| {
            let probes: Vec<_> = regions.iter().filter_map(|id| probe(unit, *id)).collect();
            let Some(attachment) = unit.present().filter(|_| !probes.is_empty()) else {
                return Ok(Vec::new());
            };
            // These figures are only shown, so a failure does not end the attachment.
            let answer = tokio::time::timeout(timeout, attachment.unit.activity(probes)).await;
            answer.unwrap_or_else(|_elapsed| Ok(Vec::new()))
        };
        let all = self.shared.units.all();
        let answers = every(all.iter().map(ask).collect()).await;
        answers.into_iter().flatten().flatten().collect()
    }
}

fn in_pages(page_after: impl Fn(&str) -> Vec<KnownRegion>) -> Vec<KnownRegion> {
    let mut regions: Vec<KnownRegion> = Vec::new();
    while regions.len() < REGIONS {
        let page = page_after(regions.last().map_or("", |last| &last.name));
        if page.is_empty() {
            break;
        }
        regions.extend(page);
    }
    regions
}

fn probe(unit: &ManagedUnit, region: RegionId) -> Option<ActivityProbe> {
    let (record, members) = unit.catalog.part(region)?;
    if members.is_some_and(|members| members.units.contains(&(unit.id(), MemberRole::Witness))) {
        return None;
    }
    Some(ActivityProbe {
        region: region.0.to_vec(),
        floor_address: record.address_of(FLOOR_OFFSET)?,
    })
}
