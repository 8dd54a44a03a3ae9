//! Growing regions.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_layout::catalog::{Record, RegionEntry};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{ErrorCode, Region, ResizeRegionRequest};

use super::Regions;
use crate::access::call::Call;
use crate::access::call_audit;
use crate::catalog::{RegionRecord, Reservation};
use crate::error::invalid;
use crate::ownership::locking::lock_and_refresh;
use crate::site::majority::{every, too_few};
use crate::site::new_part::PAGE_BYTES;
use crate::site::owner::{check_generation, check_meant};
use crate::site::parts::{Part, ReachedRegion};

/// The smallest raw region.
const MIN_BYTES: u64 = PAGE_BYTES;

impl Regions {
    /// Grows a region, for its owner. Overlapping calls take turns, and the largest size counts.
    ///
    /// # Errors
    /// `FENCED` if the generation is not the current one; `INVALID` for a smaller size; `NO_SPACE`;
    /// `NO_ACCESS` beyond the owners' limit; `UNIT_UNREACHABLE` if too few mirrors can take part.
    pub(crate) async fn resize(
        &self,
        caller: &Caller,
        request: &ResizeRegionRequest,
    ) -> Result<Region, ControlError> {
        let mut region = self.units.authorised(caller, &request.want())?.reached().await?;
        if request.generation > region.generation {
            region = lock_and_refresh(&self.units, caller, &request.want()).await?.1;
        }
        check_meant(&region, &request.region_id)?;
        check_generation(&region, request.generation)?;
        let size = rounded(request.size)?;
        if size < region.size {
            let message = format!(
                "region {:?} has {} bytes and cannot shrink to {size}: create a smaller one and copy",
                region.name, region.size
            );
            return Err(ControlError::new(ErrorCode::Invalid, message));
        }
        if has_everywhere(&region, size) {
            return Ok(self.inspector.region_of(&region));
        }
        let _turn = self
            .units
            .regions
            .turn_to_extend(region.id, region.generation)
            .await;
        let now = self.units.authorised(caller, &request.want())?.reached().await?;
        check_meant(&now, &region.id.0)?;
        check_generation(&now, request.generation)?;
        let size = size.max(now.size);
        if size > now.size && !self.units.is_administrator(caller) {
            let (room, _) = self.inspector.room_of(caller, &now).await?;
            self.units.check_owners_growth(&now, size, room)?;
        }
        self.extend(caller, request, now, size).await
    }

    async fn extend(
        &self,
        caller: &Caller,
        request: &ResizeRegionRequest,
        region: ReachedRegion,
        size: u64,
    ) -> Result<Region, ControlError> {
        let parts = self.parts_to_grow(&region, size).await?;
        if parts.is_empty() {
            return Ok(self.inspector.region_of(&region));
        }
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
            let (lock, now) = lock_and_refresh(&self.units, caller, &request.want()).await?;
            check_unchanged(&region, &now)?;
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
        self.reconcile.notify_one();
        grown.into_iter().collect::<Result<(), _>>()?;
        self.units.regions.notify(region.id, Kind::Resized);
        let (name, id) = (&region.name, region.id);
        tracing::info!(name, region = %id, from = region.size, to = size, "resized a region");
        let entry = call_audit::done(Act::ResizeRegion, caller).region(name);
        self.units
            .audit
            .record(&entry.generation(region.generation).len(size));
        let region = self.units.refreshed(region)?;
        Ok(self.inspector.region_of(&region))
    }

    /// The parts that must grow before the owner uses `size` bytes. That can be the region's
    /// present size, if a mirror that has missed a growth is still in sync.
    async fn parts_to_grow(&self, region: &ReachedRegion, size: u64) -> Result<Vec<Arc<Part>>, ControlError> {
        if has_everywhere(region, size) {
            return Ok(Vec::new());
        }
        if region.members.is_none() {
            return Ok(vec![Arc::clone(region.only_part()?)]);
        }
        let mut parts = Vec::new();
        for unit in self.inspector.surveys.mirrors_to_grow(region).await? {
            let part = region.parts.iter().find(|part| Arc::ptr_eq(&part.unit, &unit));
            parts.push(Arc::clone(part.ok_or_else(too_few)?));
        }
        parts.retain(|part| part.record.size < size);
        Ok(parts)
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
        let reservation = unit
            .reserve_more(&part.attachment, record, size - record.size)
            .await?;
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

    /// Names the space in the catalog, and gives clients access to it. The caller holds the
    /// region's lock.
    ///
    /// # Errors
    /// `LOST_RACE` if the part has grown since, but by less; errors of the unit.
    pub(crate) async fn commit(self) -> Result<(), ControlError> {
        let before = &self.part.record;
        let now = self.part.unit.catalog.identified(before.id);
        if now.as_ref().is_none_or(|now| now.extents != before.extents) {
            self.reservation.give_back();
            let is_grown = now.is_some_and(|now| now.size >= self.size);
            return is_grown.then_some(()).ok_or_else(|| changed_meanwhile(before));
        }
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

/// Whether a region has this size, also on each mirror that was reached.
fn has_everywhere(region: &ReachedRegion, size: u64) -> bool {
    size == region.size
        && region
            .parts
            .iter()
            .all(|part| region.missing_bytes(&part.unit) == 0)
}

/// Checks that a region has not changed since space was reserved for it.
fn check_unchanged(before: &RegionRecord, now: &RegionRecord) -> Result<(), ControlError> {
    check_generation(now, before.generation)?;
    if now.id == before.id && now.size == before.size {
        return Ok(());
    }
    Err(changed_meanwhile(before))
}

pub(crate) fn changed_meanwhile(region: &RegionEntry) -> ControlError {
    let message = format!("region {:?} was changed meanwhile: look again", region.name);
    ControlError::new(ErrorCode::LostRace, message)
}

/// Rounds a size up to whole pages.
pub(crate) fn rounded(size: u64) -> Result<u64, ControlError> {
    let rounded = size
        .checked_next_multiple_of(PAGE_BYTES)
        .filter(|&size| size >= MIN_BYTES);
    rounded
        .filter(|&size| size < outlive_layout::geometry::MAX_REGION_BYTES)
        .ok_or_else(|| invalid(format!("a region cannot have {size} bytes: give 1 byte to 2^56")))
}
