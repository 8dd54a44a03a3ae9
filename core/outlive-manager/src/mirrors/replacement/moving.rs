//! Carries out a recorded move, one change of the members at a time.
//!
//! Each step follows from the stored members alone, so any manager can take the next one. A step is
//! taken only while all members are in sync, so a mirror leaves only after its successor is filled.
//! A move that cannot go on is given up, and the usual replacement restores the region's roles.

use std::sync::Arc;

use outlive_layout::catalog::Move;
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::{CopyState, ErrorCode};

use super::{Replacement, lacking_role, members_of};
use crate::locks::lock;
use crate::site::new_part::NewPart;
use crate::site::parts::KnownRegion;
use crate::site::placement::{Constraints, host_of};
use crate::unit::managed_unit::ManagedUnit;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Add(UnitId, MemberRole),
    Remove(UnitId),
    End,
}

impl Step {
    fn next(region: &KnownRegion, Move { from, to }: Move) -> Self {
        match (region.role_of(from), region.role_of(to)) {
            (Some(MemberRole::Mirror), Some(MemberRole::Witness)) => Self::Remove(to),
            (Some(MemberRole::Witness), Some(MemberRole::Mirror)) => Self::End,
            (Some(role), None) => Self::Add(to, role),
            (Some(_), Some(_)) => Self::Remove(from),
            (None, _) => lacking_role(region).map_or(Self::End, |role| Self::Add(from, role)),
        }
    }
}

impl Replacement {
    pub(super) async fn advance_move(&self, region: &KnownRegion, moving: Move) -> Result<(), ControlError> {
        let why = match self.obstacle(region) {
            Some(why) => why,
            None => match self.take_step(region, moving).await {
                Err(error)
                    if matches!(
                        error.code,
                        ErrorCode::NoSpace | ErrorCode::DiskFull | ErrorCode::Limit
                    ) =>
                {
                    error.message
                }
                taken => return taken,
            },
        };
        self.change_members(region, members_of(region).to_vec(), None, None)
            .await?;
        tracing::warn!(region = region.name, why, "gave up the move of a member");
        Ok(())
    }

    /// Whether all units of a region's move are in reach.
    pub(crate) fn can_advance_move(&self, region: &KnownRegion) -> bool {
        involved(region).all(|id| self.units.unit(id).is_some_and(|unit| unit.present().is_some()))
    }

    /// Frees the space that was prepared for moves which have ended.
    pub(crate) fn release_unused_space(&self) {
        let has_ended = |id| {
            self.units
                .identified(id)
                .is_none_or(|region| region.moving().is_none())
        };
        let mut prepared = lock(&self.prepared);
        prepared
            .extract_if(.., |id, _| has_ended(*id))
            .for_each(|(_, part)| part.give_back());
    }

    pub(super) fn take_prepared(
        &self,
        region: &KnownRegion,
        unit: &ManagedUnit,
        role: MemberRole,
    ) -> Option<NewPart> {
        let part = lock(&self.prepared).remove(&region.id)?;
        if part.fits(unit, region.entry(), role) {
            return Some(part);
        }
        part.give_back();
        None
    }

    /// Why the move must yield to the usual replacement, if it must.
    fn obstacle(&self, region: &KnownRegion) -> Option<String> {
        involved(region).find_map(|id| {
            let Some(unit) = self.units.unit(id) else {
                return Some("one of its units was removed, or has a new medium".to_owned());
            };
            let is_lost = self.is_lost(&unit, region.role_of(id).unwrap_or(MemberRole::Witness));
            let state = if is_lost { "lost" } else { "being drained" };
            (is_lost || unit.entry().draining).then(|| format!("the unit on {} is {state}", host_of(&unit)))
        })
    }

    async fn take_step(&self, region: &KnownRegion, moving: Move) -> Result<(), ControlError> {
        if !self.can_advance_move(region) {
            return Ok(());
        }
        let step = Step::next(region, moving);
        // Zeroing can take minutes, and the region must not lack its third vote for so long.
        if let Some(unit) = self
            .units
            .unit(moving.to)
            .filter(|_| step == Step::Remove(moving.to))
        {
            let part = match self.take_prepared(region, &unit, MemberRole::Mirror) {
                Some(part) => part,
                None => NewPart::prepare_beside_witness(unit, region.entry()).await?,
            };
            lock(&self.prepared).insert(region.id, part);
        }
        if !self.is_settled(region).await {
            return Ok(());
        }
        let mut members = members_of(region).to_vec();
        members.retain(|(id, _)| step != Step::Remove(*id));
        let has_old_part = |id| {
            self.units
                .unit(id)
                .is_some_and(|unit| unit.catalog.identified(region.id).is_some())
        };
        let joining = match step {
            // That part is deleted once the owner has reported without it.
            Step::Add(id, _) if has_old_part(id) => return Ok(()),
            Step::Add(id, role) => {
                let constraints = Constraints {
                    only: Some(id),
                    ..Constraints::default()
                };
                Some(self.placement.place(&constraints, &[role], region.size)?)
            }
            Step::Remove(_) | Step::End => None,
        };
        self.change_members(region, members, joining, (step != Step::End).then_some(moving))
            .await
    }

    /// Whether an owner has followed the last step, and is there to follow the next one. Its report
    /// can be seconds old, so the members' views must confirm it.
    async fn is_settled(&self, region: &KnownRegion) -> bool {
        if !region.is_written()
            || !self.are_in_sync(region, members_of(region))
            || !self.surveys.views_name_members(region).await
        {
            return false;
        }
        self.surveys.survey(std::slice::from_ref(region)).await;
        let is_in_sync =
            |unit: &Arc<ManagedUnit>| self.surveys.copy_state(region, unit).0 == CopyState::InSync;
        region.units.iter().all(is_in_sync)
    }
}

/// The members, and the unit that joins in the next step.
fn involved(region: &KnownRegion) -> impl Iterator<Item = UnitId> {
    let joining = match region.moving().map(|moving| Step::next(region, moving)) {
        Some(Step::Add(unit, _)) => Some(unit),
        _ => None,
    };
    members_of(region).iter().map(|(id, _)| *id).chain(joining)
}
