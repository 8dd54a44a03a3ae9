//! What the units say together about one region. Each has an entry for it in its own catalog, and
//! one that was unreachable has an old one.

use std::sync::Arc;

use outlive_fabric::RegionId;
use outlive_layout::MemberRole;
use outlive_layout::catalog::{Members, Owner};

use crate::catalog::RegionRecord;
use crate::site::deletions::is_deleted;
use crate::site::parts::KnownRegion;
use crate::unit::managed_unit::ManagedUnit;

/// What one unit says about a region.
struct UnitRecord {
    unit: Arc<ManagedUnit>,
    record: RegionRecord,
    members: Option<Members>,
}

impl UnitRecord {
    fn revision(&self) -> u64 {
        self.members.as_ref().map_or(0, |members| members.revision)
    }
}

/// A region; `None` if there is none with this id, or if most of its members have deleted it.
pub(crate) fn known_region(all: &[Arc<ManagedUnit>], id: RegionId) -> Option<KnownRegion> {
    if is_deleted(all, id) {
        return None;
    }
    let said = |unit: &Arc<ManagedUnit>| {
        if unit.foreign_unit().is_some() {
            return None;
        }
        let (record, members) = unit.catalog.part(id)?;
        Some(UnitRecord {
            unit: Arc::clone(unit),
            record,
            members,
        })
    };
    let mut said: Vec<UnitRecord> = all.iter().filter_map(said).collect();
    // A change that reached too few units can have the number of a later one.
    let agreeing = |one: &UnitRecord| said.iter().filter(|other| other.members == one.members).count();
    let newest = said.iter().max_by_key(|said| (said.revision(), agreeing(said)))?;
    let (name, access) = (newest.record.name.clone(), newest.record.access.clone());
    let rule = newest.unit.catalog.copy_rule(id);
    let Some(members) = newest.members.clone() else {
        let UnitRecord { unit, record, .. } = said.swap_remove(0);
        return Some(KnownRegion::on_one_unit(record, unit));
    };
    let purpose = said.iter().map(|said| said.unit.catalog.purpose(id)).max()?;
    let role = |unit: &Arc<ManagedUnit>| {
        let mut members = members.units.iter();
        members.find_map(|(member, role)| (*member == unit.id()).then_some(*role))
    };
    said.retain(|said| role(&said.unit).is_some());
    if members.units.len() == 1 {
        let UnitRecord { unit, record, .. } = said.pop()?;
        return Some(KnownRegion::on_one_unit(record, unit));
    }
    let units: Vec<_> = all.iter().filter(|unit| role(unit).is_some()).cloned().collect();
    let needed = members.units.len() / 2 + 1;
    let has_deleted = |unit: &&Arc<ManagedUnit>| {
        unit.has_been_read() && !said.iter().any(|said| Arc::ptr_eq(&said.unit, unit))
    };
    if units.iter().filter(has_deleted).count() >= needed {
        return None;
    }
    let size = |said: &&UnitRecord| (role(&said.unit) == Some(MemberRole::Mirror), said.record.size);
    let record = said.iter().max_by_key(size)?.record.clone();
    let highest = said.iter().map(|said| said.record.generation).max().unwrap_or(0);
    let (generation, owner, is_contested) = owner(&said, needed, highest);
    Some(KnownRegion {
        record: record.amended(|entry| {
            entry.name = name;
            entry.access = access;
            entry.generation = generation;
            entry.owner = owner;
        }),
        units,
        members: Some(members),
        rule,
        purpose,
        highest,
        is_contested,
    })
}

/// The region's generation and owner: what most members say, else the one with the highest
/// generation. Members that never had an owner say nothing: they can be new. A member that has no
/// owner in that generation has missed one, or had another successor (see `Part::rejoin_owner`).
/// Two successors can have won one unit each. Then neither of them is the owner, and the region is
/// contested.
fn owner(said: &[UnitRecord], needed: usize, highest: u64) -> (u64, Option<Owner>, bool) {
    let had_owner = said.iter().filter(|said| said.record.generation > 0);
    let held: Vec<_> = had_owner
        .map(|said| (said.record.generation, said.record.owner.clone()))
        .collect();
    let is_agreed = |one: &&(u64, Option<Owner>)| held.iter().filter(|other| other == one).count() >= needed;
    if let Some((generation, owner)) = held.iter().find(is_agreed) {
        return (*generation, owner.clone(), false);
    }
    let newest = held.iter().filter(|(generation, _)| *generation == highest);
    let mut owners = newest.filter_map(|(_, owner)| owner.as_ref());
    let owner = owners.next();
    let is_contested = owners.any(|other| Some(other) != owner);
    (highest, owner.filter(|_| !is_contested).cloned(), is_contested)
}
