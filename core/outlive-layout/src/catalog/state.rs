//! The catalog's state and the rules for changing it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    AccessList, BackupPlace, CatalogError, CopyRule, Deletions, Directory, EXTENT_ALIGN, Extent, Followers,
    IdentityEntry, MAX_EXTENTS, MAX_IDENTITIES, MAX_OWNER_BYTES, Members, NameList, Purpose, Record,
    Violation, footprint, valid_identity, valid_name,
};
use crate::{Geometry, RegionId, RegionKind};

/// The format level of a catalog that has recorded none.
const FIRST_FORMAT_LEVEL: u32 = 1;

/// The regions of one unit, the known identities, and what several units know together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Catalog {
    allocatable: Extent,
    manager_generation: u64,
    regions: BTreeMap<RegionId, RegionEntry>,
    names: BTreeMap<String, RegionId>,
    extents: BTreeMap<u64, (u64, RegionId)>,
    identities: BTreeMap<String, IdentityEntry>,
    /// Of the mirrored regions only.
    members: BTreeMap<RegionId, Members>,
    /// Only those that differ from [`CopyRule::TWO`].
    copy_rules: BTreeMap<RegionId, CopyRule>,
    purposes: BTreeMap<RegionId, Purpose>,
    damaged: BTreeSet<RegionId>,
    followers: Followers,
    directory: Option<Directory>,
    name_list: NameList,
    deletions: Deletions,
    format_level: u32,
}

/// Catalog entry of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionEntry {
    /// The region's id.
    pub region: RegionId,
    /// The region's name.
    pub name: String,
    /// What the region's bytes mean.
    pub kind: RegionKind,
    /// Bytes of the region's data.
    pub size: u64,
    /// Snapshot slots; 0 for a raw region.
    pub slots: u32,
    /// Largest snapshot in bytes; 0 for a raw region.
    pub max_snapshot: u64,
    /// The region's extents in virtual order. The first one begins with the metadata page.
    pub extents: Vec<Extent>,
    /// Time of creation: milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Generation of ownership; 0 before the first open.
    pub generation: u64,
    /// The current owner; `None` after it closed the region.
    pub owner: Option<Owner>,
    /// Owners and readers.
    pub access: AccessList,
}

/// The primary that owns a region's current generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Advertised address or label.
    pub label: String,
    /// The owner's identity.
    pub identity: String,
}

impl Catalog {
    /// An empty catalog over the allocatable bytes of a medium.
    pub fn new(allocatable: Extent) -> Self {
        Self {
            allocatable,
            manager_generation: 0,
            regions: BTreeMap::new(),
            names: BTreeMap::new(),
            extents: BTreeMap::new(),
            identities: BTreeMap::new(),
            members: BTreeMap::new(),
            copy_rules: BTreeMap::new(),
            purposes: BTreeMap::new(),
            damaged: BTreeSet::new(),
            followers: Followers::default(),
            directory: None,
            name_list: NameList::default(),
            deletions: Deletions::default(),
            format_level: FIRST_FORMAT_LEVEL,
        }
    }

