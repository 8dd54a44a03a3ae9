//! Finds space on a unit, and has the unit grow if it can and must.

use std::sync::atomic::Ordering;

use outlive_layout::catalog::{MAX_EXTENTS, footprint};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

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

    /// Bytes that regions can still get. Asks a unit that grows by itself, but does not wait long.
    pub(crate) async fn room(&self) -> u64 {
        if let Some(attachment) = self.attached().filter(|attachment| attachment.growth.is_some()) {
            // Without an answer, the previous one counts.
            let _ = tokio::time::timeout(limits::UNIT_STATUS, self.grow_by(&attachment, 0)).await;
        }
        let growable = self.growable_bytes().unwrap_or(0);
        self.catalog.free_bytes().saturating_add(growable)
    }

    /// As [`Reservation::of_new`].
    pub(crate) async fn reserve_new(
        &self,
        attachment: &Attachment,
        name: &str,
        size: u64,
    ) -> Result<Reservation, ControlError> {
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
        let reserve = || Reservation::of_more(&self.catalog, attachment.manager_generation(), record, bytes);
        if record.extents.len() >= MAX_EXTENTS {
            // The region could not use new space.
            return reserve();
        }
        self.with_room(attachment, bytes, reserve).await
    }

    async fn with_room(
        &self,
        attachment: &Attachment,
        bytes: u64,
        reserve: impl Fn() -> Result<Reservation, ControlError>,
    ) -> Result<Reservation, ControlError> {
        let Some(growth) = &attachment.growth else {
            return reserve().map_err(with_advice);
        };
        let _turn = growth.turn.lock().await;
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
            growth
                .growable_bytes
                .store(grown.growable_bytes, Ordering::Relaxed);
        }
        Ok(())
    }
}

fn with_advice(mut error: ControlError) -> ControlError {
    if error.code == ErrorCode::NoSpace {
        error.message += "; a unit in a file grows if it is started with a larger size, or with --grow";
    }
    error
}
