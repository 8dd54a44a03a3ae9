//! Creating regions.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::catalog::{AccessList, CopyRule, Members, Purpose, Record, RegionEntry};
use outlive_layout::view::View;
use outlive_layout::{Geometry, MemberRole, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::{CreateRegionRequest, Distance, ErrorCode, Region, RegionKind, Write};

use super::Regions;
use crate::access::call_audit;
use crate::access::rights::Want;
use crate::catalog::{RegionRecord, now_ms};
use crate::error::invalid;
use crate::names::{check_name, layout_id, no_such_region};
use crate::regions::creations::{Awaited, Begun};
use crate::regions::resize::{changed_meanwhile, rounded};
use crate::site::majority::{every, too_few};
use crate::site::new_part::{NewPart, PAGE_BYTES, members, rule_change, view_writes};
use crate::site::parts::KnownRegion;
use crate::site::placement::{Constraints, default_rule};
use crate::site::purpose::revised;
use crate::site::store::Listing;
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::{LockFor, RegionLock};

impl Regions {
    /// Creates a region, or returns the one that an earlier identical call has begun to create.
    ///
    /// # Errors
    /// `INVALID`, `REGION_EXISTS`, `NO_SPACE`, `LIMIT`, each with figures.
    pub(crate) async fn create(
        &self,
        caller: &Caller,
        request: CreateRegionRequest,
        awaited: &Awaited,
    ) -> Result<Region, ControlError> {
        let name = request.name.clone();
        let (id, is_new) = match self.creations.begin(caller.name.as_str(), &request, awaited) {
            Begun::First(running) => {
                let created = self.create_new(caller, request).await;
                running.end(&created);
                (created?, true)
            }
            Begun::Again(waiting) => (waiting.end(awaited).await?, false),
        };
        let region = self.units.identified(id);
        let region = region.ok_or_else(|| no_such_region(&name))?;
        if is_new || region.generation == 0 {
            return Ok(self.inspector.region_of(&region));
        }
        // Another client has found and opened it since.
        Err(crate::catalog::exists(&name))
    }

    /// A service that starts too early would serve an empty region, and make the restore fail.
    fn refuse_restored(&self, name: &str) -> Result<(), ControlError> {
        let staged = self
            .units
            .named(&format!("{name}{}", outlive_layout::catalog::RESTORING));
        if staged.is_some_and(|staged| staged.owner_is_alive()) {
            let message = format!("region {name} is being restored: try again when that has ended");
            return Err(ControlError::new(ErrorCode::Invalid, message));
        }
        Ok(())
    }

    /// Reserves the space, has the unit prepare it, then makes the region durable and visible in
    /// the catalog.
    async fn create_new(
        &self,
        caller: &Caller,
        request: CreateRegionRequest,
    ) -> Result<RegionId, ControlError> {
        let mut plan = Plan::of(&request, caller, &self.units.all())?;
        let replaced = request.beside.as_slice().try_into().ok();
        if let Some(replaced) = replaced.and_then(|id| self.units.identified(RegionId(id))) {
            plan.inherit(&replaced);
        }
        self.units.check_founded()?;
        self.refuse_restored(&request.name)?;
        let _name = self.units.claim(&request.name)?;
        let create = async || {
            let id = new_id(&request.mark);
            let entry = plan.entry(id, request.name.clone());
            match plan.rule.copies() {
                1 => self.create_on_one(caller, &plan, entry).await?,
                _ => self.create_mirrored(caller, &plan, &entry).await?,
            }
            Ok::<_, ControlError>(id)
        };
        let id = match create().await {
            // The other members can do without one that was lost meanwhile. If its disk hangs, that
            // has taken all the time for which the caller would try again.
            Err(error) if error.code == ErrorCode::UnitUnreachable && plan.rule.copies() > 1 => {
                create().await
            }
            // That unit counts as unreachable in a moment, and the caller's next attempt goes
            // without it.
            Err(error) if error.code == ErrorCode::MediaFailed && plan.rule.copies() > 1 => {
                Err(ControlError::new(ErrorCode::UnitUnreachable, error.message))
            }
            created => created,
        }?;
        let record = self.units.identified(id);
        let record = record.ok_or_else(|| no_such_region("that was just created"))?;
        tracing::info!(name = record.name, region = %id, size = record.size, extents = record.extents.len(), "created a region");
        let entry = call_audit::done(Act::CreateRegion, caller).region(&record.name);
        self.units.audit.record(&entry.len(record.size));
        Ok(id)
    }

    async fn create_on_one(
        &self,
        caller: &Caller,
        plan: &Plan,
        entry: RegionEntry,
    ) -> Result<(), ControlError> {
        let placed;
        let unit = if self.units.is_one() {
            self.units.first()
        } else {
            placed = self
                .placement
                .place(&plan.constraints(), plan.rule.roles(), plan.size)?;
            placed.first()
        };
        let attachment = unit.attachment().await?;
        let listing = Listing::new(&entry, [(unit.id(), MemberRole::Mirror)]);
        let _listed = self.units.reserve(&entry.name, &listing).await?;
        let reservation = unit.reserve_new(&attachment, &entry.name, plan.size).await?;
        let entry = RegionEntry {
            extents: reservation.all.clone(),
            ..entry
        };
        let outcome = async {
            let page = Write {
                offset: 0,
                bytes: RegionRecord::from(&entry).page(),
            };
            let writes = std::iter::once(page).chain(plan.data(&entry)).collect();
            attachment.prepare(&reservation, writes).await?;
            // Preparing may take minutes, so check again that the caller is an administrator.
            self.units.authorise(caller, &Want::Administer)?;
            let mut change = vec![entry.creation()];
            change.extend(plan.reason_for_one_copy(entry.region, &unit));
            unit.commit(&attachment, change).await
        };
        let outcome = outcome.await;
        reservation.end(&outcome);
        outcome
    }

    /// Creates a region on three units. Every part begins with the first view. A member that is
    /// unreachable gets its part when it is back (see `membership/reconcile.rs`).
    async fn create_mirrored(
        &self,
        caller: &Caller,
        plan: &Plan,
        entry: &RegionEntry,
    ) -> Result<(), ControlError> {
        // Fewer copies than that are never chosen for the caller.
        let placed = self
            .placement
            .place(&plan.constraints(), plan.rule.roles(), plan.size)
            .map_err(|error| {
                let fits = |rule: CopyRule| {
                    let placed = self.placement.place(&plan.constraints(), rule.roles(), plan.size);
                    placed.is_ok()
                };
                let remedy = match (fits(CopyRule::TWO), fits(CopyRule::ONE)) {
                    (true, _) => "two copies (--copies 2)",
                    (_, true) => "one copy (--copies 1)",
                    _ => "less room (--size)",
                };
                let message = format!("{}, or ask for {remedy}", error.message);
                ControlError { message, ..error }
            })?;
        let members = members(0, placed.members());
        let listing = Listing::new(entry, members.units.iter().copied());
        let _listed = self.units.reserve(&entry.name, &listing).await?;
        let mut present = placed.units.clone();
        present.retain(|(unit, _)| unit.in_reach().is_some());
        if 2 * present.len() <= members.units.len() {
            return Err(too_few());
        }
        let mut view = View::first(members.units.iter().copied());
        for member in &mut view.members {
            member.in_sync &= present.iter().any(|(unit, _)| unit.id() == member.unit);
        }
        let places = present.into_iter().map(|(unit, role)| {
            let data = if role == MemberRole::Mirror {
                plan.data(entry)
            } else {
                Vec::new()
            };
            let data = data.into_iter().chain(view_writes(entry.region, &view));
            (unit, role, data.collect())
        });
        let want = Want::Administer;
        self.make_parts(caller, &want, entry, places.collect(), &members, plan.rule)
            .await
            .map(drop)
    }

    /// Makes several parts of a region, or none of them. Returns with the region's lock held.
    ///
    /// # Errors
    /// `NO_SPACE`; errors of the units; `NO_ACCESS` if the caller lost its right meanwhile.
    pub(crate) async fn make_parts(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        region: &RegionEntry,
        places: Vec<(Arc<ManagedUnit>, MemberRole, Vec<Write>)>,
        members: &Members,
        rule: CopyRule,
    ) -> Result<RegionLock, ControlError> {
        let units: Vec<_> = places.iter().map(|(unit, ..)| Arc::clone(unit)).collect();
        let prepare = |(unit, role, data)| NewPart::prepare(unit, region, role, data);
        let prepared = every(places.into_iter().map(prepare).collect()).await;
        // Preparing may take minutes, so check the caller's right again.
        let allowed = self.units.authorise(caller, want);
        let failed = prepared.iter().find_map(|part| part.as_ref().err().cloned());
        let parts = prepared.into_iter().flatten();
        if let Some(error) = failed.or(allowed.err()) {
            parts.for_each(NewPart::give_back);
            return Err(error);
        }
        let id = RegionId(region.region.0);
        let lock = self.units.regions.lock_region(id, LockFor::Change).await;
        let facts = |of: &RegionEntry| (of.name.clone(), of.access.clone(), of.size);
        let has_changed = match self.units.identified(id) {
            Some(now) => facts(now.entry()) != facts(region) || now.members.is_some(),
            // Only a new region has no extents. More parts would bring a deleted one back.
            None => !region.extents.is_empty(),
        };
        if has_changed {
            parts.for_each(NewPart::give_back);
            return Err(changed_meanwhile(region));
        }
        let purpose = self
            .units
            .identified(id)
            .map(|now| now.purpose)
            .unwrap_or_default();
        let made = every(
            parts
                .map(|part| part.commit(members.clone(), rule, purpose.clone()))
                .collect(),
        )
        .await;
        let Some(error) = made.into_iter().find_map(Result::err) else {
            return Ok(lock);
        };
        for unit in units {
            if let (Some(attachment), Some(_)) = (unit.present(), unit.catalog.identified(id)) {
                let region = region.region;
                let removed = unit.commit(&attachment, Record::Deleted { region }).await;
                if let Err(error) = removed {
                    tracing::warn!(region = %id, %error, "a part of a region that was not made stays for now");
                }
            }
        }
        Err(error)
    }
}

/// A random id that ends with the caller's mark, if that has the right length.
fn new_id(mark: &[u8]) -> RegionId {
    let mut id = uuid::Uuid::new_v4().into_bytes();
    if let (Some(end), Ok(mark)) = (id.last_chunk_mut::<6>(), mark.try_into()) {
        *end = mark;
    }
    RegionId(id)
}

/// The rule that a request asks for. A minimum of 0 is the default: a third copy is there so that
/// two have every commit.
///
/// # Errors
/// `INVALID`.
pub(crate) fn copy_rule(copies: u32, min_copies: u32, is_checkpoint: bool) -> Result<CopyRule, ControlError> {
    let min_copies = match (min_copies, copies) {
        (0, 3) => 2,
        (min_copies, _) => min_copies.max(1),
    };
    match CopyRule::new(copies, min_copies) {
        Ok(rule) if is_checkpoint || rule == CopyRule::ONE => Ok(rule),
        Ok(_) => Err(invalid("only checkpoint regions can have several copies")),
        Err(_) if (1..=3).contains(&copies) => Err(invalid(format!(
            "a commit cannot be on {min_copies} copies if the region has {copies}: ask for more copies, or a lower minimum"
        ))),
        Err(_) => Err(invalid(format!("a region has 1, 2 or 3 copies, not {copies}"))),
    }
}

/// Why a checkpoint region has one copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OneCopy {
    Asked,
    /// The manager mirrors it later (see `default_copies.rs`).
    TooFewHosts,
}

