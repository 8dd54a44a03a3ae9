//! The lineage of an owner's commits, and what the owner does if the region goes back.

use outlive_layout::Source as _;
use outlive_layout::lineage::{Copier, Original, RECORDS, Records};

use super::tenure::Setback;
use crate::layers::{Lineage, Relation};
use crate::link::Link;
use crate::primary::Primary;
use crate::primary::engine::Engine;
use crate::primary::shared::PrimaryShared;
use crate::status::Place;
use crate::{Backup, Error, Result};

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
    ///
    /// It runs on the thread that reconnects, which may be one that grows the region or pins a
    /// snapshot. That thread must not hold a lock that `rescue` needs.
    pub fn on_setback(&self, rescue: impl FnOnce(Setback) + Send + 'static) {
        self.shared.lock().tenure.rescue = Some(Box::new(rescue));
    }

    /// Records in this region that all sets of this owner are copies from the region `original`.
    /// Call it before the first one; see [`Backup::renewal_of`].
    #[doc(hidden)]
    pub fn begin_copy_of(&self, original: crate::status::RegionId) {
        let copier = Copier {
            original: outlive_layout::RegionId(original.0),
            generation: self.generation(),
        };
        let mut engine = self.shared.lock();
        let write = copier.write(engine.writer.region());
        engine.write_unflushed(&write);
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
pub(in crate::primary) fn check_epoch(shared: &PrimaryShared, link: &mut Link) -> Result<()> {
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
pub(in crate::primary) fn rescue(shared: &PrimaryShared, error: &Error) {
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
