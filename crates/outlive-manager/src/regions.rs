//! Creating, growing and deleting regions.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::catalog::{AccessList, Members, Record, RegionEntry, valid_name};
use outlive_layout::view::{View, WITNESS_BYTES};
use outlive_layout::{Geometry, MemberRole};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{
    CreateRegionRequest, DeleteRegionRequest, DeleteRegionResponse, ErrorCode, Region, RegionKind,
    ResizeRegionRequest, Write,
};

use crate::access::Want;
use crate::call::Call;
use crate::catalog::{RegionRecord, Reservation, now_ms, unit_extents};
use crate::creations::{Awaited, Begun};
use crate::directory::Listing;
use crate::majority::every;
use crate::managed_unit::{Attachment, ManagedUnit};
use crate::names::layout_id;
use crate::new_part::{NewPart, members, view_writes};
use crate::parts::{Part, ReachedRegion};
use crate::placement::place;
use crate::region_table::{Purpose, RegionLock};
use crate::shared::ManagerState;
use crate::{call_audit, limits};

/// Size of the metadata page, and the granularity of region sizes and extents.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// The members of a region with two copies.
const ROLES: [MemberRole; 3] = [MemberRole::Mirror, MemberRole::Mirror, MemberRole::Witness];

/// The smallest raw region.
const MIN_BYTES: u64 = PAGE_BYTES;