    /// Applies a record.
    ///
    /// # Errors
    /// The rule that the record breaks; nothing changed.
    pub fn apply(&mut self, record: &Record) -> Result<(), CatalogError> {
        match record {
            Record::ManagerGeneration { generation } => {
                rises(*generation, self.manager_generation)?;
                self.manager_generation = *generation;
                Ok(())
            }
            Record::RegionCreated {
                region,
                name,
                kind,
                size,
                slots,
                max_snapshot,
                extents,
                created_ms,
                access,
            } => self.insert(RegionEntry {
                region: *region,
                name: name.clone(),
                kind: *kind,
                size: *size,
                slots: *slots,
                max_snapshot: *max_snapshot,
                extents: extents.clone(),
                created_ms: *created_ms,
                generation: 0,
                owner: None,
                access: access.clone(),
            }),
            Record::Opened {
                region,
                generation,
                owner,
                identity,
            } => {
                let owner = Owner {
                    label: owner.clone(),
                    identity: identity.clone(),
                };
                check_owner(&owner)?;
                let entry = self.entry_mut(*region)?;
                rises(*generation, entry.generation)?;
                entry.generation = *generation;
                entry.owner = Some(owner);
                Ok(())
            }
            Record::Closed { region, generation } => {
                let entry = self.entry_mut(*region)?;
                if *generation != entry.generation {
                    return Err(CatalogError::Generation {
                        generation: *generation,
                        current: entry.generation,
                    });
                }
                entry.owner = None;
                Ok(())
            }
            Record::Resized {
                region,
                size,
                extents,
            } => self.resize(*region, *size, extents),
            Record::Deleted { region } => self.remove(*region),
            Record::Renamed { region, name } => self.rename(*region, name),
            Record::IdentitySet { identity } => self.set_identity(identity.clone()),
            Record::AccessChanged {
                region,
                identity,
                right,
                allowed,
            } => self.entry_mut(*region)?.access.change(identity, *right, *allowed),
            Record::MembersSet { region, members } => self.set_members(*region, members.clone()),
            Record::NameListed { unit, name, listed } => self.name_list.change(*unit, name, *listed),
            Record::NamesComplete { revision } => {
                self.name_list.set_complete_at(*revision);
                Ok(())
            }
            Record::FormatRaised { level } => {
                self.format_level = self.format_level.max(*level);
                Ok(())
            }
            Record::DeletionListed { region, deleted_ms } => {
                self.deletions.add(*region, *deleted_ms);
                Ok(())
            }
            Record::DirectorySet { directory } => self.set_directory(directory.clone()),
            Record::CopiesSet { region, rule } => self.set_copy_rule(*region, *rule),
            Record::PurposeSet { region, purpose } => {
                if self.can_have_purpose(*region) && self.purposes.get(region) < Some(purpose) {
                    self.purposes.insert(*region, purpose.clone());
                }
                Ok(())
            }
            Record::DamageSet { region, damaged } => {
                self.set_damaged(*region, *damaged);
                Ok(())
            }
            Record::FollowerListed { name, place, follows } => {
                self.followers.set(name, place, *follows);
                Ok(())
            }
            Record::FollowerSet {
                region,
                target,
                follows,
            } => {
                self.set_follower(*region, target, *follows);
                Ok(())
            }
        }
    }

    /// The allocatable range of the medium.
    pub fn allocatable(&self) -> Extent {
        self.allocatable
    }

    /// Lengthens the allocatable range to `len`, after the medium has grown. Returns the new part,
    /// if there is one.
    pub fn grow(&mut self, len: u64) -> Option<Extent> {
        let added = Extent {
            start: self.allocatable.end()?,
            len: len.checked_sub(self.allocatable.len).filter(|more| *more > 0)?,
        };
        self.allocatable.len = len;
        Some(added)
    }

    /// Highest manager generation.
    pub fn manager_generation(&self) -> u64 {
        self.manager_generation
    }

    /// The site's format level, as far as this unit knows it.
    pub fn format_level(&self) -> u32 {
        self.format_level
    }

    /// All regions, ordered by id.
    pub fn regions(&self) -> impl ExactSizeIterator<Item = &RegionEntry> {
        self.regions.values()
    }

    /// All regions, ordered by name.
    pub fn regions_by_name(&self) -> impl ExactSizeIterator<Item = &RegionEntry> {
        self.names.values().map(|region| &self.regions[region])
    }

    /// Finds a region by its id.
    pub fn region(&self, region: RegionId) -> Option<&RegionEntry> {
        self.regions.get(&region)
    }

    /// Finds a region by its name.
    pub fn region_named(&self, name: &str) -> Option<&RegionEntry> {
        self.names.get(name).and_then(|region| self.regions.get(region))
    }

    /// An identity's entry; `None` if it has no role and was not revoked.
    pub fn identity(&self, name: &str) -> Option<&IdentityEntry> {
        self.identities.get(name)
    }

