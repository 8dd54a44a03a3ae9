//! Access to regions: open, reconnect, take over, close.
//!
//! Every change of ownership that the manager makes runs under the region's lock, in the same
//! order; for successors see `ownership/successors.rs`. First the new generation becomes durable in
//! the catalog. Then the unit fences all lower generations and confirms it. Only then is access
//! granted. A failure between two steps leaves the region without a live owner, never with two.

use std::sync::Arc;
use std::time::Instant as Clock;

use outlive_audit::Act;
use outlive_fabric::{RegionId, Rights};
use outlive_identity::Caller;
use outlive_layout::catalog::{Purpose, Record};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{
    CloseRegionRequest, CloseRegionResponse, ErrorCode, OpenRegionRequest, Opened, ReconnectRegionRequest,
    Region, RegionKind, Role, TakeoverRegionRequest,
};
use tokio::sync::Notify;

use crate::access::call::Call;
use crate::access::call_audit;
use crate::access::open_rate::OpenRate;
use crate::access::rights::{Right, Want};
use crate::label::owner_label;
use crate::limits;
use crate::mirrors::damage::Damages;
use crate::mirrors::reports::Reports;
use crate::ownership::former_members::{admit_reader_to_former_members, admit_to_former_members};
use crate::ownership::locking::{lock_and_refresh, void_standby_tickets};
use crate::ownership::takeovers::TakeoverLog;
use crate::ownership::tickets::{closing, expecting, hand_out, together};
use crate::site::owner::{check_expected, check_generation, check_label, check_meant};
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::site::units::Units;
use crate::status::Inspector;
use crate::unit::managed_unit::Attachment;
use crate::unit::region_table::RegionLock;

/// Gives callers access to regions.
#[derive(Debug)]
pub(crate) struct Grants {
    pub(crate) units: Arc<Units>,
    pub(crate) inspector: Arc<Inspector>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) damages: Arc<Damages>,
    pub(crate) takeovers: Arc<TakeoverLog>,
    /// Wakes the task that reconciles the units.
    pub(crate) reconcile: Arc<Notify>,
    pub(crate) open_rate: OpenRate,
}

impl Grants {
    /// Opens a region as primary or as backup.
    ///
    /// # Errors
    /// `OWNED` if another primary is alive and the caller did not ask to take over.
    pub(crate) async fn open(
        &self,
        caller: &Caller,
        request: OpenRegionRequest,
    ) -> Result<Opened, ControlError> {
        self.open_rate.check(caller)?;
        let is_primary = is_primary(request.role())?;
        let want = request.want();
        let (_lock, mut region) = self.lock(caller, &want, request.mirrors).await?;
        let granted = if is_primary {
            let owner = owner_label(&request.owner, caller)?;
            let living = self.inspector.pairs.attendance(&region.name).living;
            let purpose = region.declared(request.declaration.as_ref(), living)?;
            // Check before the standby tickets are voided: a caller that is refused must not cost
            // the region its successors.
            if !request.take_over {
                region.check_free_to_open().await?;
            }
            let mut region = void_standby_tickets(&self.units, region).await?;
            if !request.take_over {
                region.check_free_to_open().await?;
            }
            let next = NextOwner {
                label: owner,
                above: 0,
                purpose,
            };
            self.grant_next(caller, &want, region, next).await?
        } else {
            if request.scrubs {
                region
                    .on_majority_awaiting_mirrors(|part| async move { part.expect_scrub().await })
                    .await?;
            } else {
                self.leave_out_reverted(&mut region).await;
            }
            self.grant_read(caller, &want, region).await?
        };
        Ok(self.audit_grant(Act::Open, caller, &want, granted))
    }

