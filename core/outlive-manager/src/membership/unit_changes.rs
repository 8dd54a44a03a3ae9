//! The manager's units: adding one, moving its regions away, removing it. All of them have the same
//! list of units and identities, with a revision; the highest one counts.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;

use outlive_layout::UnitId;
use outlive_layout::catalog::{Directory, IdentityEntry, Record, UnitEntry};
use outlive_proto::v1::{AddUnitRequest, DrainUnitResponse, ErrorCode, RemoveUnitRequest, UnitMember};
use outlive_proto::{ControlError, Epoch, with_causes};

use super::Membership;
use crate::access::rights::Sight;
use crate::catalog::RegionRecord;
use crate::error::{invalid, missed_changes};
use crate::limits;
use crate::membership::attach::{Attached, Claim, attach};
use crate::membership::attachment;
use crate::site::handover::Handover;
use crate::site::majority::{every, too_few};
use crate::site::parts::KnownRegion;
use crate::site::store::DirectoryChange;
use crate::status::member_of;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Records of one change of a catalog: a few, so that others get in between.
const RECORDS_PER_COMMIT: usize = 64;

impl Membership {
    /// Makes a change of what all units know together. `edit` changes the list of units. The caller
    /// holds the directory lock.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` if too few units can be reached; `ETCD_UNREACHABLE`; `LIMIT`.
    pub(crate) async fn change_directory(
        &self,
        change: Vec<Record>,
        edit: impl FnOnce(&mut Vec<UnitEntry>),
    ) -> Result<(), ControlError> {
        self.change_directory_of(&self.units.all(), change, edit).await
    }

    /// See [`change_directory`](Self::change_directory). `all` are the units that are to know it.
    async fn change_directory_of(
        &self,
        all: &[Arc<ManagedUnit>],
        mut change: Vec<Record>,
        edit: impl FnOnce(&mut Vec<UnitEntry>),
    ) -> Result<(), ControlError> {
        let before = self.units.directory();
        let listed = before.as_ref().map(|directory| directory.units.clone());
        let listed = listed.unwrap_or_else(|| vec![self.units.first().entry()]);
        let mut units = listed.clone();
        edit(&mut units);
        let mut handover = Handover::Any;
        if units.len() != listed.len() && self.units.store.copy().is_none() {
            let ids = |units: &[UnitEntry]| units.iter().map(|unit| unit.unit).collect::<Vec<_>>();
            handover = Handover::between(&ids(&listed), &ids(&units));
            match listed.len() {
                // The first unit has every list that any unit has.
                ..=2 => self.catch_up_all().await,
                _ => self.restate_directory(0).await?,
            }
            // A unit with a later list may have been attached meanwhile.
            if self.units.directory().is_some_and(|now| now.units != listed) {
                return Err(missed_changes());
            }
        }
        let newest = self.units.newest();
        let revision = newest.revision();
        let ids = all.iter().map(|unit| unit.id());
        let joining = ids.filter(|id| !listed.iter().any(|known| known.unit == *id));
        let count = units.len().max(all.len());
        if before.is_some() || units.len() > 1 || !self.units.is_one() {
            // A unit that joins can have been one of other units.
            let theirs = all.iter().map(|unit| unit.catalog.revision()).max();
            let revision = theirs.unwrap_or(0).max(revision) + 1;
            let directory = Directory { revision, units };
            change.push(Record::DirectorySet { directory });
        }
        let change = DirectoryChange {
            before: newest,
            revision,
            records: change,
            units: all,
            joining: joining.collect(),
            count,
            handover,
        };
        self.units.store.change(&change).await
    }

    /// Writes the list of units again on a majority, with a revision above `floor`. The caller
    /// holds the directory lock.
    ///
    /// An earlier manager may have left another list on a minority, one revision above the last one
    /// on a majority. Two lists that both follow from this one need not have overlapping
    /// majorities. So the revision rises by two, which makes that list obsolete.
    pub(super) async fn restate_directory(&self, floor: u64) -> Result<(), ControlError> {
        self.catch_up_all().await;
        let Some(mut directory) = self.units.directory() else {
            return Ok(());
        };
        let (all, count) = (self.units.all(), self.units.count_units());
        let is_current = |unit: &&Arc<ManagedUnit>| unit.catalog.revision() == directory.revision;
        let current = all.iter().filter(is_current);
        let current: Vec<_> = current.filter_map(|unit| Some((unit, unit.present()?))).collect();
        let no_majority = || ControlError {
            message: "most units must be reachable for a change of the units".to_owned(),
            ..too_few()
        };
        if 2 * current.len() <= count {
            return Err(no_majority());
        }
        directory.revision = directory.revision.max(floor) + 2;
        let record = Record::DirectorySet { directory };
        let commits = current
            .iter()
            .map(|(unit, attachment)| unit.commit(attachment, record.clone()));
        // Waits for all of them, because a unit that lags cannot take the next change.
        let outcomes = every(commits.collect()).await;
        match 2 * outcomes.iter().flatten().count() > count {
            true => Ok(()),
            false => Err(outcomes
                .into_iter()
                .find_map(Result::err)
                .unwrap_or_else(no_majority)),
        }
    }

