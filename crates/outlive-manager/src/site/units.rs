//! The manager's units, and what their catalogs say together: identities, regions, rights.

use std::collections::{BTreeSet, HashSet};
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use outlive_fabric::RegionId;
use outlive_identity::Caller;
use outlive_layout::UnitId;
use outlive_layout::catalog::{Directory, IdentityEntry, RegionEntry};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::sync::watch;

use crate::access::rights::{self, Facts, MayStay, Sight, Want};
use crate::catalog::Catalog;
use crate::directory::{DirectoryStore, Listed, Listing, Reserved, Whereabouts};
use crate::limits;
use crate::names::{clipped, no_such_region};
use crate::site::majority::on_majority;
use crate::site::members::known_region;
use crate::site::name_lists::{NameLists, Pending};
use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::{Attachment, ManagedUnit};

/// How often a name is looked up while it passes from region to region. Each further round needs a
/// commit of a catalog within the microseconds of a round.
const LOOKUPS: usize = 64;

/// All units that this manager is in charge of.
#[derive(Debug)]
pub(crate) struct Units {
    all: RwLock<Arc<[Arc<ManagedUnit>]>>,
    pub(crate) store: Box<dyn DirectoryStore>,
    pub(crate) name_lists: NameLists,
    /// Counts changes of access rights.
    rights: watch::Sender<u64>,
    /// Names of regions that are being created or renamed.
    claimed: Mutex<HashSet<String>>,
    pub(crate) owners_grow: AtomicBool,
}

/// Keeps a name for a region that gets it.
#[derive(Debug)]
#[must_use]
pub(crate) struct Claim<'a> {
    units: &'a Units,
    name: String,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.units.claimed().remove(&self.name);
    }
}

impl Units {
    pub(crate) fn new(
        first: Arc<ManagedUnit>,
        store: Box<dyn DirectoryStore>,
        rights: watch::Sender<u64>,
    ) -> Self {
        Self {
            store,
            name_lists: NameLists::default(),
            all: RwLock::new(Arc::new([first])),
            rights,
            claimed: Mutex::default(),
            owners_grow: AtomicBool::new(false),
        }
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

    /// Keeps a name for a region that is being created or renamed.
    ///
    /// # Errors
    /// `REGION_EXISTS`; `UNIT_UNREACHABLE` if that cannot be known.
    pub(crate) fn claim(&self, name: &str) -> Result<Claim<'_>, ControlError> {
        if let Some(unit) = self
            .unread_with(name, Sight::All)
            .filter(|_| self.named(name).is_none())
        {
            return Err(may_hold(&unit, name));
        }
        if self.named(name).is_some() || !self.claimed().insert(name.to_owned()) {
            return Err(crate::catalog::exists(name));
        }
        Ok(Claim {
            units: self,
            name: name.to_owned(),
        })
    }

    /// Lists a region, on most units or in etcd, before a unit gets it under this name. See
    /// [`DirectoryStore::reserve`].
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

    /// The region of this name was deleted or renamed, or has other rights.
    pub(crate) fn changed(&self, name: &str) {
        self.name_lists.changed();
        self.store.changed(name, Listed::Changed);
    }

