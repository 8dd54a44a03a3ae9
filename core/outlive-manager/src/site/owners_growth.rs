//! How far an owner that is no administrator may grow its region.
//!
//! It must leave a reserve on each unit, in proportion to the region's size. So the largest regions
//! stop first, and one owner cannot take the room that smaller regions and administrators need.

use outlive_layout::catalog::RegionEntry;
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::site::units::Units;

/// The reserve is the region's size after the growth, divided by this.
const RESERVE_DIVISOR: u64 = 8;

impl Units {
    /// Bytes by which an owner may grow its region, if the fullest unit has `free` bytes.
    ///
    /// # Errors
    /// `NO_ACCESS` if the region has reached the administrator's limit.
    pub(crate) fn owners_room(&self, region: &RegionEntry, free: u64) -> Result<u64, ControlError> {
        self.check_owners_limit(region, region.size + 1)?;
        let below_limit = self
            .owners_limit
            .get()
            .map_or(u64::MAX, |limit| limit - region.size);
        Ok(above_reserve(region.size, free).min(below_limit))
    }

    /// Checks that an owner with this [`room`](Self::owners_room) may grow its region to `size`.
    ///
    /// # Errors
    /// `NO_ACCESS` beyond the administrator's limit; `NO_SPACE`.
    pub(crate) fn check_owners_growth(
        &self,
        region: &RegionEntry,
        size: u64,
        room: u64,
    ) -> Result<(), ControlError> {
        self.check_owners_limit(region, size)?;
        if size - region.size <= room {
            return Ok(());
        }
        let message = format!(
            "region {:?} can grow by only {room} bytes, because an owner that is no administrator leaves a \
             reserve on its units: delete other regions there, or enlarge the units",
            region.name
        );
        Err(ControlError::new(ErrorCode::NoSpace, message))
    }

    fn check_owners_limit(&self, region: &RegionEntry, size: u64) -> Result<(), ControlError> {
        let Some(limit) = self.owners_limit.get().filter(|limit| size > **limit) else {
            return Ok(());
        };
        let message = format!(
            "only an administrator may grow region {:?} beyond {limit} bytes: start the servers with a larger \
             --owners-grow=SIZE",
            region.name
        );
        Err(ControlError::new(ErrorCode::NoAccess, message).missing("administrator"))
    }
}

/// The largest growth of a region of `size` bytes that leaves its reserve of the `free` bytes.
fn above_reserve(size: u64, free: u64) -> u64 {
    let largest = size.saturating_add(free) / (RESERVE_DIVISOR + 1) * RESERVE_DIVISOR;
    largest.saturating_sub(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_region_stops_while_a_small_one_can_still_grow() {
        assert_eq!(above_reserve(100, 800), 700);
        assert_eq!(above_reserve(800, 100), 0);
        assert_eq!(above_reserve(8, 100), 88);
    }
}
