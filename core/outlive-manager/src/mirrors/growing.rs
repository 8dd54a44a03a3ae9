//! Which mirrors a growth of their region waits for. The others are grown later, by
//! `membership/reconcile.rs`.
//!
//! No commit's safety depends on this choice, because the owner itself leaves a short mirror out of
//! its view (R13 of `docs/internals/mirroring.md`). But the owner must reconnect to use the space,
//! and must be able to commit afterwards.

use std::sync::Arc;

use outlive_layout::MemberRole;
use outlive_proto::ControlError;
use outlive_proto::v1::{CopyState, ErrorCode};

use crate::mirrors::survey::Surveys;
use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::ManagedUnit;

impl Surveys {
    /// The units on which a region grows now, in a site of this format `level`.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` if it cannot do without a mirror that is unreachable.
    pub(crate) async fn mirrors_to_grow(
        &self,
        region: &KnownRegion,
    ) -> Result<Vec<Arc<ManagedUnit>>, ControlError> {
        let Some(members) = &region.members else {
            return Ok(region.units.clone());
        };
        let all = members
            .units
            .iter()
            .filter(|(_, role)| *role == MemberRole::Mirror)
            .count();
        let in_use = self.mirrors_in_use(region);
        if in_use.len() == all {
            return Ok(in_use);
        }
        if !self.can_commit_after_reconnect(region) {
            // The owner may not have reported to this manager yet.
            self.survey(std::slice::from_ref(region)).await;
        }
        if self.can_commit_after_reconnect(region) {
            return Ok(self.mirrors_in_use(region));
        }
        let present: Vec<_> = region
            .mirrors()
            .filter(|unit| unit.present().is_some())
            .cloned()
            .collect();
        if present.len() == all {
            return Ok(present);
        }
        let message = format!(
            "a copy of region {:?} cannot be reached, and the other members are not enough for a commit: see `outlive status`",
            region.name
        );
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }

    /// The mirrors in reach that the owner writes to.
    fn mirrors_in_use(&self, region: &KnownRegion) -> Vec<Arc<ManagedUnit>> {
        let is_in_use = |unit: &&Arc<ManagedUnit>| match self.state_in_reach(region, unit) {
            None | Some(CopyState::Away) => false,
            Some(CopyState::InSync) => true,
            Some(CopyState::Mending | CopyState::Unspecified) => region.missing_bytes(unit) == 0,
        };
        region.mirrors().filter(is_in_use).cloned().collect()
    }

    /// Whether the members for which this manager can issue tickets are enough for the owner.
    fn can_commit_after_reconnect(&self, region: &KnownRegion) -> bool {
        let state = |unit: &ManagedUnit| self.state_in_reach(region, unit);
        let in_sync = region
            .mirrors()
            .filter(|unit| state(unit) == Some(CopyState::InSync));
        let voters = region.units.iter().filter(|unit| {
            state(unit).is_some_and(|state| state != CopyState::Away || region.only_votes(unit))
        });
        in_sync.count() >= region.rule.min_copies().max(1) as usize && voters.count() >= region.majority()
    }

    fn state_in_reach(&self, region: &KnownRegion, unit: &ManagedUnit) -> Option<CopyState> {
        unit.present().map(|_| self.copy_state(region, unit).0)
    }
}

impl KnownRegion {
    /// For a member that the owner reports as away: whether it is a short mirror to which the owner
    /// is connected. The owner then needs another ticket only when the mirror has grown.
    pub(crate) fn only_votes(&self, unit: &ManagedUnit) -> bool {
        self.missing_bytes(unit) > 0 && unit.live.presence(self.id, self.generation).connected
    }
}