/// A checked request to create a region.
struct Plan {
    size: u64,
    rule: CopyRule,
    /// `None` for a raw region, and if the reason is not known.
    one_copy: Option<OneCopy>,
    /// Checkpoint regions only.
    geometry: Option<Geometry>,
    access: AccessList,
    distances: Vec<Distance>,
    /// See [`Constraints::preferred`].
    preferred: Vec<(UnitId, MemberRole)>,
    /// The caller is one of the owners.
    is_for_caller: bool,
}

impl Plan {
    fn of(
        request: &CreateRegionRequest,
        caller: &Caller,
        units: &[Arc<ManagedUnit>],
    ) -> Result<Self, ControlError> {
        check_name(&request.name)?;
        let size = rounded(request.size)?;
        let geometry = match request.kind() {
            RegionKind::Checkpoint => {
                let (raw_part, slots, most) = (request.raw_part, request.slots, request.max_snapshot);
                let geometry = Geometry::with_raw_part(size, raw_part, slots, most)
                    .and_then(|geometry| geometry.keeping_for(request.keep_for_s));
                Some(geometry.map_err(|error| invalid(error.to_string()))?)
            }
            RegionKind::Raw
                if (request.slots, request.keep_for_s) != (0, 0)
                    || (request.max_snapshot, request.raw_part) != (0, 0) =>
            {
                return Err(invalid(
                    "a raw region has no slots: leave slots, max_snapshot, keep_for_s and raw_part out",
                ));
            }
            RegionKind::Raw => None,
            RegionKind::Unspecified => {
                return Err(invalid("the request names no kind: checkpoint or raw"));
            }
        };
        let copies = match request.copies {
            0 if geometry.is_some() => default_rule(units).copies().max(request.min_copies.min(2)),
            0 => request.min_copies.clamp(1, 2),
            copies => copies,
        };
        let rule = copy_rule(copies, request.min_copies, geometry.is_some())?;
        let mut owners = request.owners.clone();
        if owners.is_empty() {
            owners.push(caller.name.to_string());
        }
        Ok(Self {
            size,
            rule,
            one_copy: match request.copies {
                _ if geometry.is_none() || rule != CopyRule::ONE => None,
                0 => Some(OneCopy::TooFewHosts),
                _ => Some(OneCopy::Asked),
            },
            geometry,
            distances: request.distances.clone(),
            preferred: Vec::new(),
            is_for_caller: owners.iter().any(|owner| owner == caller.name.as_str()),
            access: crate::regions::access_lists::of(owners, request.readers.clone())?,
        })
    }