impl ManagerState {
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
        let region = region.ok_or_else(|| crate::names::no_such_region(&name))?;
        if is_new || region.generation == 0 {
            return Ok(self.region_of(&region));
        }
        // Another client has found and opened it since.
        Err(crate::catalog::exists(&name))
    }

    /// Reserves the space, has the unit prepare it, then makes the region durable and visible in
    /// the catalog.
    async fn create_new(
        &self,
        caller: &Caller,
        request: CreateRegionRequest,
    ) -> Result<RegionId, ControlError> {
        let plan = Plan::of(&request, caller)?;
        let _name = self.units.claim(&request.name)?;
        let id = RegionId(*uuid::Uuid::new_v4().as_bytes());
        let entry = plan.entry(id, request.name);
        if plan.copies > 1 {
            self.create_mirrored(caller, &plan, &entry).await?;
        } else {
            self.create_on_one(caller, &plan, entry).await?;
        }
        let record = self.units.identified(id);
        let record = record.ok_or_else(|| crate::names::no_such_region("that was just created"))?;
        tracing::info!(name = record.name, region = %id, size = record.size, extents = record.extents.len(), "created a region");
        let entry = call_audit::done(Act::CreateRegion, caller).region(&record.name);
        self.options.audit.record(&entry.len(record.size));
        Ok(id)
    }

    async fn create_on_one(
        &self,
        caller: &Caller,
        plan: &Plan,
        entry: RegionEntry,
    ) -> Result<(), ControlError> {
        let unit = if self.units.is_one() {
            self.units.first()
        } else {
            place(&self.units.all(), &[], MemberRole::Mirror, plan.size)?
        };
        let attachment = unit.attachment().await?;
        let listing = Listing::new(&entry, [(unit.id(), MemberRole::Mirror)]);
        let _listed = self.units.reserve(&entry.name, &listing).await?;
        let generation = attachment.manager_generation();
        let reservation = Reservation::of_new(&unit.catalog, generation, &entry.name, plan.size)?;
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
            unit.commit(&attachment, created(&entry)).await
        };
        let outcome = outcome.await;
        reservation.end(&outcome);
        outcome
    }

    /// Creates a region with copies on two units, and a third unit that votes. Every part begins
    /// with the first view.
    async fn create_mirrored(
        &self,
        caller: &Caller,
        plan: &Plan,
        entry: &RegionEntry,
    ) -> Result<(), ControlError> {
        let all = self.units.all();
        let mut units = Vec::new();
        for role in ROLES {
            let size = if role == MemberRole::Mirror {
                plan.size
            } else {
                WITNESS_BYTES
            };
            units.push(place(&all, &units, role, size)?);
        }
        let members = members(0, units.iter().map(|unit| unit.id()).zip(ROLES));
        let listing = Listing::new(entry, members.units.iter().copied());
        let _listed = self.units.reserve(&entry.name, &listing).await?;
        let view = View::first(members.units.iter().copied());
        let places = units.into_iter().zip(ROLES).map(|(unit, role)| {
            let data = if role == MemberRole::Mirror {
                plan.data(entry)
            } else {
                Vec::new()
            };
            let data = data.into_iter().chain(view_writes(entry.region, &view));
            (unit, role, data.collect())
        });
        let want = Want::Administer;
        self.make_parts(caller, &want, entry, places.collect(), &members)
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
        let lock = self.regions.lock_region(id, Purpose::Change).await;
        let facts = |of: &RegionEntry| (of.name.clone(), of.access.clone(), of.size);
        if let Some(now) = self.units.identified(id)
            && facts(now.entry()) != facts(region)
        {
            parts.for_each(NewPart::give_back);
            return Err(changed_meanwhile(&now));
        }
        let made = every(parts.map(|part| part.commit(members.clone())).collect()).await;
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

    /// Deletes a region: stops every connection, removes it from the catalog, and frees its space.
    ///
    /// # Errors
    /// `NO_SUCH_REGION`; `OWNED` while its owner is alive; `FENCE_UNCONFIRMED` when a connection
    /// did not confirm that it stopped.
    pub(crate) async fn delete(
        &self,
        caller: &Caller,
        request: &DeleteRegionRequest,
    ) -> Result<DeleteRegionResponse, ControlError> {
        let (_lock, region) = self.lock_and_refresh(caller, &request.want()).await?;
        let mut region = self.void_standby_tickets_if_programmed(region).await?;
        self.check_unowned(&mut region).await?;
        region
            .on_majority(|part| async move { part.delete().await })
            .await?;
        self.regions.tell(region.id, Kind::Deleted);
        self.regions.forget(region.id);
        self.creations.forget(&region.name);
        self.units.changed(&region.name);
        // A later region of this name must not see, or ask, the members of this one's pair.
        self.pairs.forget(&region.name);
        tracing::info!(name = region.name, region = %region.id, "deleted a region");
        let entry = call_audit::done(Act::DeleteRegion, caller).region(&region.name);
        self.options
            .audit
            .record(&entry.generation(region.generation).len(region.size));
        Ok(DeleteRegionResponse {})
    }

    /// Grows a region, for its owner.
    ///
    /// # Errors
    /// `FENCED` if the generation is not the current one; `INVALID` for a smaller size; `NO_SPACE`.
    pub(crate) async fn resize(
        &self,
        caller: &Caller,
        request: &ResizeRegionRequest,
    ) -> Result<Region, ControlError> {
        let mut region = self.units.authorised(caller, &request.want())?.reached().await?;
        if request.generation > region.generation {
            region = self.lock_and_refresh(caller, &request.want()).await?.1;
        }
        crate::ownership::check_meant(&region, &request.region_id)?;
        crate::ownership::check_generation(&region, request.generation)?;
        let size = rounded(request.size)?;
        if size < region.size {
            let message = format!(
                "region {:?} has {} bytes and cannot shrink to {size}: create a smaller one and copy",
                region.name, region.size
            );
            return Err(ControlError::new(ErrorCode::Invalid, message));
        }
        if size == region.size {
            return Ok(self.region_of(&region));
        }
        let parts = region.copies()?;
        let growths = every(parts.iter().map(|part| Growth::prepare(part, size)).collect()).await;
        let failed = growths.iter().find_map(|growth| growth.as_ref().err().cloned());
        let growths: Vec<_> = growths.into_iter().flatten().collect();
        if let Some(error) = failed {
            growths.into_iter().for_each(Growth::give_back);
            return Err(error);
        }
        // Prepared without the region's lock: zeroing may take minutes, and a takeover must not
        // wait for it.
        let unchanged = async {
            let (lock, now) = self.lock_and_refresh(caller, &request.want()).await?;
            check_unchanged(&region, &now)?;
            growths.iter().try_for_each(Growth::check)?;
            Ok(lock)
        };
        let _lock = match unchanged.await {
            Ok(lock) => lock,
            Err(error) => {
                growths.into_iter().for_each(|growth| growth.end(&error));
                return Err(error);
            }
        };
        let grown = every(growths.into_iter().map(Growth::commit).collect()).await;
        grown.into_iter().collect::<Result<(), _>>()?;
        self.regions.tell(region.id, Kind::Resized);
        let (name, id) = (&region.name, region.id);
        tracing::info!(name, region = %id, from = region.size, to = size, "resized a region");
        let entry = call_audit::done(Act::ResizeRegion, caller).region(name);
        self.options
            .audit
            .record(&entry.generation(region.generation).len(size));
        let region = self.refreshed(region)?;
        Ok(self.region_of(&region))
    }
}

