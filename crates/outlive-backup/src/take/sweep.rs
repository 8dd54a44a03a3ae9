//! Removes the objects that no kept span needs.
//!
//! A later head, of this writer or of a successor, refers only to what is needed now and to newer
//! objects. So a sweep is safe however long it is paused.

use std::ops::RangeInclusive;

use crate::format::frame::{self, Kind};
use crate::format::{Entry, Head, Id, Image, Span};
use crate::store::{folder, heads, index, stripes};
use crate::{Error, Result, Store};

pub(super) struct Sweep {
    pub(super) store: Store,
    /// A committed head.
    pub(super) head: Head,
    /// The spans and images that the writer is working on, which a later head may need.
    pub(super) drafts: Vec<Span>,
    pub(super) images: Vec<Image>,
    /// Only lower ids are removed.
    pub(super) below: Id,
}

/// The objects of a store in order, and which of them are needed.
struct Marks<'a> {
    store: &'a Store,
    listed: Vec<Id>,
    is_needed: Vec<bool>,
}

impl Sweep {
    /// Removes nothing from a backup that lacks an object, and fails instead.
    pub(super) fn run(&self) -> Result<()> {
        let store = &self.store;
        let listed = store.wait(store.objects().list("data"))?;
        let mut marks = Marks {
            store,
            is_needed: vec![false; listed.len()],
            listed,
        };
        match self.mark(&mut marks) {
            // A successor may have removed what this head still has.
            Err(Error::Damaged(_))
                if heads::newest(store)?.is_some_and(|(_, it)| it.writer != self.head.writer) =>
            {
                return Ok(());
            }
            Err(Error::Damaged(what)) => {
                return Err(Error::Damaged(format!(
                    "{what}; run `outlive backup verify`, and back up to a new place"
                )));
            }
            marked => marked?,
        }
        let all = marks.listed.into_iter().zip(marks.is_needed);
        let unneeded: Vec<_> = all
            .filter(|(id, is_needed)| !is_needed && *id < self.below)
            .map(|(id, _)| id)
            .collect();
        store.wait(store.objects().delete(&unneeded))?;
        if let Some(Err(error)) = store.folder().map(|path| folder::tidy(path, self.below.epoch)) {
            tracing::debug!(%error, "files of an earlier writer stay until the next sweep");
        }
        if let Some(Err(error)) = store.folder().map(folder::reserve) {
            tracing::debug!(%error, "no room is reserved until the next sweep");
        }
        Ok(())
    }

    fn mark(&self, marks: &mut Marks<'_>) -> Result<()> {
        let Head {
            earlier,
            current,
            tracks,
            kept_from_ms,
            ..
        } = &self.head;
        index::walk(&self.store, earlier, &(*kept_from_ms..=u64::MAX), &mut |entry| {
            marks.object(entry.object)?;
            match entry.level {
                0 => marks.span(&self.store.record(entry.object, Kind::Span)?),
                _ => Ok(()),
            }
        })?;
        current
            .iter()
            .chain(&self.drafts)
            .try_for_each(|span| marks.span(span))?;
        self.images.iter().try_for_each(|image| marks.layers(image))?;
        tracks
            .iter()
            .try_for_each(|track| marks.journal(&track.journal, &(track.start + 1..=u64::MAX)))
    }
}

impl Marks<'_> {
    fn span(&mut self, span: &Span) -> Result<()> {
        for part in &span.parts {
            self.journal(&part.journal, &part.sequences())?;
            for snapshot in &part.snapshots {
                if snapshot.image != Id::NONE && self.object(snapshot.image)? {
                    self.layers(&stripes::image(self.store, snapshot.image)?)?;
                }
            }
        }
        Ok(())
    }

    fn layers(&mut self, image: &Image) -> Result<()> {
        let mut layers = image
            .payload
            .iter()
            .chain(&image.raw)
            .flat_map(|stripe| &stripe.layers);
        layers.try_for_each(|layer| self.object(layer.object).map(drop))
    }

    fn journal(&mut self, journal: &[Entry], range: &RangeInclusive<u64>) -> Result<()> {
        index::walk(self.store, journal, range, &mut |entry| {
            self.object(entry.object).map(drop)
        })
    }

    /// Returns whether the object was not marked before.
    fn object(&mut self, id: Id) -> Result<bool> {
        let at = self
            .listed
            .binary_search(&id)
            .map_err(|_| frame::damaged(id, "is missing"))?;
        Ok(!std::mem::replace(&mut self.is_needed[at], true))
    }
}
