//! Checks a closed medium: superblock, catalog, extents, and every region's sets.
//!
//! It reads the medium with `outlive-layout`, like all other readers. It changes nothing unless a
//! repair is requested. A repair only rewrites a copy that does not verify from the one that does.

#[cfg(test)]
pub(super) mod power;
mod regions;
mod report;

use std::path::Path;
use std::sync::Arc;

use outlive_layout::catalog::{Catalog, Extent, Record};
use outlive_layout::codec::NewerRelease;
use outlive_layout::geometry::{HEARTBEAT_OFFSET, SEALS_OFFSET};
use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::{ReadError, Reader, Recovery, RecoveryOptions, RegionId, Set, Settling, Start};
use outlive_media::{Copy, DaxMedia, FileMedia, Media, MediaError, Medium, Superblock, redo};
use outlive_proto::with_causes;

pub(crate) use self::regions::needs_resync;
pub use self::report::Report;
use super::Extents;

/// Why a medium could not be checked completely.
#[derive(Debug, thiserror::Error)]
pub enum NotChecked {
    /// The medium cannot be opened or read.
    #[error(transparent)]
    Medium(#[from] MediaError),
    /// A limit of this process, unrelated to the medium's condition.
    #[error("{0}")]
    Limit(String),
    /// This build does not know a format on the medium.
    #[error("the medium was {0}")]
    Newer(NewerRelease),
}

/// Checks the medium at `path`, and repairs what it can if `repair` is set.
///
/// # Errors
/// [`NotChecked`] if the medium does not exist, is in use, or is not an Outlive medium. Damage is
/// not an error; it is in the report.
pub fn check(path: &Path, repair: bool) -> Result<Report, NotChecked> {
    let (medium, problem) = open(path, repair)?;
    check_medium(medium, problem.as_ref(), path, repair)
}

/// Opens a closed medium with its redo log applied, and returns an error found in that log. Without
/// `repair`, nothing is written.
pub(crate) fn open(path: &Path, repair: bool) -> Result<(Medium, Option<MediaError>), MediaError> {
    let media: Box<dyn Media> = if DaxMedia::is_device(path) {
        Box::new(DaxMedia::open_for_check(path, repair)?)
    } else {
        Box::new(FileMedia::open_for_check(path, repair)?)
    };
    let (media, problem) = redo::open_for_check(media, repair)?;
    Ok((Medium::new(media), problem))
}

/// Checks the medium after its redo log was applied. `problem` is an error found in that log.
fn check_medium(
    medium: Medium,
    problem: Option<&MediaError>,
    path: &Path,
    repair: bool,
) -> Result<Report, NotChecked> {
    if repair {
        // A killed unit may have left the good copy placed but not persistent. Persist it first:
        // otherwise a power loss during the repair could destroy both copies.
        medium.settle()?;
    }
    let mut check = Check {
        medium: Arc::new(medium),
        repair,
        report: Report::new(path),
    };
    if let Some(problem) = problem {
        let finding = check.report.problem("redo log", None, problem.to_string());
        if repair {
            check.report.repaired(
                finding,
                "the redo log carried out as far as it is there".to_owned(),
            );
        }
    }
    if let Some(superblock) = check.superblock()? {
        check.contents(&superblock)?;
    }
    Ok(check.report)
}

struct Check {
    medium: Arc<Medium>,
    repair: bool,
    report: Report,
}

impl Check {
    /// The newest superblock; `None` if no copy is valid.
    fn superblock(&mut self) -> Result<Option<Superblock>, NotChecked> {
        let copies = Superblock::read_copies(&self.medium)?;
        let newest = match Superblock::read(&self.medium) {
            Ok(newest) => newest,
            Err(error @ (MediaError::Superblock { .. } | MediaError::WrongLength { .. })) => {
                self.report.problem("superblock", Some(0), error.to_string());
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };
        for (index, copy) in copies.iter().enumerate() {
            if matches!(copy, Copy::Valid(_)) {
                continue;
            }
            let offset = index as u64 * outlive_media::superblock::BLOCK;
            let finding = self
                .report
                .problem("superblock", Some(offset), format!("copy {index}: {copy}"));
            if self.repair {
                // Copies are written in turns, so the next sequence goes to the damaged one.
                Superblock {
                    sequence: newest.sequence + 1,
                    ..newest
                }
                .write(&self.medium)?;
                self.report.repaired(
                    finding,
                    format!("superblock copy {index} rewritten from the other one"),
                );
            }
        }
        self.report.unit = newest.geometry.unit.to_string();
        self.report.incarnation = newest.incarnation;
        Ok(Some(newest))
    }

    fn contents(&mut self, superblock: &Superblock) -> Result<(), NotChecked> {
        let geometry = &superblock.geometry;
        let allocatable = Extent {
            start: geometry.allocatable_start,
            len: geometry.allocatable_len,
        };
        let data = Extent {
            start: geometry.catalog_data_start(),
            len: geometry.catalog_data_len(),
        };
        let region = RegionId(geometry.catalog_region);
        self.catalog_page(geometry.catalog_start, region)?;
        let source = Extents::new(self.medium.clone(), vec![data]);
        let Some(recovered) = self.checkpoint("catalog", region, data.len, source, true)? else {
            return Ok(());
        };
        if let Some(newer) = Catalog::newer_version(recovered.snapshot.iter().chain(&recovered.updates)) {
            return Err(NotChecked::Newer(newer));
        }
        let Some(catalog) = self.catalog(&recovered, allocatable) else {
            return Ok(());
        };
        for violation in catalog.check() {
            self.report.problem("catalog", None, violation.to_string());
        }
        self.report.regions = catalog.regions().len();
        self.report.free_bytes = catalog.free_bytes();
        self.report.regions_bytes = allocatable.len - catalog.free_bytes();
        catalog.regions_by_name().try_for_each(|region| {
            let is_mirrored = catalog.members(region.region).is_some();
            self.region(region, geometry.unit.0, is_mirrored)
        })
    }

    /// Checks the metadata page before the catalog's data.
    fn catalog_page(&mut self, start: u64, region: RegionId) -> Result<(), NotChecked> {
        let len = METADATA_PAGE_BYTES as u64;
        let mut extent = Extents::new(self.medium.clone(), vec![Extent { start, len }]);
        match regions::metadata_page(&mut extent)? {
            Err(wrong) => {
                self.report
                    .problem("catalog", None, format!("metadata page: {wrong}"));
            }
            Ok(page) if page.region != region => {
                let message = format!("metadata page belongs to region {} ({})", page.name, page.region);
                self.report.problem("catalog", None, message);
            }
            Ok(_) => {}
        }
        Ok(())
    }

    /// The catalog's state; `None` if one of its records is invalid.
    fn catalog(&mut self, recovered: &Recovery, allocatable: Extent) -> Option<Catalog> {
        match replay(recovered.snapshot.as_ref(), &recovered.updates, allocatable) {
            Ok(catalog) => Some(catalog),
            Err(wrong) => {
                self.report.problem("catalog", None, wrong);
                None
            }
        }
    }

    /// Checks a region in the checkpoint layout: the copies of its control block, every seal, every
    /// set. Returns the region's content if it can be read.
    ///
    /// The result holds the sets only if it `keeps_sets`. Otherwise a region of any size takes
    /// little memory.
    fn checkpoint(
        &mut self,
        name: &str,
        region: RegionId,
        data_len: u64,
        mut source: Extents,
        keeps_sets: bool,
    ) -> Result<Option<Recovery>, NotChecked> {
        let mut reader = match Reader::open(&mut source, region, data_len) {
            Ok(reader) => reader,
            Err(error) => {
                let message = describe(error)?;
                self.report.problem(name, Some(0), message);
                return Ok(None);
            }
        };
        if !keeps_sets {
            reader = reader.without_payloads();
        }
        match reader.scrub(&mut source, &mut |_| self.report.sets += 1) {
            Ok(scrubbed) => self.report.layout(name, &scrubbed.findings),
            Err(error) => {
                let message = describe(error)?;
                self.report.problem_once(name, message);
            }
        }
        let options = RecoveryOptions {
            accept_loss: false,
            scan_whole: true,
        };
        match reader.recover(&mut source, Start::Everything, &options) {
            Ok(recovered) => {
                self.report.layout(name, &recovered.findings);
                self.renew(name, &recovered, &mut source)?;
                Ok(Some(recovered))
            }
            Err(ReadError::Corrupt { finding }) => {
                self.report.layout(name, &[finding]);
                Ok(None)
            }
            Err(error) => {
                let message = describe(error)?;
                self.report.problem_once(name, message);
                Ok(None)
            }
        }
    }

    /// Rewrites copies that do not verify from those that do. Also rewrites a heartbeat block that
    /// the device cannot read, since it holds only transient data. A slot whose seal cannot be read
    /// is left to the region's next owner.
    fn renew(&mut self, name: &str, recovered: &Recovery, source: &mut Extents) -> Result<(), NotChecked> {
        let repairs = recovered.repairs.iter();
        let repairs: Vec<_> = repairs.filter(|(offset, _)| *offset < SEALS_OFFSET).collect();
        if !self.repair || repairs.is_empty() {
            return Ok(());
        }
        recovered.settling().try_for_each(|step| match step {
            Settling::Persist => self.medium.settle(),
            Settling::Write(offset, bytes) if offset < SEALS_OFFSET => source.write_at(offset, bytes),
            Settling::Write(..) => Ok(()),
        })?;
        for (offset, bytes) in &repairs {
            let what = if *offset < HEARTBEAT_OFFSET {
                "control block copy rewritten from the other one"
            } else {
                "heartbeat block, which could not be read, rewritten"
            };
            let range = *offset..*offset + bytes.len() as u64;
            let done = format!("{name}: offset {offset}: {what}");
            self.report.repaired_in(name, &range, done);
        }
        Ok(())
    }
}

/// Rebuilds the catalog from these sets.
pub(crate) fn replay(
    snapshot: Option<&Set>,
    updates: &[Set],
    allocatable: Extent,
) -> Result<Catalog, String> {
    let mut catalog = match snapshot {
        None => Catalog::new(allocatable),
        Some(set) => Catalog::decode(&set.payload, allocatable)
            .map_err(|error| format!("snapshot {}: {error}", set.sequence))?,
    };
    for update in updates {
        let wrong = |error: &dyn std::error::Error| format!("update {}: {error}", update.sequence);
        let records = Record::decode_all(&update.payload).map_err(|error| wrong(&error))?;
        for record in &records {
            catalog.apply(record).map_err(|error| wrong(&error))?;
        }
    }
    Ok(catalog)
}

/// Describes a read error that is caused by the region's bytes. Any other error ends the check.
fn describe(error: ReadError<MediaError>) -> Result<String, NotChecked> {
    match error {
        ReadError::Source { source: error, .. } if error.is_unreadable() => Ok(with_causes(&error)),
        ReadError::Source { source, .. } => Err(source.into()),
        error @ ReadError::Memory { .. } => Err(NotChecked::Limit(error.to_string())),
        ReadError::Newer(newer) => Err(NotChecked::Newer(newer)),
        error => Ok(error.to_string()),
    }
}
