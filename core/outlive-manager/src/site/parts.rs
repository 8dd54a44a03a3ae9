//! A region and its parts: its entries at the units that hold it.

use std::future::Future;
use std::ops::Deref;
use std::sync::Arc;

use outlive_layout::catalog::{CopyRule, Members, Move, Purpose, Record};
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::catalog::{Change, RegionRecord};
use crate::error::{invalid, missed_changes};
use crate::limits;
use crate::names::no_such_region;
use crate::site::majority::{on_majority, on_majority_until, too_few};
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// A region, as its units know it.
#[derive(Clone, Debug)]
pub(crate) struct KnownRegion {
    pub(crate) record: RegionRecord,
    /// The units that hold it, as far as this manager has them.
    pub(crate) units: Vec<Arc<ManagedUnit>>,
    /// `None` for a region on one unit.
    pub(crate) members: Option<Members>,
    pub(crate) rule: CopyRule,
    pub(crate) purpose: Purpose,
    /// The highest generation that a unit knows: a takeover that reached too few units has raised
    /// it only there.
    pub(crate) highest: u64,
    /// Several successors have won some units each, and none of them most.
    pub(crate) is_contested: bool,
}

/// A region with the units that can be reached, for one operation.
#[derive(Clone, Debug)]
pub(crate) struct ReachedRegion {
    pub(crate) known: KnownRegion,
    /// The parts on which the operation goes on.
    pub(crate) parts: Vec<Arc<Part>>,
    /// Whether each step gives all parts as much time as an owner's grant gives the mirrors.
    pub(crate) awaits_all: bool,
}

/// What one unit has of a region.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) unit: Arc<ManagedUnit>,
    pub(crate) attachment: Arc<Attachment>,
    pub(crate) record: RegionRecord,
    /// `None` if it is the whole region.
    pub(crate) role: Option<MemberRole>,
}

impl KnownRegion {
    pub(crate) fn on_one_unit(record: RegionRecord, unit: Arc<ManagedUnit>) -> Self {
        Self {
            highest: record.generation,
            rule: unit.catalog.copy_rule(record.id),
            purpose: unit.catalog.purpose(record.id),
            record,
            units: vec![unit],
            members: None,
            is_contested: false,
        }
    }

    /// What a unit holds of the region; `None` if it is no member, or holds the whole region.
    pub(crate) fn role_of(&self, unit: UnitId) -> Option<MemberRole> {
        let members = self.members.iter().flat_map(|members| &members.units);
        members
            .copied()
            .find_map(|(member, role)| (member == unit).then_some(role))
    }

    /// The move of a member that is under way.
    pub(crate) fn moving(&self) -> Option<Move> {
        self.members.as_ref()?.moving
    }

    /// The units with a full copy, as far as this manager has them.
    pub(crate) fn mirrors(&self) -> impl Iterator<Item = &Arc<ManagedUnit>> {
        let units = self.units.iter();
        units.filter(|unit| self.role_of(unit.id()) != Some(MemberRole::Witness))
    }

    /// Bytes by which a unit's mirror is smaller than the region, because it has missed a growth.
    pub(crate) fn missing_bytes(&self, unit: &ManagedUnit) -> u64 {
        let part = unit.catalog.identified(self.id);
        let mirror = part.filter(|_| self.role_of(unit.id()) == Some(MemberRole::Mirror));
        mirror.map_or(0, |mirror| self.size.saturating_sub(mirror.size))
    }

    /// A change of what all members know about the region: its name, access lists or rule.
    pub(crate) fn with_revision(&self, change: Record) -> Vec<Record> {
        let revised = self.members.clone().map(|members| Record::MembersSet {
            region: self.region,
            members: Members {
                revision: members.revision + 1,
                ..members
            },
        });
        std::iter::once(change).chain(revised).collect()
    }

    /// Waits, for a bounded time, until enough of the region's units can be reached.
    ///
    /// # Errors
    /// As for [`ManagedUnit::attachment`].
    pub(crate) async fn reached(self) -> Result<ReachedRegion, ControlError> {
        if self.units.iter().filter(|unit| unit.attached().is_some()).count() < self.majority() {
            let attaching = |unit: &Arc<ManagedUnit>| {
                let unit = Arc::clone(unit);
                async move { unit.attachment().await.map(drop) }
            };
            let attaching = self.units.iter().map(attaching).collect();
            on_majority(self.majority(), attaching).await?;
        }
        let part = |unit: &Arc<ManagedUnit>| Part::of(unit, &unit.present()?, &self).map(Arc::new);
        let parts: Vec<_> = self.units.iter().filter_map(part).collect();
        if self.members.is_some() && parts.len() < self.majority() {
            return Err(too_few());
        }
        Ok(ReachedRegion {
            parts,
            known: self,
            awaits_all: false,
        })
    }

