//! Without etcd, each unit lists the names of the other units' regions. So a new manager knows
//! which names are free without having reached every unit.
//!
//! A list is *complete* once it got every name that there was. Invariants:
//! - Before a unit gets a name, each unit of a majority lists it, or has no complete list. So any
//!   majority of complete lists has every name.
//! - A name leaves a list only when its unit is in reach and does not hold it.
//! - Lists are made complete from the catalogs of all units, or from a majority of complete lists.
//!   Until then, as after an upgrade or with another set of units, a manager must reach every unit.
//! - A region of which all units are members is not listed: most of them hold it anyway.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use outlive_layout::catalog::{NameList, Record};
use outlive_layout::{UnitId, bugs};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use crate::access::rights::Sight;
use crate::locks::lock;
use crate::site::majority::every;
use crate::site::pending_names::{Epoch, Names, Pending};
use crate::site::store::{Listing, Reserved};
use crate::site::units::Units;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// Records of one change of a catalog: a few, so that others get in between.
const RECORDS_PER_COMMIT: usize = 64;

impl Units {
    /// Whether the lists show that a unit holds no region of this name.
    pub(crate) fn lists_rule_out(&self, unit: UnitId, name: &str) -> bool {
        let entry = (unit, name.to_owned());
        let lists =
            |holder: &Arc<ManagedUnit>| holder.catalog.name_list(|list| list.names().contains(&entry));
        let complete = self.complete_lists(self.newest().revision());
        complete.is_some_and(|holders| !holders.iter().any(lists))
    }

    /// The names that are listed for a unit, and that no known region has. `None` without lists.
    /// This includes lists from before a change of the units, so it informs and decides nothing.
    pub(crate) fn listed_only_on(&self, unit: UnitId) -> Option<BTreeSet<String>> {
        let mut holders = self.all().to_vec();
        holders.retain(|holder| holder.has_been_read() && complete_at(holder) > 0);
        let mut names = BTreeSet::new();
        for holder in &holders {
            holder.catalog.name_list(|list| {
                let listed = list.names().iter().filter(|(of, _)| *of == unit);
                names.extend(listed.map(|(_, name)| name.clone()));
            });
        }
        names.retain(|name| self.named(name).is_none());
        (!holders.is_empty()).then_some(names)
    }

    /// Lists a region, on most units or in etcd, before a unit gets it under this name. See
    /// [`reserve`](crate::site::store::DirectoryStore::reserve).
    ///
    /// # Errors
    /// As there.
    pub(crate) async fn reserve(
        &self,
        name: &str,
        listing: &Listing,
    ) -> Result<(Pending<'_>, Reserved<'_>), ControlError> {
        let pending = self.list_name(name, listing).await?;
        Ok((pending, Reserved::new(&*self.store, name, listing).await?))
    }

