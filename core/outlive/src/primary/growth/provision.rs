//! The steps of a growth that pairs, heaps, directories and copies share. They bring only sizes.

use std::time::Duration;

use super::{BRIEFLY, Ceiling, Extender, Growth, Obstacle};
use crate::{Primary, Result};

/// What a growth can build on; see [`Extender::offer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Offer {
    /// How far the region can grow.
    pub ceiling: Ceiling,
    /// See [`Extender::can_expand`]. Otherwise its contents must move.
    pub expands: bool,
}

impl Extender {
    /// Asks how far and in which way the region can grow, if its owner allows `max_size` bytes.
    ///
    /// # Errors
    /// [`Obstacle::Mirror`]; [`Obstacle::Failed`].
    pub fn offer(&self, max_size: u64) -> std::result::Result<Offer, Obstacle> {
        let ceiling = self.0.session.ceiling(&self.0.name, max_size)?;
        if let Obstacle::Mirror = ceiling.obstacle {
            return Err(ceiling.obstacle);
        }
        let expands = self.can_expand()?;
        Ok(Offer { ceiling, expands })
    }

    /// Does all of a growth that appends need not wait for. It [expands](Self::expand) the region
    /// if it can. Otherwise it obtains the space, and returns the argument for [`Primary::grow`].
    ///
    /// # Errors
    /// As for [`expand`](Self::expand).
    pub fn provide(&self, growth: &Growth) -> Result<Option<Growth>> {
        self.provide_within(growth, self.0.session.options().retry_for)
    }

    fn provide_within(&self, growth: &Growth, retry_for: Duration) -> Result<Option<Growth>> {
        // An interrupted growth may have extended the region further.
        let region = self.0.session.described_within(&self.0.name, false, retry_for)?;
        let growth = Growth {
            size: growth.size.max(region.size),
            ..*growth
        };
        match self.can_expand()? {
            true => self.expand_within(&growth, retry_for).map(|()| None),
            false => self.extend_within(growth.size, retry_for).map(|()| Some(growth)),
        }
    }
}

impl Primary {
    /// [Expands](Extender::expand) the region if it can, and else [grows](Self::grow) it.
    ///
    /// # Errors
    /// As there.
    pub fn make_room(&self, growth: &Growth) -> Result<()> {
        self.make_room_within(growth, self.shared.session.options().retry_for)
    }

    /// Like [`make_room`](Self::make_room), but does not wait for a manager or a unit to come back.
    ///
    /// # Errors
    /// As there.
    pub fn try_make_room(&self, growth: &Growth) -> Result<()> {
        self.make_room_within(growth, BRIEFLY)
    }

    fn make_room_within(&self, growth: &Growth, retry_for: Duration) -> Result<()> {
        let remaining = self.extender().provide_within(growth, retry_for)?;
        remaining.map_or(Ok(()), |growth| self.grow_within(&growth, retry_for))
    }
}
