//! Changing how many copies a region has, and how many of them a commit needs, while it is in use.

use std::sync::Arc;
use std::time::Duration;

use outlive_identity::Caller;
use outlive_layout::catalog::{CopyRule, Record};
use outlive_layout::view::View;
use outlive_layout::{MemberRole, RegionKind};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::{ErrorCode, MirrorRegionRequest, Region};
use tokio::time::Instant;

use crate::access::call::Call;
use crate::access::rights::Want;
use crate::directory::Listing;
use crate::limits;
use crate::names::no_such_region;
use crate::regions::resize::{changed_meanwhile, invalid};
use crate::site::new_part::{members, rule_change, view_writes};
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::state::ManagerState;

/// Interval between two looks at an owner that is to confirm a change.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

impl ManagerState {
    /// Returns when the change is recorded, and the region's owner goes by the minimum of copies.
    /// The owner then fills new copies.
    ///
    /// # Errors
    /// `INVALID`; `NO_SPACE` if there are too few units or hosts; `TIMED_OUT`.
    pub(crate) async fn mirror(
        self: &Arc<Self>,
        caller: &Caller,
        request: &MirrorRegionRequest,
    ) -> Result<Region, ControlError> {
        let want = request.want();
        let region = self.units.authorised(caller, &want)?.reached().await?;
        let is_mirrored = region.members.is_some();
        let is_checkpoint = region.kind == RegionKind::Checkpoint;
        let min_copies = match request.min_copies {
            0 if is_mirrored && request.copies == region.rule.copies() => region.rule.min_copies(),
            asked => asked,
        };
        let rule = copy_rule(request.copies, min_copies, is_checkpoint)?;
        let sets_minimum =
            is_mirrored && (request.min_copies != 0 || rule.min_copies() != region.rule.min_copies());
        match (is_mirrored, rule) {
            (true, CopyRule::ONE) => {
                let message = "a mirrored region cannot go back to one copy: copy it to another region";
                return Err(invalid(message.to_owned()));
            }
            (false, rule) if rule != CopyRule::ONE => self.add_members(caller, &want, &region, rule).await?,
            // A region on a manager's only unit needs no record, and earlier builds can read on.
            _ if rule == region.rule || !is_checkpoint || self.units.is_one() => {
                if sets_minimum {
                    self.await_obeyed(&region).await?;
                }
                return Ok(self.region_of(&region));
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
        self.record_unit(caller, &region.name);
        if sets_minimum {
            self.await_obeyed(&region).await?;
        }
        let region = self.units.identified(region.id);
        let region = region.ok_or_else(|| no_such_region(&request.name))?;
        Ok(self.region_of(&region))
    }

    /// Waits until a region has no owner that goes by another minimum of copies than the recorded
    /// one. The owner alone decides when a set is committed, and learns of a change with its next
    /// report.
    async fn await_obeyed(&self, region: &KnownRegion) -> Result<(), ControlError> {
        let is_behind = |now: &KnownRegion| {
            now.owner_is_alive() && self.reports.min_copies(now) != Some(now.rule.min_copies())
        };
        let begun = Instant::now();
        while let Some(now) = self.units.identified(region.id).filter(is_behind) {
            if begun.elapsed() > limits::OWNER_OBEYS {
                let message = format!(
                    "the new minimum of copies of region {:?} is recorded, but its owner {} has not confirmed it, and may \
                     go by the old one until it reaches the manager: repeat this to be sure",
                    now.name,
                    now.owner_label()
                );
                return Err(ControlError::new(ErrorCode::TimedOut, message));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Ok(())
    }

    /// Gives a region on one unit two more members.
    async fn add_members(
        self: &Arc<Self>,
        caller: &Caller,
        want: &Want<'_>,
        region: &ReachedRegion,
        rule: CopyRule,
    ) -> Result<(), ControlError> {
        if rule.min_copies() > 1 && region.owner_is_alive() {
            return Err(invalid(format!(
                "region {:?} is in use and has one copy, so its commits would wait until another one is filled: \
                 add --min-copies 1 now, and raise that when `outlive status` says ok",
                region.name
            )));
        }
        let part = region.only_part()?;
        let placed = self.place(&[Arc::clone(&part.unit)], &rule.roles()[1..], region.size)?;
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
        part.commit(change).await?;
        self.make_clients_reconnect(part, region).await
    }

    /// Records another rule. The members follow it step by step (see `mirrors/replacement.rs`).
    async fn set_rule(
        &self,
        caller: &Caller,
        want: &Want<'_>,
        seen: &KnownRegion,
        rule: CopyRule,
    ) -> Result<(), ControlError> {
        let (_lock, mut region) = self.lock_and_refresh(caller, want).await?;
        if (region.id, region.members.is_some()) != (seen.id, seen.members.is_some()) {
            return Err(changed_meanwhile(seen));
        }
        let is_mirrored = region.members.is_some();
        let has_all = region.parts.len() == region.units.len();
        if is_mirrored && rule.copies() > region.rule.copies() {
            if !has_all {
                let message = format!(
                    "a unit of region {:?} cannot be reached: it can get another copy when all can",
                    region.name
                );
                return Err(ControlError::new(ErrorCode::UnitUnreachable, message));
            }
            self.check_room(&KnownRegion {
                rule,
                ..region.known.clone()
            })?;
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
        self.regions.tell(region.id, Kind::Present);
        self.upkeep.notify_one();
        Ok(())
    }
}

/// The rule that a request asks for. A minimum of 0 is the default: a third copy is there so that
/// two have every commit.
///
/// # Errors
/// `INVALID`.
pub(crate) fn copy_rule(copies: u32, min_copies: u32, is_checkpoint: bool) -> Result<CopyRule, ControlError> {
    let min_copies = match (min_copies, copies) {
        (0, 3) => 2,
        (min_copies, _) => min_copies.max(1),
    };
    match CopyRule::new(copies, min_copies) {
        Ok(rule) if is_checkpoint || rule == CopyRule::ONE => Ok(rule),
        Ok(_) => Err(invalid("only checkpoint regions can have several copies".into())),
        Err(_) if (1..=3).contains(&copies) => Err(invalid(format!(
            "a commit cannot be on {min_copies} copies if the region has {copies}: ask for more copies, or a lower minimum"
        ))),
        Err(_) => Err(invalid(format!("a region has 1, 2 or 3 copies, not {copies}"))),
    }
}
