//! Gives regions other members: for units that are to be emptied, for units that are lost, for
//! another number of copies, and for a move that an administrator has asked for.
//!
//! A member never changes its role. Between two and three copies, the new member joins before the
//! surplus one leaves. Without a fourth host, the surplus one leaves first and joins again, blank.
//!
//! Only a region's owner can fill a new mirror, and write the view that names it. A region that no
//! client uses is therefore opened by the manager's process (see `mirrors/unused.rs`).

mod moving;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use outlive_fabric::RegionId;
use outlive_layout::catalog::{Members, Move, Record};
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::ControlError;

use crate::mirrors::reports::{Reports, is_in_sync};
use crate::mirrors::survey::Surveys;
use crate::site::majority::{on_majority, too_few};
use crate::site::new_part::NewPart;
use crate::site::parts::{KnownRegion, Part};
use crate::site::placement::{Constraints, Placed, Placement};
use crate::site::store::Listing;
use crate::site::units::Units;
use crate::site::zones;
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::LockFor;

/// Decides which members a mirrored region should have, and changes them one at a time.
#[derive(Debug)]
pub(crate) struct Replacement {
    pub(crate) units: Arc<Units>,
    pub(crate) placement: Arc<Placement>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) surveys: Arc<Surveys>,
    /// How long a mirror may be unreachable before it is replaced.
    pub(crate) mirror_away: Duration,
    /// The same for a witness.
    pub(crate) witness_away: Duration,
    /// For each move that needs it, the space of a mirror whose unit is still the witness.
    pub(crate) prepared: Mutex<BTreeMap<RegionId, NewPart>>,
}

/// What is to be done about the members of a region.
enum Next<'a> {
    Nothing,
    /// The owner must say first which mirrors are in sync.
    AskOwner,
    /// Those that stay, and the place of a new one.
    Members(Vec<(UnitId, MemberRole)>, Option<Placed<'a>>),
}

