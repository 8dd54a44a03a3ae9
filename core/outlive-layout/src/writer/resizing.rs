//! Changes of the geometry. Each requires that no set is in flight, and that nothing else is
//! planned until [`resized`](Writer::resized).

use super::Writer;
use crate::moving::{self, Step};
use crate::room::Room;
use crate::{ResizeError, ResizePlan, Wanted, expansion, resize};

impl Writer {
    /// Whether the control block has room for the extents of another expansion.
    pub fn can_expand(&self) -> bool {
        expansion::is_possible(&self.geometry, &self.map)
    }

    /// Plans a growth that copies nothing. No set may be in flight. A snapshot may be under way,
    /// whose plan must [follow](crate::SnapshotPlan::follow) the new geometry afterwards.
    ///
    /// # Errors
    /// [`ResizeError`]; nothing changed.
    pub fn plan_expansion(&self, wanted: &Wanted) -> Result<ResizePlan, ResizeError> {
        let (geometry, map) = expansion::plan(&self.geometry, &self.map, self.room.head, wanted)?;
        Ok(resize::sealed(
            self.region,
            (geometry, Vec::new()),
            map,
            self.older_control_copy,
        ))
    }

    /// Plans the growth of the region to `size` bytes. Requires that no set is in flight and no
    /// snapshot is under way. Plan nothing else until [`resized`](Self::resized).
    ///
    /// # Errors
    /// [`ResizeError`]; nothing changed.
    pub fn plan_resize(&self, size: u64) -> Result<ResizePlan, ResizeError> {
        self.check_no_snapshot()?;
        Ok(self.sealing(resize::plan(
            &self.geometry,
            size,
            self.room.tail,
            self.room.head,
        )?))
    }

    /// Plans the next step towards larger slots, or a larger ring beside a raw part. `None` if
    /// nothing has to move any more. Has the same requirements as
    /// [`plan_resize`](Self::plan_resize).
    ///
    /// # Errors
    /// [`ResizeError`]; nothing changed.
    pub fn plan_move(&self, wanted: &Wanted) -> Result<Option<ResizePlan>, ResizeError> {
        self.check_no_snapshot()?;
        let step = moving::next(
            &self.geometry,
            &self.slots,
            self.room.tail..self.room.head,
            wanted,
        )?;
        Ok(step.map(|step| self.sealing(step)))
    }

    /// Plans a change of retention: snapshots are spread over `keep_for_s` seconds, or with 0 the
    /// newest are kept. Has the same requirements as [`plan_resize`](Self::plan_resize).
    ///
    /// # Errors
    /// [`ResizeError`]; nothing changed.
    pub fn plan_retention(&self, keep_for_s: u32) -> Result<ResizePlan, ResizeError> {
        self.check_no_snapshot()?;
        Ok(self.sealing((self.geometry.clone().keeping_for(keep_for_s)?, Vec::new())))
    }

    /// Reports that every phase of the plan is committed. The writer uses the new geometry from now
    /// on.
    pub fn resized(&mut self, plan: &ResizePlan) {
        (self.geometry, self.map) = (plan.geometry().clone(), plan.map().clone());
        self.room = Room::new(&self.geometry, self.room.tail, self.room.head);
    }

    fn check_no_snapshot(&self) -> Result<(), ResizeError> {
        self.snapshot_under_way
            .map_or(Ok(()), |_| Err(ResizeError::SnapshotUnderWay))
    }

    fn sealing(&self, step: Step) -> ResizePlan {
        resize::sealed(self.region, step, self.map.clone(), self.older_control_copy)
    }
}