    /// A unit that cannot be brought up to date does not count in the change that follows.
    async fn catch_up_all(&self) {
        let all = self.units.all();
        drop(every(all.iter().map(|unit| self.sync_directory(unit)).collect()).await);
    }

    /// Adds a unit, which may then hold regions.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`; `INVALID` if this manager cannot have more units, or the unit has
    /// regions of another manager.
    pub(crate) async fn add_unit(
        self: &Arc<Self>,
        request: &AddUnitRequest,
    ) -> Result<UnitMember, ControlError> {
        let wanted = UnitEntry {
            address: request.address.clone(),
            host: request.host.clone(),
            witness: request.witness,
            ..UnitEntry::default()
        };
        let added = match &request.zone {
            Some(zone) => self.add_in_zone(wanted, zone).await?,
            None => self.add_entry(wanted).await?,
        };
        self.announce_hosts(None).await;
        Ok(added)
    }

    /// As [`add_unit`](Self::add_unit). The id in `wanted` is ignored.
    pub(super) async fn add_entry(self: &Arc<Self>, wanted: UnitEntry) -> Result<UnitMember, ControlError> {
        let Some(network) = &self.network else {
            return Err(invalid(
                "this manager runs in the process of its unit: for several units, run `outlive unit` for each, and \
                 `outlive manager`",
            ));
        };
        check(&wanted.address, "address")?;
        check(&wanted.host, "host")?;
        check(&wanted.manager, "manager")?;
        self.units.ready().await?;
        let _locked = self.directory_lock.lock().await;
        let all = self.units.all();
        if let Some(known) = all.iter().find(|unit| unit.entry().address == wanted.address) {
            return self.describe_unit(known, &wanted).await;
        }
        let client = network.client_of(&wanted);
        let unit = Arc::new(
            self.units
                .another_unit(client, network.proof.clone(), wanted.clone()),
        );
        let attached = attach(&self.options, &unit, Claim::Any).await;
        let attached = attached.map_err(|error| {
            let message = format!("the unit at {}: {}", wanted.address, with_causes(&error));
            ControlError::new(ErrorCode::UnitUnreachable, message)
        })?;
        self.join(&unit, self.refuse_older(attached)?, wanted).await?;
        tracing::info!(address = unit.entry().address, "added a unit");
        Ok(member_of(&unit, String::new()))
    }

    /// Makes a unit that was just attached one of the manager's units.
    async fn join(
        self: &Arc<Self>,
        unit: &Arc<ManagedUnit>,
        attached: Attached,
        wanted: UnitEntry,
    ) -> Result<(), ControlError> {
        let found = attached.attachment.unit_id.as_slice();
        let id: UnitId = found.try_into().unwrap_or_default();
        let entry = UnitEntry { unit: id, ..wanted };
        let mut all = self.units.all().to_vec();
        let known = all.iter().position(|known| known.id() == id);
        let follows_theirs = known.is_none() && self.has_lost_directory(unit);
        if known.is_none() && !follows_theirs {
            self.check_may_join(unit, &entry)?;
        }
        unit.set_entry(entry.clone());
        attachment::keep_attached(self, unit, Some(attached));
        if let Some(place) = known {
            // The same unit at another address. Its earlier attachment has ended.
            std::mem::replace(&mut all[place], Arc::clone(unit)).set_task(None);
            self.units.set(all.clone());
        } else {
            all.push(Arc::clone(unit));
        }
        if follows_theirs {
            self.units.set(all);
            self.follow_directory();
            return Ok(());
        }
        let added = async {
            self.sync_identities(unit, &*unit.presence().await?).await?;
            // A unit keeps its place, because the first of two decides.
            let add = |units: &mut Vec<UnitEntry>| match units.iter().position(|unit| unit.unit == id) {
                Some(place) => units[place] = entry,
                None => units.push(entry),
            };
            self.change_directory_of(&all, Vec::new(), add).await
        };
        let added = added.await;
        match added {
            Ok(()) => self.units.set(all),
            Err(_) if known.is_none() => unit.set_task(None),
            Err(_) => {}
        }
        added
    }

