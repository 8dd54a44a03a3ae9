//! Checks the objects that the kept spans need, and removes the others.
//!
//! A later head, of this writer or of a successor, refers only to what is needed now and to newer
//! objects. So a sweep is safe however long it is paused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::{now_ms, reread};
use crate::format::frame::{self, Kind};
use crate::format::{Checked, Entry, Head, Id, Image, Span};
use crate::store::{Listed, folder, heads, index, stripes};
use crate::{Error, Result, Store};

/// The least that a writer's first sweep rereads in a folder, and in an object store.
const FIRST_BYTES: (u64, u64) = (64 << 20, 4 << 20);
/// Damaged objects that a head names.
const MOST_NAMED: usize = 16;

pub(super) struct Sweep {
    pub(super) store: Store,
    /// A committed head.
    pub(super) head: Head,
    /// The spans and images that the writer is working on, which a later head may need.
    pub(super) drafts: Vec<Span>,
    pub(super) images: Vec<Image>,
    /// Only lower ids are removed.
    pub(super) below: Id,
    pub(super) is_first: bool,
}

/// What a sweep has found.
pub(super) struct Swept {
    pub(super) checked: Checked,
    /// The newest damaged object that further commits would build on.
    pub(super) present: Option<(Id, String)>,
}

/// Which times need an object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Past,
    Present,
}

/// The objects of a store in order, and which of them are needed.
struct Marks<'a> {
    store: &'a Store,
    listed: Vec<Listed>,
    needs: Vec<Option<Need>>,
    /// What is being marked. An object is marked right before it is read.
    at: (Need, Id),
    damaged: BTreeMap<(Need, Id), String>,
}

impl Checked {
    /// Fails while a kept time is known to be damaged.
    pub(super) fn verdict(&self) -> Result<()> {
        self.damaged.last().map_or(Ok(()), |(_, what)| Err(Error::Damaged(format!(
"{what}; `outlive backup verify` lists the times that are whole: put the object back, let the others expire with --keep-for, or back up to a new place"
))))
    }
}

impl Sweep {
    /// Removes nothing from a damaged backup, so that it can be mended by hand.
    pub(super) fn run(&self) -> Result<Swept> {
        let (store, at_ms) = (&self.store, now_ms());
        let listed = store.wait(store.objects().list("data"))?;
        let mut marks = Marks {
            store,
            needs: vec![None; listed.len()],
            listed,
            at: (Need::Present, Id::NONE),
            damaged: BTreeMap::new(),
        };
        self.mark(&mut marks)?;
        let mut unneeded = marks.take_unneeded();
        unneeded.retain(|id| *id < self.below);
        let reread = self.reread(&mut marks)?;
        if marks.damaged.is_empty() {
            self.remove(&unneeded)?;
        } else if heads::newest(store)?.is_some_and(|(_, it)| it.writer != self.head.writer) {
            // A successor may have removed what this head still has.
            marks.damaged.clear();
        }
        let named = |((_, id), what): (&(Need, Id), &String)| (*id, what.clone());
        let damaged = marks.damaged.iter().map(named).collect();
        Ok(Swept {
            checked: Checked {
                at_ms,
                reread,
                damaged,
            },
            present: marks
                .damaged
                .range((Need::Present, Id::NONE)..)
                .next_back()
                .map(named),
        })
    }

    /// Reads the objects that are suspect or due, one at a time. Returns whose turn was the last.
    fn reread(&self, marks: &mut Marks<'_>) -> Result<Option<Id>> {
        let (store, last) = (&self.store, &self.head.checked);
        let elapsed_ms = now_ms().saturating_sub(last.at_ms);
        let least = match store.folder() {
            _ if !self.is_first => 0,
            Some(_) => FIRST_BYTES.0,
            None => FIRST_BYTES.1,
        };
        // Nothing is overdue in a new backup. Nor could a closed head record the work.
        let is_due = last.at_ms > 0 && !self.head.is_closed;
        let bytes = least.max(reread::due_bytes(
            &marks.listed,
            if is_due { elapsed_ms } else { 0 },
        ));
        let in_turn = reread::in_turn(&marks.listed, last.reread, bytes);
        let mut all = BTreeSet::from_iter(reread::touched(
            &marks.listed,
            elapsed_ms + heads::MOST_SKEW_MS,
            bytes,
        ));
        all.extend(last.damaged.iter().map(|(id, _)| id).chain(&in_turn));
        for id in all {
            if let Some(need) = marks.position(id).and_then(|at| marks.needs[at]) {
                marks.at = (need, id);
                marks.noting(|_| frame::check(id, &store.wait(store.objects().read(id, None))?))?;
            }
        }
        Ok(in_turn.last().copied())
    }

    fn remove(&self, unneeded: &[Id]) -> Result<()> {
        let store = &self.store;
        store.wait(store.objects().delete(unneeded))?;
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
        for span in current.iter().chain(&self.drafts) {
            marks.noting(|marks| marks.span(span))?;
        }
        self.images.iter().try_for_each(|image| marks.layers(image))?;
        for track in tracks {
            marks.noting(|marks| marks.journal(&track.journal, &(track.start + 1..=u64::MAX)))?;
        }
        marks.at.0 = Need::Past;
        marks.noting(|marks| {
            index::walk(&self.store, earlier, &(*kept_from_ms..=u64::MAX), &mut |entry| {
                marks.object(entry.object)?;
                match entry.level {
                    0 => marks.noting(|marks| marks.span(&self.store.record(entry.object, Kind::Span)?)),
                    _ => Ok(()),
                }
            })
        })
    }
}

impl Marks<'_> {
    /// Notes the damage at which `work` ends.
    fn noting(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        match work(self) {
            Err(Error::Damaged(what)) => self.damaged.insert(self.at, what),
            done => return done,
        };
        if self.damaged.len() > MOST_NAMED {
            self.damaged.pop_first();
        }
        Ok(())
    }

    /// Leaves only the needed objects in the list.
    fn take_unneeded(&mut self) -> Vec<Id> {
        let mut needs = self.needs.iter();
        let unneeded = self.listed.extract_if(.., |_| needs.next() == Some(&None));
        let unneeded = unneeded.map(|it| it.id).collect();
        self.needs.retain(Option::is_some);
        unneeded
    }

    fn position(&self, id: Id) -> Option<usize> {
        self.listed.binary_search_by_key(&id, |it| it.id).ok()
    }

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

    /// Returns whether the object exists, and was not marked before.
    fn object(&mut self, id: Id) -> Result<bool> {
        self.at.1 = id;
        let Some(at) = self.position(id) else {
            return self
                .noting(|_| Err(frame::damaged(id, "is missing")))
                .map(|()| false);
        };
        let is_new = self.needs[at].is_none();
        self.needs[at].get_or_insert(self.at.0);
        Ok(is_new)
    }
}