impl Replacement {
    /// Has another unit take the place of a member, if that is lost or its unit is to be emptied.
    /// One step at a time.
    ///
    /// # Errors
    /// `NO_SPACE` if no unit can take its place; errors of the units.
    pub(crate) async fn replace_members(&self, region: &KnownRegion) -> Result<(), ControlError> {
        if let Some(moving) = region.moving() {
            return self.advance_move(region, moving).await;
        }
        let members = members_of(region).to_vec();
        if let Some(role) = lacking_role(region)
            && self.are_in_sync(region, &members)
            && let Ok(joining) = self.unit_for(region, role, None)
            && !self.needs_zone_of_surplus(region, &joining.first())
        {
            // A view that names the unit in its earlier role would make an owner keep that role.
            if !self.surveys.views_name_members(region).await {
                return Ok(());
            }
            return self.change_members(region, members, Some(joining), None).await;
        }
        let mut outcome = Ok(());
        for member in members {
            match self.next_members(region, member) {
                Ok(Next::Nothing) => {}
                Ok(Next::AskOwner) => return self.make_owner_ask(region).await,
                Ok(Next::Members(staying, joining)) => {
                    return self.change_members(region, staying, joining, None).await;
                }
                // Another member may still be replaced.
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// The members that a region should have because of one of the present ones.
    fn next_members(
        &self,
        region: &KnownRegion,
        (id, role): (UnitId, MemberRole),
    ) -> Result<Next<'_>, ControlError> {
        let members = region.members.iter().flat_map(|members| &members.units).copied();
        let reports = self.reports.valid(region);
        let unit = self.units.unit(id);
        let is_draining = unit.as_ref().is_some_and(|unit| unit.entry().draining);
        let others: Vec<_> = members.clone().filter(|(other, _)| *other != id).collect();
        // The owner must have said that another mirror has everything. Without that, the one that
        // is unreachable may be the only one.
        let has_all = |(other, role): &(UnitId, MemberRole)| {
            let unit = self.units.unit(*other);
            let is_here = unit.is_some_and(|unit| unit.present().is_some());
            *role == MemberRole::Mirror && is_here && is_in_sync(&reports, *other)
        };
        // An unreachable unit that is being drained is not waited for.
        let is_gone =
            |unit: &Arc<ManagedUnit>| self.is_lost(unit, role) || is_draining && unit.outage().is_some();
        let is_lost = unit.as_ref().is_none_or(is_gone) && others.iter().any(has_all);
        let is_surplus = self.surplus_member(region) == Some(id);
        if !is_draining && !is_lost && !is_surplus {
            return Ok(Next::Nothing);
        }
        if reports.is_empty() {
            return Ok(if region.owner_is_alive() {
                Next::AskOwner
            } else {
                Next::Nothing
            });
        }
        if is_surplus && !is_lost {
            self.check_room(region, 0)?;
            if !self.are_in_sync(region, &others) {
                return Ok(Next::Nothing);
            }
        }
        if let Some(kept) = self.without(region, &others, role) {
            // There are enough others. The unit goes when they have everything.
            let can_go = is_lost || kept.iter().all(|other| is_in_sync(&reports, *other));
            return Ok(if can_go {
                Next::Members(others, None)
            } else {
                Next::Nothing
            });
        }
        // One newcomer at a time: it gets its vote only when all other members have answered.
        if has_newcomer(region) && is_lost {
            return Ok(Next::Members(others, None));
        }
        if has_newcomer(region) && !self.are_in_sync(region, &others) {
            return Ok(Next::Nothing);
        }
        // A unit that is not lost stays a member until the other one has everything, so its host
        // cannot have both.
        let successor = self.unit_for(region, role, is_lost.then_some(id))?;
        let staying = if is_lost { others } else { members.collect() };
        Ok(Next::Members(staying, Some(successor)))
    }

    /// The members that stay for a role, if they are enough without another one.
    fn without(
        &self,
        region: &KnownRegion,
        others: &[(UnitId, MemberRole)],
        role: MemberRole,
    ) -> Option<Vec<UnitId>> {
        let stays = |(other, of): &&(UnitId, MemberRole)| {
            let unit = self.units.unit(*other);
            *of == role && unit.is_some_and(|unit| !unit.entry().draining)
        };
        let staying: Vec<_> = others.iter().filter(stays).map(|(other, _)| *other).collect();
        (staying.len() >= wanted(region, role)).then_some(staying)
    }

    /// The last member of a role that has enough others, or a mirror on a unit that only votes.
    /// The region has another rule now, or a unit that was to be emptied is used again after all.
    fn surplus_member(&self, region: &KnownRegion) -> Option<UnitId> {
        let mut members = members_of(region).to_vec();
        let only_votes = |id| self.units.unit(id).is_some_and(|unit| unit.entry().witness);
        members.sort_by_key(|(id, role)| *role == MemberRole::Mirror && only_votes(*id));
        [MemberRole::Mirror, MemberRole::Witness]
            .into_iter()
            .find_map(|role| {
                let last = members.iter().rposition(|(_, other)| *other == role)?;
                self.without(region, &members[..last], role)
                    .map(|_| members[last].0)
            })
    }

    /// Whether all of these members are in reach and in sync, as the owner says.
    fn are_in_sync(&self, region: &KnownRegion, members: &[(UnitId, MemberRole)]) -> bool {
        let reports = self.reports.valid(region);
        members.iter().all(|(id, _)| {
            let unit = self.units.unit(*id);
            unit.is_some_and(|unit| unit.present().is_some()) && is_in_sync(&reports, *id)
        })
    }

    /// The unit for one more member of a region. It may be on the host of the `leaving` member.
    ///
    /// # Errors
    /// `NO_SPACE` if there is none.
    fn unit_for(
        &self,
        region: &KnownRegion,
        role: MemberRole,
        leaving: Option<UnitId>,
    ) -> Result<Placed<'_>, ControlError> {
        self.placement
            .place(&self.constraints(region, leaving), &[role], region.size)
    }

    fn constraints(&self, region: &KnownRegion, leaving: Option<UnitId>) -> Constraints<'static> {
        let surplus = self.surplus_member(region);
        let mut constraints = Constraints::default();
        for (id, held) in members_of(region).iter().filter(|(id, _)| Some(*id) != leaving) {
            match self.units.unit(*id) {
                Some(unit) if unit.entry().draining || Some(*id) == surplus => {
                    constraints.departing.push(unit)
                }
                Some(unit) => constraints.staying.push((unit, *held)),
                None => {}
            }
        }
        constraints
    }

