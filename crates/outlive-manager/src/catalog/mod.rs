//! The catalog: regions, their extents, access lists and owners, and the known identities. It is
//! durable on the unit; this module keeps the state in memory.

mod change;
mod driver;
mod entry;
mod listed;
mod recover;
mod space;
mod writer;

use std::collections::HashSet;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use outlive_fabric::RegionId;
use outlive_layout::catalog::{
    AccessList, Allocator, Catalog as State, CatalogError, CopyRule, Directory, Extent, IdentityEntry,
    Members, NameList, Record, RegionEntry,
};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::sync::watch;

use crate::access::{self, MayStay, Sight};
use crate::names::layout_id;
use listed::Listed;

pub(crate) use change::Change;
use change::subject;
pub(crate) use entry::{RegionRecord, unit_extents};
pub(crate) use recover::Recovered;
pub(crate) use space::Reservation;
pub(crate) use writer::{CatalogWriter, CommitError, now_ms};

/// Bytes of a region's id and its rule for copies in a snapshot.
const RULE_BYTES: u64 = 18;

/// The catalog's state: recovered by the last attachment, then changed by its writer.
#[derive(Debug)]
pub(crate) struct Catalog {
    inner: RwLock<Inner>,
    /// Counts changes of access rights.
    rights: watch::Sender<u64>,
}

#[derive(Debug)]
struct Inner {
    /// Generation of the manager whose writer may change the state.
    generation: u64,
    state: State,
    allocator: Allocator,
    listed: Listed,
    /// Names of regions that are being created.
    creating: HashSet<String>,
    /// Approximate size of a snapshot of the state, without the list of other units' names.
    snapshot_bytes: u64,
    /// Maximum size of a snapshot.
    max_snapshot: u64,
}

impl Default for Catalog {
    fn default() -> Self {
        Self::new(watch::Sender::new(0))
    }
}

impl Catalog {
    /// An empty catalog, on no medium. `rights` is told of every change of access rights, once it
    /// is in effect.
    pub(crate) fn new(rights: watch::Sender<u64>) -> Self {
        let nothing = State::new(Extent { start: 0, len: 0 });
        Self {
            inner: RwLock::new(Inner::new(0, nothing, 0)),
            rights,
        }
    }

    /// Installs a recovered state. Writers of older generations can no longer change it, and their
    /// reservations are void.
    pub(crate) fn replace(&self, generation: u64, state: State, max_snapshot: u64) {
        *self.write() = Inner::new(generation, state, max_snapshot);
        self.rights.send_modify(|changes| *changes += 1);
    }

    /// Which of an identity's connections to a region may remain. `None` means the catalog region.
    pub(crate) fn may_stay(&self, identity: &str, region: Option<RegionId>) -> MayStay {
        access::may_stay(&self.read().state, identity, region)
    }

    /// The catalog's entry for an identity.
    pub(crate) fn identity(&self, name: &str) -> Option<IdentityEntry> {
        self.read().state.identity(name).cloned()
    }

    /// All identities that have an entry, by name.
    pub(crate) fn identities(&self) -> Vec<IdentityEntry> {
        self.read().state.identities().cloned().collect()
    }

    /// The regions whose lists name an identity.
    pub(crate) fn listing(&self, identity: &str) -> Vec<RegionId> {
        let inner = self.read();
        let names = inner.listed.names(identity, "");
        names.filter_map(|name| Some(inner.record(name)?.id)).collect()
    }

    /// A region by its name.
    pub(crate) fn named(&self, name: &str) -> Option<RegionRecord> {
        self.read().record(name)
    }

    /// A region by its identity.
    pub(crate) fn identified(&self, region: RegionId) -> Option<RegionRecord> {
        self.read()
            .state
            .region(layout_id(region))
            .map(RegionRecord::from)
    }

    /// A region by its identity, with its members if it is or was mirrored.
    pub(crate) fn part(&self, region: RegionId) -> Option<(RegionRecord, Option<Members>)> {
        let inner = self.read();
        let entry = inner.state.region(layout_id(region))?;
        let members = inner.state.members(entry.region).cloned();
        Some((RegionRecord::from(entry), members))
    }

    /// How many copies a region should have.
    pub(crate) fn copy_rule(&self, region: RegionId) -> CopyRule {
        self.read().state.copy_rule(layout_id(region))
    }

