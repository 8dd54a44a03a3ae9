//! An owner's epoch in its region's lineage, and what the owner does if the region goes back.

use std::hash::{BuildHasher, RandomState};

use outlive_layout::lineage::{Original, RECORDS, Record, Records};
use outlive_layout::{Recovery, Source as _, Writer};

use super::Primary;
use super::engine::Engine;
use super::shared::PrimaryShared;
use crate::clock::now_ns;
use crate::link::Link;
use crate::{Backup, Epoch, Error, Level, Lineage, Place, Relation, Result};

/// A state that a process has when it opens a region.
#[derive(Clone, Copy, Default)]
pub(crate) struct Brought<'a> {
    /// New sets get higher sequences than this one.
    pub(crate) sequence: u64,
    /// If the region has lost this state, the process writes it back before anything else.
    pub(crate) lineage: Option<&'a Lineage>,
    /// The same holds if the history has forked.
    pub(crate) replaces_fork: bool,
}

/// An owner's part in the lineage.
pub(super) struct Tenure {
    pub(super) record: Record,
    /// The lineage that the region had when it was opened.
    found: Lineage,
    /// The lineage of the owner's state before its first commit.
    before: Lineage,
    rescue: Option<Box<dyn FnOnce(Setback) + Send>>,
}

/// A region lacks commits of its owner; see [`Primary::on_setback`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Setback {
    /// Whether those commits are lost or the history has forked.
    pub relation: Relation,
    /// The last set that the owner has begun.
    pub place: Place,
    /// The lineage of its commits.
    pub lineage: Lineage,
}

impl Tenure {
    /// For a writer that has planned nothing but its takeover set.
    pub(super) fn begin(recovery: &Recovery, writer: &Writer, level: Level, brought: Brought<'_>) -> Self {
        // A forked process has the random keys of its parent.
        let random = RandomState::new().hash_one((now_ns(), std::process::id()));
        let epoch = Epoch::new(random, writer.generation(), writer.last_sequence());
        let record = recovery
            .records
            .next(recovery.end, epoch, level == Level::Persistent);
        let found = recovery.records.lineage(recovery.end);
        let written_back = brought.lineage.filter(|held| match found.relate(held) {
            Relation::Lost => true,
            Relation::Forked => brought.replaces_fork,
            Relation::Contained | Relation::Unknown => false,
        });
        let (record, before) = match written_back {
            Some(held) => (record.writing_back(held), held.clone()),
            None => (record, found.clone()),
        };
        Self {
            record,
            found,
            before,
            rescue: None,
        }
    }
}

impl Engine {
    fn lineage(&self) -> Lineage {
        let committed = self.writer.floor_record(0);
        let own = self
            .tenure
            .record
            .lineage(committed.floor.max(committed.snapshot));
        own.unwrap_or_else(|| self.tenure.before.clone())
    }
}

impl Primary {
    /// The lineage of the state that this primary has committed, also after it has ended.
    pub fn lineage(&self) -> Lineage {
        self.shared.lock().lineage()
    }

    /// What had become of the state `held` when this primary opened the region.
    pub fn found(&self, held: &Lineage) -> Relation {
        self.shared.lock().tenure.found.relate(held)
    }

    /// Calls `rescue` if this primary reconnects to a region that lacks some of its commits. The
    /// primary ends only when that call returns, so a program that exits at its first failed commit
    /// does not take its state with it. `rescue` must not wait for this primary. It can open the
    /// region again with [`primary_holding`](crate::Session::primary_holding).
    pub fn on_setback(&self, rescue: impl FnOnce(Setback) + Send + 'static) {
        self.shared.lock().tenure.rescue = Some(Box::new(rescue));
    }

    /// Records in this region that it is a copy of what `original` has read; see
    /// [`Backup::relate_copy`].
    pub fn note_original(&self, original: &Backup) {
        if let Some(end) = original.lineage().last() {
            let region = outlive_layout::RegionId(original.region().id.0);
            let mut engine = self.shared.lock();
            let write = Original { region, end }.write(engine.writer.region());
            engine.write_unflushed(&write);
        }
    }
}

/// Fails if an older medium has given this owner's generation to another one.
pub(super) fn check_epoch(shared: &PrimaryShared, link: &mut Link) -> Result<()> {
    let mut bytes = vec![0; RECORDS.count()];
    match link.read(RECORDS.start, &mut bytes) {
        Err(error) if Link::is_unreadable(&error) => return Ok(()),
        read => read.map_err(|error| link.error(error))?,
    }
    let (own, generation) = (shared.lock().tenure.record.epoch(), shared.generation);
    match Records::decode(link.layout_id(), &bytes).of(generation) {
        Some(other) if other.epoch() != own => Err(Error::Fenced {
            region: shared.name.clone(),
            generation,
        }),
        _ => Ok(()),
    }
}

/// Calls the owner's [rescue](Primary::on_setback), if `error` means that the region has gone back.
pub(super) fn rescue(shared: &PrimaryShared, error: &Error) {
    if !matches!(
        error,
        Error::Lost { .. } | Error::Older { .. } | Error::Fenced { .. }
    ) {
        return;
    }
    let mut engine = shared.lock();
    let Some(rescue) = engine.tenure.rescue.take() else {
        return;
    };
    let lineage = engine.lineage();
    let place = Place {
        region: shared.id,
        generation: shared.generation,
        sequence: engine.writer.last_sequence(),
    };
    drop(engine);
    match relate(shared, &lineage) {
        Ok(relation) if relation.is_missing() => rescue(Setback {
            relation,
            place,
            lineage,
        }),
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(region = shared.name, %error, "cannot tell whether the region has all commits")
        }
    }
}

/// What has become of the state `held` in the owner's region, if that still has its name.
pub(super) fn relate(shared: &PrimaryShared, held: &Lineage) -> Result<Relation> {
    let mut backup = shared.session.backup(&shared.name)?;
    match backup.region().id == shared.id {
        true => backup.relate(held),
        false => Ok(Relation::Unknown),
    }
}