    /// Whether a region that had one copy still lacks a part, and no owner has been told of any.
    pub(crate) fn is_being_mirrored(&self) -> bool {
        let parts = self.units.iter().map(|unit| unit.catalog.part(self.id));
        let others = parts.filter(|part| !matches!(part, Some((_, None))));
        let others: Vec<_> = others
            .map(|part| part.map(|(record, _)| record.generation))
            .collect();
        others.contains(&None) && others.iter().flatten().all(|generation| *generation == 0)
    }

    /// Whether most members have a part of it.
    pub(crate) fn is_held_by_majority(&self) -> bool {
        let holds = |unit: &&Arc<ManagedUnit>| unit.catalog.identified(self.id).is_some();
        self.units.iter().filter(holds).count() >= self.majority()
    }

    /// Whether most members have a part of it, or have not been read yet.
    pub(crate) fn may_be_held_by_majority(&self) -> bool {
        let may_hold =
            |unit: &&Arc<ManagedUnit>| !unit.has_been_read() || unit.catalog.identified(self.id).is_some();
        self.units.iter().filter(may_hold).count() >= self.majority()
    }

    /// The greatest wins among regions of one name. A deletion takes most parts of a mirrored
    /// region, so one that has them is alive. An old disk can bring back the whole of a single
    /// copy.
    pub(crate) fn claim_to_name(&self) -> (bool, bool, u64) {
        let is_alive = self.members.is_some() && self.is_held_by_majority();
        (is_alive, self.may_be_held_by_majority(), self.created_ms)
    }

    /// Refuses to ask an owner for a region that nobody could open afterwards.
    ///
    /// # Errors
    /// `INVALID`, which callers do not retry.
    pub(crate) fn check_can_change_owner(&self) -> Result<(), ControlError> {
        let present = self.units.iter().filter(|unit| unit.present().is_some());
        if self.members.is_none() || present.count() >= self.majority() {
            return Ok(());
        }
        Err(invalid(format!(
            "most units of region {:?} are lost or unreachable, so nobody could take it over: leave its primary running, and see `outlive status`",
            self.name
        )))
    }

    /// Whether a recovery has left it with one copy, although a commit needs more.
    pub(crate) fn is_below_minimum(&self) -> bool {
        self.members.is_none() && self.rule.min_copies() > 1
    }

    /// Refuses an owner below the minimum, because only the owner of a mirrored region keeps to it.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`, so that a running owner keeps its state and tries again.
    pub(crate) fn check_min_copies(&self) -> Result<(), ControlError> {
        if !self.is_below_minimum() {
            return Ok(());
        }
        let (name, needed) = (&self.name, self.rule.min_copies());
        let message = format!(
            "a commit to region {name:?} needs {needed} copies, and the site's recovery has left one: let hosts \
             join until there are three, or run `outlive region mirror {name} --min-copies 1`"
        );
        Err(ControlError::new(ErrorCode::UnitUnreachable, message))
    }

    /// How many units must take part in a change.
    pub(crate) fn majority(&self) -> usize {
        self.members.as_ref().map_or(1, |members| members.units.len()) / 2 + 1
    }
}

impl ReachedRegion {
    /// The part of a region on one unit.
    pub(crate) fn only_part(&self) -> Result<&Arc<Part>, ControlError> {
        self.parts.first().ok_or_else(|| no_such_region(&self.name))
    }

    /// The same parts, with what is known about them now. Where the manager has attached to a unit
    /// again, the operation goes on with the new attachment.
    pub(crate) fn updated(self, known: KnownRegion) -> Self {
        let now = |part: &Arc<Part>| {
            let attachment = part.unit.attached();
            let attachment = attachment.as_ref().unwrap_or(&part.attachment);
            Part::of(&part.unit, attachment, &known).map(Arc::new)
        };
        Self {
            parts: self.parts.iter().filter_map(now).collect(),
            known,
            awaits_all: self.awaits_all,
        }
    }

