//! Verifies one region, or the catalog, on the unit's medium while clients write to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use outlive::layers::{Pace, Paced, PacedError};
use outlive_layout::catalog::{Catalog, Extent, RegionEntry};
use outlive_layout::metadata::METADATA_PAGE_BYTES;
use outlive_layout::survey::PieceKind;
use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS};
use outlive_layout::{
    Finding, MetadataPage, ReadError, ReadOptions, Reader, RegionId, RegionKind, Source, unread,
};
use outlive_media::MediaError;
use outlive_proto::v1::{DamagePlace, DamagedPart};
use outlive_proto::with_causes;
use outlive_unit::Unit;

use crate::check::Extents;
use crate::check::fsck::{needs_resync, replay};
use crate::text::count;

/// Pause before something is read again, so that a writer can finish its change.
const PAUSE: Duration = Duration::from_millis(50);
/// Attempts to read the catalog while a manager writes to it. Each attempt already includes several
/// retries.
const CATALOG_TRIES: u32 = 20;
/// Passes over a region that is resized or resynced meanwhile.
const REGION_TRIES: u32 = 4;
const PAGE: u64 = METADATA_PAGE_BYTES as u64;

/// Why something was not read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Broken {
    #[error("the unit ends")]
    Stopped,
    /// The whole medium has failed.
    #[error(transparent)]
    Media(MediaError),
    /// Only this part could not be read.
    #[error("{0}")]
    Unread(String),
}

/// A part of a region, and the region's name.
type Place<'a> = (DamagedPart, &'a str);
const CATALOG: Place<'static> = (DamagedPart::Catalog, "");

/// What one pass over a region or the catalog has found.
#[derive(Clone, Debug, Default)]
pub(super) struct Outcome {
    pub(super) sets: u64,
    pub(super) is_outrun: bool,
    pub(super) is_mirrored: bool,
    /// Each finding, with its place.
    pub(super) damage: BTreeMap<String, DamagePlace>,
    /// Damage in sets that a newer, intact snapshot has replaced.
    pub(super) superseded: BTreeSet<String>,
    /// Why a part was not read.
    pub(super) unread: Option<String>,
}

impl Outcome {
    pub(super) fn is_clean(&self) -> bool {
        !self.has_damage() && self.unread.is_none()
    }

    pub(super) fn has_damage(&self) -> bool {
        !self.damage.is_empty() || !self.superseded.is_empty()
    }

    fn find(&mut self, (part, region): Place<'_>, what: impl std::fmt::Display) {
        let finding = format!("{}: {what}", name_of((part, region)));
        let (part, region) = (part.into(), region.to_owned());
        self.damage.insert(finding, DamagePlace { part, region });
    }

    fn has_same_findings(&self, other: &Self) -> bool {
        (&self.damage, &self.superseded, &self.unread) == (&other.damage, &other.superseded, &other.unread)
    }

    /// Records a part that was not read. Fails only if no other part can be read either.
    fn skip_unread(&mut self, read: Result<(), Broken>) -> Result<(), Broken> {
        match read {
            Err(Broken::Unread(reason)) => {
                self.unread = Some(reason);
                Ok(())
            }
            read => read,
        }
    }
}

/// Called with the number of bytes just read.
pub(super) type Progress<'a> = dyn FnMut(u64) + 'a;

pub(super) struct Verifier {
    pub(super) unit: Unit,
    pub(super) pace: Pace,
    pub(super) stop: Arc<AtomicBool>,
}

impl Verifier {
    /// Verifies the superblock and the catalog. Also returns the catalog, if it can be read.
    pub(super) fn catalog(&mut self) -> Result<(Outcome, Option<Catalog>), Broken> {
        let first = self.catalog_pass()?;
        if first.0.is_clean() {
            return Ok(first);
        }
        self.pause()?;
        self.catalog_pass()
    }

