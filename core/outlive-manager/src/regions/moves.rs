//! Checks and records a move of a region's member. `mirrors/replacement/moving.rs` carries it out.

use std::sync::Arc;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_layout::catalog::{Members, Move, Record};
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::{ErrorCode, MoveMemberRequest, Region};

use super::Regions;
use crate::access::call::Call;
use crate::access::call_audit;
use crate::error::invalid;
use crate::mirrors::replacement::has_its_roles;
use crate::ownership::locking::lock_and_refresh;
use crate::regions::copies::all_answer;
use crate::site::parts::{KnownRegion, Part};
use crate::site::placement::{Constraints, host_of};
use crate::site::zones::{self, zone_of};
use crate::unit::managed_unit::ManagedUnit;

impl Regions {
    /// Returns when the move is recorded. Asking for a move that is under way or done changes
    /// nothing.
    ///
    /// # Errors
    /// `INVALID`; `NO_SPACE`; `UNIT_UNREACHABLE` unless all units of the move answer.
    pub(crate) async fn move_member(
        &self,
        caller: &Caller,
        request: &MoveMemberRequest,
    ) -> Result<Region, ControlError> {
        let want = request.want();
        // Before the lock, because a takeover must not wait for a silent unit.
        let seen = self.units.authorised(caller, &want)?.reached().await?;
        let are_all_here = all_answer(&seen).await;
        let (_lock, mut region) = lock_and_refresh(&self.units, caller, &want).await?;
        let name = &request.name;
        let Some(members) = region.members.clone() else {
            return Err(invalid(format!(
                "region {name:?} has only one copy: first run `outlive region mirror {name}`"
            )));
        };
        let is_meant = |asked: &[u8], unit: UnitId| asked.is_empty() || asked == unit;
        let moving = match members.moving {
            _ if request.cancel => None,
            Some(it) if is_meant(&request.from, it.from) && is_meant(&request.to, it.to) => Some(it),
            Some(_) => return Err(is_moving(&region)),
            None if are_all_here => self.plan_move(&region, request)?,
            None => {
                let message = format!(
                    "a unit of region {name:?} cannot be reached: start it, or replace it with `outlive unit drain`"
                );
                return Err(ControlError::new(ErrorCode::UnitUnreachable, message));
            }
        };
        if moving != members.moving {
            let change = Record::MembersSet {
                region: region.region,
                members: Members {
                    revision: members.revision + 1,
                    moving,
                    ..members
                },
            };
            let commit = |part: Arc<Part>| {
                let change = vec![change.clone()];
                async move { part.commit_revision(change).await }
            };
            region.on_majority(commit).await?;
            self.units
                .audit
                .record(&call_audit::done(Act::ChangeUnits, caller).about(name));
            self.reconcile.notify_one();
        }
        Ok(self.inspector.region_of(&self.units.refreshed(region)?.known))
    }

    /// `None` if the members already are as the request wants them.
    fn plan_move(
        &self,
        region: &KnownRegion,
        request: &MoveMemberRequest,
    ) -> Result<Option<Move>, ControlError> {
        let name = &region.name;
        if !has_its_roles(region) || region.units.iter().any(|unit| unit.entry().draining) {
            return Err(invalid(format!(
                "region {name:?} is getting other members, or one of its units is being drained: try again when that has ended"
            )));
        }
        let (named, to) = (self.named_unit(&request.from)?, self.named_unit(&request.to)?);
        let must_spread = named.is_none();
        let Some(from) = named.or_else(|| crowding_member(region)) else {
            return Ok(None);
        };
        let role_there = to.as_ref().and_then(|to| region.role_of(to.id()));
        let role = match (region.role_of(from.id()), role_there) {
            (None, Some(_)) | (Some(MemberRole::Witness), Some(MemberRole::Mirror)) => return Ok(None),
            (None, None) => {
                let host = host_of(&from);
                return Err(invalid(format!(
                    "{host} holds nothing of region {name:?}: see `outlive region show {name}`"
                )));
            }
            (Some(role), there) if there == Some(role) => {
                return Err(invalid(format!(
                    "the target already has that role in region {name:?}: see `outlive region show {name}`"
                )));
            }
            (Some(role), _) => role,
        };
        let target = |to: Option<&Arc<ManagedUnit>>| {
            let to = self.target(region, (&from, role), to)?;
            self.check_zones(region, &from, &to, must_spread)?;
            Ok::<_, ControlError>(to.id())
        };
        let is_witness = |unit: &&Arc<ManagedUnit>| region.role_of(unit.id()) == Some(MemberRole::Witness);
        let to = match (target(to.as_ref()), region.units.iter().find(is_witness)) {
            (Err(why), Some(witness)) if to.is_none() && role == MemberRole::Mirror => {
                target(Some(witness)).map_err(|_| why)
            }
            (chosen, _) => chosen,
        }?;
        Ok(Some(Move { from: from.id(), to }))
    }

