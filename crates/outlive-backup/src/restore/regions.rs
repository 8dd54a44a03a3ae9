//! Restores a backup as new regions.

use std::collections::HashMap;

use bytes::Bytes;
use outlive::writing::SaveOptions;
use outlive::{Commit, Primary, RegionSpec, Session};

use super::sizing::{Creator, Sizing, original_shape};
use super::staging::Staging;
use super::{Restore, Restored};
use crate::format::layer::STRIPE_BYTES;
use crate::format::{Content, Entry, Image, Part, Set, Snapshot};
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
        let sizing = Sizing {
            may_be_fixed: false,
            warn: &|text| tracing::warn!("{text}"),
        };
        self.to_finished_regions(
            session,
            name,
            sizing,
            |_, spec| adjust(spec),
            |_, _| Ok(()),
            progress,
        )
    }

    /// The same. Both functions get the name of a region's original. `finish` also gets the
    /// temporary name of the new one, which is whole and closed by then.
    pub(crate) fn to_finished_regions(
        &self,
        session: &Session,
        name: &str,
        sizing: Sizing<'_>,
        adjust: impl Fn(&str, RegionSpec) -> RegionSpec,
        finish: impl Fn(&str, &str) -> Result<()>,
        progress: Progress<'_>,
    ) -> Result<Restored> {
        self.outlasting_expiry(|moment| {
            moment.create_regions(session, name, sizing, &adjust, &finish, progress)
        })
    }

    fn create_regions(
        &self,
        session: &Session,
        name: &str,
        sizing: Sizing<'_>,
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
            Content::Directory => Some(outlive::layers::Content::Directory),
            Content::Pair => Some(outlive::layers::Content::Pair),
            Content::Group => Some(outlive::layers::Content::Group),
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
            let create = &mut |spec| staging.create(at, &adjust(&originals[at], spec), beyond);
            let creator = Creator { sizing, name, create };
            let filled = match self.content {
                Content::Directory => self.fill_directory(part, creator, progress),
                _ => self.fill(part, creator, (name, &mut sequences), progress),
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
        creator: Creator<'_>,
        (name, sequences): (&str, &mut Sequences),
        progress: Progress<'_>,
    ) -> Result<(Primary, u64)> {
        let Part {
            suffix, snapshots, ..
        } = &part.0;
        let primary = match self.content {
            Content::Pair => creator.for_pair(part)?,
            _ => (creator.create)(original_shape(part).spec())?,
        };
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
}

/// The `last` commit covers all before it.
pub(crate) fn append(primary: &Primary, set: &Set<'_>, last: &mut Option<Commit>) -> Result<()> {
    *last = Some(match set.update {
        Some(update) => primary.append_dated(update, set.time_ms)?,
        None => primary.clear()?,
    });
    Ok(())
}