impl ReachedRegion {
    /// The parts that hold all of the region.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` if one of them cannot be reached.
    fn copies(&self) -> Result<Vec<Arc<Part>>, ControlError> {
        let Some(members) = &self.members else {
            return Ok(vec![Arc::clone(self.only_part()?)]);
        };
        let is_copy = |part: &&Arc<Part>| part.role == Some(MemberRole::Mirror);
        let copies: Vec<_> = self.parts.iter().filter(is_copy).cloned().collect();
        let all = members
            .units
            .iter()
            .filter(|(_, role)| *role == MemberRole::Mirror);
        if copies.len() == all.count() {
            return Ok(copies);
        }
        let message = format!(
            "a copy of region {:?} cannot be reached: it can grow when all can",
            self.name
        );
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }
}

/// More space for a part of a region, which the unit's catalog does not name yet.
#[must_use]
pub(crate) struct Growth {
    part: Arc<Part>,
    size: u64,
    reservation: Reservation,
}

impl Growth {
    /// Reserves the space and has the unit prepare it.
    ///
    /// # Errors
    /// `NO_SPACE`; errors of the unit.
    pub(crate) async fn prepare(part: &Arc<Part>, size: u64) -> Result<Self, ControlError> {
        let (unit, record) = (&part.unit, &part.record);
        let generation = part.attachment.manager_generation();
        let reservation = Reservation::of_more(&unit.catalog, generation, record, size - record.size)?;
        if let Err(error) = part.attachment.prepare(&reservation, Vec::new()).await {
            reservation.end(&Err(error.clone()));
            return Err(error);
        }
        Ok(Self {
            part: Arc::clone(part),
            size,
            reservation,
        })
    }

    /// Checks that the part has not grown since.
    fn check(&self) -> Result<(), ControlError> {
        let before = &self.part.record;
        let now = self.part.unit.catalog.identified(before.id);
        match now {
            Some(now) if now.extents == before.extents => Ok(()),
            _ => Err(changed_meanwhile(before)),
        }
    }

    /// As [`commit`](Self::commit), unless the part has grown since. The caller holds the region's
    /// lock.
    pub(crate) async fn commit_if_unchanged(self) -> Result<(), ControlError> {
        match self.check() {
            Ok(()) => self.commit().await,
            Err(error) => {
                self.end(&error);
                Err(error)
            }
        }
    }

    /// Names the space in the catalog, and gives clients access to it.
    pub(crate) async fn commit(self) -> Result<(), ControlError> {
        let change = Record::Resized {
            region: self.part.record.region,
            size: self.size,
            extents: self.reservation.all.clone(),
        };
        let outcome = self.part.commit(change).await;
        self.reservation.end(&outcome);
        outcome?;
        self.part.program().await
    }

    fn give_back(self) {
        self.reservation.give_back();
    }

