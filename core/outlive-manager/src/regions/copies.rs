//! Changing how many copies a region has, and how many of them a commit needs, while it is in use.

use std::sync::Arc;
use std::time::Duration;

use outlive_audit::Act;
use outlive_identity::Caller;
use outlive_layout::catalog::{CopyRule, Record};
use outlive_layout::view::View;
use outlive_layout::{MemberRole, RegionKind};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{Distance, ErrorCode, MirrorRegionRequest, Region};
use tokio::time::Instant;

use super::Regions;
use crate::access::call::Call;
use crate::access::call_audit;
use crate::access::rights::{Sight, Want};
use crate::error::invalid;
use crate::limits;
use crate::names::no_such_region;
use crate::ownership::locking::lock_and_refresh;
use crate::ownership::tickets::expect_owner_again;
use crate::regions::create::copy_rule;
use crate::regions::moves::is_moving;
use crate::regions::resize::changed_meanwhile;
use crate::site::majority::every;
use crate::site::new_part::{members, rule_change, view_writes};
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::site::placement::Constraints;
use crate::site::store::Listing;
use crate::site::units::Units;

/// Interval between two looks at an owner that is to confirm a change.
const POLL_OWNER: Duration = Duration::from_millis(20);

impl Regions {
    /// Returns when the change is recorded, and the region's owner goes by the minimum of copies.
    /// The owner then fills new copies.
    ///
    /// # Errors
    /// `INVALID`; `NO_SPACE` if there are too few units or hosts; `TIMED_OUT`.
    pub(crate) async fn mirror(
        &self,
        caller: &Caller,
        request: &MirrorRegionRequest,
    ) -> Result<Region, ControlError> {
        let want = request.want();
        let seen = self.units.authorised(caller, &want)?;
        // The manager itself may be changing such a region.
        let _turn = match seen.members.is_none() || seen.purpose.awaits_mirrors {
            true => Some(self.mirroring.lock().await),
            false => None,
        };
        let region = self.units.authorised(caller, &want)?.reached().await?;
        let is_mirrored = region.members.is_some();
        let is_checkpoint = region.kind == RegionKind::Checkpoint;
        let (copies, min_copies) = match (request.copies, request.min_copies) {
            (0, 0) => {
                let rule = self.towards_default(&region);
                (rule.copies(), rule.min_copies())
            }
            (0, least) => (region.rule.copies().max(2), least),
            (copies, 0) if copies == region.rule.copies() => (copies, region.rule.min_copies()),
            asked => asked,
        };
        let rule = copy_rule(copies, min_copies, is_checkpoint)?;
        if is_mirrored || rule == CopyRule::FILLING_THREE {
            let is_default = (request.copies, request.min_copies) == (0, 0);
            let is_rising = is_default || request.min_copies == 0 && region.purpose.awaits_mirrors;
            self.set_awaits_mirrors(&region.name, is_rising && rule == CopyRule::FILLING_THREE)
                .await?;
        }
        let sets_minimum =
            is_mirrored && (request.min_copies != 0 || rule.min_copies() != region.rule.min_copies());
        let is_recovered = region.is_below_minimum() || region.rule == CopyRule::FILLING_THREE;
        match (is_mirrored, rule) {
            (true, CopyRule::ONE) => {
                let message = "a mirrored region cannot go back to one copy: copy it to another region";
                return Err(invalid(message.to_owned()));
            }
            (false, rule) if rule.min_copies() > 1 && region.owner_is_alive() => {
                return Err(invalid(format!(
                    "region {:?} is in use and has one copy, so its commits would wait until another one is filled: \
                 add --min-copies 1 now, and raise that when `outlive status` says ok",
                    region.name
                )));
            }
            // A recovered region gets its mirrors by itself, once there are hosts for them.
            (false, rule) if is_recovered && request.min_copies == 1 => {
                self.set_rule(caller, &want, &region, rule).await?;
            }
            (false, rule) if rule != CopyRule::ONE => {
                self.add_members(caller, &want, &region, rule, &request.distances)
                    .await?
            }
            _ if rule == region.rule || !is_checkpoint => {
                if sets_minimum {
                    self.await_owner_confirms(&region).await?;
                }
                return Ok(self.inspector.region_of(&region));
            }
            _ => self.set_rule(caller, &want, &region, rule).await?,
        }
        let (copies, min_copies) = (rule.copies(), rule.min_copies());
        tracing::info!(
            region = region.name,
            copies,
            min_copies,
            "changed the copies of a region"
        );
        let entry = call_audit::done(Act::ChangeUnits, caller).about(&region.name);
        self.units.audit.record(&entry);
        if sets_minimum {
            self.await_owner_confirms(&region).await?;
        }
        let region = self.units.identified(region.id);
        let region = region.ok_or_else(|| no_such_region(&request.name))?;
        Ok(self.inspector.region_of(&region))
    }