    /// The regions that are or were mirrored.
    pub(crate) fn mirrored(&self) -> Vec<RegionId> {
        let inner = self.read();
        let mirrored = inner.state.mirrored();
        mirrored.map(|(region, _)| RegionId(region.0)).collect()
    }

    /// Whether a region is or was mirrored.
    pub(crate) fn has_mirrored(&self) -> bool {
        self.read().state.mirrored().len() > 0
    }

    /// The units of the manager; `None` if it never had several.
    pub(crate) fn directory(&self) -> Option<Directory> {
        self.read().state.directory().cloned()
    }

    /// The revision of what all units know together; 0 without a [`directory`](Self::directory).
    pub(crate) fn revision(&self) -> u64 {
        self.read()
            .state
            .directory()
            .map_or(0, |directory| directory.revision)
    }

    /// Reads the list of other units' names.
    pub(crate) fn name_list<T>(&self, read: impl FnOnce(&NameList) -> T) -> T {
        read(self.read().state.name_list())
    }

    /// Bytes that this list may take in a snapshot.
    pub(crate) fn room_for_names(&self) -> u64 {
        self.read().room_for_names()
    }

    /// The units and the identities, of one moment.
    #[cfg(feature = "etcd")]
    pub(crate) fn roster(&self) -> (Option<Directory>, Vec<IdentityEntry>) {
        let state = &self.read().state;
        (state.directory().cloned(), state.identities().cloned().collect())
    }

    /// Whether this manager has read the catalog from its unit.
    pub(crate) fn is_known(&self) -> bool {
        self.read().generation != 0
    }

    /// Up to `limit` of the regions in sight, from the first name after `after`.
    pub(crate) fn page(&self, sight: Sight<'_>, after: &str, limit: usize) -> Vec<RegionRecord> {
        let inner = self.read();
        match sight {
            Sight::All => {
                let all = inner.state.regions_by_name();
                let behind = all.skip_while(|entry| entry.name.as_str() <= after);
                behind.take(limit).map(RegionRecord::from).collect()
            }
            Sight::Listed(identity) => {
                let names = inner.listed.names(identity, after).take(limit);
                names.filter_map(|name| inner.record(name)).collect()
            }
        }
    }

    /// How many regions are in sight.
    pub(crate) fn count(&self, sight: Sight<'_>) -> u64 {
        let inner = self.read();
        match sight {
            Sight::All => inner.state.regions().len() as u64,
            Sight::Listed(identity) => inner.listed.count(identity) as u64,
        }
    }