    fn end(self, why: &ControlError) {
        self.reservation.end(&Err(why.clone()));
    }
}

impl Part {
    /// Stops every connection, removes the region from the unit's catalog, and frees its space.
    pub(crate) async fn delete(&self) -> Result<(), ControlError> {
        self.withdraw().await?;
        let region = self.record.region;
        self.commit(Record::Deleted { region }).await?;
        self.unit.live.forget(self.record.id);
        Ok(())
    }
}

impl Attachment {
    /// Has the unit prepare new space. No client can reach this space yet.
    pub(crate) async fn prepare(
        &self,
        reservation: &Reservation,
        first_bytes: Vec<Write>,
    ) -> Result<(), ControlError> {
        let prepared = self
            .unit
            .prepare(unit_extents(&reservation.added), first_bytes)
            .await;
        self.checked(prepared)
    }
}

/// A checked request to create a region.
struct Plan {
    size: u64,
    copies: u32,
    /// Checkpoint regions only.
    geometry: Option<Geometry>,
    access: AccessList,
}

impl Plan {
    fn of(request: &CreateRegionRequest, caller: &Caller) -> Result<Self, ControlError> {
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
                    "a raw region has no slots: leave slots, max_snapshot, keep_for_s and raw_part out"
                        .into(),
                ));
            }
            RegionKind::Raw => None,
            RegionKind::Unspecified => {
                return Err(invalid("the request names no kind: checkpoint or raw".into()));
            }
        };
        match (request.copies, request.kind()) {
            (0 | 1, _) | (2, RegionKind::Checkpoint) => {}
            (2, _) => return Err(invalid("only checkpoint regions can have several copies".into())),
            (copies, _) => return Err(invalid(format!("a region has 1 copy or 2, not {copies}"))),
        }
        let mut owners = request.owners.clone();
        if owners.is_empty() {
            owners.push(caller.name.to_string());
        }
        Ok(Self {
            size,
            copies: request.copies,
            geometry,
            access: crate::lists::of(owners, request.readers.clone())?,
        })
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

/// Checks that a region has not changed since space was reserved for it.
fn check_unchanged(before: &RegionRecord, now: &RegionRecord) -> Result<(), ControlError> {
    crate::ownership::check_generation(now, before.generation)?;
    if now.id == before.id && now.extents == before.extents {
        return Ok(());
    }
    Err(changed_meanwhile(before))
}

fn changed_meanwhile(region: &RegionRecord) -> ControlError {
    let message = format!("region {:?} was changed meanwhile: look again", region.name);
    ControlError::new(ErrorCode::LostRace, message)
}

/// The record that names a new region, or a part of one, in a catalog.
pub(crate) fn created(entry: &RegionEntry) -> Record {
    Record::RegionCreated {
        region: entry.region,
        name: entry.name.clone(),
        kind: entry.kind,
        size: entry.size,
        slots: entry.slots,
        max_snapshot: entry.max_snapshot,
        extents: entry.extents.clone(),
        created_ms: entry.created_ms,
        access: entry.access.clone(),
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), ControlError> {
    if valid_name(name) {
        return Ok(());
    }
    Err(invalid(format!(
        "{name:?} is no region name: 1 to {} letters, digits and . _ - / : @ +, beginning with a letter or digit",
        limits::NAME_BYTES
    )))
}

/// Rounds a size up to whole pages.
fn rounded(size: u64) -> Result<u64, ControlError> {
    let rounded = size
        .checked_next_multiple_of(PAGE_BYTES)
        .filter(|&size| size >= MIN_BYTES);
    rounded
        .filter(|&size| size < outlive_layout::geometry::MAX_REGION_BYTES)
        .ok_or_else(|| invalid(format!("a region cannot have {size} bytes: give 1 byte to 2^56")))
}

fn invalid(message: String) -> ControlError {
    ControlError::new(ErrorCode::Invalid, message)
}