    /// Lists a name on most units before the units of `listing` get it.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE` if too few units can be reached.
    async fn list_name(&self, name: &str, listing: &Listing) -> Result<Pending<'_>, ControlError> {
        let is_everywhere = self
            .roster()
            .1
            .iter()
            .all(|unit| listing.units.contains_key(unit));
        if self.count_units() <= 2 || is_everywhere || bugs::is_made("names-only-on-their-units") {
            return Ok(self.name_lists.begin(Names::new()));
        }
        let names = listing.units.keys().map(|unit| (*unit, name.to_owned()));
        let pending = self.name_lists.begin(names.collect());
        let names = &pending.names;
        let list = |holder: Arc<ManagedUnit>| async move {
            let attachment = holder.presence().await?;
            // A correction that begins after this finds the name pending.
            drop(holder.name_list.lock().await);
            // Otherwise also a unit without a complete list gets it, and so refuses a manager that
            // has been superseded.
            if self.all().iter().all(|unit| complete_at(unit) == 0) {
                return Ok(());
            }
            let others = names.iter().filter(|(unit, _)| *unit != holder.id());
            let records: Vec<_> = others.map(|name| listed(name, true)).collect();
            let outcome = match self.keeps_lists() {
                true if records.is_empty() => return Ok(()),
                true => Some(attachment.try_commit(records).await),
                false => None,
            };
            match outcome {
                Some(Err(error)) if error.code != ErrorCode::Limit => Err(error),
                Some(Ok(())) => Ok(()),
                _ => attachment.try_commit(Record::NamesComplete { revision: 0 }).await,
            }
        };
        self.on_most(list).await?;
        Ok(pending)
    }

    /// Makes the lists of the units in reach say what the catalogs say.
    ///
    /// # Errors
    /// Errors of the units.
    pub(crate) async fn correct_name_lists(&self) -> Result<(), ControlError> {
        let (revision, roster) = self.roster();
        let units = roster.iter().filter_map(|unit| self.unit(*unit));
        let holders: Vec<_> = units.filter_map(|unit| Some((unit.in_reach()?, unit))).collect();
        let state = |(attachment, unit): &(Arc<Attachment>, Arc<ManagedUnit>)| {
            (
                attachment.manager_generation(),
                unit.catalog.revision(),
                complete_at(unit),
            )
        };
        let epoch = Some(Epoch {
            changes: self.name_lists.changes.load(Ordering::SeqCst),
            revision,
            units: holders.iter().map(state).collect(),
        });
        if *lock(&self.name_lists.corrected) == epoch {
            return Ok(());
        }
        let mut turns = Vec::new();
        for (_, holder) in &holders {
            turns.push(holder.name_list.lock().await);
        }
        let wanted = match self.keeps_lists() && roster.len() > 2 {
            false => None,
            true => match self.all_names(revision, &roster) {
                None => return Ok(()),
                known => known,
            },
        };
        let wanted = wanted.as_ref();
        let corrections = holders
            .iter()
            .zip(turns)
            .map(|((attachment, holder), turn)| async move {
                let _turn = turn;
                correct(holder, attachment, wanted, revision).await
            });
        let corrections = corrections.collect();
        every(corrections).await.into_iter().collect::<Result<(), _>>()?;
        *lock(&self.name_lists.corrected) = epoch;
        Ok(())
    }

    /// Every name that is to be listed; `None` if that is not known.
    fn all_names(&self, revision: u64, roster: &[UnitId]) -> Option<Names> {
        // First: an operation that ends meanwhile has changed a catalog, or has lost its unit.
        let mut names: Names = lock(&self.name_lists.pending).keys().cloned().collect();
        for id in roster {
            let unit = self.unit(*id)?;
            if unit.in_reach().is_none() {
                for holder in self.complete_lists(revision)? {
                    holder.catalog.name_list(|list| {
                        names.extend(list.names().iter().filter(|(of, _)| of == id).cloned());
                    });
                }
                continue;
            }
            for region in unit.catalog.page(Sight::All, "", usize::MAX) {
                let members = unit.catalog.part(region.id).and_then(|(_, members)| members);
                let members = members.unwrap_or_default().units;
                if !roster
                    .iter()
                    .all(|id| members.iter().any(|(member, _)| member == id))
                {
                    names.insert((*id, region.name.clone()));
                }
            }
        }
        Some(names)
    }

    /// The units whose lists are complete for this revision, if they are most of them.
    fn complete_lists(&self, revision: u64) -> Option<Vec<Arc<ManagedUnit>>> {
        let mut holders = self.all().to_vec();
        holders.retain(|unit| unit.has_been_read() && revision > 0 && complete_at(unit) == revision);
        (2 * holders.len() > self.count_units()).then_some(holders)
    }

    /// The directory's revision and units.
    fn roster(&self) -> (u64, Vec<UnitId>) {
        let directory = self.directory().unwrap_or_default();
        (
            directory.revision,
            directory.units.iter().map(|entry| entry.unit).collect(),
        )
    }

    /// With etcd, lists from before are given up: a later manager without etcd would trust them.
    fn keeps_lists(&self) -> bool {
        self.store.copy().is_none()
    }
}

/// Makes a unit's list complete with these names. Without them, or without room, empties it.
async fn correct(
    holder: &ManagedUnit,
    attachment: &Attachment,
    names: Option<&Names>,
    revision: u64,
) -> Result<(), ControlError> {
    let of_others = |names: &Names| -> Names {
        let others = names.iter().filter(|(unit, _)| *unit != holder.id());
        others.cloned().collect()
    };
    let fits = |names: &Names| {
        let bytes = names.iter().map(|(_, name)| NameList::entry_bytes(name));
        bytes.sum::<u64>() <= holder.catalog.room_for_names()
    };
    let wanted = names.map(of_others).filter(fits);
    let revision = if wanted.is_some() { revision } else { 0 };
    let wanted = wanted.unwrap_or_default();
    let mut records: Vec<_> = holder.catalog.name_list(|list| {
        let removed = list.names().difference(&wanted).map(|name| listed(name, false));
        let added = wanted.difference(list.names()).map(|name| listed(name, true));
        removed.chain(added).collect()
    });
    if complete_at(holder) != revision {
        // A list counts as complete only while it has every name.
        let place = if revision == 0 { 0 } else { records.len() };
        records.insert(place, Record::NamesComplete { revision });
    }
    for some in records.chunks(RECORDS_PER_COMMIT) {
        attachment.try_commit(some.to_vec()).await?;
    }
    Ok(())
}

fn complete_at(unit: &ManagedUnit) -> u64 {
    unit.catalog.name_list(NameList::complete_at)
}

fn listed((unit, name): &(UnitId, String), listed: bool) -> Record {
    let (unit, name) = (*unit, name.clone());
    Record::NameListed { unit, name, listed }
}
