//! The manager's units, and what their catalogs say together: identities, regions, rights.

use std::collections::{BTreeSet, HashSet};
use std::future::Future;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};

use outlive_audit::Audit;
use outlive_fabric::RegionId;
use outlive_layout::catalog::{Directory, IdentityEntry, UnitEntry};
use outlive_layout::{MemberRole, UnitId};
use outlive_proto::v1::ManagerGroup;
use outlive_proto::{ControlError, UnitClient, formats};
use tokio::sync::watch;

use crate::access::rights::Sight;
use crate::catalog::Catalog;
use crate::locks::lock;
use crate::names::no_such_region;
use crate::site::certificates::Certificates;
use crate::site::majority::on_most_of;
use crate::site::members::known_region;
use crate::site::parts::{KnownRegion, Part, ReachedRegion};
use crate::site::pending_names::NameLists;
use crate::site::store::{DirectoryStore, Listed};
use crate::unit::managed_unit::{Attachment, ManagedUnit};
use crate::unit::region_table::RegionTable;

/// How often a name is looked up while it passes from region to region. Each further round needs a
/// commit of a catalog within the microseconds of a round.
const LOOKUPS: usize = 64;

/// All units that this manager controls.
#[derive(Debug)]
pub(crate) struct Units {
    all: RwLock<Arc<[Arc<ManagedUnit>]>>,
    pub(crate) store: Arc<dyn DirectoryStore>,
    /// The locks and watchers of the regions of all units.
    pub(crate) regions: Arc<RegionTable>,
    pub(crate) audit: Audit,
    /// Why another manager has taken one of the units over, once that is so.
    pub(crate) superseded: watch::Sender<Option<ControlError>>,
    pub(crate) name_lists: NameLists,
    /// Counts changes of access rights.
    rights: watch::Sender<u64>,
    /// Names of regions that are being created or renamed.
    claimed: Mutex<HashSet<String>>,
    /// The largest size to which an owner that is no administrator may grow its region.
    pub(crate) owners_limit: OnceLock<u64>,
    /// How many units the site needs for its first region.
    pub(crate) founders: AtomicUsize,
    /// This manager and the others of these units, for the status.
    pub(crate) managers: OnceLock<ManagerGroup>,
    pub(crate) certificates: Certificates,
}

impl Units {
    pub(crate) fn new(
        first: Arc<ManagedUnit>,
        store: Arc<dyn DirectoryStore>,
        rights: watch::Sender<u64>,
    ) -> Self {
        Self {
            store,
            regions: Arc::clone(&first.regions),
            audit: first.audit.clone(),
            superseded: watch::Sender::new(None),
            name_lists: NameLists::default(),
            all: RwLock::new(Arc::new([first])),
            rights,
            claimed: Mutex::default(),
            owners_limit: OnceLock::new(),
            founders: AtomicUsize::new(0),
            managers: OnceLock::new(),
            certificates: Certificates::default(),
        }
    }

    /// Another unit, which the manager has not attached to yet.
    pub(crate) fn another_unit(&self, client: UnitClient, proof: Vec<u8>, entry: UnitEntry) -> ManagedUnit {
        let catalog = Catalog::new(self.rights.clone());
        let audit = self.audit.clone();
        ManagedUnit::new((client, proof), entry, catalog, Arc::clone(&self.regions), audit)
    }

    /// Another manager has taken a unit over. This is final for this manager.
    pub(crate) fn set_superseded(&self, unit: &ManagedUnit, why: ControlError) {
        unit.set_ended(why.clone());
        self.superseded.send_replace(Some(why));
    }

    /// Replaces the list of units.
    pub(crate) fn set(&self, all: Vec<Arc<ManagedUnit>>) {
        *self.all.write().unwrap_or_else(PoisonError::into_inner) = all.into();
    }

    /// Whether the manager has only one unit, and nothing else has to agree with it.
    pub(crate) fn is_one(&self) -> bool {
        self.count_units() == 1 && self.store.copy().is_none()
    }

    /// Whether the manager has attached to a unit yet.
    pub(crate) fn has_begun(&self) -> bool {
        self.all().iter().any(|unit| unit.catalog.is_known())
    }

    /// Whether the manager has every unit that the directory lists, reached or not.
    #[cfg(feature = "etcd")]
    pub(crate) fn has_all(&self) -> bool {
        let listed = self.directory().unwrap_or_default().units;
        listed.iter().all(|listed| self.unit(listed.unit).is_some())
    }