    /// Whether the surplus member must leave first and join again, because the unit that could
    /// join beside it shares a zone with another member.
    fn needs_zone_of_surplus(&self, region: &KnownRegion, joining: &Arc<ManagedUnit>) -> bool {
        let (Some(surplus), Some(role)) = (self.surplus_member(region), lacking_role(region)) else {
            return false;
        };
        let most_with = |unit: &Arc<ManagedUnit>| {
            let staying = region.units.iter().filter(|unit| unit.id() != surplus);
            zones::fullest(staying.chain([unit])).map_or(1, |(count, _)| count)
        };
        let instead = self.unit_for(region, role, Some(surplus));
        instead.is_ok_and(|instead| most_with(&instead.first()) < most_with(joining))
    }

    /// Checks that a unit can take the role that a region lacks, once the surplus member has left.
    /// It must have room for `further` bytes too.
    ///
    /// # Errors
    /// `NO_SPACE`.
    pub(crate) fn check_room(&self, region: &KnownRegion, further: u64) -> Result<(), ControlError> {
        let constraints = self.constraints(region, self.surplus_member(region));
        let unit = lacking_role(region)
            .map(|role| self.placement.place(&constraints, &[role], region.size + further));
        unit.transpose().map(drop)
    }

    /// Whether a region's members differ from its rule, and can follow it.
    pub(crate) fn can_change_roles(&self, region: &KnownRegion) -> bool {
        let differs = lacking_role(region).is_some() || self.surplus_member(region).is_some();
        differs && self.check_room(region, 0).is_ok()
    }

    /// Whether a member is lost or is to be emptied, and another unit can take its place.
    pub(crate) fn can_replace_member(&self, region: &KnownRegion) -> bool {
        let members = region.members.iter().flat_map(|members| &members.units);
        members.clone().copied().any(|(id, role)| {
            let others: Vec<_> = members
                .clone()
                .copied()
                .filter(|(other, _)| *other != id)
                .collect();
            let can_go = |is_lost| {
                self.without(region, &others, role).is_some()
                    || is_lost && has_newcomer(region)
                    || self.unit_for(region, role, bool::then_some(is_lost, id)).is_ok()
            };
            let unit = self.units.unit(id);
            let is_lost = unit.as_ref().is_none_or(|unit| self.is_lost(unit, role));
            let is_draining = unit.is_some_and(|unit| unit.entry().draining);
            (is_lost || is_draining) && can_go(is_lost)
        })
    }