    /// Whether this manager's first unit has a new medium, and another one knows the units as they
    /// were.
    fn has_lost_directory(&self, other: &ManagedUnit) -> bool {
        let first = self.units.first().entry().address;
        let theirs = other.catalog.directory().unwrap_or_default();
        let is_empty = self.units.count_units() == 1 && self.units.count(Sight::All) == 0;
        is_empty
            && theirs.revision > self.units.newest().revision()
            && theirs
                .units
                .iter()
                .any(|unit| !first.is_empty() && unit.address == first)
    }

    /// Checks that a unit belongs to no other manager's units, and has no region with a name of
    /// ours.
    fn check_may_join(&self, unit: &ManagedUnit, entry: &UnitEntry) -> Result<(), ControlError> {
        let revision = unit.catalog.revision();
        if revision > 0 && Epoch::of(revision) != Epoch::of(self.units.newest().revision()) {
            return Err(invalid(format!(
                "a recovery has parted the unit at {} from these units: give it a new medium",
                entry.address
            )));
        }
        let theirs = unit.catalog.directory().unwrap_or_default().units;
        let is_listed = theirs.len() > 1 && theirs.iter().any(|listed| listed.unit == entry.unit);
        // A unit that was removed while it was unreachable still has the list that names it.
        let was_ours = theirs.iter().any(|listed| self.units.unit(listed.unit).is_some());
        if is_listed && !was_ours {
            return Err(invalid(format!(
                "the unit at {} belongs to other units: remove it there first",
                entry.address
            )));
        }
        if !was_ours {
            self.check_medium_level(unit, &entry.address)?;
        }
        let regions = unit.catalog.page(Sight::All, "", limits::REGIONS);
        let has_namesake = |region: &&RegionRecord| {
            let ours = self.units.named(&region.name);
            ours.is_some_and(|ours| ours.id != region.id)
        };
        match regions.iter().find(has_namesake) {
            None => Ok(()),
            Some(region) => Err(invalid(format!(
                "the unit at {} has a region {:?}, and so have the others: rename one of them",
                entry.address, region.name
            ))),
        }
    }

    /// Changes what is known of a unit.
    async fn describe_unit(
        &self,
        unit: &Arc<ManagedUnit>,
        wanted: &UnitEntry,
    ) -> Result<UnitMember, ControlError> {
        let mut entry = unit.entry();
        entry.draining = false;
        if wanted.manager.is_empty() {
            entry.host.clone_from(&wanted.host);
            entry.witness = wanted.witness;
        } else {
            // A host that joins again keeps what an administrator has said about it.
            entry.manager.clone_from(&wanted.manager);
        }
        if entry != unit.entry() && !self.units.is_one() {
            let changed = self.change_directory(Vec::new(), |units| {
                let known = units.iter_mut().filter(|known| known.unit == entry.unit);
                known.for_each(|known| known.clone_from(&entry));
            });
            changed.await?;
            unit.set_entry(entry);
        }
        Ok(member_of(unit, String::new()))
    }

    /// Places no new regions on a unit, and has the others take the places of its mirrored regions.
    ///
    /// # Errors
    /// `INVALID` for an unknown unit, and for one with regions that have their only copy there.
    pub(crate) async fn drain_unit(&self, id: &[u8]) -> Result<DrainUnitResponse, ControlError> {
        let unit = self.unit_of(id)?;
        let known = self.regions_on(&unit).into_iter();
        let (mirrored, single): (Vec<_>, Vec<_>) = known.partition(|region| region.members.is_some());
        // Where the unit is lost, only the mirrored ones can be saved.
        if let Some(region) = single.first().filter(|_| unit.present().is_some()) {
            let message = format!(
                "{} of its regions have their only copy there, such as {:?}: give them another one with `outlive region \
                 mirror {} --copies 2`",
                single.len(),
                region.name,
                region.name
            );
            return Err(invalid(message));
        }
        let _locked = self.directory_lock.lock().await;
        let id = unit.id();
        let drained = self.change_directory(Vec::new(), |units| {
            let known = units.iter_mut().filter(|known| known.unit == id);
            known.for_each(|known| known.draining = true);
        });
        drained.await?;
        let mut entry = unit.entry();
        entry.draining = true;
        unit.set_entry(entry);
        self.reconcile.notify_one();
        Ok(DrainUnitResponse {
            regions: mirrored.iter().map(|region| region.name.clone()).collect(),
        })
    }

