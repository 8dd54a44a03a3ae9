//! What owners say about the copies of their regions, and access to the members that they lack.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::catalog::Record;
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{CopyReport, CopyState, ErrorCode, Opened, TendRequest, TendResponse};
use tokio::time::Instant;

use crate::access::call::Call;
use crate::ownership::locking::{check_generation, check_meant};
use crate::site::majority::on_majority_until;
use crate::site::parts::{KnownRegion, Part};
use crate::state::ManagerState;
use crate::unit::region_table::Purpose;

/// The last report about each mirrored region. It goes with the region, and when an owner is let in
/// again: that one chooses anew which mirror it goes on from.
#[derive(Debug, Default)]
pub(crate) struct Reports(Mutex<HashMap<RegionId, Report>>);

#[derive(Debug)]
struct Report {
    generation: u64,
    heard: Instant,
    members: Vec<CopyReport>,
    min_copies: u32,
}

impl Reports {
    /// One entry for each member that the region's present owner knows; empty if it has said
    /// nothing yet.
    pub(crate) fn of(&self, region: &KnownRegion) -> Vec<CopyReport> {
        let reports = self.lock();
        let report = reports.get(&region.id);
        let report = report.filter(|report| report.generation == region.generation);
        report.map_or_else(Vec::new, |report| report.members.clone())
    }

    /// What the region's present owner has said about one member, and when.
    pub(crate) fn about(&self, region: &KnownRegion, unit: &[u8]) -> Option<(CopyReport, Instant)> {
        let reports = self.lock();
        let report = reports.get(&region.id)?;
        let member = report.members.iter().find(|member| member.unit == unit)?;
        (report.generation == region.generation).then(|| (member.clone(), report.heard))
    }

    /// The minimum of copies that the region's present owner goes by, if it has said that.
    pub(crate) fn min_copies(&self, region: &KnownRegion) -> Option<u32> {
        let reports = self.lock();
        let report = reports.get(&region.id)?;
        (report.generation == region.generation).then_some(report.min_copies.max(1))
    }

    /// Keeps a report. Returns whether it says something new about the members.
    fn note(&self, region: &KnownRegion, request: &TendRequest) -> bool {
        let members = request.members.iter().take(outlive_layout::view::MAX_MEMBERS);
        let report = Report {
            generation: region.generation,
            heard: Instant::now(),
            members: members.cloned().collect(),
            min_copies: request.min_copies,
        };
        let mut reports = self.lock();
        let known = reports.get(&region.id);
        let is_news = known
            .is_none_or(|known| (known.generation, &known.members) != (report.generation, &report.members));
        reports.insert(region.id, report);
        is_news
    }

    pub(crate) fn forget(&self, region: RegionId) {
        self.lock().remove(&region);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RegionId, Report>> {
        // Every change leaves the table valid, so a poisoned lock is harmless.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ManagerState {
    /// Takes a report from a region's owner, and gives it access to the members that it does not
    /// reach.
    ///
    /// # Errors
    /// `FENCED` when the owner's generation has passed.
    pub(crate) async fn tend(
        &self,
        caller: &Caller,
        request: &TendRequest,
    ) -> Result<TendResponse, ControlError> {
        let want = request.want();
        let (lock, region) = self.lock_for(Purpose::Upkeep, caller, &want).await?;
        check_meant(&region, &request.region_id)?;
        check_generation(&region, request.generation)?;
        if self.reports.note(&region, request) {
            // A member may wait for this to be replaced.
            self.upkeep.notify_one();
        }
        let is_reached = |part: &&Arc<Part>| {
            let mut reports = request.members.iter();
            reports.any(|report| {
                let is_here = matches!(report.state(), CopyState::InSync | CopyState::Mending);
                is_here && report.unit == part.unit.id()
            })
        };
        let missing = region.parts.iter().filter(|part| !is_reached(part));
        let join = async |part: &Arc<Part>| {
            let joined = part.let_join(caller, &region).await;
            joined.inspect_err(
                |error| tracing::debug!(region = region.name, %error, "a member cannot be joined yet"),
            )
        };
        // The owner has lost these members, so they may be silent. It asks again in a second.
        let joined = on_majority_until(0, missing.map(join).collect(), lock.wanted()).await?;
        let members: Vec<_> = joined.into_iter().flatten().collect();
        if !members.is_empty() {
            // Successors need tickets for these members, too.
            self.regions.tell(region.id, Kind::Present);
        }
        let handed = Opened {
            members,
            ..Opened::default()
        };
        let handed = self.hand_out(caller, &want, &region, handed).await?;
        let region = self.refreshed(region)?;
        Ok(TendResponse {
            damaged: self.exchange_checks(&region, &request.checked),
            region: Some(self.region_of(&region)),
            members: handed.members,
        })
    }
}

impl Part {
    /// Gives the region's owner access to this member, which may have been away or be new.
    pub(crate) async fn let_join(
        &self,
        caller: &Caller,
        region: &KnownRegion,
    ) -> Result<Opened, ControlError> {
        let generation = region.generation;
        if self.record.generation > generation {
            let message = "a successor that failed has raised its generation";
            return Err(ControlError::new(ErrorCode::Fenced, message).at_generation(self.record.generation));
        }
        if self.record.generation == generation {
            let owner = (region.owner_label(), region.owner_identity());
            let here = (self.record.owner_label(), self.record.owner_identity());
            if self.record.is_open() && here != owner {
                // Another successor was first here, and lost the region at the other members.
                let region = self.record.region;
                self.commit(Record::Closed { region, generation }).await?;
                self.write_page().await?;
            }
            return self.let_in_again(caller, generation).await;
        }
        let opened = Record::Opened {
            region: self.record.region,
            generation,
            owner: region.owner_label().to_owned(),
            identity: region.owner_identity().to_owned(),
        };
        self.commit(opened).await?;
        self.let_in(caller, generation).await
    }
}
