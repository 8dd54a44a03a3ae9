//! Keeps several units in agreement: brings those that were unreachable up to date, completes what
//! an earlier manager has begun, and replaces members of regions that are lost or to be emptied.
//!
//! Each round compares what the units' catalogs say, and does what is missing. So it does not
//! matter where a change was interrupted.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_layout::catalog::{AccessRight, Record, UnitEntry};
use outlive_layout::view::{View, WITNESS_BYTES};
use outlive_layout::{MemberRole, RegionKind, UnitId};
use outlive_proto::ControlError;
use outlive_proto::v1::Write;

use super::Membership;
use super::namesakes::Namesakes;
use crate::access::rights::Sight;
use crate::limits;
use crate::regions::copies::make_clients_reconnect;
use crate::regions::resize::Growth;
use crate::site::new_part::{NewPart, rule_change, view_writes};
use crate::site::parts::{KnownRegion, Part};
use crate::unit::managed_unit::ManagedUnit;
use crate::unit::region_table::LockFor;

/// Runs until the manager is stopped.
pub(crate) async fn run(membership: Arc<Membership>) {
    let mut namesakes = Namesakes::default();
    loop {
        // Without other units there is nothing to do, and nothing wakes this task up.
        if membership.units.is_one() || !membership.units.has_begun() {
            membership.reconcile.notified().await;
        } else {
            drop(tokio::time::timeout(limits::UPKEEP, membership.reconcile.notified()).await);
        }
        if !membership.units.is_one() && membership.units.has_begun() {
            membership.reconcile_units().await;
            let separated = namesakes.separate(&membership.units).await;
            log("two regions still have one name", separated);
        }
    }
}

/// What one unit lacks, or has too much.
enum Work {
    /// A part of a region that it is a member of.
    Make(MemberRole),
    /// The newest name, access lists, rule and members.
    Update,
    /// The newest size.
    Grow,
    /// It is no member any more.
    Remove,
    /// It has this role, but an old disk has brought back its part from before a move. That part is
    /// deleted, and the next round makes the right one, as on a new medium.
    Discard(MemberRole),
}

impl Membership {
    async fn reconcile_units(self: &Arc<Self>) {
        let locked = self.directory_lock.lock().await;
        self.follow_directory();
        for unit in self.units.all().iter() {
            let done = match unit.foreign_unit() {
                Some(found) => self.adopt_new_medium(unit, found).await,
                None => self.sync_directory(unit).await,
            };
            log("a unit is not up to date yet", done);
        }
        log("a unit lacks the format level", self.spread_format_level().await);
        for unit in self.units.all().iter() {
            log(
                "the zone of a unit is not recorded yet",
                self.record_stated_zone(unit).await,
            );
        }
        drop(locked);
        log(
            "the lists of names are not up to date yet",
            self.units.correct_name_lists().await,
        );
        log("a unit lacks some deletions", self.units.spread_deletions().await);
        let all = self.units.all();
        let mut regions: Vec<_> = all.iter().flat_map(|unit| unit.catalog.mirrored()).collect();
        regions.extend(self.units.returned());
        regions.sort_unstable();
        regions.dedup();
        for region in &regions {
            self.reconcile_region(*region).await;
        }
        let known = regions.iter().filter_map(|region| self.units.identified(*region));
        let unknown: Vec<_> = known.filter(|region| self.surveys.lacks_survey(region)).collect();
        self.surveys.survey(&unknown).await;
        self.forget_deleted();
        self.replacement.release_unused_space();
    }

    fn forget_deleted(&self) {
        let has_copy = |region, unit| {
            let unit = self.units.unit(unit);
            unit.is_some_and(|unit| unit.catalog.identified(region).is_some())
        };
        self.damages
            .forget_unless(has_copy, |unit| self.units.unit(unit).is_some());
        let all = self.units.all();
        let exists = |region| all.iter().any(|unit| unit.catalog.identified(region).is_some());
        self.surveys.forget_unless(exists);
    }

    /// A unit whose medium is new answers at the address of an earlier one, and takes its place.
    async fn adopt_new_medium(&self, unit: &ManagedUnit, found: UnitId) -> Result<(), ControlError> {
        let is_empty = unit.catalog.count(Sight::All) == 0 && unit.catalog.revision() == 0;
        if !is_empty || self.units.unit(found).is_some() {
            tracing::warn!(
                address = unit.entry().address,
                "another unit answers here, which has regions"
            );
            return Ok(());
        }
        self.check_medium_level(unit, &unit.entry().address)
            .inspect_err(|why| tracing::warn!(%why, "another unit answers here"))?;
        let before = unit.id();
        let entry = UnitEntry {
            unit: found,
            ..unit.entry()
        };
        tracing::info!(
            address = entry.address,
            "a unit has a new medium: its regions are resynced"
        );
        unit.set_entry(entry.clone());
        let replaced = async {
            self.sync_identities(unit, &*unit.presence().await?).await?;
            let replace = |units: &mut Vec<UnitEntry>| {
                let known = units.iter_mut().filter(|known| known.unit == before);
                known.for_each(|known| known.clone_from(&entry));
            };
            self.change_directory(Vec::new(), replace).await
        };
        let replaced = replaced.await;
        if replaced.is_err() {
            unit.set_entry(UnitEntry {
                unit: before,
                ..entry
            });
        }
        replaced
    }