    /// A region that is to replace another one gets its units, and its reason for a single copy.
    fn inherit(&mut self, replaced: &KnownRegion) {
        self.preferred = Listing::of(replaced).units.into_iter().collect();
        if self.one_copy == Some(OneCopy::TooFewHosts) && replaced.members.is_none() {
            self.one_copy = match replaced.rule {
                CopyRule::ONE => Some(OneCopy::Asked),
                _ => replaced.purpose.awaits_mirrors.then_some(OneCopy::TooFewHosts),
            };
        }
    }

    /// The record that says why the region has one copy, if `unit` can store it.
    fn reason_for_one_copy(&self, region: outlive_layout::RegionId, unit: &ManagedUnit) -> Option<Record> {
        match self.one_copy? {
            OneCopy::Asked => rule_change(region, CopyRule::TWO, CopyRule::ONE),
            OneCopy::TooFewHosts => {
                let purpose = revised(&Purpose::default(), |it| it.awaits_mirrors = true);
                let is_taken = unit.catalog.takes_new(&purpose);
                is_taken.then_some(Record::PurposeSet { region, purpose })
            }
        }
    }

    fn constraints(&self) -> Constraints<'_> {
        Constraints {
            distances: &self.distances,
            preferred: &self.preferred,
            is_for_caller: self.is_for_caller,
            ..Constraints::default()
        }
    }

    /// The region's entry, without its extents.
    fn entry(&self, id: RegionId, name: String) -> RegionEntry {
        let kind = match self.geometry {
            Some(_) => outlive_layout::RegionKind::Checkpoint,
            None => outlive_layout::RegionKind::Raw,
        };
        RegionEntry {
            region: layout_id(id),
            name,
            kind,
            size: self.size,
            slots: self.geometry.as_ref().map_or(0, |geometry| geometry.slots),
            max_snapshot: self.geometry.as_ref().map_or(0, |geometry| geometry.max_snapshot),
            extents: Vec::new(),
            created_ms: now_ms(),
            generation: 0,
            owner: None,
            access: self.access.clone(),
        }
    }

    /// The first bytes of the region's layout, which follow its metadata page.
    fn data(&self, entry: &RegionEntry) -> Vec<Write> {
        let format = self
            .geometry
            .iter()
            .flat_map(|geometry| geometry.format(entry.region));
        let writes = format.map(|(at, bytes)| Write {
            offset: PAGE_BYTES + at,
            bytes,
        });
        writes.collect()
    }
}