    /// Lets the owner of this generation, or a backup, connect again. Never raises the generation.
    ///
    /// # Errors
    /// `FENCED` when the generation has moved on or was closed.
    pub(crate) async fn reconnect(
        &self,
        caller: &Caller,
        request: ReconnectRegionRequest,
    ) -> Result<Opened, ControlError> {
        self.open_rate.check(caller)?;
        let is_primary = is_primary(request.role())?;
        let want = request.want();
        let (_lock, region) = self.lock(caller, &want, request.mirrors).await?;
        let granted = if is_primary {
            check_meant(&region, &request.region_id)?;
            check_generation(&region, request.generation)?;
            check_label(&region, &request.owner)?;
            self.grant_same(caller, &want, region).await?
        } else {
            self.grant_read(caller, &want, region).await?
        };
        Ok(self.audit_grant(Act::Reconnect, caller, &want, granted))
    }

    /// Makes the caller primary if the region is still at the expected generation.
    ///
    /// # Errors
    /// `LOST_RACE`, naming the current generation, if it is not.
    pub(crate) async fn take_over(
        &self,
        caller: &Caller,
        request: TakeoverRegionRequest,
    ) -> Result<Opened, ControlError> {
        self.open_rate.check(caller)?;
        let owner = owner_label(&request.owner, caller)?;
        let want = request.want();
        let (_lock, region) = self.lock(caller, &want, request.mirrors).await?;
        check_meant(&region, &request.region_id)?;
        let living = self.inspector.pairs.attendance(&region.name).living;
        let purpose = region.declared(request.declaration.as_ref(), living)?;
        // Check before the standby tickets are voided: a caller that is too late must not cost the
        // region its successors.
        check_expected(&region, request.expected_generation)?;
        let region = void_standby_tickets(&self.units, region).await?;
        check_expected(&region, request.expected_generation)?;
        let next = NextOwner {
            label: owner,
            above: request.above,
            purpose,
        };
        let granted = self.grant_next(caller, &want, region, next).await?;
        Ok(self.audit_grant(Act::Takeover, caller, &want, granted))
    }

    /// Gives up ownership. The generation stays; the next open gets the one after it.
    ///
    /// # Errors
    /// `FENCED` when the generation has moved on or was closed already.
    pub(crate) async fn close(
        &self,
        caller: &Caller,
        request: &CloseRegionRequest,
    ) -> Result<CloseRegionResponse, ControlError> {
        let (_lock, region) = lock_and_refresh(&self.units, caller, &request.want()).await?;
        check_meant(&region, &request.region_id)?;
        check_generation(&region, request.generation)?;
        let generation = region.generation;
        let closed = |region| Record::Closed { region, generation };
        // After a resync in place of a lost owner, the manager's label stays as the only trace of
        // that owner. It yields to any client, so the region is as free as a closed one.
        let drops_label = !region.is_owned_by_manager() || region.lost_owner().is_empty();
        let record = async {
            if drops_label {
                let commit = |part: Arc<Part>| async move { part.commit(closed(part.record.region)).await };
                region.clone().on_majority(commit).await?;
            }
            self.units.regions.notify(region.id, Kind::OwnerClosed);
            Ok(())
        };
        let dismiss =
            |part: Arc<Part>| async move { part.dismiss_owner(caller, generation, drops_label).await };
        // A close grants nothing, and its owner has stopped writing. So the steps need no order.
        let close = async {
            let mut fenced = region.clone();
            let (recorded, dismissed) = tokio::join!(record, fenced.on_majority(dismiss));
            recorded.and(dismissed).map(drop)
        };
        closing(&self.units, &region, close).await?;
        let entry = call_audit::done(Act::Close, caller).region(&region.name);
        self.units.audit.record(&entry.generation(generation));
        Ok(CloseRegionResponse {})
    }

