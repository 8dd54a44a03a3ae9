//! The catalog: regions, their extents, access lists and owners, and the known identities. It is
//! durable on the unit; this module keeps the state in memory.

mod change;
mod driver;
mod entry;
mod inner;
mod listed;
mod recover;
mod space;
mod untrimmed;
mod writer;

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use outlive_fabric::RegionId;
use outlive_layout::RegionKind;
use outlive_layout::catalog::{
    Catalog as State, CopyRule, Deletions, Directory, Extent, Followers, IdentityEntry, Members, NameList,
    Purpose, Record,
};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;
use tokio::sync::{Notify, watch};

use crate::access::rights::{self, MayStay, Sight};
use crate::names::layout_id;
use inner::Inner;

pub(crate) use change::Change;
pub(crate) use entry::{RegionRecord, unit_extents};
pub(crate) use recover::Recovered;
pub(crate) use space::Reservation;
pub(crate) use writer::{CatalogWriter, CommitError, Verdict, now_ms};

/// The catalog's state: recovered by the last attachment, then changed by its writer.
#[derive(Debug)]
pub(crate) struct Catalog {
    inner: RwLock<Inner>,
    /// Counts changes of access rights.
    rights: watch::Sender<u64>,
    /// Notified when there may be free space to trim.
    freed: Notify,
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
            freed: Notify::new(),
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
        rights::may_stay(&self.read().state, identity, region)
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

    /// The regions that are only on this unit and should be mirrored, and those whose minimum is
    /// still to rise. A recovery leaves every region with one copy.
    pub(crate) fn lacking_mirrors(&self, is_recovered: bool) -> Vec<RegionId> {
        let state = &self.read().state;
        let awaits_mirrors = |id| state.purposes().get(&id).is_some_and(|it| it.awaits_mirrors);
        let lacking = state.regions().filter(|entry| {
            let (rule, awaits) = (state.copy_rule(entry.region), awaits_mirrors(entry.region));
            match state.members(entry.region) {
                Some(_) => awaits && rule == CopyRule::FILLING_THREE,
                None => {
                    entry.kind == RegionKind::Checkpoint && rule != CopyRule::ONE && (is_recovered || awaits)
                }
            }
        });
        lacking.map(|entry| RegionId(entry.region.0)).collect()
    }

    /// A region's purpose, as far as this unit knows it.
    pub(crate) fn purpose(&self, region: RegionId) -> Purpose {
        self.read()
            .state
            .purposes()
            .get(&layout_id(region))
            .cloned()
            .unwrap_or_default()
    }

    /// Whether a region without a purpose can get this one.
    pub(crate) fn takes_new(&self, purpose: &Purpose) -> bool {
        self.read().takes_new(purpose)
    }

    /// The record that gives a region this purpose. `None` if the catalog has it, or a later one.
    /// Below its format level, or in a full catalog, the region stays undeclared.
    pub(crate) fn purpose_change(&self, region: RegionId, purpose: &Purpose) -> Option<Record> {
        let (inner, region) = (self.read(), layout_id(region));
        let is_due = match inner.state.purposes().get(&region) {
            Some(known) => known < purpose,
            None => inner.state.can_have_purpose(region) && inner.takes_new(purpose),
        };
        is_due.then(|| Record::PurposeSet {
            region,
            purpose: purpose.clone(),
        })
    }

    /// The regions whose mirror on this unit counts as damaged.
    pub(crate) fn damaged(&self) -> Vec<RegionId> {
        let inner = self.read();
        inner
            .state
            .damaged()
            .iter()
            .map(|region| RegionId(region.0))
            .collect()
    }

    /// Whether this unit's mirror of a region counts as damaged.
    pub(crate) fn is_damaged(&self, region: RegionId) -> bool {
        self.read().state.damaged().contains(&layout_id(region))
    }

    /// The backups that are meant to follow the site's regions.
    pub(crate) fn followers(&self) -> Followers {
        self.read().state.followers().clone()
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

    /// The site's format level, as far as this unit knows it.
    pub(crate) fn format_level(&self) -> u32 {
        self.read().state.format_level()
    }

    /// Reads the list of other units' names.
    pub(crate) fn name_list<T>(&self, read: impl FnOnce(&NameList) -> T) -> T {
        read(self.read().state.name_list())
    }

    /// Reads the list of the site's deletions.
    pub(crate) fn deletions<T>(&self, read: impl FnOnce(&Deletions) -> T) -> T {
        read(self.read().state.deletions())
    }

    /// Bytes that the list of names may take in a snapshot.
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
            return Err(CommitError::Unknown("the manager attached again".into()));
        }
        let applied = change.0.iter().try_for_each(|record| inner.apply(record));
        let applied = applied.map_err(|error| {
            // The rules were checked before the change was written, so this is a defect. Recovery
            // will stop at this change and report it.
            tracing::error!(%error, ?change, "a change that was made durable breaks a rule of the catalog");
            CommitError::Refused(ControlError::new(ErrorCode::Invalid, error.to_string()))
        });
        // A writer ends when a change has an unknown outcome, so there has been none.
        inner.untrimmed.is_paused = false;
        if inner.untrimmed.is_due() {
            self.freed.notify_one();
        }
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

pub(crate) fn exists(name: &str) -> ControlError {
    ControlError::new(
        ErrorCode::RegionExists,
        format!("a region {name:?} exists already"),
    )
}

#[cfg(test)]
mod tests {
    use outlive_layout::catalog::AccessList;

    use super::*;

    /// Releases before 0.5.0 recorded no reason for a single copy.
    #[test]
    fn a_single_copy_without_a_reason_lacks_mirrors_only_after_a_recovery() {
        let space = |len| Extent { start: 0, len };
        let (catalog, mut state) = (Catalog::default(), State::new(space(4 << 20)));
        let created = Record::RegionCreated {
            region: outlive_layout::RegionId([1; 16]),
            name: "r".to_owned(),
            kind: RegionKind::Checkpoint,
            size: 1 << 20,
            slots: 2,
            max_snapshot: 4096,
            extents: vec![space(outlive_layout::catalog::footprint(1 << 20).unwrap())],
            created_ms: 0,
            access: AccessList::new(["admin".to_owned()], []).unwrap(),
        };
        state.apply(&created).unwrap();
        catalog.replace(1, state, 2_000);
        assert_eq!(catalog.lacking_mirrors(false), []);
        assert_eq!(catalog.lacking_mirrors(true), [RegionId([1; 16])]);
    }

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
