//! The changes that turn one member of a site into a site of its own.

use std::sync::Arc;

use outlive_identity::{INVITATION, Party};
use outlive_layout::catalog::{Catalog, CopyRule, Directory, IdentityEntry, Record, RegionEntry, UnitEntry};
use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::view::VIEW_OFFSETS;
use outlive_layout::{RegionKind, UnitId};
use outlive_media::superblock::BLOCK_BYTES;
use outlive_media::{MediaError, Medium};
use outlive_proto::v1::Host;

use super::{Condition, Found};
use crate::check::Extents;

/// Makes each mirror its region's only copy, and drops the parts without data.
///
/// No record takes a region's members away, so the region is entered again. It keeps its id and its
/// owner: an owner that still runs then reconnects, and checks which of its commits are there.
pub(super) fn regions(catalog: &Catalog, found: &[Found]) -> Vec<Record> {
    let mut records = Vec::new();
    for found in found {
        let entry = catalog.region_named(&found.name);
        let Some(entry) = entry.filter(|entry| catalog.members(entry.region).is_some()) else {
            continue;
        };
        let region = entry.region;
        records.push(Record::Deleted { region });
        if found.condition != Condition::Absent {
            let (mut rule, mut purpose) = (
                catalog.copy_rule(region),
                catalog.purposes().get(&region).cloned(),
            );
            // The default lets a site of one host commit, and the manager raises it again.
            if rule == CopyRule::THREE {
                rule = CopyRule::FILLING_THREE;
                let purpose = purpose.get_or_insert_default();
                (purpose.revision, purpose.awaits_mirrors) = (purpose.revision + 1, true);
            }
            records.extend([entry.creation(), Record::CopiesSet { region, rule }]);
            records.extend(purpose.map(|purpose| Record::PurposeSet { region, purpose }));
            records.extend(ownership(entry, found.unrecorded_generation));
        }
    }
    records
}

/// Voids all tokens, whose use this medium may have missed. Under a new authority no certificate
/// from before is valid, so the first administrator gets its role back.
pub(super) fn identities(catalog: &Catalog, has_new_authority: bool) -> Vec<Record> {
    let changed = |known: &IdentityEntry| {
        if has_new_authority && known.name == Party::Administrator.name().as_str() {
            return Some(IdentityEntry {
                name: known.name.clone(),
                administrator: true,
                issued_ms: known.issued_ms,
                ..IdentityEntry::default()
            });
        }
        known.name.starts_with(INVITATION).then(|| IdentityEntry {
            revoked: true,
            ..known.clone()
        })
    };
    let changed = catalog.identities().filter_map(changed);
    changed.map(|identity| Record::IdentitySet { identity }).collect()
}

/// Makes `host` the only one, and frees the names of the other hosts' regions.
pub(super) fn directory(catalog: &Catalog, unit: UnitId, host: &Host, revision: u64) -> Vec<Record> {
    let mut before = catalog
        .directory()
        .into_iter()
        .flat_map(|directory| &directory.units);
    let zone = before
        .find(|entry| entry.unit == unit)
        .map(|entry| entry.zone.clone());
    let units = vec![UnitEntry {
        zone: zone.unwrap_or_default(),
        unit,
        address: host.unit.clone(),
        manager: host.manager.clone(),
        ..UnitEntry::default()
    }];
    let directory = Directory { revision, units };
    let names = catalog.name_list().names().iter().cloned();
    let freed = names.map(|(unit, name)| Record::NameListed {
        unit,
        name,
        listed: false,
    });
    freed
        .chain([
            Record::NamesComplete { revision: 0 },
            Record::DirectorySet { directory },
        ])
        .collect()
}

/// An old view would outrank the first one of the members that a region gets later.
pub(super) fn erase_views(medium: &Arc<Medium>, catalog: &Catalog) -> Result<(), MediaError> {
    for entry in catalog
        .regions()
        .filter(|entry| entry.kind == RegionKind::Checkpoint)
    {
        let mut data =
            Extents::new(Arc::clone(medium), entry.extents.clone()).behind(METADATA_PAGE_BYTES as u64);
        for offset in VIEW_OFFSETS {
            match data.write_at(offset, &[0; BLOCK_BYTES / 2]) {
                // A view that cannot be read misleads no owner.
                Err(error) if error.is_unreadable() => {}
                written => written?,
            }
        }
    }
    medium.settle()
}

/// The next owner's generation must be above that of every set.
fn ownership(entry: &RegionEntry, unrecorded: Option<u64>) -> Vec<Record> {
    let (region, generation) = (entry.region, unrecorded.unwrap_or(entry.generation));
    let opened = |owner: &str, identity: &str| Record::Opened {
        region,
        generation,
        owner: owner.to_owned(),
        identity: identity.to_owned(),
    };
    match entry.owner.as_ref().filter(|_| unrecorded.is_none()) {
        _ if generation == 0 => Vec::new(),
        Some(owner) => vec![opened(&owner.label, &owner.identity)],
        None => vec![
            opened("", Party::Manager.name().as_str()),
            Record::Closed { region, generation },
        ],
    }
}
