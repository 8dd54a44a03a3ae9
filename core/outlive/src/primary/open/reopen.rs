//! Opens a region only if no other process has opened it since, so that no successor is fenced.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::lineage::relate;
use super::tenure::Brought;
use crate::layers::{Lineage, Relation};
use crate::primary::{OpenOptions, Primary};
use crate::session::label;
use crate::status::{Place, RegionId, RegionView};
use crate::{Error, Result, Session};

/// What a primary that has ended still counts as its own.
#[derive(Clone)]
pub(in crate::primary) struct Claim {
    region: RegionId,
    /// The last generation that was granted to it, even if it could not use it.
    pub(in crate::primary) generation: Arc<AtomicU64>,
    held: Vec<u64>,
}

impl Claim {
    pub(in crate::primary) fn new(region: RegionId, generation: u64, held: Vec<u64>) -> Self {
        Self {
            region,
            generation: Arc::new(generation.into()),
            held,
        }
    }
}

impl Primary {
    /// Goes on after this primary has [ended](Self::ended), for example because the unit was
    /// unreachable for longer than `retry_for`. Does nothing if it has not.
    ///
    /// It continues in a new generation, and holds what it held. Sets whose commit has failed may
    /// or may not be in the region, so save a snapshot before appending more.
    ///
    /// # Errors
    /// [`Error::Fenced`] if another process has opened the region meanwhile; it is not disturbed.
    /// [`Error::Unreachable`]: try again later. Otherwise as for [`Session::primary`].
    pub fn reopen(&mut self) -> Result<()> {
        if self.ended().is_none() {
            return Ok(());
        }
        let options = OpenOptions {
            take_over: true,
            owner: self.shared.owner.clone(),
            level: Some(self.level()),
            heartbeat: self.shared.heartbeat,
            retry_for: Some(self.shared.retry_for),
            ..OpenOptions::default()
        };
        let own = Claim::new(self.region(), self.generation(), self.held());
        let claim = self.claim.get_or_insert(own).clone();
        let place = Place {
            region: claim.region,
            generation: claim.generation.load(Ordering::Relaxed),
            sequence: self.last_sequence(),
        };
        let session = self.shared.session.counting_grants(&claim.generation);
        let found = session.describe(self.name())?;
        // A restored medium may have given this generation to another owner.
        let lineage = self.lineage();
        let has_other_label = !["", &label(&options.owner)].contains(&&*found.owner);
        if found.generation == place.generation
            && (has_other_label || relate(&self.shared, &lineage)? == Relation::Forked)
        {
            let (region, generation) = (found.name, found.generation);
            return Err(Error::Fenced { region, generation });
        }
        let next = open_at(&session, found, &options, &place, Some(&lineage))?;
        let mut held = claim.held;
        // The unit may have lost a snapshot that was only placed.
        held.retain(|sequence| next.hold(&[*sequence]).is_ok());
        *self = next;
        self.hold(&held)
    }
}

impl Session {
    /// Opens the region that `seen` [describes](Self::describe), unless another process has opened
    /// or replaced it since. So a process can read and check a state first, and fence its owner
    /// only then.
    ///
    /// # Errors
    /// [`Error::Fenced`] if the region has had another owner since; that one is not disturbed.
    /// Otherwise as for [`primary`](Self::primary).
    pub fn primary_since(&self, seen: &RegionView, options: &OpenOptions) -> Result<Primary> {
        let place = Place {
            region: seen.id,
            generation: seen.generation,
            sequence: 0,
        };
        open_at(self, self.describe(&seen.name)?, options, &place, None)
    }
}

/// Opens the region that was just `found`, if it is still in the generation of `place`.
fn open_at(
    session: &Session,
    found: RegionView,
    options: &OpenOptions,
    place: &Place,
    lineage: Option<&Lineage>,
) -> Result<Primary> {
    let name = &found.name;
    let (region, generation) = (name.to_owned(), found.generation);
    if found.id != place.region || generation > place.generation {
        return Err(Error::Fenced { region, generation });
    }
    if generation < place.generation {
        let (known, found) = (place.generation, generation);
        return Err(Error::Older { region, known, found });
    }
    if found.owner_alive && !options.take_over {
        let owner = found.owner;
        return Err(Error::Owned {
            region,
            owner,
            generation,
        });
    }
    let retry_for = options.retry_for.unwrap_or(session.options().retry_for);
    let session = &session.admitted_to(&found, options)?;
    let brought = Brought {
        sequence: place.sequence,
        lineage,
        replaces_fork: false,
    };
    match session.take_over(
        name,
        found.id,
        (generation, 0),
        &options.owner,
        retry_for,
        &mut None,
    ) {
        Ok(granted) => Primary::begin(session, name, options, granted.link, brought),
        Err(Error::LostRace { region, generation }) => Err(Error::Fenced { region, generation }),
        Err(error) => Err(error),
    }
}
