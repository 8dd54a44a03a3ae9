//! The catalog's state with its indexes, and the checks that a change passes before it is written.

use std::collections::HashSet;

use outlive_layout::catalog::{
    AccessList, Allocator, Catalog as State, CatalogError, CopyRule, Deletions, Directory, Extent, Followers,
    IdentityEntry, Members, NameList, Purpose, Record, RegionEntry,
};
use outlive_proto::ControlError;
use outlive_proto::v1::ErrorCode;

use super::change::subject;
use super::listed::Listed;
use super::untrimmed::Untrimmed;
use super::{RegionRecord, exists};

/// Bytes of a region's id and its rule for copies in a snapshot.
const RULE_BYTES: u64 = 18;
/// Bytes of the id of a region whose mirror is damaged.
const DAMAGE_BYTES: u64 = 16;

#[derive(Debug)]
pub(super) struct Inner {
    /// Generation of the manager whose writer may change the state.
    pub(super) generation: u64,
    pub(super) state: State,
    pub(super) allocator: Allocator,
    pub(super) untrimmed: Untrimmed,
    pub(super) listed: Listed,
    /// Names of regions that are being created.
    pub(super) creating: HashSet<String>,
    /// Approximate size of a snapshot of the state, without its [lists](Self::list_bytes).
    snapshot_bytes: u64,
    /// Maximum size of a snapshot.
    max_snapshot: u64,
}

impl Inner {
    pub(super) fn new(generation: u64, state: State, max_snapshot: u64) -> Self {
        let allocator = Allocator::new(&state);
        let identities: u64 = state.identities().map(identity_bytes).sum();
        let members: u64 = state.mirrored().map(|(_, members)| members_bytes(members)).sum();
        let directory = state.directory().map_or(0, directory_bytes);
        let regions: u64 = state.regions().map(bytes_of).sum();
        let rules = state.copy_rules().len() as u64 * RULE_BYTES;
        let damaged = state.damaged().len() as u64 * DAMAGE_BYTES;
        let purposes: u64 = state.purposes().values().map(Purpose::bytes).sum();
        let snapshot_bytes = regions + identities + members + directory + rules + damaged + purposes;
        let listed = Listed::of(&state);
        Self {
            generation,
            state,
            allocator,
            untrimmed: Untrimmed::new(),
            listed,
            creating: HashSet::new(),
            snapshot_bytes,
            max_snapshot,
        }
    }

    /// An eighth, so that the names of a large unit leave a small one room for its own regions.
    pub(super) fn room_for_names(&self) -> u64 {
        self.max_snapshot / 8
    }

    pub(super) fn reflects(&self, change: &Record) -> bool {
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
            Record::ManagerGeneration { .. } | Record::FollowerSet { .. } => false,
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
            Record::FormatRaised { level } => self.state.format_level() >= *level,
            Record::DeletionListed { region: id, .. } => self.state.deletions().contains(*id),
            Record::CopiesSet { region: id, rule } => self.state.copy_rule(*id) == *rule,
            Record::PurposeSet { region: id, purpose } => self.state.purposes().get(id) >= Some(purpose),
            Record::DamageSet { region: id, damaged } => self.state.damaged().contains(id) == *damaged,
            Record::FollowerListed { name, place, follows } => {
                self.state.followers().of(name).any(|listed| listed == place) == *follows
            }
        }
    }

    /// See [`Catalog::check`](super::Catalog::check).
    pub(super) fn check(&self, change: &Record, planned: u64) -> Result<u64, ControlError> {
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
            Record::PurposeSet { region, purpose } => {
                (false, purpose.bytes().saturating_sub(self.purpose_bytes(*region)))
            }
            Record::DeletionListed { .. } => (true, Deletions::ENTRY_BYTES as u64),
            Record::DamageSet { damaged: true, .. } => (false, DAMAGE_BYTES),
            Record::FollowerListed {
                name,
                place,
                follows: true,
            } => {
                if !self.state.followers().has_room(name, place) {
                    let message = format!(
                        "too many backups follow {name}: end one, or run `outlive backup forget {name}`"
                    );
                    return Err(ControlError::new(ErrorCode::Limit, message));
                }
                (true, Followers::entry_bytes(name, place))
            }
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
            | Record::DamageSet { damaged: false, .. }
            | Record::FollowerSet { .. }
            | Record::FollowerListed { follows: false, .. }
            | Record::NameListed { listed: false, .. }
            | Record::FormatRaised { .. }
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
        if self.snapshot_bytes + self.list_bytes() + planned + more <= bound {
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

    pub(super) fn record(&self, name: &str) -> Option<RegionRecord> {
        self.state.region_named(name).map(RegionRecord::from)
    }

    pub(super) fn apply(&mut self, change: &Record) -> Result<(), CatalogError> {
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
                self.release(&entry.extents);
            }
        }
        Ok(())
    }

    /// Frees space.
    pub(super) fn release(&mut self, extents: &[Extent]) {
        self.allocator.release(extents);
        self.untrimmed.add(extents);
    }

    /// Bytes that other units' names, the followers and the deletions take in a snapshot.
    fn list_bytes(&self) -> u64 {
        self.state.name_list().bytes() + self.state.followers().bytes() + self.state.deletions().bytes()
    }

    /// Bytes that a region takes in a snapshot.
    fn region_bytes(&self, region: outlive_layout::RegionId) -> u64 {
        let members = self.state.members(region).map_or(0, members_bytes);
        let has_rule = self.state.copy_rule(region) != CopyRule::TWO;
        let is_damaged = self.state.damaged().contains(&region);
        let marks = u64::from(has_rule) * RULE_BYTES + u64::from(is_damaged) * DAMAGE_BYTES;
        self.state.region(region).map_or(0, bytes_of) + members + marks + self.purpose_bytes(region)
    }

    fn purpose_bytes(&self, region: outlive_layout::RegionId) -> u64 {
        self.state.purposes().get(&region).map_or(0, Purpose::bytes)
    }

    /// Whether a region may get its first purpose. The last eighth stays reserved for takeovers.
    pub(super) fn takes_new(&self, purpose: &Purpose) -> bool {
        purpose.revision > 0 && self.snapshot_bytes + self.list_bytes() < self.max_snapshot / 8 * 7
    }

    /// The cheap part of the checks that `apply` makes. The other rules hold because of how changes
    /// are made.
    pub(super) fn try_apply(&self, change: &Record) -> Result<(), ControlError> {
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
            | Record::PurposeSet { .. }
            | Record::DamageSet { .. }
            | Record::DeletionListed { .. }
            | Record::FollowerSet { .. }
            | Record::FollowerListed { .. }
            | Record::NameListed { .. }
            | Record::FormatRaised { .. }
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