    /// Bytes that no region covers.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.read().state.free_bytes()
    }

    /// Bytes that regions can cover in all.
    pub(crate) fn allocatable_bytes(&self) -> u64 {
        self.read().state.allocatable().len
    }

    /// Whether the state contains a change. The caller holds the region's lock, so no other thread
    /// has changed the region since.
    pub(crate) fn reflects(&self, change: &Change) -> bool {
        let inner = self.read();
        change.0.iter().all(|record| inner.reflects(record))
    }

    /// Refuses a change that a later snapshot could not hold. `planned` counts the snapshot bytes
    /// of changes that were posted but not applied yet. Returns the bytes that this change adds.
    ///
    /// # Errors
    /// `LIMIT` with figures.
    fn check(&self, change: &Change, planned: u64) -> Result<u64, ControlError> {
        let inner = self.read();
        let add = |more: u64, record| Ok(more + inner.check(record, planned + more)?);
        change.0.iter().try_fold(0, add)
    }

    /// Applies a change that is durable.
    ///
    /// # Errors
    /// `Unknown` when another attachment has replaced the state meanwhile; `Refused` when the
    /// change breaks a rule.
    fn apply(&self, generation: u64, change: &Change) -> Result<(), CommitError> {
        let mut inner = self.write();
        if inner.generation != generation {
            return Err(CommitError::Unknown("the manager attached anew".into()));
        }
        let applied = change.0.iter().try_for_each(|record| inner.apply(record));
        let applied = applied.map_err(|error| {
            // The rules were checked before the change was written, so this is a defect. Recovery
            // will stop at this change and report it.
            tracing::error!(%error, ?change, "a change that was made durable breaks a rule of the catalog");
            CommitError::Refused(ControlError::new(ErrorCode::Invalid, error.to_string()))
        });
        drop(inner);
        let changes_rights = |record: &Record| {
            matches!(
                record,
                Record::IdentitySet { .. }
                    | Record::AccessChanged { .. }
                    | Record::Deleted { .. }
                    | Record::Renamed { .. }
            )
        };
        if change.0.iter().any(changes_rights) {
            self.rights.send_modify(|changes| *changes += 1);
        }
        applied
    }

    /// Whether a change breaks no rule.
    fn try_apply(&self, change: &Change) -> Result<(), ControlError> {
        let inner = self.read();
        change.0.iter().try_for_each(|record| inner.try_apply(record))
    }

    /// The payload of a snapshot.
    fn snapshot(&self) -> Vec<u8> {
        self.read().state.encode()
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        // Every change leaves the state valid, so the data behind a poisoned lock is still good.
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn new(generation: u64, state: State, max_snapshot: u64) -> Self {
        let allocator = Allocator::new(&state);
        let identities: u64 = state.identities().map(identity_bytes).sum();
        let members: u64 = state.mirrored().map(|(_, members)| members_bytes(members)).sum();
        let directory = state.directory().map_or(0, directory_bytes);
        let regions: u64 = state.regions().map(bytes_of).sum();
        let rules = state.copy_rules().len() as u64 * RULE_BYTES;
        let snapshot_bytes = regions + identities + members + directory + rules;
        let listed = Listed::of(&state);
        Self {
            generation,
            state,
            allocator,
            listed,
            creating: HashSet::new(),
            snapshot_bytes,
            max_snapshot,
        }
    }

    /// An eighth, so that the names of a large unit leave a small one room for its own regions.
    fn room_for_names(&self) -> u64 {
        self.max_snapshot / 8
    }

    fn reflects(&self, change: &Record) -> bool {
        let region = |region| self.state.region(region);
        match change {
            Record::RegionCreated { region: id, .. } => region(*id).is_some(),
            Record::Opened {
                region: id,
                generation,
                owner,
                identity,
            } => region(*id).is_some_and(|entry| {
                let held = entry.owner.as_ref();
                entry.generation == *generation
                    && held.is_some_and(|held| held.label == *owner && held.identity == *identity)
            }),
            Record::Closed {
                region: id,
                generation,
            } => region(*id).is_some_and(|entry| entry.generation == *generation && entry.owner.is_none()),
            Record::Resized {
                region: id, extents, ..
            } => region(*id).is_some_and(|entry| entry.extents == *extents),
            Record::Deleted { region: id } => region(*id).is_none(),
            Record::Renamed { region: id, name } => region(*id).is_some_and(|entry| entry.name == *name),
            Record::ManagerGeneration { .. } => false,
            Record::IdentitySet { identity } => self.state.identity(&identity.name) == Some(identity),
            Record::AccessChanged {
                region: id,
                identity,
                right,
                allowed,
            } => region(*id).is_some_and(|entry| entry.access.names(identity, *right) == *allowed),
            Record::MembersSet { region: id, members } => self.state.members(*id) == Some(members),
            Record::DirectorySet { directory } => self.state.directory() == Some(directory),
            Record::NameListed { unit, name, listed } => {
                self.state.name_list().names().contains(&(*unit, name.clone())) == *listed
            }
            Record::NamesComplete { revision } => self.state.name_list().complete_at() == *revision,
            Record::CopiesSet { region: id, rule } => self.state.copy_rule(*id) == *rule,
        }
    }

    /// See [`Catalog::check`].
    fn check(&self, change: &Record, planned: u64) -> Result<u64, ControlError> {
        let (is_creation, more) = match change {
            Record::RegionCreated {
                name,
                extents,
                access,
                ..
            } => (true, entry_bytes(name, extents.len(), 0) + access_bytes(access)),
            Record::Opened { owner, identity, .. } => (false, (owner.len() + identity.len()) as u64),
            Record::Resized { extents, .. } => (false, extents.len() as u64 * 16),
            Record::Renamed { name, .. } => (true, name.len() as u64),
            Record::IdentitySet { identity } => {
                let is_urgent = identity.revoked || identity.administrator;
                (!is_urgent, identity_bytes(identity))
            }
            Record::AccessChanged {
                identity,
                allowed: true,
                ..
            } => (true, name_bytes(identity)),
            Record::MembersSet { members, .. } => (false, members_bytes(members)),
            Record::DirectorySet { directory } => (false, directory_bytes(directory)),
            Record::CopiesSet { .. } => (false, RULE_BYTES),
            Record::NameListed {
                name, listed: true, ..
            } => {
                let more = NameList::entry_bytes(name);
                if self.state.name_list().bytes() + more > self.room_for_names() {
                    let message = "the catalog has no room for more names of other units";
                    return Err(ControlError::new(ErrorCode::Limit, message));
                }
                (true, more)
            }
            Record::AccessChanged { allowed: false, .. }
            | Record::NameListed { listed: false, .. }
            | Record::NamesComplete { .. }
            | Record::Closed { .. }
            | Record::Deleted { .. }
            | Record::ManagerGeneration { .. } => {
                return Ok(0);
            }
        };
        // Creations, renames and new rights may use seven eighths. The last eighth is reserved for
        // takeovers, revocations and new administrators: these must not fail for lack of space, and
        // an administrator can free some.
        let bound = if is_creation {
            self.max_snapshot / 8 * 7
        } else {
            self.max_snapshot
        };
        if self.snapshot_bytes + self.state.name_list().bytes() + planned + more <= bound {
            return Ok(more);
        }
        let message = format!(
            "the catalog is full: {} regions and {} identities take {} of the {bound} bytes it may hold; delete some",
            self.state.regions().len(),
            self.state.identities().len(),
            self.snapshot_bytes
        );
        Err(ControlError::new(ErrorCode::Limit, message))
    }

    fn record(&self, name: &str) -> Option<RegionRecord> {
        self.state.region_named(name).map(RegionRecord::from)
    }

    fn apply(&mut self, change: &Record) -> Result<(), CatalogError> {
        if let Record::IdentitySet { identity } = change {
            let before = self.state.identity(&identity.name).map_or(0, identity_bytes);
            self.state.apply(change)?;
            self.snapshot_bytes = (self.snapshot_bytes + identity_bytes(identity)).saturating_sub(before);
            return Ok(());
        }
        if let Record::DirectorySet { directory } = change {
            let before = self.state.directory().map_or(0, directory_bytes);
            self.state.apply(change)?;
            self.snapshot_bytes = (self.snapshot_bytes + directory_bytes(directory)).saturating_sub(before);
            return Ok(());
        }
        // Index the replaced region first: it must lose the name before the renamed region gets it.
        let replaced = match change {
            Record::Renamed { name, .. } => self.state.region_named(name).map(|entry| entry.region),
            _ => None,
        };
        let changed = [replaced, subject(change)];
        let before = changed.map(|region| {
            let entry = self.state.region(region?).cloned();
            Some((region?, entry, self.region_bytes(region?)))
        });
        self.state.apply(change)?;
        for (region, before, bytes_before) in before.into_iter().flatten() {
            let after = self.state.region(region);
            self.listed.follow(before.as_ref(), after);
            self.snapshot_bytes =
                (self.snapshot_bytes + self.region_bytes(region)).saturating_sub(bytes_before);
            if let (Some(entry), None) = (before, after) {
                self.allocator.release(&entry.extents);
            }
        }
        Ok(())
    }

    /// Bytes that a region takes in a snapshot.
    fn region_bytes(&self, region: outlive_layout::RegionId) -> u64 {
        let members = self.state.members(region).map_or(0, members_bytes);
        let has_rule = self.state.copy_rule(region) != CopyRule::TWO;
        self.state.region(region).map_or(0, bytes_of) + members + u64::from(has_rule) * RULE_BYTES
    }

    /// The cheap part of the checks that `apply` makes. The other rules hold because of how changes
    /// are made.
    fn try_apply(&self, change: &Record) -> Result<(), ControlError> {
        let known = |region| {
            let missing = || ControlError::new(ErrorCode::NoSuchRegion, format!("region {region} is gone"));
            self.state.region(region).ok_or_else(missing)
        };
        match change {
            Record::RegionCreated { name, .. } if self.state.region_named(name).is_some() => {
                Err(exists(name))
            }
            // Members and copies can be set together with the creation of their region.
            Record::MembersSet { region, members } => {
                let known = self.state.members(*region).map_or(0, |known| known.revision);
                newer(members.revision, known)
            }
            Record::DirectorySet { directory } => {
                let known = self.state.directory().map_or(0, |known| known.revision);
                newer(directory.revision, known)
            }
            Record::RegionCreated { .. }
            | Record::CopiesSet { .. }
            | Record::NameListed { .. }
            | Record::NamesComplete { .. }
            | Record::ManagerGeneration { .. } => Ok(()),
            // Checked against the applied state only: a lock allows one change of identities at a
            // time.
            Record::IdentitySet { identity } => self.state.accepts_identity(identity).map_err(refused),
            Record::AccessChanged {
                region,
                identity,
                right,
                allowed,
            } => {
                let mut access = known(*region)?.access.clone();
                access.change(identity, *right, *allowed).map_err(refused)
            }
            Record::Opened {
                region, generation, ..
            } if known(*region)?.generation >= *generation => Err(ControlError::new(
                ErrorCode::LostRace,
                format!("generation {generation} has passed"),
            )),
            Record::Closed { region, generation } if known(*region)?.generation != *generation => Err(
                ControlError::new(ErrorCode::Fenced, format!("generation {generation} has passed")),
            ),
            Record::Opened { region, .. }
            | Record::Closed { region, .. }
            | Record::Resized { region, .. }
            | Record::Renamed { region, .. }
            | Record::Deleted { region } => known(*region).map(drop),
        }
    }
}

