//! Restores a backup as new regions.

use std::collections::HashMap;
use std::io::Write;

use bytes::Bytes;
use outlive::{Commit, Primary, RegionSpec, SaveOptions, Session};
use outlive_directory::{Backlog, has_changes};

use super::staging::Staging;
use super::{Restore, Restored};
use crate::format::layer::STRIPE_BYTES;
use crate::format::{Content, Entry, Image, Part, Set, Shape, Snapshot};
use crate::places::Places;
use crate::store::stripes;
use crate::{Error, Progress, Result, family, index_of};

/// The new sequence of each snapshot, by its region's suffix and its old sequence.
type Sequences = HashMap<(String, u64), u64>;

impl Restore {
    /// Creates the region `name`, and those of its ranks. `adjust` sets their mirrors.
    ///
    /// # Errors
    /// [`Error::Exists`], [`Error::Region`], [`Error::Damaged`]; errors of the store. No region
    /// `name` is created then.
    pub fn to_regions(
        &self,
        session: &Session,
        name: &str,
        adjust: impl Fn(RegionSpec) -> RegionSpec,
        progress: Progress<'_>,
    ) -> Result<Restored> {
        self.to_finished_regions(session, name, |_, spec| adjust(spec), |_, _| Ok(()), progress)
    }

    /// The same. Both functions get the name of a region's original. `finish` also gets the
    /// temporary name of the new one, which is whole and closed by then.
    pub(crate) fn to_finished_regions(
        &self,
        session: &Session,
        name: &str,
        adjust: impl Fn(&str, RegionSpec) -> RegionSpec,
        finish: impl Fn(&str, &str) -> Result<()>,
        progress: Progress<'_>,
    ) -> Result<Restored> {
        let originals = self.names();
        let names = self
            .parts
            .iter()
            .map(|(part, _)| format!("{name}{}", part.suffix));
        let content = match self.content {
            Content::Directory => Some(outlive::Content::Directory),
            Content::Pair => Some(outlive::Content::Pair),
            Content::Group => Some(outlive::Content::Group),
            // A heap or a training run is recognised, until its next owner declares it.
            Content::Sets => None,
        };
        let mut staging = Staging::new(session, names.collect(), content)?;
        let (mut primaries, mut sequences, mut commit_ms) = (Vec::new(), Sequences::new(), 0);
        // The named region comes last, since a manifest has the sequences of the others.
        for (at, part) in self.parts.iter().enumerate().rev() {
            let beyond = (
                part.0.reach.generation,
                part.0.reach.sequence.max(self.last_sequence),
            );
            let create = |shape: Shape| staging.create(at, &adjust(&originals[at], shape.spec()), beyond);
            let filled = match self.content {
                Content::Directory => self.fill_directory(part, create, progress),
                _ => self.fill(part, create, (name, &mut sequences), progress),
            };
            let (primary, last_ms) = filled.map_err(|error| self.explain(error))?;
            primaries.push(primary);
            commit_ms = commit_ms.max(last_ms);
        }
        primaries.into_iter().try_for_each(Primary::close)?;
        for (at, original) in originals.iter().enumerate() {
            finish(original, &staging.staged(at))?;
        }
        staging.publish(Vec::new())?;
        Ok(self.restored(commit_ms))
    }

    /// Returns the region's owner, and the time of its last commit.
    fn fill(
        &self,
        part: &(Part, Vec<Entry>),
        create: impl FnOnce(Shape) -> Result<Primary>,
        (name, sequences): (&str, &mut Sequences),
        progress: Progress<'_>,
    ) -> Result<(Primary, u64)> {
        let Part {
            suffix, snapshots, ..
        } = &part.0;
        let primary = create(shape_for(part))?;
        for Snapshot {
            mark,
            label,
            is_pinned,
            image,
            ..
        } in snapshots
        {
            let image = stripes::image(&self.store, *image)?;
            let options = SaveOptions::default()
                .dated(mark.time_ms())
                .label(label)
                .pinned(*is_pinned);
            if self.content == Content::Group && suffix.is_empty() {
                let old = stripes::payload(&self.store, &image, 0)
                    .collect::<Result<Vec<_>>>()?
                    .concat();
                let sequence_of = |suffix: &str, old| sequences.get(&(suffix.to_owned(), old)).copied();
                let new = family::rewrite_manifest(&old, (&self.name, name), sequence_of);
                primary.save_with([new.unwrap_or(old).into()], &options)?.wait()?;
            } else {
                sequences.insert(
                    (suffix.clone(), mark.sequence),
                    self.save(&primary, &image, &options, progress)?,
                );
            }
        }
        let mut last = None;
        let commit_ms = self.replay(part, progress, |set| append(&primary, set, &mut last))?;
        last.map(|commit| commit.wait()).transpose()?;
        Ok((primary, commit_ms))
    }

