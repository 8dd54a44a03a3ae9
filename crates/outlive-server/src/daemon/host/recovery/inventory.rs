//! What one medium holds of each region of its site, and how far that can be trusted.

use std::collections::BTreeMap;
use std::sync::Arc;

use outlive_layout::catalog::{Catalog, CopyRule, RegionEntry};
use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::reader::SCRUB_CHUNK_BYTES;
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, View, mirrored_ranges};
use outlive_layout::{
    MemberRole, MetadataPage, ReadError, Reader, RecoveryOptions, RegionKind, SetKind, Source, Start, UnitId,
};
use outlive_media::{MediaError, Medium};
use outlive_proto::with_causes;

use super::unrecoverable;
use crate::ServerError;
use crate::check::Extents;

/// One region.
#[derive(Debug)]
pub struct Found {
    /// Its name.
    pub name: String,
    /// What the medium has of it.
    pub condition: Condition,
    /// Why that is so, as a sentence.
    pub reason: String,
    /// When the newest data in this copy was written, by its owner's clock.
    pub last_commit_unix_ms: Option<u64>,
    /// The generation of sets that were copied here, if this unit has not admitted their owner.
    pub(super) unrecorded_generation: Option<u64>,
}

/// What a medium has of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Never reported, because one medium cannot show that no later commit exists.
    Whole,
    /// A copy that is complete up to its [last commit](Found::last_commit_unix_ms). The site may
    /// have gone on without this medium, or the medium may be an older copy of itself.
    PossiblyBehind,
    /// A copy that does not verify. It is kept as it is.
    Damaged,
    /// No data.
    Absent,
}

/// Verifies every region on the medium of `unit`, and adds those that it knows only by name.
pub(super) fn take(medium: &Arc<Medium>, catalog: &Catalog, unit: UnitId) -> Result<Vec<Found>, ServerError> {
    let mut all = BTreeMap::new();
    for (holder, name) in catalog.name_list().names() {
        all.insert(name, absent(name, &[*holder], catalog, "it was on another host"));
    }
    for entry in catalog.regions() {
        let found = match (entry.kind, catalog.members(entry.region)) {
            (RegionKind::Raw, Some(_)) => {
                mirrored_elsewhere(entry, catalog, unit, "this host was only its witness")
            }
            (RegionKind::Raw, None) => Found::new(
                &entry.name,
                Condition::PossiblyBehind,
                "this was its only copy; raw bytes cannot be verified",
            ),
            (RegionKind::Checkpoint, _) => match verify(medium, catalog, entry, unit) {
                Ok(found) => found,
                Err(ReadError::Source { source, .. }) if !source.is_unreadable() => {
                    return Err(ServerError::Medium(source));
                }
                Err(error @ (ReadError::Memory { .. } | ReadError::Newer(_))) => {
                    return Err(unrecoverable(error));
                }
                Err(error) => Found::new(&entry.name, Condition::Damaged, &with_causes(&error)),
            },
        };
        all.insert(&entry.name, found);
    }
    Ok(all.into_values().collect())
}

impl Found {
    fn new(name: &str, condition: Condition, reason: &str) -> Self {
        Self {
            name: name.to_owned(),
            condition,
            reason: reason.to_owned(),
            last_commit_unix_ms: None,
            unrecorded_generation: None,
        }
    }
}

fn mirrored_elsewhere(entry: &RegionEntry, catalog: &Catalog, own: UnitId, why: &str) -> Found {
    let members = catalog.members(entry.region).into_iter().flat_map(|it| &it.units);
    let mirrors = members.filter(|(unit, role)| *unit != own && *role == MemberRole::Mirror);
    let mirrors: Vec<_> = mirrors.map(|(unit, _)| *unit).collect();
    absent(&entry.name, &mirrors, catalog, why)
}

/// Names the media that are worth looking for.
fn absent(name: &str, holders: &[UnitId], catalog: &Catalog, why: &str) -> Found {
    let units = catalog.directory().into_iter().flat_map(|it| &it.units);
    let holders = units.filter(|it| holders.contains(&it.unit) && !it.address.is_empty());
    let addresses: Vec<_> = holders.map(|it| it.address.as_str()).collect();
    let reason = match addresses.is_empty() {
        true => why.to_owned(),
        false => format!("{why}; its data was at {}", addresses.join(" and ")),
    };
    Found::new(name, Condition::Absent, &reason)
}

