//! Finds space on a unit, and has the unit grow if it can and must.

use std::sync::atomic::Ordering;

use outlive_layout::catalog::{MAX_EXTENTS, footprint};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::sync::MutexGuard;

use super::managed_unit::{Attachment, ManagedUnit};
use crate::catalog::{RegionRecord, Reservation};
use crate::limits;

impl ManagedUnit {
    /// Bytes by which the unit could grow when it was last asked. `None` if it does not grow by
    /// itself, or is not attached.
    pub(crate) fn growable_bytes(&self) -> Option<u64> {
        let attachment = self.attached()?;
        Some(attachment.growth.as_ref()?.growable_bytes.load(Ordering::Relaxed))
    }

    /// Bytes that regions can get without a growth of the unit, when it was last asked.
    pub(crate) fn free_bytes(&self) -> u64 {
        let attachment = self.attached();
        let growth = attachment
            .as_ref()
            .and_then(|attachment| attachment.growth.as_ref());
        let shortfall = growth.map_or(0, |growth| growth.shortfall_bytes.load(Ordering::Relaxed));
        self.catalog.free_bytes().saturating_sub(shortfall)
    }

    /// Bytes that regions can still get. Asks a unit that grows by itself, but does not wait long.
    pub(crate) async fn room(&self) -> u64 {
        if let Some(attachment) = self.attached().filter(|attachment| attachment.growth.is_some()) {
            // Without an answer, the previous one counts.
            let _ = tokio::time::timeout(limits::UNIT_STATUS, self.grow_by(&attachment, 0)).await;
        }
        let growable = self.growable_bytes().unwrap_or(0);
        self.free_bytes().saturating_add(growable)
    }

    /// As [`Reservation::of_new`].
    pub(crate) async fn reserve_new(
        &self,
        attachment: &Attachment,
        name: &str,
        size: u64,
    ) -> Result<Reservation, ControlError> {
        let _turn = take_turn(attachment).await?;
        let reserve = || Reservation::of_new(&self.catalog, attachment.manager_generation(), name, size);
        self.with_room(attachment, footprint(size).unwrap_or(size), reserve)
            .await
    }

    /// As [`Reservation::of_more`].
    pub(crate) async fn reserve_more(
        &self,
        attachment: &Attachment,
        record: &RegionRecord,
        bytes: u64,
    ) -> Result<Reservation, ControlError> {
        let _turn = take_turn(attachment).await?;
        let generation = attachment.manager_generation();
        let reserve = |most_added| Reservation::of_more(&self.catalog, generation, record, bytes, most_added);
        if record.extents.len() >= MAX_EXTENTS {
            // The region could not use new space.
            return reserve(0);
        }
        if attachment.growth.is_some() {
            // A region may grow dozens of times, so scattered space is only the last resort.
            if let Ok(reserved) = reserve(1) {
                return Ok(reserved);
            }
            let more = bytes.saturating_sub(self.catalog.unreserved_tail_bytes());
            match self.grow_by(attachment, more).await {
                Err(error) if error.code == ErrorCode::NoSpace => {}
                grown => grown?,
            }
        }
        self.with_room(attachment, bytes, || reserve(MAX_EXTENTS)).await
    }

    async fn with_room(
        &self,
        attachment: &Attachment,
        bytes: u64,
        reserve: impl Fn() -> Result<Reservation, ControlError>,
    ) -> Result<Reservation, ControlError> {
        if attachment.growth.is_none() {
            return reserve().map_err(with_advice);
        }
        // First by what is missing. If the free space is too fragmented, then by all of it.
        for more in [bytes.saturating_sub(self.catalog.unreserved_bytes()), bytes] {
            match reserve() {
                Err(error) if error.code == ErrorCode::NoSpace => self.grow_by(attachment, more).await?,
                reserved => return reserved,
            }
        }
        reserve()
    }

    async fn grow_by(&self, attachment: &Attachment, more: u64) -> Result<(), ControlError> {
        let wanted = self.catalog.allocatable_bytes().saturating_add(more);
        let grown = attachment.checked(attachment.unit.grow(wanted, more).await)?;
        self.catalog
            .grow(attachment.manager_generation(), grown.allocatable_len);
        if let Some(growth) = &attachment.growth {
            growth.update(&grown);
        }
        Ok(())
    }
}

/// On a unit that grows by itself, waits for other reservations and for a [trim](super::trimming).
async fn take_turn(attachment: &Attachment) -> Result<Option<MutexGuard<'_, bool>>, ControlError> {
    let Some(growth) = &attachment.growth else {
        return Ok(None);
    };
    let is_trimming = growth.turn.lock().await;
    if *is_trimming {
        let message = "the unit was lost while it gave free space back: try again";
        return Err(ControlError::new(ErrorCode::UnitUnreachable, message));
    }
    Ok(Some(is_trimming))
}

fn with_advice(mut error: ControlError) -> ControlError {
    if error.code == ErrorCode::NoSpace {
        error.message += "; a unit in a file grows if it is started with a larger size, or with --grow";
    }
    error
}