    /// Waits until a region has no owner that goes by another minimum of copies than the recorded
    /// one. The owner alone decides when a set is committed, and learns of a change with its next
    /// report.
    async fn await_owner_confirms(&self, region: &KnownRegion) -> Result<(), ControlError> {
        let is_behind = |now: &KnownRegion| {
            now.owner_is_alive() && self.reports.min_copies(now) != Some(now.rule.min_copies())
        };
        let begun = Instant::now();
        while let Some(now) = self.units.identified(region.id).filter(is_behind) {
            if begun.elapsed() > limits::OWNER_CONFIRMS {
                let message = format!(
                    "the new minimum of copies of region {:?} is recorded, but its owner {} has not confirmed it, and may \
                     go by the old one until it reaches the manager: repeat this to be sure",
                    now.name,
                    now.owner_label()
                );
                return Err(ControlError::new(ErrorCode::TimedOut, message));
            }
            tokio::time::sleep(POLL_OWNER).await;
        }
        Ok(())
    }

    /// Gives a region on one unit two more members.
    pub(super) async fn add_members(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        region: &ReachedRegion,
        rule: CopyRule,
        distances: &[Distance],
    ) -> Result<(), ControlError> {
        let part = region.only_part()?;
        let constraints = Constraints {
            staying: vec![(Arc::clone(&part.unit), MemberRole::Mirror)],
            distances,
            ..Constraints::default()
        };
        let placed = self
            .placement
            .place(&constraints, &rule.roles()[1..], region.size)?;
        let own = (part.unit.id(), MemberRole::Mirror);
        let members = members(0, std::iter::once(own).chain(placed.members()));
        let view = View::growing(part.unit.id(), members.units.iter().copied());
        let places = placed.units.iter().cloned();
        let places = places.map(|(unit, role)| (unit, role, view_writes(region.region, &view).collect()));
        let listing = Listing::new(region.entry(), members.units.iter().copied());
        let _listed = self.units.reserve(&region.name, &listing).await?;
        // The region's own unit is the last one to know. Until then it still is the whole region
        // there, and the view says that it is the only source.
        let _lock = self
            .make_parts(caller, want, region.entry(), places.collect(), &members, rule)
            .await?;
        let mut change = vec![Record::MembersSet {
            region: region.region,
            members,
        }];
        change.extend(rule_change(
            region.region,
            part.unit.catalog.copy_rule(region.id),
            rule,
        ));
        // First, because a ticket for the single copy must not outlast this manager.
        part.recall_successors().await?;
        part.commit(change).await?;
        make_clients_reconnect(&self.units, part, region).await
    }

    /// Records another rule. The members follow it step by step (see `mirrors/replacement.rs`).
    pub(super) async fn set_rule(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        seen: &KnownRegion,
        rule: CopyRule,
    ) -> Result<(), ControlError> {
        let (_lock, mut region) = lock_and_refresh(&self.units, caller, want).await?;
        if (region.id, region.members.is_some()) != (seen.id, seen.members.is_some()) {
            return Err(changed_meanwhile(seen));
        }
        if region.moving().is_some() && rule.copies() != region.rule.copies() {
            return Err(is_moving(&region));
        }
        let is_mirrored = region.members.is_some();
        if is_mirrored && rule.copies() > region.rule.copies() {
            if !all_answer(&region).await {
                let message = format!(
                    "a unit of region {:?} cannot be reached: it can get another copy when all can",
                    region.name
                );
                return Err(ControlError::new(ErrorCode::UnitUnreachable, message));
            }
            let changed = KnownRegion {
                rule,
                ..region.known.clone()
            };
            self.replacement
                .check_room(&changed, self.due_at_witness(&region))?;
        }
        let change = region.with_revision(Record::CopiesSet {
            region: region.region,
            rule,
        });
        let commit = |part: Arc<Part>| {
            let change = change.clone();
            async move { part.commit_revision(change).await }
        };
        region.on_majority(commit).await?;
        // Standby tickets carry the rule to the next owner.
        self.units.regions.notify(region.id, Kind::Present);
        self.reconcile.notify_one();
        Ok(())
    }

    /// The bytes of the mirrors that this region's witness is still to get for other regions.
    fn due_at_witness(&self, region: &KnownRegion) -> u64 {
        let witness = |of: &KnownRegion| {
            let mut units = of.units.iter().map(|unit| unit.id());
            units.find(|unit| of.role_of(*unit) == Some(MemberRole::Witness))
        };
        let all = self.units.page_in(Sight::All, "", limits::REGIONS);
        let due = all
            .iter()
            .filter(|it| it.rule.copies() == 3 && witness(it).is_some());
        due.filter(|it| witness(it) == witness(region))
            .map(|it| it.size)
            .sum()
    }
}

/// Whether all units of a region answer now. A host that has just died still counts as attached.
pub(super) async fn all_answer(region: &ReachedRegion) -> bool {
    let asked = every(region.parts.iter().map(|part| part.connections()).collect());
    let answers = tokio::time::timeout(limits::REST_OF_MIRRORS, asked).await;
    answers.is_ok_and(|answers| answers.iter().flatten().count() == region.units.len())
}

/// Stops the connections to a region that has just got a second copy. Its clients connect
/// again, and then know of that one.
pub(crate) async fn make_clients_reconnect(
    units: &Arc<Units>,
    part: &Arc<Part>,
    region: &KnownRegion,
) -> Result<(), ControlError> {
    if region.owner_is_alive() {
        expect_owner_again(units, region.id, part, region.generation);
    }
    part.withdraw().await?;
    units.regions.notify(region.id, Kind::Present);
    Ok(())
}