    /// Verifies a region of `catalog`. A deleted one is clean.
    ///
    /// A damaged region that is pinned for RDMA is first repaired from that memory. Its owner
    /// reads the memory too, and would find nothing to repair.
    pub(super) fn region(
        &mut self,
        id: RegionId,
        catalog: &Catalog,
        known: Option<&Outcome>,
        progress: &mut Progress<'_>,
    ) -> Result<Outcome, Broken> {
        let outcome = self.confirmed_pass(id, catalog, known, progress)?;
        if !outcome.has_damage() {
            return Ok(outcome);
        }
        let pace = |bytes| {
            std::thread::sleep(self.pace.take(bytes, Instant::now()));
            match self.stop.load(Ordering::Relaxed) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let findings: Vec<_> = outcome.damage.keys().chain(&outcome.superseded).collect();
        match self
            .unit
            .repair_from_rdma_memory(outlive_fabric::RegionId(id.0), pace)
        {
            Ok(0) => {}
            Ok(bytes) => {
                tracing::warn!(
                    ?findings,
                    bytes,
                    "the medium was damaged, and is rewritten from pinned memory"
                );
                return self.confirmed_pass(id, catalog, Some(&outcome), progress);
            }
            Err(error) => {
                let error = with_causes(&error);
                tracing::error!(
                    ?findings,
                    error,
                    "the medium cannot be repaired from pinned memory"
                );
            }
        }
        Ok(outcome)
    }

    /// Findings other than the `known` ones count only if a second pass finds something too, and
    /// the region's extents and views have stayed the same. Otherwise the bytes may have belonged
    /// to another region, or a resync may have overwritten them piece by piece.
    fn confirmed_pass(
        &mut self,
        id: RegionId,
        catalog: &Catalog,
        known: Option<&Outcome>,
        progress: &mut Progress<'_>,
    ) -> Result<Outcome, Broken> {
        let place = |catalog: &Catalog| Some((catalog.region(id)?.clone(), catalog.members(id).is_some()));
        let (mut now, mut is_suspect) = (place(catalog), false);
        let mut name = String::new();
        for _ in 0..REGION_TRIES {
            let Some((entry, is_mirrored)) = now else {
                return Ok(Outcome::default());
            };
            let views = self.views(&entry, is_mirrored);
            let outcome = self.region_pass(&entry, is_mirrored, progress)?;
            if outcome.is_clean() || known.is_some_and(|known| known.has_same_findings(&outcome)) {
                return Ok(outcome);
            }
            self.pause()?;
            now = match self.read_catalog(&mut Outcome::default()) {
                Ok(catalog) => place(&catalog),
                // Keep the findings: nothing contradicts them.
                Err(Broken::Unread(_)) => return Ok(outcome),
                Err(error) => return Err(error),
            };
            let is_steady = now.as_ref().is_some_and(|(now, has_mirrors)| {
                (now.size, &now.extents, *has_mirrors) == (entry.size, &entry.extents, is_mirrored)
            }) && self.views(&entry, is_mirrored) == views;
            if is_steady && is_suspect {
                return Ok(outcome);
            }
            (is_suspect, name) = (is_steady, entry.name);
        }
        Ok(Outcome {
            unread: now.map(|_| format!("{name}: it changed faster than it could be verified")),
            ..Outcome::default()
        })
    }

    pub(super) fn catalog_extent(&self) -> (RegionId, Extent) {
        let geometry = self.unit.volume().geometry();
        let extent = Extent {
            start: geometry.catalog_data_start(),
            len: geometry.catalog_data_len(),
        };
        (RegionId(geometry.catalog_region), extent)
    }

    fn catalog_pass(&mut self) -> Result<(Outcome, Option<Catalog>), Broken> {
        let mut outcome = Outcome::default();
        let (id, extent) = self.catalog_extent();
        self.distrust_cache(&[extent]);
        for problem in self.unit.volume().superblock_problems() {
            outcome.damage.insert(problem, DamagePlace::default());
        }
        let scrubbed = self.unpaced(vec![extent], |source| {
            let mut scrubbed = Reader::open(source, id, extent.len)?.scrub(source, &mut |_| {})?;
            scrubbed.forget_history();
            Ok(scrubbed)
        });
        let noted = match scrubbed {
            Ok(scrubbed) => {
                outcome.sets = scrubbed.sets;
                let damage = scrubbed.findings.iter().filter(|finding| !finding.is_harmless());
                damage.for_each(|finding| outcome.find(CATALOG, finding));
                Ok(())
            }
            Err(error) => note(CATALOG, error, &mut outcome),
        };
        outcome.skip_unread(noted)?;
        match self.read_catalog(&mut outcome) {
            Ok(catalog) => Ok((outcome, Some(catalog))),
            Err(error) => outcome.skip_unread(Err(error)).map(|()| (outcome, None)),
        }
    }

    /// Reads the current catalog. If it is damaged, that is a finding, too.
    fn read_catalog(&self, outcome: &mut Outcome) -> Result<Catalog, Broken> {
        let (id, extent) = self.catalog_extent();
        for _ in 0..CATALOG_TRIES {
            let read = self.unpaced(vec![extent], |source| {
                let mut reader = Reader::open(source, id, extent.len)?;
                reader.read(source, &ReadOptions::default())
            });
            // After the catalog, since the medium may grow meanwhile.
            let geometry = self.unit.volume().geometry();
            let allocatable = Extent {
                start: geometry.allocatable_start,
                len: geometry.allocatable_len,
            };
            let sets = read.iter().flat_map(|it| it.snapshot.iter().chain(&it.updates));
            if let Some(newer) = Catalog::newer_version(sets) {
                return Err(Broken::Unread(format!("the catalog was {newer}")));
            }
            let problem = match read {
                Ok(reading) => match replay(reading.snapshot.as_ref(), &reading.updates, allocatable) {
                    Ok(catalog) => return Ok(catalog),
                    Err(problem) => problem,
                },
                // A manager is writing to it.
                Err(ReadError::Busy { .. }) => {
                    self.pause()?;
                    continue;
                }
                Err(error) => problem_of("catalog", error)?,
            };
            outcome.find(CATALOG, &problem);
            let reason = format!("no region was read, since the catalog cannot be: {problem}");
            return Err(Broken::Unread(reason));
        }
        let reason = "no region was read, since the catalog changed faster than it could be read";
        Err(Broken::Unread(reason.to_owned()))
    }

    fn region_pass(
        &mut self,
        entry: &RegionEntry,
        is_mirrored: bool,
        progress: &mut Progress<'_>,
    ) -> Result<Outcome, Broken> {
        let mut outcome = Outcome {
            is_mirrored,
            ..Outcome::default()
        };
        let unit = self.unit.volume().geometry().unit.0;
        // A witness has no data, and a resync verifies a mirror that is not in sync. If the medium
        // fails, the reads below say so.
        if is_mirrored && needs_resync(entry, unit, &mut self.data(entry)).unwrap_or(false) {
            return Ok(outcome);
        }
        self.distrust_cache(&entry.extents);
        let read = self.metadata_page(entry, &mut outcome);
        outcome.skip_unread(read)?;
        let read = match entry.kind {
            RegionKind::Checkpoint => self.checkpoint(entry, &mut outcome, progress),
            _ => self.raw(entry, &mut outcome, progress),
        };
        outcome.skip_unread(read)?;
        Ok(outcome)
    }

    fn distrust_cache(&self, extents: &[Extent]) {
        let medium = self.unit.volume().medium();
        for extent in extents {
            medium.distrust_cache(extent.start..extent.start + extent.len);
        }
    }

    fn metadata_page(&self, entry: &RegionEntry, outcome: &mut Outcome) -> Result<(), Broken> {
        let (name, mut page) = (&entry.name, [0; METADATA_PAGE_BYTES]);
        if let Err(source) = self.unpaced(entry.extents.clone(), |source| source.read_at(0, &mut page)) {
            let (offset, len) = (0, PAGE);
            let error = ReadError::Source { offset, len, source };
            return note((DamagedPart::MetadataPage, name), error, outcome);
        }
        if let Err(error) = MetadataPage::decode(&page) {
            outcome.find((DamagedPart::MetadataPage, name), error);
        }
        Ok(())
    }

    fn checkpoint(
        &mut self,
        entry: &RegionEntry,
        outcome: &mut Outcome,
        progress: &mut Progress<'_>,
    ) -> Result<(), Broken> {
        let (name, id, size) = (&entry.name, entry.region, entry.size);
        let scrubbed = self.paced(entry, progress, |source| {
            let scrubbed = Reader::open(source, id, size)?.scrub(source, &mut |_| {})?;
            Ok((scrubbed, source.survey_raw_part(id, size)?))
        });
        let (scrubbed, raw_part) = match scrubbed {
            Ok(both) => both,
            Err(error) => return note((DamagedPart::Unspecified, name), error, outcome),
        };
        let mut chunks = raw_part
            .lost
            .iter()
            .filter(|piece| piece.kind == PieceKind::Chunk);
        if let Some(first) = chunks.next() {
            let (count, offset) = (count(1 + chunks.count() as u64, "chunk"), first.offset);
            let finding = format!("damage in {count}, first at offset {offset}");
            outcome.find((DamagedPart::Files, name), finding);
        }
        (outcome.sets, outcome.is_outrun) = (scrubbed.sets, scrubbed.outrun);
        for finding in scrubbed.findings.iter().filter(|finding| !finding.is_harmless()) {
            if is_superseded(finding, scrubbed.snapshot) {
                outcome.superseded.insert(format!("{name}: {finding}"));
            } else {
                outcome.find((DamagedPart::Unspecified, name), finding);
            }
        }
        Ok(())
    }

    fn raw(
        &mut self,
        entry: &RegionEntry,
        outcome: &mut Outcome,
        progress: &mut Progress<'_>,
    ) -> Result<(), Broken> {
        let name = &entry.name;
        let unread = match self.paced(entry, progress, |source| unread::scan(source, 0..entry.size)) {
            Ok(unread) => unread,
            Err(error) => return note((DamagedPart::Unspecified, name), error, outcome),
        };
        for (_, message) in unread.messages() {
            outcome.find((DamagedPart::Unspecified, name), message);
        }
        match unread.gave_up_at {
            Some(offset) => Err(Broken::Unread(format!(
                "{name}: given up at offset {offset}, since the device fails"
            ))),
            None => Ok(()),
        }
    }

    /// The stored views of a mirror, which change before and after a resync.
    fn views(&self, entry: &RegionEntry, is_mirrored: bool) -> Vec<Option<[u8; VIEW_BYTES]>> {
        let view = |offset| {
            let mut bytes = [0; VIEW_BYTES];
            self.data(entry).read_at(offset, &mut bytes).ok().map(|()| bytes)
        };
        VIEW_OFFSETS
            .into_iter()
            .filter(|_| is_mirrored)
            .map(view)
            .collect()
    }

    fn data(&self, entry: &RegionEntry) -> Extents {
        Extents::new(Arc::clone(self.unit.volume().medium()), entry.extents.clone()).behind(PAGE)
    }

    fn pause(&self) -> Result<(), Broken> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(Broken::Stopped);
        }
        std::thread::sleep(PAUSE);
        Ok(())
    }

    /// Reads a region's data at the configured rate, until the unit stops.
    fn paced<T>(
        &mut self,
        entry: &RegionEntry,
        progress: &mut Progress<'_>,
        read: impl FnOnce(&mut Paced<'_, '_, Extents>) -> T,
    ) -> T {
        let data = self.data(entry);
        let mut progress = |bytes| {
            progress(bytes);
            match self.stop.load(Ordering::Relaxed) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        read(&mut Paced::new(data, &mut self.pace, &mut progress))
    }

    /// For the catalog and metadata pages. They are small, and a low rate must not delay the start.
    fn unpaced<T>(&self, extents: Vec<Extent>, read: impl FnOnce(&mut Paced<'_, '_, Extents>) -> T) -> T {
        let extents = Extents::new(Arc::clone(self.unit.volume().medium()), extents);
        read(&mut Paced::new(extents, &mut Pace::new(None), &mut |_| {
            ControlFlow::Continue(())
        }))
    }
}