    /// Checks whether this identity entry could be set.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub fn accepts_identity(&self, identity: &IdentityEntry) -> Result<(), CatalogError> {
        identity.check()?;
        let is_new = !self.identities.contains_key(&identity.name);
        if is_new && self.identities.len() >= MAX_IDENTITIES {
            return Err(CatalogError::IdentitiesFull);
        }
        Ok(())
    }

    /// All identities that have an entry, ordered by name.
    pub fn identities(&self) -> impl ExactSizeIterator<Item = &IdentityEntry> {
        self.identities.values()
    }

    /// The members of a region; `None` if it was never mirrored.
    pub fn members(&self, region: RegionId) -> Option<&Members> {
        self.members.get(&region)
    }

    /// All regions that are mirrored or were, with their members, ordered by id.
    pub fn mirrored(&self) -> impl ExactSizeIterator<Item = (RegionId, &Members)> {
        self.members.iter().map(|(region, members)| (*region, members))
    }

    /// How many copies a region should have.
    pub fn copy_rule(&self, region: RegionId) -> CopyRule {
        self.copy_rules.get(&region).copied().unwrap_or(CopyRule::TWO)
    }

    /// The regions with another rule than [`CopyRule::TWO`], ordered by id.
    pub fn copy_rules(&self) -> impl ExactSizeIterator<Item = (RegionId, CopyRule)> {
        self.copy_rules.iter().map(|(region, rule)| (*region, *rule))
    }

    /// Whether the id is that of a region, or [that of the site](Purpose::SITE).
    pub fn can_have_purpose(&self, id: RegionId) -> bool {
        id == Purpose::SITE || self.regions.contains_key(&id)
    }

    /// The purposes of the regions that have one, and that of the site.
    pub fn purposes(&self) -> &BTreeMap<RegionId, Purpose> {
        &self.purposes
    }

    /// The regions whose mirror on this unit was reported as damaged, and not found intact since.
    pub fn damaged(&self) -> &BTreeSet<RegionId> {
        &self.damaged
    }

    /// The backups that are meant to follow this unit's regions.
    pub fn followers(&self) -> &Followers {
        &self.followers
    }

    /// The units of the manager; `None` if it never had several.
    pub fn directory(&self) -> Option<&Directory> {
        self.directory.as_ref()
    }

    /// The names of regions that other units hold.
    pub fn name_list(&self) -> &NameList {
        &self.name_list
    }

    /// The mirrored regions that the site has deleted, as far as this unit knows.
    pub fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    /// Bytes that no extent covers.
    pub fn free_bytes(&self) -> u64 {
        self.allocatable.len - self.extents.values().map(|(len, _)| len).sum::<u64>()
    }

    /// Ranges that no extent covers, in ascending order.
    pub fn free_ranges(&self) -> Vec<Extent> {
        let mut free = Vec::new();
        let mut at = self.allocatable.start;
        let end = self.allocatable.start + self.allocatable.len;
        for (start, (len, _)) in &self.extents {
            if *start > at {
                free.push(Extent {
                    start: at,
                    len: start - at,
                });
            }
            at = start + len;
        }
        if end > at {
            free.push(Extent {
                start: at,
                len: end - at,
            });
        }
        free
    }

    /// Rebuilds the catalog from its entries and checks every invariant. Empty when all hold.
    pub fn check(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut rebuilt = Self::new(self.allocatable);
        for entry in self.regions.values() {
            if let Err(error) = rebuilt.insert(entry.clone()) {
                violations.push(match error {
                    CatalogError::Overlap { start, with, .. } => Violation::Overlap {
                        first: start,
                        first_region: entry.region,
                        second: self.extent_start(with, start),
                        second_region: with,
                    },
                    error => Violation::Entry {
                        region: entry.region,
                        error,
                    },
                });
            }
        }
        for identity in self.identities.values() {
            if let Err(error) = rebuilt.insert_identity(identity.clone()) {
                let identity = identity.name.clone();
                violations.push(Violation::Identity { identity, error });
            }
        }
        for (region, members) in &self.members {
            if let Err(error) = rebuilt.set_members(*region, members.clone()) {
                let region = *region;
                violations.push(Violation::Entry { region, error });
            }
        }
        if violations.is_empty() {
            // Free space is derived from the extent index, so the index must match the entries.
            for (start, (len, _)) in &self.extents {
                if rebuilt.extents.get(start).is_none_or(|(real, _)| real != len) {
                    violations.push(Violation::Leaked {
                        start: *start,
                        bytes: *len,
                    });
                }
            }
            for (start, (len, _)) in &rebuilt.extents {
                if self.extents.get(start).is_none_or(|(known, _)| known != len) {
                    violations.push(Violation::Shared {
                        start: *start,
                        bytes: *len,
                    });
                }
            }
        }
        violations
    }

    /// Inserts a complete region entry, from a snapshot or a creation.
    pub(super) fn insert(&mut self, entry: RegionEntry) -> Result<(), CatalogError> {
        if !valid_name(&entry.name) {
            return Err(CatalogError::Name { name: entry.name });
        }
        if self.names.contains_key(&entry.name) {
            return Err(CatalogError::NameTaken { name: entry.name });
        }
        if self.regions.contains_key(&entry.region) {
            return Err(CatalogError::Exists { region: entry.region });
        }
        entry.owner.as_ref().map_or(Ok(()), check_owner)?;
        check_layout(&entry)?;
        self.check_extents(entry.region, entry.size, &entry.extents)?;
        for extent in &entry.extents {
            self.extents.insert(extent.start, (extent.len, entry.region));
        }
        self.names.insert(entry.name.clone(), entry.region);
        self.regions.insert(entry.region, entry);
        Ok(())
    }

    /// Inserts an identity entry from a snapshot. The identity must not have an entry yet.
    pub(super) fn insert_identity(&mut self, identity: IdentityEntry) -> Result<(), CatalogError> {
        if self.identities.contains_key(&identity.name) {
            return Err(CatalogError::Identity {
                identity: identity.name,
            });
        }
        self.set_identity(identity)
    }

    fn set_identity(&mut self, identity: IdentityEntry) -> Result<(), CatalogError> {
        self.accepts_identity(&identity)?;
        self.identities.insert(identity.name.clone(), identity);
        Ok(())
    }

    pub(super) fn set_members(&mut self, region: RegionId, members: Members) -> Result<(), CatalogError> {
        self.entry_mut(region)?;
        members.check()?;
        let current = self.members.get(&region).map_or(0, |members| members.revision);
        follows(members.revision, current)?;
        self.members.insert(region, members);
        Ok(())
    }

    pub(super) fn set_copy_rule(&mut self, region: RegionId, rule: CopyRule) -> Result<(), CatalogError> {
        self.entry_mut(region)?;
        match rule {
            CopyRule::TWO => self.copy_rules.remove(&region),
            rule => self.copy_rules.insert(region, rule),
        };
        Ok(())
    }

    pub(super) fn set_damaged(&mut self, region: RegionId, damaged: bool) {
        if damaged && self.regions.contains_key(&region) {
            self.damaged.insert(region);
        } else {
            self.damaged.remove(&region);
        }
    }

    pub(super) fn set_follower(&mut self, region: RegionId, target: &str, follows: bool) {
        if let Some(entry) = self.regions.get(&region) {
            let (target, host) = (target.to_owned(), String::new());
            self.followers
                .set(&entry.name, &BackupPlace { target, host }, follows);
        }
    }

    pub(super) fn set_directory(&mut self, directory: Directory) -> Result<(), CatalogError> {
        directory.check()?;
        let current = self.directory.as_ref().map_or(0, |directory| directory.revision);
        follows(directory.revision, current)?;
        if let Some(before) = &self.directory {
            self.name_list.follow(before, &directory);
        }
        self.directory = Some(directory);
        Ok(())
    }

    pub(super) fn set_name_list(&mut self, list: NameList) {
        self.name_list = list;
    }

    pub(super) fn set_manager_generation(&mut self, generation: u64) {
        self.manager_generation = generation;
    }

    fn resize(&mut self, region: RegionId, size: u64, extents: &[Extent]) -> Result<(), CatalogError> {
        let entry = self
            .regions
            .get(&region)
            .ok_or(CatalogError::NoSuchRegion { region })?;
        let total = extents
            .iter()
            .map(|extent| extent.len)
            .fold(0, u64::saturating_add);
        if size < entry.size || !keeps(&entry.extents, extents) {
            return Err(CatalogError::Extents {
                count: extents.len(),
                total,
                size,
            });
        }
        self.check_extents(region, size, extents)?;
        let old = self.entry_mut(region)?;
        old.size = size;
        let before = std::mem::replace(&mut old.extents, extents.to_vec());
        for extent in before {
            self.extents.remove(&extent.start);
        }
        for extent in extents {
            self.extents.insert(extent.start, (extent.len, region));
        }
        Ok(())
    }

    fn remove(&mut self, region: RegionId) -> Result<(), CatalogError> {
        let entry = self
            .regions
            .remove(&region)
            .ok_or(CatalogError::NoSuchRegion { region })?;
        self.names.remove(&entry.name);
        self.members.remove(&region);
        self.purposes.remove(&region);
        self.copy_rules.remove(&region);
        self.damaged.remove(&region);
        for extent in &entry.extents {
            self.extents.remove(&extent.start);
        }
        Ok(())
    }

    /// Renames a region, and deletes any other region that has the new name.
    fn rename(&mut self, region: RegionId, name: &str) -> Result<(), CatalogError> {
        if !valid_name(name) {
            return Err(CatalogError::Name {
                name: name.to_owned(),
            });
        }
        let before = self.entry_mut(region)?.name.clone();
        match self.names.get(name) {
            Some(named) if *named == region => return Ok(()),
            Some(&replaced) => self.remove(replaced)?,
            None => {}
        }
        self.entry_mut(region)?.name = name.to_owned();
        self.names.remove(&before);
        self.names.insert(name.to_owned(), region);
        Ok(())
    }

    /// Checks that a region's extents are inside the allocatable range, and overlap neither each
    /// other nor the extents of other regions.
    fn check_extents(&self, region: RegionId, size: u64, extents: &[Extent]) -> Result<(), CatalogError> {
        let total = extents
            .iter()
            .map(|extent| extent.len)
            .fold(0, u64::saturating_add);
        if extents.is_empty() || extents.len() > MAX_EXTENTS || Some(total) != footprint(size) {
            return Err(CatalogError::Extents {
                count: extents.len(),
                total,
                size,
            });
        }
        let mut sorted = extents.to_vec();
        sorted.sort_unstable();
        let mut previous_end = 0;
        for Extent { start, len } in sorted {
            let end = self
                .end_within(start, len)
                .ok_or(CatalogError::Extent { start, len })?;
            if start < previous_end {
                return Err(CatalogError::Overlap {
                    start,
                    end,
                    with: region,
                });
            }
            previous_end = end;
            let mut others = self
                .extents
                .range(..end)
                .rev()
                .filter(|(_, (_, owner))| *owner != region);
            if let Some((other, (other_len, with))) = others.next()
                && other + other_len > start
            {
                return Err(CatalogError::Overlap {
                    start,
                    end,
                    with: *with,
                });
            }
        }
        Ok(())
    }

    fn end_within(&self, start: u64, len: u64) -> Option<u64> {
        let end = start.checked_add(len)?;
        let limit = self.allocatable.end()?;
        let aligned = start.is_multiple_of(EXTENT_ALIGN) && len.is_multiple_of(EXTENT_ALIGN) && len > 0;
        (aligned && start >= self.allocatable.start && end <= limit).then_some(end)
    }

    fn extent_start(&self, region: RegionId, near: u64) -> u64 {
        let extents = self
            .regions
            .get(&region)
            .map(|entry| entry.extents.as_slice())
            .unwrap_or_default();
        extents
            .iter()
            .map(|extent| extent.start)
            .min_by_key(|start| start.abs_diff(near))
            .unwrap_or(near)
    }

    fn entry_mut(&mut self, region: RegionId) -> Result<&mut RegionEntry, CatalogError> {
        self.regions
            .get_mut(&region)
            .ok_or(CatalogError::NoSuchRegion { region })
    }
}