fn verify(
    medium: &Arc<Medium>,
    catalog: &Catalog,
    entry: &RegionEntry,
    unit: UnitId,
) -> Result<Found, ReadError<MediaError>> {
    let (region, mut whole) = (
        entry.region,
        Extents::new(Arc::clone(medium), entry.extents.clone()),
    );
    let page = read(&mut whole, 0, METADATA_PAGE_BYTES).and_then(|it| MetadataPage::decode(&it).ok());
    let data = &mut whole.behind(METADATA_PAGE_BYTES as u64);
    let views = VIEW_OFFSETS.map(|offset| View::decode(region, &read(data, offset, VIEW_BYTES)?));
    let view = views.into_iter().flatten().max_by_key(View::order);
    let in_sync = view.filter(|view| view.member(unit).is_some_and(|own| own.in_sync));
    let members = catalog.members(region);
    if members.is_some() && in_sync.is_none() && is_blank(data, entry.size) {
        return Ok(mirrored_elsewhere(
            entry,
            catalog,
            unit,
            "this mirror had not been filled yet",
        ));
    }

    let mut reader = Reader::open(data, region, entry.size)?.without_payloads();
    let mut last_commit = None;
    let mut scrubbed = reader.scrub(data, &mut |set| {
        // The other kinds say only that the region was opened, for example for a resync.
        if matches!(set.kind, SetKind::Snapshot | SetKind::Update | SetKind::Clear) {
            last_commit = last_commit.max(Some(((set.generation, set.sequence), set.time_ns)));
        }
    })?;
    scrubbed.forget_history();
    let options = RecoveryOptions {
        accept_loss: false,
        scan_whole: true,
    };
    let generation = reader
        .recover(data, Start::Everything, &options)?
        .point
        .generation;

    let damage = scrubbed.findings.iter().find(|finding| !finding.is_harmless());
    let damage = damage.map(ToString::to_string);
    let (condition, reason) = match (&damage, members) {
        (Some(damage), _) => (Condition::Damaged, damage.as_str()),
        (None, None) => (Condition::PossiblyBehind, "this was its only copy at that time"),
        (None, Some(_)) => (
            Condition::PossiblyBehind,
            describe_mirror(in_sync.as_ref(), catalog.copy_rule(region)),
        ),
    };
    let recorded = page.map_or(0, |page| page.generation).max(entry.generation);
    Ok(Found {
        last_commit_unix_ms: last_commit.map(|(_, time_ns)| time_ns / 1_000_000),
        unrecorded_generation: (generation > recorded).then_some(generation),
        ..Found::new(&entry.name, condition, reason)
    })
}

/// Says how a mirror that verifies could lack commits. `in_sync` is its view, if that names it as
/// in sync. The other members may have changed both the view and the `rule` without it.
fn describe_mirror(in_sync: Option<&View>, rule: CopyRule) -> &'static str {
    match in_sync {
        None => "this mirror was not in sync",
        Some(view) if !view.persistent => "its commits were only placed, and may not have reached the disk",
        Some(_) if rule.min_copies() == rule.copies() => {
            "every commit needed this mirror, unless it was replaced or --min-copies was lowered"
        }
        Some(_) => "in sync, unless the other hosts went on without this one",
    }
}

/// Whether a mirror has nothing but views. A recovery frees its space, so all of it is read.
fn is_blank(data: &mut Extents, size: u64) -> bool {
    mirrored_ranges(size).into_iter().all(|range| {
        range.clone().step_by(SCRUB_CHUNK_BYTES).all(|offset| {
            let len = usize::try_from(range.end - offset)
                .unwrap_or(usize::MAX)
                .min(SCRUB_CHUNK_BYTES);
            read(data, offset, len).is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0))
        })
    })
}

/// `None` if the device cannot read these bytes.
fn read(from: &mut Extents, offset: u64, len: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; len];
    from.read_at(offset, &mut bytes).ok().map(|()| bytes)
}