    fn claimed(&self) -> std::sync::MutexGuard<'_, HashSet<String>> {
        self.claimed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn rights_sender(&self) -> watch::Sender<u64> {
        self.rights.clone()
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

    /// Checks that a caller may do what it wants, now.
    ///
    /// # Errors
    /// As for [`Verdict::check`](rights::Verdict::check); `UNIT_UNREACHABLE` if the region is not
    /// known, and may be on a unit that this manager has not reached yet.
    pub(crate) fn authorise(&self, caller: &Caller, want: &Want<'_>) -> Result<(), ControlError> {
        self.check(&self.facts(caller, want), caller, want)
    }

    /// Whether a region's owner may grow it without being an administrator.
    pub(crate) fn lets_owners_grow(&self) -> bool {
        self.owners_grow.load(Ordering::Relaxed)
    }

    fn check(&self, facts: &KnownFacts, caller: &Caller, want: &Want<'_>) -> Result<(), ControlError> {
        let want = match *want {
            Want::Grow(region, generation) if self.lets_owners_grow() => &Want::Hold(region, generation),
            _ => want,
        };
        let checked = rights::decide(facts, caller, want).check(caller, want);
        // A hidden region gets the same answer as one that is not there.
        match checked {
            Err(error) if error.code == ErrorCode::NoSuchRegion => {
                let name = want.region().unwrap_or_default();
                let unread = self.unread_with(name, rights::sight(facts, caller));
                Err(unread.map_or(error, |unit| may_hold(&unit, name)))
            }
            checked => checked,
        }
    }

    /// A unit that this manager has never reached, and that may hold a region in sight with this
    /// name.
    fn unread_with(&self, name: &str, sight: Sight<'_>) -> Option<Arc<ManagedUnit>> {
        let may_hold = |unit: &&Arc<ManagedUnit>| match self.store.whereabouts(name, unit.id()) {
            // The units' lists have no rights, so only a caller that sees all regions may learn
            // from them.
            Whereabouts::Unknown => !(matches!(sight, Sight::All) && self.lists_rule_out(unit.id(), name)),
            Whereabouts::Absent => false,
            Whereabouts::Listed(access) => sight.takes_in(&access),
        };
        let all = self.all();
        let mut unread = all.iter().filter(|unit| !unit.has_been_read());
        unread.find(may_hold).cloned()
    }

    /// The region that a call names, if its caller may do what it wants.
    ///
    /// # Errors
    /// As for [`authorise`](Self::authorise); `NO_SUCH_REGION` also if the call names no region.
    pub(crate) fn authorised(&self, caller: &Caller, want: &Want<'_>) -> Result<KnownRegion, ControlError> {
        let facts = self.facts(caller, want);
        self.check(&facts, caller, want)?;
        let name = want.region().unwrap_or_default();
        facts.region.ok_or_else(|| no_such_region(name))
    }

    /// Whether a caller may see a region.
    pub(crate) fn shows(&self, caller: &Caller, region: &str) -> bool {
        self.authorise(caller, &Want::See(region)).is_ok()
    }

    /// Whether a caller is an administrator.
    pub(crate) fn is_administrator(&self, caller: &Caller) -> bool {
        self.authorise(caller, &Want::Administer).is_ok()
    }

    /// Which of an identity's connections to a region may remain. `None` means the catalog region.
    pub(crate) fn may_stay(&self, identity: &str, region: Option<RegionId>) -> MayStay {
        let facts = KnownFacts {
            identity: self.identity(identity),
            region: region.and_then(|region| self.identified(region)),
        };
        rights::may_stay(&facts, identity, region)
    }

    /// What an access check needs to know.
    fn facts(&self, caller: &Caller, want: &Want<'_>) -> KnownFacts {
        KnownFacts {
            identity: self.identity(caller.name.as_str()),
            region: want.region().and_then(|name| self.named(name)),
        }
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
            // A unit that was away can have an earlier region of this name.
            let found = known
                .filter(|region| region.name == name)
                .max_by_key(|region| region.created_ms);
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

    /// The regions whose lists name an identity.
    pub(crate) fn listing(&self, identity: &str) -> Vec<RegionId> {
        let all = self.all();
        all.iter()
            .flat_map(|unit| unit.catalog.listing(identity))
            .collect()
    }

    /// Up to `limit` of the regions that a caller may see, from the first name after `after`.
    pub(crate) fn page(&self, caller: &Caller, after: &str, limit: usize) -> Vec<KnownRegion> {
        let facts = self.facts(caller, &Want::Answer);
        self.page_in(rights::sight(&facts, caller), after, limit)
    }

    /// Up to `limit` regions, without an access check.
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
        // A unit that was away can have earlier names and access lists.
        let known = known.filter(|region| region.name.as_str() > after && sight.takes_in(&region.access));
        let mut regions: Vec<_> = known.collect();
        regions.sort_by(|one, other| one.name.cmp(&other.name));
        regions.truncate(limit);
        regions
    }

    /// How many regions a caller may see.
    pub(crate) fn count_for(&self, caller: &Caller) -> u64 {
        let facts = self.facts(caller, &Want::Answer);
        self.count(rights::sight(&facts, caller))
    }

    /// How many regions there are.
    pub(crate) fn count(&self, sight: Sight<'_>) -> u64 {
        let all = self.all();
        if all
            .iter()
            .any(|unit| unit.catalog.has_mirrored() || unit.stranger().is_some())
        {
            return self.page_in(sight, "", usize::MAX).len() as u64;
        }
        all.iter().map(|unit| unit.catalog.count(sight)).sum()
    }
}

/// Acts on all of `count` units at once. Done when most of them have done it. Of two units, the
/// first one decides. Units that are away are not waited for if the others are enough.
///
/// # Errors
/// Those of `act`.
pub(crate) async fn on_most_of<F>(
    all: &[Arc<ManagedUnit>],
    count: usize,
    act: impl Fn(Arc<ManagedUnit>) -> F,
) -> Result<(), ControlError>
where
    F: Future<Output = Result<(), ControlError>>,
{
    let is_present = |unit: &&Arc<ManagedUnit>| unit.present().is_some();
    if count <= 2 {
        act(Arc::clone(&all[0])).await?;
        if let Some(second) = all.get(1).filter(is_present) {
            // It is brought up to date later if it fails.
            drop(tokio::time::timeout(limits::REST_OF_UNITS, act(Arc::clone(second))).await);
        }
        return Ok(());
    }
    let needed = count / 2 + 1;
    let present: Vec<_> = all.iter().filter(is_present).cloned().collect();
    let asked = if present.len() < needed {
        all.to_vec()
    } else {
        present
    };
    on_majority(needed, asked.into_iter().map(act).collect())
        .await
        .map(drop)
}

/// The answer about a region that is not known, while the manager does not know all of them: to say
/// that there is none could make a client begin anew, beside its data.
fn may_hold(unit: &ManagedUnit, region: &str) -> ControlError {
    let (entry, region) = (unit.entry(), clipped(region));
    let message = format!(
        "the unit at {0} may hold region {region:?}, and this manager has not reached it yet: check the name and \
         your right to the region, and start the unit; only if it is lost for good, give up what it alone holds \
         with `outlive unit rm {0} --accept-loss`",
        entry.address
    );
    ControlError::new(ErrorCode::UnitUnreachable, message)
}

/// What is known about one identity and one region.
struct KnownFacts {
    identity: Option<IdentityEntry>,
    region: Option<KnownRegion>,
}

impl Facts for KnownFacts {
    fn identity(&self, _: &str) -> Option<&IdentityEntry> {
        self.identity.as_ref()
    }

    fn region_named(&self, _: &str) -> Option<&RegionEntry> {
        self.region.as_ref().map(|region| region.entry())
    }

    fn region(&self, _: RegionId) -> Option<&RegionEntry> {
        self.region.as_ref().map(|region| region.entry())
    }
}