    /// Gives a region other members. A new one is blank: the region's owner fills it. Its unit
    /// cannot be removed while `joining` exists.
    async fn change_members(
        &self,
        region: &KnownRegion,
        mut units: Vec<(UnitId, MemberRole)>,
        joining: Option<Placed<'_>>,
        moving: Option<Move>,
    ) -> Result<(), ControlError> {
        units.extend(joining.iter().flat_map(Placed::members));
        let revision = region.members.as_ref().map_or(0, |members| members.revision) + 1;
        let next = Members {
            revision,
            units,
            moving,
        };
        let listing = Listing::new(region.entry(), next.units.iter().copied());
        let _listed = self.units.reserve(&region.name, &listing).await?;
        let mut new = None;
        for (id, role) in &next.units {
            if region.role_of(*id).is_none()
                && let Some(unit) = self.units.unit(*id)
            {
                new = Some(match self.take_prepared(region, &unit, *role) {
                    Some(part) => part,
                    None => NewPart::prepare(unit, region.entry(), *role, Vec::new()).await?,
                });
            }
        }
        let _lock = self.units.regions.lock_region(region.id, LockFor::Change).await;
        let now = self.units.identified(region.id);
        let Some(now) = now.filter(|now| now.members == region.members && now.name == region.name) else {
            if let Some(new) = new {
                new.give_back();
            }
            return Ok(());
        };
        // A majority of the earlier members has to agree before the new one is any. Those that go
        // are told later.
        let stays = |unit: &&Arc<ManagedUnit>| next.units.iter().any(|(id, _)| *id == unit.id());
        let change = vec![Record::MembersSet {
            region: region.region,
            members: next.clone(),
        }];
        let part = |unit: &Arc<ManagedUnit>| Part::of(unit, &unit.present()?, &now);
        let parts: Vec<_> = now.units.iter().filter(stays).filter_map(part).collect();
        let commit = |part: Part| {
            let change = change.clone();
            async move { part.commit_revision(change).await }
        };
        // Even one unit's list counts as the newest. If it came to name mostly members without a
        // part, the region would pass for deleted, and its last mirror would be removed.
        let agreed = match parts.len() < now.majority() {
            true => Err(too_few()),
            false => on_majority(now.majority(), parts.into_iter().map(commit).collect()).await,
        };
        if let Err(error) = agreed {
            if let Some(new) = new {
                new.give_back();
            }
            return Err(error);
        }
        if next.units == members_of(region) {
            return Ok(());
        }
        if let Some(part) = new {
            part.commit(next, now.rule, now.purpose.clone()).await?;
        }
        tracing::info!(target: outlive_proto::events::TARGET, region = region.name, revision, "a region has other units");
        self.make_owner_ask(&now).await
    }

    /// Whether what a unit holds of a region can go, though the region exists and the unit is no
    /// member any more. The views of the region may name the unit until its owner knows the new
    /// members.
    ///
    /// # Errors
    /// Errors of the units.
    pub(crate) async fn can_forget(&self, unit: UnitId, region: &KnownRegion) -> Result<bool, ControlError> {
        let reports = self.reports.of(region);
        if reports.is_empty() && region.owner_is_alive() {
            self.make_owner_ask(region).await?;
        }
        Ok(!reports.is_empty() && !reports.iter().any(|report| report.unit == unit))
    }

    /// Stops the owner's connection to the member that only votes. The owner then asks for its
    /// members. Without such a member, it learns of them with its next regular report.
    async fn make_owner_ask(&self, region: &KnownRegion) -> Result<(), ControlError> {
        for unit in &region.units {
            if let Some(attachment) = unit.present()
                && region.role_of(unit.id()) == Some(MemberRole::Witness)
            {
                let fenced = attachment.unit.fence(region.id, region.generation, true).await;
                attachment.checked(fenced)?;
            }
        }
        Ok(())
    }

    /// Whether a member has been unreachable for so long that another unit should take its place.
    fn is_lost(&self, unit: &ManagedUnit, role: MemberRole) -> bool {
        let patience = match role {
            MemberRole::Mirror => self.mirror_away,
            MemberRole::Witness => self.witness_away,
        };
        unit.outage().is_some_and(|(_, since)| since >= patience)
    }
}

fn members_of(region: &KnownRegion) -> &[(UnitId, MemberRole)] {
    region.members.as_ref().map_or(&[], |members| &members.units)
}

/// Whether the site has all members of a region, and their roles are those of its rule.
pub(crate) fn has_its_roles(region: &KnownRegion) -> bool {
    !has_newcomer(region) && lacking_role(region).is_none() && region.units.len() == members_of(region).len()
}

/// Whether a member has joined, and the one whose place it takes has not left yet.
fn has_newcomer(region: &KnownRegion) -> bool {
    members_of(region).len() > region.rule.roles().len()
}

/// How many members should have this role.
fn wanted(region: &KnownRegion, role: MemberRole) -> usize {
    region.rule.roles().iter().filter(|other| **other == role).count()
}

/// The role of which a mirrored region has fewer members than its rule asks for.
fn lacking_role(region: &KnownRegion) -> Option<MemberRole> {
    let members = region.members.as_ref()?;
    let has = |role| members.units.iter().filter(|(_, other)| *other == role).count();
    let mut roles = [MemberRole::Mirror, MemberRole::Witness].into_iter();
    roles.find(|role| has(*role) < wanted(region, *role))
}