/// Whether the intact `snapshot`, as generation and sequence, is newer than the damaged set.
fn is_superseded(finding: &Finding, snapshot: Option<(u64, u64)>) -> bool {
    snapshot.is_some_and(|snapshot| match finding {
        Finding::Older { after, .. } => *after < snapshot.1,
        Finding::SnapshotCorrupt {
            generation, sequence, ..
        } => (*generation, *sequence) < snapshot,
        _ => false,
    })
}

/// Records the error as damage if the region's bytes caused it.
fn note(
    place: Place<'_>,
    error: ReadError<PacedError<MediaError>>,
    outcome: &mut Outcome,
) -> Result<(), Broken> {
    outcome.find(place, problem_of(&name_of(place), error)?);
    Ok(())
}

fn name_of((part, region): Place<'_>) -> String {
    match part {
        DamagedPart::Unspecified => region.to_owned(),
        DamagedPart::Catalog => "catalog".to_owned(),
        DamagedPart::MetadataPage => format!("{region}: metadata page"),
        DamagedPart::Files => format!("{region}: contents of files"),
    }
}

/// Describes the error if the region's bytes caused it. Any other error is returned as [`Broken`].
fn problem_of(name: &str, error: ReadError<PacedError<MediaError>>) -> Result<String, Broken> {
    match error {
        ReadError::Source {
            source: PacedError::Stopped,
            ..
        } => Err(Broken::Stopped),
        ReadError::Source {
            source: PacedError::Source(error @ MediaError::Poisoned { .. }),
            ..
        } => Err(Broken::Media(error)),
        ReadError::Source {
            source: PacedError::Source(error),
            ..
        } if !error.is_unreadable() => Err(Broken::Unread(format!("{name}: {}", with_causes(&error)))),
        error @ (ReadError::Source { .. } | ReadError::Corrupt { .. } | ReadError::NotACheckpoint) => {
            Ok(error.to_string())
        }
        // The region was busy, or this process reached a limit. That says nothing about the region.
        error => Err(Broken::Unread(format!("{name}: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_is_no_damage() {
        let busy = problem_of("orders", ReadError::Busy { attempts: 8 });
        assert!(matches!(busy, Err(Broken::Unread(reason)) if reason.starts_with("orders: ")));
        let damaged = problem_of("orders", ReadError::NotACheckpoint);
        assert!(damaged.is_ok());
    }

    #[test]
    fn only_a_medium_that_refuses_everything_ends_a_round() {
        let error = |source| ReadError::Source {
            offset: 0,
            len: 1,
            source: PacedError::Source(source),
        };
        let out_of_memory = MediaError::Load {
            at: 0,
            len: 1,
            source: std::io::ErrorKind::OutOfMemory.into(),
        };
        let mut round = Outcome::default();
        let unread = problem_of("orders", error(out_of_memory)).map(drop);
        round.skip_unread(unread).unwrap();
        assert!(
            round.unread.as_ref().unwrap().starts_with("orders: "),
            "{round:?}"
        );
        assert_eq!(round.damage, BTreeMap::new(), "that is no damage");
        let refuses = MediaError::Poisoned {
            reason: "gone".to_owned(),
        };
        let refuses = problem_of("orders", error(refuses)).map(drop);
        assert!(matches!(round.skip_unread(refuses), Err(Broken::Media(_))));
    }
}