    /// Read access to the catalog, for administrators: it shows every region.
    ///
    /// # Errors
    /// `LIMIT`; errors of the unit.
    pub(crate) async fn open_catalog(&self, caller: &Caller) -> Result<Opened, ControlError> {
        self.open_rate.check(caller)?;
        // A scrub gets to read only one of them.
        self.damages.verify_catalogs().await;
        let attachment = self.units.attachment().await?;
        let region = attachment.catalog_region;
        let generation = attachment.manager_generation();
        let issued = attachment.issue_ticket(caller, region, Rights::Read, generation);
        let issued = issued.await?;
        if let Err(error) = self.units.authorise(caller, &Want::Administer) {
            self.units
                .confine(&attachment, caller.name.as_str(), region)
                .await?;
            return Err(error);
        }
        let entry = call_audit::done(Act::OpenCatalog, caller).right(Right::Administrator.name());
        self.units.audit.record(&entry.generation(generation));
        Ok(Opened {
            region: Some(catalog_as_region(&attachment)),
            ..issued
        })
    }

    /// Locks a region for a grant. R12: while a member may have an older medium, the caller needs
    /// tickets for all the others, also for a slow one.
    async fn lock(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        knows_mirrors: bool,
    ) -> Result<(RegionLock, ReachedRegion), ControlError> {
        let (lock, mut region) = lock_and_refresh(&self.units, caller, want).await?;
        if !matches!(want, Want::Read(_)) {
            region.check_min_copies()?;
        }
        check_knows_mirrors(&region, knows_mirrors)?;
        region.awaits_all = self.inspector.surveys.has_member_in_doubt(&region);
        Ok((lock, region))
    }

    /// R12: a mirror with an older medium must not become a source.
    /// Without it in the grant, readers use the other one, and owners resync it.
    async fn leave_out_reverted(&self, region: &mut ReachedRegion) {
        // A region that has never had an owner has no older state.
        if region.awaits_all
            && region.highest > 0
            && region.parts.len() == region.units.len()
            && region.parts.len() > region.majority()
        {
            let reverted = self.inspector.surveys.find_reverted(region).await;
            region.parts.retain(|part| Some(part.unit.id()) != reverted);
        }
    }

    /// Makes the caller the owner in the next generation: records it durably, fences lower
    /// generations, then grants access.
    async fn grant_next(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        mut region: ReachedRegion,
        owner: NextOwner,
    ) -> Result<Opened, ControlError> {
        let begun = Clock::now();
        let (id, before) = (region.id, region.generation);
        let needs_former = !self.reports.has_mirror_in_sync(&region);
        let generation = owner.generation(&region)?;
        self.leave_out_reverted(&mut region).await;
        let opened = |region| Record::Opened {
            region,
            generation,
            owner: owner.label.clone(),
            identity: caller.name.to_string(),
        };
        region
            .on_majority_awaiting_mirrors(|part| {
                let mut change = vec![opened(part.record.region)];
                change.extend(part.unit.catalog.purpose_change(id, &owner.purpose));
                async move { part.commit(change).await }
            })
            .await?;
        self.takeovers.granted(caller, &region, generation, &owner.label);
        let parts = region.parts.clone();
        let grant = async {
            let mut issued = region
                .on_majority_awaiting_mirrors(
                    |part| async move { part.admit_owner(caller, generation).await },
                )
                .await?;
            if needs_former {
                issued.extend(admit_to_former_members(&self.units, caller, id).await);
            }
            let fence_us = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
            let handed = hand_out(&self.units, caller, want, &region, together(&region, issued)).await?;
            Ok(Opened {
                fenced_generation: before,
                fence_us,
                ..self.with_region(handed, region.id)
            })
        };
        let told = async {
            let granted = grant.await;
            // Notify watchers even if the grant failed. Doing it last lets the notice share a
            // packet with the answer.
            self.units.regions.notify(id, Kind::Generation);
            granted
        };
        expecting(&self.units, id, &parts, generation, told).await
    }