    /// Forgets a unit that holds no regions. With `accept_loss`, also one that cannot be reached
    /// and has the only copy of regions.
    ///
    /// # Errors
    /// `UNIT_IN_USE`; `INVALID` for an unknown unit, for one with a region's only copy, and for the
    /// only one.
    pub(crate) async fn remove_unit(&self, request: &RemoveUnitRequest) -> Result<(), ControlError> {
        let unit = self.unit_of(&request.unit)?;
        let id = unit.id();
        let _locked = self.directory_lock.lock().await;
        let all = self.units.all();
        if all.len() == 1 {
            return Err(invalid("a manager needs a unit, and this is its only one"));
        }
        let has_manager = |unit: &Arc<ManagedUnit>| !unit.entry().manager.is_empty();
        if has_manager(&unit) && all.iter().filter(|unit| has_manager(unit)).count() == 1 {
            return Err(invalid(
                "the site needs a manager, and this is its only host with one",
            ));
        }
        let _excluded = self.replacement.placement.exclude(id).ok_or_else(|| {
            ControlError::new(
                ErrorCode::UnitInUse,
                "the unit holds regions that are being created: try again",
            )
        })?;
        let held = self.regions_on(&unit).into_iter();
        // A region's owner may still need what a former member has.
        let is_here = unit.present().is_some();
        let is_lost_with_it = |region: &KnownRegion| !is_here && region.members.is_none();
        let (single, mut mirrored): (Vec<_>, Vec<_>) = held.partition(is_lost_with_it);
        mirrored.retain(|region| is_here || region.role_of(id).is_some());
        let may_hold_more = !is_here && !unit.has_been_read();
        let is_given_up_unread = may_hold_more && request.accept_loss;
        if let Some(region) = mirrored.first().filter(|_| !is_given_up_unread) {
            let (code, before) = match region.members {
                Some(_) => (ErrorCode::UnitInUse, ""),
                None => (
                    ErrorCode::Invalid,
                    ", after `outlive region mirror` for those that have their only copy there",
                ),
            };
            return Err(ControlError::new(
                code,
                format!(
                    "the unit holds regions, such as {:?}: move them away first with `outlive unit drain`{before}",
                    region.name
                ),
            ));
        }
        if !request.accept_loss && (may_hold_more || !single.is_empty()) {
            return Err(needs_consent(match may_hold_more {
                true => self.units.listed_only_on(id),
                false => Some(single.iter().map(|region| region.name.clone()).collect()),
            }));
        }
        let removed = self.change_directory(Vec::new(), |units| units.retain(|unit| unit.unit != id));
        removed.await?;
        unit.set_task(None);
        self.units
            .set(all.iter().filter(|unit| unit.id() != id).cloned().collect());
        // An administrator has decided that the site goes on with fewer units.
        self.units.await_founders(0);
        tracing::info!(address = unit.entry().address, "removed a unit");
        self.announce_hosts(is_here.then_some(unit.entry())).await;
        Ok(())
    }

    /// The regions of which a unit has a part. If this manager has never read that from the unit,
    /// those of which the other units know it as a member.
    fn regions_on(&self, unit: &ManagedUnit) -> Vec<KnownRegion> {
        if !unit.has_been_read() {
            let mut regions = self.units.page_in(Sight::All, "", limits::REGIONS);
            regions.retain(|region| region.role_of(unit.id()).is_some());
            return regions;
        }
        let parts = unit.catalog.page(Sight::All, "", limits::REGIONS);
        parts
            .iter()
            .filter_map(|part| self.units.identified(part.id))
            .collect()
    }

    pub(super) fn unit_of(&self, id: &[u8]) -> Result<Arc<ManagedUnit>, ControlError> {
        let unit = id.try_into().ok().and_then(|id| self.units.unit(id));
        unit.ok_or_else(|| invalid("there is no unit with this id"))
    }