fn rises(generation: u64, current: u64) -> Result<(), CatalogError> {
    if generation > current {
        Ok(())
    } else {
        Err(CatalogError::Generation { generation, current })
    }
}

fn follows(revision: u64, current: u64) -> Result<(), CatalogError> {
    if revision > current {
        Ok(())
    } else {
        Err(CatalogError::Revision { revision, current })
    }
}

fn check_owner(owner: &Owner) -> Result<(), CatalogError> {
    if owner.label.len() > MAX_OWNER_BYTES {
        return Err(CatalogError::Owner);
    }
    if !valid_identity(&owner.identity) {
        let identity = owner.identity.clone();
        return Err(CatalogError::Identity { identity });
    }
    Ok(())
}

fn check_layout(entry: &RegionEntry) -> Result<(), CatalogError> {
    let holds = match entry.kind {
        // The catalog's size can be larger than the layout's until the owner resizes the layout. It
        // is never smaller.
        RegionKind::Checkpoint => {
            entry.slots > 0 && Geometry::new(entry.size, entry.slots, entry.max_snapshot).is_ok()
        }
        RegionKind::Raw => entry.slots == 0 && entry.max_snapshot == 0 && entry.size > 0,
    };
    if holds { Ok(()) } else { Err(CatalogError::Layout) }
}

/// Whether `now` contains all extents of `before`, in the same order at its start. Only the last of
/// them may have grown in place.
fn keeps(before: &[Extent], now: &[Extent]) -> bool {
    let Some((last, front)) = before.split_last() else {
        return true;
    };
    now.len() >= before.len()
        && now[..front.len()] == *front
        && now[front.len()].start == last.start
        && now[front.len()].len >= last.len
}

impl RegionEntry {
    /// The record that names a new region, or a part of one, in a catalog.
    pub fn creation(&self) -> Record {
        Record::RegionCreated {
            region: self.region,
            name: self.name.clone(),
            kind: self.kind,
            size: self.size,
            slots: self.slots,
            max_snapshot: self.max_snapshot,
            extents: self.extents.clone(),
            created_ms: self.created_ms,
            access: self.access.clone(),
        }
    }
}