fn newer(revision: u64, known: u64) -> Result<(), ControlError> {
    if revision > known {
        return Ok(());
    }
    let message = format!("revision {revision} has passed");
    Err(ControlError::new(ErrorCode::LostRace, message))
}

fn members_bytes(members: &Members) -> u64 {
    const FIXED: u64 = 28;
    FIXED + 17 * members.units.len() as u64
}

fn directory_bytes(directory: &Directory) -> u64 {
    const FIXED: u64 = 12;
    let units = directory.units.iter();
    let bytes = units.map(|unit| 17 + name_bytes(&unit.address) + name_bytes(&unit.host));
    FIXED + bytes.sum::<u64>()
}

fn bytes_of(entry: &RegionEntry) -> u64 {
    let owner = entry
        .owner
        .as_ref()
        .map_or(0, |owner| owner.label.len() + owner.identity.len());
    entry_bytes(&entry.name, entry.extents.len(), owner) + access_bytes(&entry.access)
}

fn access_bytes(access: &AccessList) -> u64 {
    access.owners().chain(access.readers()).map(name_bytes).sum()
}

fn identity_bytes(identity: &IdentityEntry) -> u64 {
    const FIXED: u64 = 20;
    let serials: u64 = identity
        .serials
        .iter()
        .map(|serial| serial.len() as u64 + 1)
        .sum();
    FIXED + identity.name.len() as u64 + serials
}