    /// Has exactly the units that the newest list names.
    pub(crate) fn follow_directory(self: &Arc<Self>) {
        let Some(directory) = self.units.directory() else {
            return;
        };
        let before = self.units.all();
        // A connection stays with its address, so a host that has moved needs another one.
        let has_moves = self.has_moves();
        let unit = |entry: UnitEntry| {
            let is_same = |unit: &&Arc<ManagedUnit>| {
                let known = unit.entry();
                !has_moves && known.unit == entry.unit
                    || !entry.address.is_empty() && known.address == entry.address
            };
            if let Some(known) = before.iter().find(is_same) {
                known.set_entry(entry);
                return Some(Arc::clone(known));
            }
            let Some(network) = self.network.as_ref().filter(|_| !entry.address.is_empty()) else {
                tracing::error!(
                    address = entry.address,
                    "this manager cannot reach one of its units"
                );
                return None;
            };
            let client = network.client_of(&entry);
            let unit = Arc::new(self.units.another_unit(client, network.proof.clone(), entry));
            attachment::keep_attached(self, &unit, None);
            Some(unit)
        };
        let all: Vec<_> = self
            .located(directory.units)
            .into_iter()
            .filter_map(unit)
            .collect();
        for gone in before
            .iter()
            .filter(|unit| !all.iter().any(|kept| Arc::ptr_eq(kept, unit)))
        {
            gone.set_task(None);
        }
        if !all.is_empty() {
            self.units.set(all);
        }
    }

    /// Gives a unit the identities that the others know, and stops the connections there of those
    /// that were revoked. Identities that only this unit knows are revoked, too.
    pub(crate) async fn sync_identities(
        &self,
        unit: &ManagedUnit,
        attachment: &Attachment,
    ) -> Result<(), ControlError> {
        let ours: BTreeMap<_, _> = self.units.identities().into_iter().map(by_name).collect();
        let theirs: BTreeMap<_, _> = unit.catalog.identities().into_iter().map(by_name).collect();
        let unknown = theirs
            .values()
            .filter(|identity| !ours.contains_key(&identity.name));
        let revoked = unknown.map(|identity| IdentityEntry {
            administrator: false,
            revoked: true,
            ..identity.clone()
        });
        let told = revoked.chain(ours.values().cloned());
        let news = told.filter(|identity| theirs.get(&identity.name) != Some(identity));
        let records: Vec<_> = news.map(|identity| Record::IdentitySet { identity }).collect();
        // The name may have been revoked and issued again while the unit was unreachable.
        let has_former_holder = |identity: &IdentityEntry| {
            let known = theirs.get(&identity.name);
            attachment.ticket_holders.contains(&identity.name)
                && known.is_some_and(|known| are_all_replaced(&known.serials, &identity.serials))
        };
        // First, because a unit that knows the identities already counts as up to date.
        for record in &records {
            if let Record::IdentitySet { identity } = record
                && (identity.revoked || has_former_holder(identity))
            {
                let revoked = attachment.unit.revoke(None, &identity.name, false).await;
                attachment.checked(revoked)?;
            }
        }
        for some in records.chunks(RECORDS_PER_COMMIT) {
            unit.commit(attachment, some.to_vec()).await?;
        }
        Ok(())
    }
}

/// Whether an identity has lost every certificate that it had. An empty list allows any.
fn are_all_replaced(before: &[Vec<u8>], now: &[Vec<u8>]) -> bool {
    !before.is_empty() && !now.is_empty() && before.iter().all(|serial| !now.contains(serial))
}

fn by_name(identity: IdentityEntry) -> (String, IdentityEntry) {
    (identity.name.clone(), identity)
}

fn check(text: &str, what: &str) -> Result<(), ControlError> {
    crate::label::check(&format!("a unit's {what}"), text)
}

/// The refusal to remove an unreachable unit. `only_there` names the regions that it alone has.
fn needs_consent(only_there: Option<BTreeSet<String>>) -> ControlError {
    let what = match only_there.as_ref().map(|names| (names.len(), names.first())) {
        Some((count, Some(name))) => format!("{count} regions, such as {name:?}"),
        Some((_, None)) => {
            return invalid(
                "the unit cannot be reached. The other units know of no region that is only there, but this \
                 manager has never read the unit itself: start it, or confirm with --accept-loss",
            );
        }
        None => "regions without mirrors, since this manager has never read its list".to_owned(),
    };
    invalid(format!(
        "the unit cannot be reached, and may have the only copy of {what}: start it, or give them up with \
         --accept-loss"
    ))
}