    /// How many units there are. A manager that cannot reach other units may have fewer.
    pub(crate) fn count_units(&self) -> usize {
        let listed = self.directory().map_or(0, |directory| directory.units.len());
        self.all().len().max(listed)
    }

    /// A unit by its identity.
    pub(crate) fn unit(&self, id: UnitId) -> Option<Arc<ManagedUnit>> {
        self.all().iter().find(|unit| unit.id() == id).cloned()
    }

    /// The newest copy of the list of units and of the identities.
    pub(crate) fn newest(&self) -> Arc<Catalog> {
        let all = self.all();
        let copies = all.iter().map(|unit| Arc::clone(&unit.catalog));
        // The first one of several with the same revision.
        let newest = copies
            .chain(self.store.copy())
            .rev()
            .max_by_key(|copy| copy.revision());
        newest.unwrap_or_else(|| Arc::clone(&all[0].catalog))
    }

    /// The list of all units; `None` for a manager that never had several.
    pub(crate) fn directory(&self) -> Option<Directory> {
        let directory = self.newest().directory();
        directory.filter(|directory| !directory.units.is_empty())
    }

    /// The highest format level that a unit of this site has recorded. It may not be on a majority
    /// yet, so it does not permit a format.
    pub(crate) fn highest_format_level(&self) -> u32 {
        let all = self.all();
        all.iter()
            .map(|unit| unit.format_level())
            .fold(formats::OLDEST, u32::max)
    }

    /// This manager and the others. Where hosts have joined, the catalogs list them.
    pub(crate) fn manager_group(&self) -> Option<ManagerGroup> {
        let mut group = self.managers.get()?.clone();
        let joined = self.joined_managers();
        if !joined.is_empty() {
            group.listed = joined;
        }
        Some(group)
    }

    /// The control addresses of the hosts. Empty for a manager that was started alone.
    pub(crate) fn joined_managers(&self) -> Vec<String> {
        let is_listed = self.managers.get().is_some_and(|group| !group.listed.is_empty());
        let directory = is_listed.then(|| self.directory()).flatten().unwrap_or_default();
        directory.managers().cloned().collect()
    }

    /// See [`on_most_of`].
    ///
    /// # Errors
    /// Those of `act`.
    pub(crate) async fn on_most<F>(&self, act: impl Fn(Arc<ManagedUnit>) -> F) -> Result<(), ControlError>
    where
        F: Future<Output = Result<(), ControlError>>,
    {
        on_most_of(&self.all(), self.count_units(), act).await
    }

    /// Whether enough units can be reached to know what is true.
    pub(crate) fn reaches_most(&self) -> bool {
        let (all, count) = (self.all(), self.count_units());
        let present = all.iter().filter(|unit| unit.present().is_some()).count();
        match count {
            0..=2 => all[0].present().is_some(),
            _ => 2 * present > count,
        }
    }

    /// Waits, for a bounded time, until enough units can be reached to know what is true.
    ///
    /// # Errors
    /// As for [`ManagedUnit::attachment`].
    pub(crate) async fn ready(&self) -> Result<(), ControlError> {
        if self.count_units() > 2 && self.reaches_most() {
            return Ok(());
        }
        self.on_most(|unit| async move { unit.presence().await.map(drop) })
            .await
    }

    /// The region of this name was deleted or renamed, or has other rights.
    pub(crate) fn changed(&self, name: &str) {
        self.name_lists.changed();
        self.store.changed(name, Listed::Changed);
    }