    /// Acts on every part concurrently. Succeeds if a majority does, and goes on with these parts
    /// only. The results are in the order of the parts.
    ///
    /// # Errors
    /// Those of `act`.
    pub(crate) async fn on_majority<T, F>(
        &mut self,
        act: impl Fn(Arc<Part>) -> F,
    ) -> Result<Vec<T>, ControlError>
    where
        F: Future<Output = Result<T, ControlError>>,
    {
        self.on_majority_until(act, std::future::ready(())).await
    }

    /// As [`on_majority`](Self::on_majority), but gives the mirrors [more
    /// time](limits::REST_OF_MIRRORS).
    ///
    /// # Errors
    /// Those of `act`.
    pub(crate) async fn on_majority_awaiting_mirrors<T, F>(
        &mut self,
        act: impl Fn(Arc<Part>) -> F,
    ) -> Result<Vec<T>, ControlError>
    where
        F: Future<Output = Result<T, ControlError>>,
    {
        let members = self.members.clone().unwrap_or_default().units;
        // Each mirror holds a sender until it has answered.
        let (open, mut answered) = tokio::sync::mpsc::channel::<()>(1);
        let act = move |part: Arc<Part>| {
            let is_mirror = members.contains(&(part.unit.id(), MemberRole::Mirror));
            let (held, acting) = (is_mirror.then(|| open.clone()), act(part));
            async move {
                let _held = held;
                acting.await
            }
        };
        let enough =
            async move { drop(tokio::time::timeout(limits::REST_OF_MIRRORS, answered.recv()).await) };
        self.on_majority_until(act, enough).await
    }

    /// As [`on_majority`](Self::on_majority), but waits for the other parts until `enough` ends.
    ///
    /// # Errors
    /// Those of `act`.
    pub(crate) async fn on_majority_until<T, F>(
        &mut self,
        act: impl Fn(Arc<Part>) -> F,
        enough: impl Future<Output = ()>,
    ) -> Result<Vec<T>, ControlError>
    where
        F: Future<Output = Result<T, ControlError>>,
    {
        let acts = self.parts.iter().cloned().map(act).collect();
        let enough = async {
            match self.awaits_all {
                true => tokio::time::sleep(limits::REST_OF_MIRRORS).await,
                false => enough.await,
            }
        };
        let answers = on_majority_until(self.known.majority(), acts, enough).await?;
        let mut answered = answers
            .iter()
            .map(Option::is_some)
            .collect::<Vec<_>>()
            .into_iter();
        self.parts.retain(|_| answered.next().unwrap_or(false));
        Ok(answers.into_iter().flatten().collect())
    }
}

impl Part {
    /// What a unit has of a region now; `None` if it has nothing, or is about to delete it.
    pub(crate) fn of(
        unit: &Arc<ManagedUnit>,
        attachment: &Arc<Attachment>,
        region: &KnownRegion,
    ) -> Option<Self> {
        if unit.live.is_discarded(region.id) {
            return None;
        }
        Some(Self {
            unit: Arc::clone(unit),
            attachment: Arc::clone(attachment),
            record: unit.catalog.identified(region.id)?,
            role: region.role_of(unit.id()),
        })
    }

    /// Makes a change that all members of the region make; see [`KnownRegion::with_revision`].
    pub(crate) async fn commit_revision(&self, change: Vec<Record>) -> Result<(), ControlError> {
        let known = self.unit.catalog.part(self.record.id);
        let known = known
            .and_then(|(_, members)| members)
            .map_or(0, |members| members.revision);
        let misses = |record: &Record| matches!(record, Record::MembersSet { members, .. } if members.revision != known + 1);
        if change.iter().any(misses) {
            return Err(missed_changes());
        }
        self.commit(change).await
    }

    /// Changes the unit's catalog: see [`ManagedUnit::commit`].
    pub(crate) async fn commit(&self, change: impl Into<Change>) -> Result<(), ControlError> {
        self.unit.commit(&self.attachment, change).await
    }
}

impl Deref for KnownRegion {
    type Target = RegionRecord;

    fn deref(&self) -> &RegionRecord {
        &self.record
    }
}

impl Deref for ReachedRegion {
    type Target = KnownRegion;

    fn deref(&self) -> &KnownRegion {
        &self.known
    }
}