    /// Gives a unit the newest list of units and identities.
    pub(super) async fn sync_directory(&self, unit: &ManagedUnit) -> Result<(), ControlError> {
        let Some(newest) = self.units.directory() else {
            return Ok(());
        };
        let Some(attachment) = unit
            .present()
            .filter(|_| unit.catalog.revision() < newest.revision)
        else {
            return Ok(());
        };
        self.sync_identities(unit, &attachment).await?;
        unit.commit(&attachment, Record::DirectorySet { directory: newest })
            .await
    }

    async fn reconcile_region(&self, id: RegionId) {
        if let Some(region) = self.units.identified(id) {
            let replaced = self.replacement.replace_members(&region).await;
            log("a unit of a region cannot be replaced yet", replaced);
        }
        let mut all = self.units.all().to_vec();
        // The one that had the whole region is the last to know of others.
        all.sort_by_key(|unit| is_alone(unit, id));
        for unit in &all {
            let done = self.reconcile_part(unit, id).await;
            log("a part of a region is not up to date yet", done);
            log(
                "a unit lacks the purpose of a region",
                self.spread_purpose(unit, id).await,
            );
            log(
                "damage is not recorded yet",
                self.damages.record_damage(unit, id).await,
            );
        }
    }

    async fn spread_purpose(&self, unit: &ManagedUnit, id: RegionId) -> Result<(), ControlError> {
        let record = self
            .units
            .identified(id)
            .and_then(|region| unit.catalog.purpose_change(id, &region.purpose));
        match unit.in_reach().zip(record) {
            Some((attachment, record)) => attachment.try_commit(record).await,
            None => Ok(()),
        }
    }

    async fn reconcile_part(&self, unit: &Arc<ManagedUnit>, id: RegionId) -> Result<(), ControlError> {
        if work(unit, id, self.units.identified(id).as_ref()).is_none() {
            return Ok(());
        }
        // Wait until no call changes the region. Then let calls go on: the unit may take long to
        // answer, and no call changes a part that is not up to date.
        drop(self.units.regions.lock_region(id, LockFor::Change).await);
        let region = self.units.identified(id);
        let Some(attachment) = unit.present() else {
            return Ok(());
        };
        let part = unit.catalog.identified(id).map(|record| {
            Arc::new(Part {
                unit: Arc::clone(unit),
                attachment,
                record,
                role: region.as_ref().and_then(|region| region.role_of(unit.id())),
            })
        });
        match (work(unit, id, region.as_ref()), part, region) {
            (Some(Work::Make(role)), None, Some(region)) => {
                let data = first_view(&region);
                let part = NewPart::prepare(Arc::clone(unit), region.entry(), role, data).await?;
                part.commit(
                    region.members.clone().unwrap_or_default(),
                    region.rule,
                    region.purpose,
                )
                .await
            }
            (Some(Work::Update), Some(part), Some(region)) => self.update(&part, &region).await,
            (Some(Work::Grow), Some(part), Some(region)) => {
                let growth = Growth::prepare(&part, region.size).await?;
                let _lock = self.units.regions.lock_region(id, LockFor::Change).await;
                growth.commit().await
            }
            (Some(Work::Remove), Some(part), None) => {
                self.reports.forget(id);
                part.delete().await
            }
            (Some(Work::Remove), Some(part), Some(region)) => {
                match self.replacement.can_forget(unit.id(), &region).await? {
                    true => part.delete().await,
                    false => Ok(()),
                }
            }
            (Some(Work::Discard(role)), Some(part), Some(region)) if self.can_discard(role, &region) => {
                let lock = self.units.regions.lock_region(id, LockFor::Change).await;
                unit.live.discard(id);
                drop(lock);
                part.delete().await
            }
            _ => Ok(()),
        }
    }

    /// A region that most members lack counts as deleted, so all must have their parts. A witness
    /// keeps its old mirror while that might be needed.
    fn can_discard(&self, role: MemberRole, region: &KnownRegion) -> bool {
        let has_part = |unit: &Arc<ManagedUnit>| {
            unit.in_reach().is_some() && unit.catalog.identified(region.id).is_some()
        };
        region.units.iter().all(has_part)
            && (role == MemberRole::Mirror || self.reports.has_all_in_sync(region))
    }

