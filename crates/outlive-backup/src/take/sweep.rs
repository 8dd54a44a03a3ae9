//! Checks the objects that the kept spans need, and removes the others.
//!
//! A later head, of this writer or of a successor, refers only to what is needed now and to newer
//! objects. So a sweep is safe however long it is paused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::{now_ms, reread, sample};
use crate::format::commit::{SITE, State};
use crate::format::frame::{self, Kind};
use crate::format::pack::Loose;
use crate::format::{Checked, Entry, Head, Id, Image, Span};
use crate::store::{Listed, folder, heads, index, keys, stripes};
use crate::{Error, Result, Store};

/// Damaged objects that a head names.
const MOST_NAMED: usize = 16;
/// Objects on one page of a listing. A page costs as much as so many reads, and so does a write.
const PAGE_OBJECTS: u64 = 1000;
const READS_FOR_LISTING: u64 = 13;
/// The download of so many bytes costs as much as a read.
const BYTES_FOR_READ: u64 = 4400;
/// About what S3 sends for each object in a listing.
const LISTED_BYTES: u64 = 300;
/// A sweep's commit, its confirmation, and the first page.
const LEAST_REQUESTS: u64 = 3;

pub(super) struct Sweep {
    /// That of a confirmed commit.
    pub(super) state: State,
    /// One for each head.
    pub(super) drafts: Vec<Arc<Drafts>>,
    /// The objects that were added after their region's head was published.
    pub(super) unpublished: BTreeSet<Id>,
    /// Only lower ids are removed.
    pub(super) below: Id,
}

/// What a region's writer is working on, and a later head may need.
#[derive(Default)]
pub(super) struct Drafts {
    pub(super) spans: Vec<Span>,
    pub(super) images: Vec<Image>,
}

pub(super) struct Swept {
    pub(super) findings: BTreeMap<String, Finding>,
    /// What it cost to find the needed objects, in reads.
    pub(super) reads: u64,
    pub(super) has_expired: bool,
    /// Why objects have stayed that are not needed.
    pub(super) undeleted: Option<Error>,
}

/// What a sweep has found under one name.
pub(super) struct Finding {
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
    loose: &'a Loose,
    /// With the position of the head that needs the object. Heads share none.
    needs: Vec<Option<(u32, Need)>>,
    /// What is being marked. An object is marked right before it is read.
    head: u32,
    at: (Need, Id),
    damaged: BTreeMap<u32, BTreeMap<(Need, Id), String>>,
}

impl Swept {
    pub(super) fn verdict(self) -> Result<()> {
        self.findings
            .values()
            .try_for_each(|found| found.checked.verdict())?;
        self.undeleted.map_or(Ok(()), Err)
    }
}

impl Checked {
    /// Fails while a kept time is known to be damaged.
    pub(super) fn verdict(&self) -> Result<()> {
        self.damaged.last().map_or(Ok(()), |(_, what)| Err(Error::Damaged(format!(
"{what}; no old data is deleted meanwhile, and `outlive backup verify` lists the times that are whole: put the object back, let the others expire with --keep-for, or back up to a new place"
))))
    }
}

impl Sweep {
    /// Removes nothing from a damaged backup: a damaged index hides which objects are needed, and
    /// their names do not tell their regions.
    pub(super) fn run(&self, store: &Store, is_first: bool) -> Result<Swept> {
        let State {
            root, heads, loose, ..
        } = &self.state;
        let (store, at_ms) = (&store.with_loose(loose.clone()), now_ms());
        keys::keep(store)?;
        let mut listed = store.wait(store.objects().list("data", None))?;
        let objects = listed.len() as u64;
        listed.retain(|it| !loose.contains_key(&it.id));
        let mut marks = Marks {
            store,
            needs: vec![None; listed.len()],
            listed,
            loose,
            head: 0,
            at: (Need::Present, Id::NONE),
            damaged: BTreeMap::new(),
        };
        for (head, drafts) in heads.values().zip(&self.drafts) {
            marks.all_of(head, drafts)?;
            marks.head += 1;
        }
        let reads = store.view().requests()
            + (objects / PAGE_OBJECTS + LEAST_REQUESTS) * READS_FOR_LISTING
            + (store.view().fetched_bytes() + objects * LISTED_BYTES) / BYTES_FOR_READ;
        let mut unneeded = marks.take_unneeded();
        unneeded.retain(|id| *id < self.below && !self.unpublished.contains(id));
        let reread = self.reread(&mut marks, at_ms, is_first)?;
        let mut undeleted = None;
        if marks.damaged.is_empty() {
            undeleted = self.remove(store, &unneeded).err();
        } else if heads::tip(store)?.is_some_and(|tip| tip.commit.root.writer != root.writer) {
            // A successor may have removed what these heads still have.
            marks.damaged.clear();
        }
        let named = |((_, id), what): (&(Need, Id), &String)| (*id, what.clone());
        let findings = heads.keys().zip(0..).map(|(name, at)| {
            let damaged = marks.damaged.remove(&at).unwrap_or_default();
            let present = damaged.range((Need::Present, Id::NONE)..).next_back().map(named);
            let damaged = damaged.iter().map(named).collect();
            let checked = Checked {
                at_ms,
                reread,
                damaged,
            };
            (name.clone(), Finding { checked, present })
        });
        Ok(Swept {
            findings: findings.collect(),
            reads,
            has_expired: false,
            undeleted,
        })
    }