    /// Saves a payload, and returns its new sequence.
    fn save(
        &self,
        primary: &Primary,
        image: &Image,
        options: &SaveOptions,
        progress: Progress<'_>,
    ) -> Result<u64> {
        let mut pieces = stripes::payload(&self.store, image, 0);
        // The stripe at hand, and where it ends in the payload.
        let (mut piece, mut end) = (Bytes::new(), 0);
        let receipt = primary.save_from(image.payload_bytes, options, |offset, mut into| {
            let mut offset = index_of(offset);
            progress(into.len() as u64);
            // A save goes back after a lost connection.
            if offset < end - piece.len() {
                pieces = stripes::payload(&self.store, image, offset / STRIPE_BYTES);
                end = offset / STRIPE_BYTES * STRIPE_BYTES;
            }
            while !into.is_empty() {
                while offset >= end {
                    piece = pieces.next().ok_or_else(stripes::incomplete)??;
                    end += piece.len();
                }
                let (now, later) = into.split_at_mut(into.len().min(end - offset));
                now.copy_from_slice(&piece[piece.len() - (end - offset)..][..now.len()]);
                (offset, into) = (offset + now.len(), later);
            }
            Ok::<_, Error>(())
        })?;
        Ok(receipt.sequence)
    }

    /// Like [`fill`](Self::fill). Chunks keep their places, so the snapshot stays as it is.
    fn fill_directory(
        &self,
        part: &(Part, Vec<Entry>),
        create: impl FnOnce(Shape) -> Result<Primary>,
        progress: Progress<'_>,
    ) -> Result<(Primary, u64)> {
        let base = part.0.snapshots.last().ok_or_else(stripes::incomplete)?;
        let image = stripes::image(&self.store, base.image)?;
        let places = Places::of(&self.store, &image, |_| Ok(()))?;
        let mut shape = shape_for(part);
        shape.raw_bytes = shape.raw_bytes.max(places.end_bytes());
        let primary = create(shape)?;
        let mut saving = primary.begin_save()?;
        // Copied, since a short run would keep its whole stripe in memory until it is sent.
        for runs in self.chunks((&image, &places), 0..places.stripes(), progress) {
            for run in runs? {
                saving.write_raw(run.raw_offset, run.bytes.to_vec())?;
            }
        }
        for piece in stripes::payload(&self.store, &image, 0) {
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
            append(&primary, set, &mut last)
        })?;
        last.map(|commit| commit.wait()).transpose()?;
        backlog.make_room(&primary)?;
        Ok((primary, commit_ms))
    }
}

/// The original's shape, with a longer journal if the span has skipped snapshots.
fn shape_for((part, segments): &(Part, Vec<Entry>)) -> Shape {
    let bytes = segments
        .iter()
        .map(|segment| segment.bytes)
        .fold(0, u64::saturating_add);
    // A journal keeps up to a 16th for marks.
    let journal_bytes = part.shape.journal_bytes.max(bytes.saturating_add(bytes / 4));
    Shape {
        journal_bytes,
        ..part.shape
    }
}

/// The `last` commit covers all before it.
pub(crate) fn append(primary: &Primary, set: &Set<'_>, last: &mut Option<Commit>) -> Result<()> {
    *last = Some(match set.update {
        Some(update) => primary.append_dated(update, set.time_ms)?,
        None => primary.clear()?,
    });
    Ok(())
}