    /// Gives a part the newest name, access lists, rule and members.
    async fn update(&self, part: &Arc<Part>, region: &KnownRegion) -> Result<(), ControlError> {
        let id = part.record.region;
        let mut change = Vec::new();
        if part.record.name != region.name {
            // While the unit was unreachable, two regions can have swapped their names. The other
            // one gets its new name in its turn. Without this, the renaming would delete it.
            if let Some(other) = part.unit.catalog.named(&region.name) {
                let name = other.region.to_string();
                change.push(Record::Renamed {
                    region: other.region,
                    name,
                });
            }
            let name = region.name.clone();
            change.push(Record::Renamed { region: id, name });
        }
        for right in [AccessRight::Owner, AccessRight::Reader] {
            let of = |part: &outlive_layout::catalog::RegionEntry| -> Vec<String> {
                let identities: Vec<&str> = match right {
                    AccessRight::Owner => part.access.owners().collect(),
                    AccessRight::Reader => part.access.readers().collect(),
                };
                identities.into_iter().map(str::to_owned).collect()
            };
            let (had, has) = (of(part.record.entry()), of(region.entry()));
            let changed = |identity: &String, allowed| Record::AccessChanged {
                region: id,
                identity: identity.clone(),
                right,
                allowed,
            };
            for identity in had.iter().filter(|identity| !has.contains(identity)) {
                // First, because a part with the newest lists counts as up to date.
                self.units.confine(&part.attachment, identity, region.id).await?;
                change.push(changed(identity, false));
            }
            let given = has.iter().filter(|identity| !had.contains(identity));
            change.extend(given.map(|identity| changed(identity, true)));
        }
        change.extend(rule_change(
            id,
            part.unit.catalog.copy_rule(region.id),
            region.rule,
        ));
        let members = region.members.clone().unwrap_or_default();
        change.push(Record::MembersSet { region: id, members });
        let was_alone = is_alone(&part.unit, region.id);
        if was_alone {
            // First, because a ticket for the single copy must not outlast this manager.
            part.recall_successors().await?;
        }
        part.commit(change).await?;
        if was_alone {
            return make_clients_reconnect(&self.units, part, region).await;
        }
        Ok(())
    }
}

/// What is to be done at a unit for a region; `None` if nothing is, or the unit cannot be reached.
fn work(unit: &ManagedUnit, id: RegionId, region: Option<&KnownRegion>) -> Option<Work> {
    unit.present()?;
    let part = unit.catalog.part(id);
    let Some(region) = region else {
        return part.map(|_| Work::Remove);
    };
    let newest = region.members.as_ref()?;
    match (part, region.role_of(unit.id())) {
        // If fewer have it, the region may have been deleted: a unit that is unreachable would
        // tell.
        (None, role) => role.filter(|_| region.is_held_by_majority()).map(Work::Make),
        (Some(_), None) => Some(Work::Remove),
        (Some((part, members)), Some(role)) => {
            let revision = members.map_or(0, |members| members.revision);
            let only_votes = (part.kind, part.size) == (RegionKind::Raw, WITNESS_BYTES);
            if revision == 0 && region.is_being_mirrored() {
                // See `first_view`.
                None
            } else if role == MemberRole::Mirror && only_votes {
                Some(Work::Discard(role))
            } else if revision < newest.revision {
                Some(Work::Update)
            } else if role == MemberRole::Mirror && part.size < region.size {
                Some(Work::Grow)
            } else if role == MemberRole::Witness && !only_votes {
                Some(Work::Discard(role))
            } else {
                None
            }
        }
    }
}

/// What a new part of a region begins with. The other members of a region that has just got a
/// second mirror must know which one has everything, as the unit of that one has no view yet.
fn first_view(region: &KnownRegion) -> Vec<Write> {
    let Some(members) = &region.members else {
        return Vec::new();
    };
    let alone = region.units.iter().find(|unit| is_alone(unit, region.id));
    let view = alone.map(|unit| View::growing(unit.id(), members.units.iter().copied()));
    view.iter()
        .flat_map(|view| view_writes(region.region, view))
        .collect()
}

/// Whether a unit knows of no other members of a region that it holds.
fn is_alone(unit: &ManagedUnit, region: RegionId) -> bool {
    unit.catalog
        .part(region)
        .is_some_and(|(_, members)| members.is_none())
}

fn log(what: &str, done: Result<(), ControlError>) {
    if let Err(error) = done {
        tracing::debug!(%error, "{what}");
    }
}