    fn named_unit(&self, id: &[u8]) -> Result<Option<Arc<ManagedUnit>>, ControlError> {
        match id.try_into().ok().and_then(|id| self.units.unit(id)) {
            None if !id.is_empty() => Err(invalid("there is no unit with this id")),
            unit => Ok(unit),
        }
    }

    /// Checks that `to` can take a member's role, or chooses a unit that can.
    fn target(
        &self,
        region: &KnownRegion,
        (from, role): (&Arc<ManagedUnit>, MemberRole),
        to: Option<&Arc<ManagedUnit>>,
    ) -> Result<Arc<ManagedUnit>, ControlError> {
        let only = to.map(|to| to.id());
        let others = region.units.iter().filter(|unit| Some(unit.id()) != only);
        let staying = others.clone().filter(|unit| unit.id() != from.id());
        let constraints = Constraints {
            staying: staying
                .filter_map(|unit| Some((Arc::clone(unit), region.role_of(unit.id())?)))
                .collect(),
            departing: vec![Arc::clone(from)],
            only,
            ..Constraints::default()
        };
        let placed = self.placement.place(&constraints, &[role], region.size);
        placed.map(|placed| placed.first()).map_err(|error| {
            let Some(to) = to else { return error };
            let (code, why) = match to.entry() {
                entry if entry.draining => (ErrorCode::Invalid, "is being drained"),
                entry if entry.witness && role == MemberRole::Mirror => (ErrorCode::Invalid, "only votes"),
                _ if others.clone().any(|unit| host_of(unit) == host_of(to)) => {
                    (ErrorCode::Invalid, "shares its host with a member")
                }
                _ if error.code == ErrorCode::NoSpace => (error.code, "has too little room"),
                _ => (error.code, "cannot be reached"),
            };
            ControlError::new(
                code,
                format!(
                    "the unit on {} {why}: choose another one from `outlive unit ls`",
                    host_of(to)
                ),
            )
        })
    }

    /// Refuses a move that gathers members in one of three zones, or that fails to spread them.
    fn check_zones(
        &self,
        region: &KnownRegion,
        from: &ManagedUnit,
        to: &Arc<ManagedUnit>,
        must_spread: bool,
    ) -> Result<(), ControlError> {
        let swaps = region.role_of(to.id()).is_some();
        let moved = region.units.iter().map(|unit| {
            if unit.id() == from.id() && !swaps {
                to
            } else {
                unit
            }
        });
        let before = zones::fullest(&region.units).map_or(1, |(count, _)| count);
        let (after, zone) = zones::fullest(moved).unwrap_or_default();
        if must_spread && after >= before || after > before && zones::are_three(&self.units.all()) {
            return Err(invalid(format!(
                "zone {zone} would hold most members of region {:?}: the move needs a unit with room in a zone that holds none",
                region.name
            )));
        }
        Ok(())
    }
}

/// The member to move out of the zone that holds most. A witness is best, since it has no data.
fn crowding_member(region: &KnownRegion) -> Option<Arc<ManagedUnit>> {
    let zone = zones::majority_zone(region)?;
    let members = region.members.iter().flat_map(|members| &members.units);
    let units =
        members.filter_map(|(id, role)| Some((region.units.iter().find(|unit| unit.id() == *id)?, role)));
    let there = units.filter(|(unit, _)| zone_of(unit) == zone);
    // Of two mirrors this takes the last, because the first was placed nearest to the owner.
    let (unit, _) = there.max_by_key(|(_, role)| **role == MemberRole::Witness)?;
    Some(Arc::clone(unit))
}

pub(super) fn is_moving(region: &KnownRegion) -> ControlError {
    let name = &region.name;
    invalid(format!(
        "a member of region {name:?} is moving: wait for that with `outlive region move {name}`, or add --cancel to end it"
    ))
}