    /// Reads the objects that are suspect or due, one at a time. Returns [`Checked::reread`].
    fn reread(&self, marks: &mut Marks<'_>, at_ms: u64, is_first: bool) -> Result<Option<Id>> {
        let (store, checks) = (marks.store, self.state.heads.values().map(|head| &head.checked));
        let Some(last) = checks.clone().max_by_key(|checked| checked.at_ms) else {
            return Ok(None);
        };
        // Nothing is overdue in a new backup. Nor could a closed head record the work.
        let is_due = last.at_ms > 0 && !self.state.root.is_closed;
        let (mut all, next) = if store.folder().is_some() {
            reread::choose(&marks.listed, last, at_ms, is_due, is_first)
        } else {
            let mut chosen = BTreeSet::new();
            if is_due {
                chosen.extend(sample::in_turn(&marks.listed, last.at_ms, at_ms));
                chosen.extend(sample::overwritten(&marks.listed, last, at_ms));
            }
            if is_first {
                chosen.extend(sample::newest_small(&marks.listed));
            }
            let unstored = self.unpublished.iter().chain(self.state.loose.keys());
            (chosen, unstored.chain([&self.below]).min().copied())
        };
        all.extend(checks.flat_map(|it| &it.damaged).map(|(id, _)| id));
        for id in all {
            if let Some((head, need)) = marks.position(id).and_then(|at| marks.needs[at]) {
                (marks.head, marks.at) = (head, (need, id));
                marks.noting(|_| frame::check(id, &store.wait(store.objects().read(id, None))?))?;
            }
        }
        Ok(next)
    }

    fn remove(&self, store: &Store, unneeded: &[Id]) -> Result<()> {
        store.wait(store.objects().delete(unneeded))?;
        if let Some(Err(error)) = store.folder().map(|path| folder::tidy(path, self.below.epoch)) {
            tracing::debug!(%error, "files of an earlier writer stay until the next sweep");
        }
        if let Some(Err(error)) = store.folder().map(folder::reserve) {
            tracing::debug!(%error, "no room is reserved until the next sweep");
        }
        Ok(())
    }
}

impl Marks<'_> {
    fn all_of(&mut self, head: &Head, drafts: &Drafts) -> Result<()> {
        let (store, is_site) = (self.store, head.name == SITE);
        self.at.0 = Need::Present;
        for span in head.current.iter().chain(&drafts.spans) {
            self.noting(|marks| marks.span(span))?;
        }
        drafts.images.iter().try_for_each(|image| self.layers(image))?;
        for track in &head.tracks {
            self.noting(|marks| marks.journal(&track.journal, &(track.start + 1..=u64::MAX)))?;
        }
        if let Some(newest) = head.earlier.last().filter(|_| is_site) {
            self.noting(|marks| marks.journal(&head.earlier, &(newest.last..=u64::MAX)))?;
        }
        self.at.0 = Need::Past;
        self.noting(|marks| {
            index::walk(
                store,
                &head.earlier,
                &(head.kept_from_ms..=u64::MAX),
                &mut |entry| {
                    marks.object(entry.object)?;
                    match entry.level {
                        0 if !is_site => {
                            marks.noting(|marks| marks.span(&store.record(entry.object, Kind::Span)?))
                        }
                        _ => Ok(()),
                    }
                },
            )
        })
    }

    /// Notes the damage at which `work` ends.
    fn noting(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let what = match work(self) {
            Err(Error::Damaged(what)) => what,
            done => return done,
        };
        let damaged = self.damaged.entry(self.head).or_default();
        damaged.insert(self.at, what);
        if damaged.len() > MOST_NAMED {
            damaged.pop_first();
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

    /// Returns whether the object exists, and may not have been marked before.
    fn object(&mut self, id: Id) -> Result<bool> {
        self.at.1 = id.stored();
        if self.loose.contains_key(&id.stored()) {
            return Ok(true);
        }
        let Some(at) = self.position(id.stored()) else {
            return self
                .noting(|_| Err(frame::damaged(id, "is missing")))
                .map(|()| false);
        };
        let is_new = id.is_packed() || self.needs[at].is_none();
        self.needs[at].get_or_insert((self.head, self.at.0));
        Ok(is_new)
    }
}
