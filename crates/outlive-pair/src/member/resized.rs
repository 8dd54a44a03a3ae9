//! Lets a member that starts accept the region with which a resize has replaced its own.

use outlive::Error;
use tracing::info;

use super::belonging::Belonging;
use super::core::Core;
use crate::Service;
use crate::machine::Event;

impl<S: Service> Core<S> {
    /// As [`open_primary`](Self::open_primary), with which every member begins.
    pub(super) fn open_resized(&mut self) -> Event {
        match self.follow_resize() {
            Ok(()) => self.open_primary(),
            Err(error) => super::region::open_failed(&error),
        }
    }

    /// Makes the remembered region the present one, if that has replaced it. A member with a state
    /// in memory is not affected, because it may have commits that the resize has not seen.
    fn follow_resize(&mut self) -> outlive::Result<()> {
        let (Some(known), None) = (&self.belonging, self.standing.region) else {
            return Ok(());
        };
        let pair = &self.config.pair;
        match self.session.describe(pair) {
            Ok(found) if Some(found.id) != known.region() && found.generation > known.generation => {}
            Ok(_) | Err(Error::NoSuchRegion { .. }) => return Ok(()),
            Err(error) => return Err(error),
        }
        let mut reader = self.session.backup(pair)?;
        // A resize with a generation that this member has seen has copied from an older medium.
        let is_own = |it: &outlive::status::Place| {
            Some(it.region) == known.region() && it.generation > known.generation
        };
        if reader.predecessors()?.iter().any(is_own) {
            let region = reader.region().id;
            info!(pair, %region, "the pair's region was resized, and has a new id");
            self.belonging = Some(Belonging::new(
                pair,
                region,
                &known.unit,
                known.generation,
                known.volatile,
            ));
        }
        Ok(())
    }
}