    pub(super) fn claimed(&self) -> std::sync::MutexGuard<'_, HashSet<String>> {
        lock(&self.claimed)
    }

    /// All units, in the order in which they were added.
    pub(crate) fn all(&self) -> Arc<[Arc<ManagedUnit>]> {
        Arc::clone(&self.all.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The unit that was there before the others.
    pub(crate) fn first(&self) -> Arc<ManagedUnit> {
        Arc::clone(&self.all()[0])
    }

    /// The attachment to the first unit that can be reached. Waits for one, for a bounded time.
    ///
    /// # Errors
    /// As for [`ManagedUnit::attachment`].
    pub(crate) async fn attachment(&self) -> Result<Arc<Attachment>, ControlError> {
        self.ready().await?;
        match self.all().iter().find_map(|unit| unit.attached()) {
            Some(attachment) => Ok(attachment),
            None => self.first().attachment().await,
        }
    }

    /// Ends the manager's work on all units.
    pub(crate) fn end(&self, why: &ControlError) {
        for unit in self.all().iter() {
            unit.set_task(None);
            unit.set_ended(why.clone());
        }
    }

    /// Notifies of every change of access rights, once it is in effect.
    pub(crate) fn rights(&self) -> watch::Receiver<u64> {
        self.rights.subscribe()
    }

    /// The entry of an identity.
    pub(crate) fn identity(&self, name: &str) -> Option<IdentityEntry> {
        self.newest().identity(name)
    }

    /// All identities that have an entry, by name.
    pub(crate) fn identities(&self) -> Vec<IdentityEntry> {
        self.newest().identities()
    }

    /// A region by its name.
    pub(crate) fn named(&self, name: &str) -> Option<KnownRegion> {
        let all = self.all();
        let with_name = || -> BTreeSet<_> {
            let records = all.iter().filter_map(|unit| unit.catalog.named(name));
            records.map(|record| record.id).collect()
        };
        for _ in 0..LOOKUPS {
            let ids = with_name();
            let known = ids.iter().filter_map(|id| known_region(&all, *id));
            // A unit that was unreachable can have an earlier region of this name.
            let found = known
                .filter(|region| region.name == name)
                .max_by_key(KnownRegion::claim_to_name);
            // Another region can take the name between the two lookups.
            if found.is_some() || with_name() == ids {
                return found;
            }
        }
        None
    }

    /// A region by its id.
    pub(crate) fn identified(&self, region: RegionId) -> Option<KnownRegion> {
        known_region(&self.all(), region)
    }

    /// The region as it is after a change. The caller holds its lock.
    pub(crate) fn refreshed(&self, region: ReachedRegion) -> Result<ReachedRegion, ControlError> {
        let known = self.identified(region.id);
        let known = known.ok_or_else(|| no_such_region(&region.name))?;
        Ok(region.updated(known))
    }

    /// What units hold of a region although they are no members.
    pub(crate) fn former_parts(&self, region: RegionId) -> Vec<Part> {
        let Some(known) = self.identified(region).filter(|known| known.members.is_some()) else {
            return Vec::new();
        };
        let part = |unit: &Arc<ManagedUnit>| {
            let (record, members) = unit.catalog.part(region)?;
            let units = members.map(|members| members.units).unwrap_or_default();
            let role = units.iter().find(|(member, _)| *member == unit.id());
            Some(Part {
                unit: Arc::clone(unit),
                attachment: unit.present()?,
                record,
                // Without members it held the region alone.
                role: Some(role.map_or(MemberRole::Mirror, |(_, role)| *role)),
            })
        };
        let all = self.all();
        let former = all.iter().filter(|unit| known.role_of(unit.id()).is_none());
        former.filter_map(part).collect()
    }

    /// The regions whose lists name an identity.
    pub(crate) fn listing(&self, identity: &str) -> Vec<RegionId> {
        let all = self.all();
        all.iter()
            .flat_map(|unit| unit.catalog.listing(identity))
            .collect()
    }

    /// Up to `limit` regions, without an access check.
    #[cfg(feature = "etcd")]
    pub(crate) fn all_regions(&self, limit: usize) -> Vec<KnownRegion> {
        self.page_in(Sight::All, "", limit)
    }

    pub(crate) fn page_in(&self, sight: Sight<'_>, after: &str, limit: usize) -> Vec<KnownRegion> {
        let all = self.all();
        let page = |unit: &Arc<ManagedUnit>| unit.catalog.page(sight, after, limit);
        if let [only] = &*all
            && !only.catalog.has_mirrored()
        {
            let records = page(only).into_iter();
            return records
                .map(|record| KnownRegion::on_one_unit(record, Arc::clone(only)))
                .collect();
        }
        let ids: BTreeSet<_> = all.iter().flat_map(page).map(|record| record.id).collect();
        let known = ids.into_iter().filter_map(|id| known_region(&all, id));
        // A unit that was unreachable can have earlier names and access lists.
        let known = known.filter(|region| region.name.as_str() > after && sight.takes_in(&region.access));
        let mut regions: Vec<_> = known.collect();
        regions.sort_by(|one, other| one.name.cmp(&other.name));
        regions.truncate(limit);
        regions
    }

    /// How many regions there are.
    pub(crate) fn count(&self, sight: Sight<'_>) -> u64 {
        let all = self.all();
        if all
            .iter()
            .any(|unit| unit.catalog.has_mirrored() || unit.foreign_unit().is_some())
        {
            return self.page_in(sight, "", usize::MAX).len() as u64;
        }
        all.iter().map(|unit| unit.catalog.count(sight)).sum()
    }
}
