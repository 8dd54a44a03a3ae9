//! Restores a directory as a new region: as it was stored, or compacted into a smaller one.

use std::io::Write;

use outlive::Primary;
use outlive_directory::{Backlog, Compaction, Packer, SnapshotParser, has_changes};

use super::Restore;
use super::regions::append;
use super::sizing::{Creator, original_shape};
use crate::format::{Entry, Image, Part};
use crate::places::Places;
use crate::scratch::{failed, is_of_scratch, scratch_file};
use crate::store::stripes;
use crate::{Error, Progress, Result};

/// A compaction holds all names in memory. So if a snapshot has more parts than those of about
/// 100,000 files, it is compacted only for units that lack the original's room.
const MOST_PARTS: u64 = 300_000;

type Stored<'a> = (&'a Image, &'a Places);

impl Restore {
    /// Returns the region's owner, and the time of its last commit.
    pub(super) fn fill_directory(
        &self,
        part: &(Part, Vec<Entry>),
        mut creator: Creator<'_>,
        progress: Progress<'_>,
    ) -> Result<(Primary, u64)> {
        let base = part.0.snapshots.last().ok_or_else(stripes::incomplete)?;
        let (image, mut parts) = (stripes::image(&self.store, base.image)?, 0);
        let places = Places::of(&self.store, &image, |_| {
            parts += 1;
            Ok(())
        })?;
        let (stored, mut shape) = ((&image, &places), original_shape(part));
        shape.raw_bytes = shape.raw_bytes.max(places.end_bytes());
        let (primary, compaction) = match (parts > MOST_PARTS).then(|| (creator.create)(shape.spec())) {
            None | Some(Err(Error::Region(outlive::Error::NoSpace { .. }))) => match self
                .compaction(part, stored)?
            {
                Some(plan) => {
                    let [usual, least] = [plan.usual_size(), plan.least_size()].map(|size| plan.region(size));
                    let (primary, is_original) = creator.fitting(shape.spec(), usual, least)?;
                    (primary, (!is_original).then_some(plan))
                }
                None => ((creator.create)(shape.spec())?, None),
            },
            Some(created) => (created?, None),
        };
        let primary = match compaction.map(|it| self.write_compacted(part, stored, it, &primary, progress)) {
            None => primary,
            Some(Err(error)) if is_of_scratch(&error) => {
                primary.close()?;
                creator.instead_of_compacted(shape.spec(), error)?
            }
            Some(written) => return Ok((primary, written?)),
        };
        let commit_ms = self.write_as_stored(part, stored, &primary, progress)?;
        Ok((primary, commit_ms))
    }

    /// `None` if the directory was cleared. The restored region must then keep what the clear hid.
    pub(super) fn compaction(
        &self,
        part: &(Part, Vec<Entry>),
        (image, places): Stored<'_>,
    ) -> Result<Option<Compaction>> {
        let (mut compaction, mut parser) = (
            Compaction::new(places.chunk_bytes as u64),
            SnapshotParser::default(),
        );
        for piece in stripes::payload(&self.store, image, 0) {
            parser.feed(&piece?, |part| compaction.add_part(&part))?;
        }
        let mut is_cleared = false;
        self.replay(part, &|_| (), |set| {
            is_cleared |= set.update.is_none();
            let update = set.update.filter(|update| !is_cleared && has_changes(update));
            Ok(update.map_or(Ok(()), |update| compaction.add_update(update))?)
        })?;
        Ok((!is_cleared).then_some(compaction))
    }

    fn write_compacted(
        &self,
        part: &(Part, Vec<Entry>),
        (image, places): Stored<'_>,
        compaction: Compaction,
        primary: &Primary,
        progress: Progress<'_>,
    ) -> Result<u64> {
        let saving = primary.begin_save()?;
        let packer = scratch_file().and_then(|file| compaction.pack(saving, file));
        self.pack(
            part,
            (image, places),
            packer.map_err(failed)?,
            &|_| false,
            progress,
        )
    }

    /// Gives the packer all that it needs, and commits. It shares the stripes for which `is_held`
    /// holds with its region, so those are not fetched. Returns the time of the last commit.
    pub(super) fn pack(
        &self,
        part: &(Part, Vec<Entry>),
        (image, places): Stored<'_>,
        mut packer: Packer,
        is_held: &dyn Fn(usize) -> bool,
        progress: Progress<'_>,
    ) -> Result<u64> {
        let mut needed = Vec::new();
        for stripe in 0..places.stripes() {
            let mut chunks = places.chunks(stripe)?;
            let bytes = (chunks.len() * places.chunk_bytes) as u64;
            chunks.retain(|chunk| packer.needs(chunk.file, chunk.index));
            if chunks.is_empty() || is_held(stripe) {
                packer
                    .share(chunks.iter().map(|it| (it.file, it.index, it.sum)))
                    .map_err(failed)?;
                progress(bytes);
            } else {
                needed.push(stripe);
            }
        }
        for runs in self.chunks((image, places), needed.into_iter(), progress) {
            for run in runs? {
                let index = run.file_offset / places.chunk_bytes as u64;
                packer.add_chunks(run.file, index, &run.bytes).map_err(failed)?;
            }
        }
        let commit_ms = self.replay(part, progress, |set| {
            let update = set.update.filter(|update| has_changes(update));
            update.map_or(Ok(()), |update| packer.add_update(update).map_err(failed))
        })?;
        packer.finish().map_err(failed)?;
        Ok(commit_ms)
    }

    /// Chunks keep their places, so the snapshot stays as it is.
    fn write_as_stored(
        &self,
        part: &(Part, Vec<Entry>),
        (image, places): Stored<'_>,
        primary: &Primary,
        progress: Progress<'_>,
    ) -> Result<u64> {
        let mut saving = primary.begin_save()?;
        // Copied, since a short run would keep its whole stripe in memory until it is sent.
        for runs in self.chunks((image, places), 0..places.stripes(), progress) {
            for run in runs? {
                saving.write_raw(run.raw_offset, run.bytes.to_vec())?;
            }
        }
        for piece in stripes::payload(&self.store, image, 0) {
            // The commit returns the error.
            if saving.write_all(&piece?).is_err() {
                break;
            }
        }
        saving.commit()?.wait()?;
        let (mut backlog, mut last) = (Backlog::new(places.chunk_bytes as u64), None);
        let commit_ms = self.replay(part, progress, |set| {
            match set.update {
                Some(update) if !has_changes(update) => return Ok(()),
                Some(update) => backlog.add(update)?,
                None => {}
            }
            append(primary, set, &mut last)
        })?;
        last.map(|commit| commit.wait()).transpose()?;
        backlog.make_room(primary)?;
        Ok(commit_ms)
    }
}