/// Bytes of a name with its length prefix.
fn name_bytes(name: &str) -> u64 {
    name.len() as u64 + 2
}

/// The caller's error for a change that breaks a rule of the catalog, if the caller can correct
/// that.
fn refused(error: CatalogError) -> ControlError {
    let code = match error {
        CatalogError::AccessFull | CatalogError::IdentitiesFull => ErrorCode::Limit,
        _ => ErrorCode::Invalid,
    };
    ControlError::new(code, error.to_string())
}

/// The least number of bytes that a region takes in a snapshot.
fn entry_bytes(name: &str, extents: usize, owner: usize) -> u64 {
    const FIXED: usize = 80;
    (FIXED + name.len() + extents * 16 + owner) as u64
}

pub(crate) fn exists(name: &str) -> ControlError {
    ControlError::new(
        ErrorCode::RegionExists,
        format!("a region {name:?} exists already"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_on_their_way_count_against_the_room_of_a_snapshot() {
        let catalog = Catalog::default();
        let space = Extent {
            start: 0,
            len: 1 << 20,
        };
        catalog.replace(1, State::new(space), 2_000);
        let change = Record::Opened {
            region: outlive_layout::RegionId([1; 16]),
            generation: 1,
            owner: "x".repeat(300),
            identity: String::new(),
        };
        let mut planned = 0;
        let outcome = (0..10).try_for_each(|_| {
            planned += catalog.check(&change.clone().into(), planned)?;
            Ok::<_, ControlError>(())
        });
        assert_eq!(outcome.unwrap_err().code, ErrorCode::Limit);
        assert_eq!(planned, 1_800);
    }
}
