//! Checks one region: its metadata page against the catalog, then its sets.

use outlive_layout::catalog::RegionEntry;
use outlive_layout::metadata::{AccessEntry, METADATA_PAGE_BYTES};
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, View};
use outlive_layout::{MetadataPage, RegionKind, Source, UnitId};
use outlive_media::MediaError;
use outlive_proto::with_causes;

use super::{Check, Extents, NotChecked};

impl Check {
    /// `unit` is the medium's own id. `is_mirrored`: the region has mirrors on other units, too.
    pub(super) fn region(
        &mut self,
        entry: &RegionEntry,
        unit: UnitId,
        is_mirrored: bool,
    ) -> Result<(), NotChecked> {
        let mut whole = Extents::new(self.medium.clone(), entry.extents.clone());
        let page = metadata_page(&mut whole)?;
        match page {
            Err(error) => {
                self.report
                    .problem(&entry.name, None, format!("metadata page: {error}"));
            }
            Ok(page) => self.compare(entry, &page),
        }
        if entry.kind == RegionKind::Checkpoint {
            let mut data = whole.behind(METADATA_PAGE_BYTES as u64);
            if is_mirrored && needs_resync(entry, unit, &mut data)? {
                let message =
                    "not checked: this copy does not have everything, and is filled from another unit";
                self.report.note(&entry.name, None, message.to_owned());
                return Ok(());
            }
            self.checkpoint(&entry.name, entry.region, entry.size, data, false)?;
        }
        Ok(())
    }

    fn compare(&mut self, entry: &RegionEntry, page: &MetadataPage) {
        if page.region != entry.region || page.kind != entry.kind {
            let message = format!(
                "metadata page belongs to {} region {} ({})",
                page.kind, page.name, page.region
            );
            self.report.problem(&entry.name, None, message);
        } else if page.generation != entry.generation || page.size != entry.size {
            // Left by a crash between the changes of the catalog and of the page. The next open
            // renews the page.
            let message = format!(
                "metadata page is of generation {} and {} bytes, the catalog of generation {} and {} bytes",
                page.generation, page.size, entry.generation, entry.size
            );
            self.report.note(&entry.name, None, message);
        } else if page.name != entry.name {
            // Left by a crash during a rename.
            let message = format!("metadata page calls the region {}", page.name);
            self.report.note(&entry.name, None, message);
        } else if page.access != entry.access.entries() {
            // Left by a crash during a change of access. The catalog is authoritative.
            let message = format!(
                "metadata page lists {}, the catalog {}",
                listed(&page.access),
                listed(&entry.access.entries())
            );
            self.report.note(&entry.name, None, message);
        }
    }
}

/// Whether a mirror has to be resynced from another unit, as far as its own unit knows.
pub(crate) fn needs_resync(
    entry: &RegionEntry,
    unit: UnitId,
    data: &mut Extents,
) -> Result<bool, MediaError> {
    let mut views = Vec::new();
    for offset in VIEW_OFFSETS {
        let mut bytes = [0; VIEW_BYTES];
        match data.read_at(offset, &mut bytes) {
            Ok(()) => views.extend(View::decode(entry.region, &bytes)),
            Err(error) if error.is_unreadable() => {}
            Err(error) => return Err(error),
        }
    }
    if let Some(newest) = views.iter().max_by_key(|view| view.order()) {
        return Ok(newest.member(unit).is_none_or(|member| !member.in_sync));
    }
    // A region's first mirror has no view yet just after others were added. A new mirror is empty.
    let mut beginning = [0; METADATA_PAGE_BYTES];
    match data.read_at(0, &mut beginning) {
        Ok(()) => Ok(beginning.iter().all(|byte| *byte == 0)),
        Err(error) if error.is_unreadable() => Ok(false),
        Err(error) => Err(error),
    }
}

/// A region's metadata page, or a description of its damage.
pub(super) fn metadata_page(region: &mut Extents) -> Result<Result<MetadataPage, String>, NotChecked> {
    let mut page = [0; METADATA_PAGE_BYTES];
    match region.read_at(0, &mut page) {
        Ok(()) => Ok(MetadataPage::decode(&page).map_err(|error| error.to_string())),
        Err(error) if error.is_unreadable() => Ok(Err(with_causes(&error))),
        Err(error) => Err(error.into()),
    }
}

/// Formats a region's access list for people.
fn listed(access: &[AccessEntry]) -> String {
    let entry = |entry: &AccessEntry| {
        let role = if entry.writable { "owner" } else { "reader" };
        format!("{role} {}", entry.identity)
    };
    match access {
        [] => "nobody".to_owned(),
        access => access.iter().map(entry).collect::<Vec<_>>().join(", "),
    }
}