    /// Stops the owner's previous connections, then lets it reconnect in the same generation.
    async fn grant_same(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        mut region: ReachedRegion,
    ) -> Result<Opened, ControlError> {
        let begun = Clock::now();
        let (id, generation) = (region.id, region.generation);
        self.reports.admit_owner(&region);
        let parts = region.parts.clone();
        let grant = async {
            let known = region.known.clone();
            let admit_owner = |part: Arc<Part>| {
                let known = &known;
                async move { part.rejoin_owner(caller, known).await }
            };
            let mut issued = region.on_majority_awaiting_mirrors(admit_owner).await?;
            issued.extend(admit_to_former_members(&self.units, caller, id).await);
            let fence_us = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
            let handed = hand_out(&self.units, caller, want, &region, together(&region, issued)).await?;
            Ok(Opened {
                fence_us,
                ..self.with_region(handed, region.id)
            })
        };
        expecting(&self.units, id, &parts, generation, grant).await
    }

    async fn grant_read(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        mut region: ReachedRegion,
    ) -> Result<Opened, ControlError> {
        let mut issued = region
            .on_majority(|part| async move { part.admit_reader(caller).await })
            .await?;
        if !self.reports.has_mirror_in_sync(&region) {
            issued.extend(admit_reader_to_former_members(&self.units, caller, region.id).await);
        }
        let handed = hand_out(&self.units, caller, want, &region, together(&region, issued)).await?;
        Ok(self.with_region(handed, region.id))
    }

    /// Records a grant in the audit log.
    fn audit_grant(&self, act: Act, caller: &Caller, want: &Want<'_>, opened: Opened) -> Opened {
        let generation = opened.region.as_ref().map_or(0, |region| region.generation);
        let entry = call_audit::done(act, caller).generation(generation);
        let entry = entry.region(want.region().unwrap_or_default());
        let right = want.right().map_or("", Right::name);
        self.units.audit.record(&entry.right(right));
        opened
    }

    fn with_region(&self, opened: Opened, region: RegionId) -> Opened {
        let known = self.units.identified(region);
        Opened {
            region: known.map(|known| self.inspector.region_of(&known)),
            ..opened
        }
    }
}

/// The next owner of a region.
struct NextOwner {
    label: String,
    /// The highest generation that the owner knows of. The region's own can be lower if the unit
    /// serves an older copy of its medium, or if the region was created again.
    above: u64,
    purpose: Purpose,
}

impl NextOwner {
    /// The generation in which it will own `record`.
    fn generation(&self, region: &KnownRegion) -> Result<u64, ControlError> {
        let record = &region.record;
        let limit = |message| ControlError::new(ErrorCode::Limit, message);
        if self.above.saturating_sub(record.generation) > limits::GENERATIONS_SKIPPED {
            return Err(limit(format!(
                "region {:?} is at generation {}, and {} is too far above it",
                record.name, record.generation, self.above
            )));
        }
        let next = region.highest.max(self.above).checked_add(1);
        next.ok_or_else(|| limit(format!("region {:?} has used up its generations", record.name)))
    }
}

/// The catalog, described as a region for its readers. Its control block holds its layout.
fn catalog_as_region(attachment: &Attachment) -> Region {
    Region {
        id: attachment.catalog_region.0.to_vec(),
        kind: RegionKind::Checkpoint.into(),
        size: attachment.catalog_len,
        generation: attachment.manager_generation(),
        owner_alive: true,
        extents: 1,
        ..Region::default()
    }
}

/// Refuses a mirrored region to a client that would use only one of its copies.
fn check_knows_mirrors(region: &KnownRegion, knows: bool) -> Result<(), ControlError> {
    if knows || region.members.is_none() {
        return Ok(());
    }
    let message = format!(
        "region {:?} has copies on several units, which this client does not know: use a newer version of it",
        region.name
    );
    Err(ControlError::new(ErrorCode::Invalid, message))
}

fn is_primary(role: Role) -> Result<bool, ControlError> {
    match role {
        Role::Primary => Ok(true),
        Role::Backup => Ok(false),
        Role::Unspecified => Err(ControlError::new(
            ErrorCode::Invalid,
            "the request names no role: primary or backup",
        )),
    }
}
