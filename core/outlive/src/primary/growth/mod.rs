//! A region that grows while it is in use: its journal, its snapshots and its raw part.
//!
//! [`Growth`] computes the room that a move needs, and [`Session::ceiling`] finds the room that
//! there is. Callers decide when to grow, and by how much. [`Primary::make_room`] does the rest.

mod expansion;
mod provision;
pub(super) mod reshape;

use std::sync::Arc;
use std::time::Duration;

use outlive_layout::Wanted;
use outlive_layout::geometry::{BLOCK_BYTES, ring_start};

pub use self::provision::Offer;
use super::Primary;
use super::connection::resize;
use super::shared::PrimaryShared;
use crate::status::RegionView;
use crate::{Error, Result, Session};

/// Long enough for a second attempt after a broken connection.
const BRIEFLY: Duration = Duration::from_millis(500);

/// The room that a region is to have; see [`Primary::grow`]. Nothing shrinks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Growth {
    /// The region's size.
    pub size: u64,
    /// Largest snapshot. For [`Primary::grow`] it stays as it is, or at least doubles.
    pub max_snapshot: u64,
    /// Bytes of the journal of a region with a [raw part](crate::RegionSpec::raw_part). In other
    /// regions the journal gets what the snapshots leave.
    pub journal: u64,
}

impl Growth {
    /// To this size, with snapshots and journal of these sizes.
    #[must_use]
    pub fn new(size: u64, max_snapshot: u64, journal: u64) -> Self {
        Self {
            size,
            max_snapshot,
            journal,
        }
    }

    /// The least growth of this [room](Primary::room) after which a snapshot can have so many
    /// `bytes`. It is for a region without a raw part that has so many [`slots`](Primary::slots).
    #[must_use]
    pub fn for_snapshot(self, bytes: u64, slots: u32) -> Self {
        if bytes <= self.max_snapshot {
            return self;
        }
        // The first slot covers all old ones, so that no snapshot moves onto another.
        let slot = self.max_snapshot.max(1).next_multiple_of(BLOCK_BYTES);
        let max_snapshot = bytes.next_multiple_of(slot).max(u64::from(slots) * slot);
        let slots_end = ring_start(slots, max_snapshot);
        // The journal moves past both its old place and the new slots, unless it is there already.
        let size = match self.size.saturating_sub(self.journal) >= slots_end {
            true => self.size,
            false => (self.size.max(slots_end) + self.journal).next_multiple_of(BLOCK_BYTES) + BLOCK_BYTES,
        };
        Self::new(size, max_snapshot, self.journal)
    }

    /// The least size at which a region with this [room](Primary::room), a raw part and two slots
    /// can have such snapshots and such a journal. They move to new space together.
    #[must_use]
    pub fn size_beside_raw_part(self, max_snapshot: u64, journal: u64) -> u64 {
        let [slot, journal] = [max_snapshot, journal].map(|bytes| bytes.next_multiple_of(BLOCK_BYTES));
        self.size + 2 * slot + journal + BLOCK_BYTES
    }

    pub(super) fn wanted(self) -> Wanted {
        let mut wanted = Wanted::new(self.size.next_multiple_of(BLOCK_BYTES), self.max_snapshot);
        wanted.ring_len = self.journal;
        wanted
    }
}

/// How far a region can grow; see [`Session::ceiling`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ceiling {
    /// The largest size. The room is not reserved.
    pub size: u64,
    /// Why it is not larger.
    pub obstacle: Obstacle,
}

/// What keeps a region from growing. The message says what an operator can do.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// The owner's own limit.
    #[error("start the members with a larger --max-size, one after the other")]
    MaxSize,
    /// A mirror is unreachable, and either a commit needs it or the site's upgrade is not finished.
    #[error(
        "it needs a mirror that is unreachable, for its commits or because the site awaits `outlive upgrade finish`: start that unit, or replace it"
    )]
    Mirror,
    /// A unit is too small.
    #[error(
        "its unit has no more room: delete other regions there, or restart the units with a larger size= in --media"
    )]
    Units,
    /// A call has failed.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Session {
    /// Asks how far a region can grow, if its owner allows `max_size` bytes.
    ///
    /// # Errors
    /// As for [`describe`](Self::describe).
    pub fn ceiling(&self, name: &str, max_size: u64) -> Result<Ceiling> {
        let region = self.described(name, true)?;
        let largest = region.size + region.room;
        let obstacle = match !region.has_mirrors_to_grow && RegionView::from(region).lacks_mirror() {
            true => Obstacle::Mirror,
            false if largest > max_size => Obstacle::MaxSize,
            false => Obstacle::Units,
        };
        let size = largest.min(max_size) / BLOCK_BYTES * BLOCK_BYTES;
        Ok(Ceiling { size, obstacle })
    }
}

/// Gives a region more space from any thread; see [`Primary::extender`].
pub struct Extender(pub(super) Arc<PrimaryShared>);

impl Extender {
    /// Returns when the region has this size. The units zero the space first, which takes time.
    ///
    /// # Errors
    /// [`Error::NoSpace`]; [`Error::NoAccess`];
    /// [`Error::Unreachable`], also for [`Obstacle::Mirror`].
    pub fn extend(&self, size: u64) -> Result<()> {
        // Not for as long as the primary would: it can go on without the space.
        self.extend_within(size, self.0.session.options().retry_for)
    }

    /// Like [`extend`](Self::extend), but does not wait for a manager or a unit to come back.
    ///
    /// # Errors
    /// As there.
    pub fn try_extend(&self, size: u64) -> Result<()> {
        self.extend_within(size, BRIEFLY)
    }

    /// See [`Primary::slots`].
    pub fn slots(&self) -> u32 {
        self.0.lock().writer.geometry().slots
    }

    /// See [`Primary::room`].
    pub fn room(&self) -> Growth {
        let engine = self.0.lock();
        let geometry = engine.writer.geometry();
        let size = if geometry.has_raw_part {
            engine.data_len
        } else {
            geometry.size
        };
        Growth::new(size, geometry.max_snapshot, geometry.ring_len)
    }

    fn extend_within(&self, size: u64, retry_for: Duration) -> Result<()> {
        let PrimaryShared {
            session,
            name,
            id,
            generation,
            ..
        } = &*self.0;
        session
            .resize_region(name, *id, size, *generation, retry_for)
            .map(drop)
    }
}

impl Primary {
    /// Grows the region in place, with room for larger snapshots. Backups go on following.
    ///
    /// Appends go on while the space is prepared. They wait while the journal and the stored
    /// snapshots are copied to their new places. A region with more than two snapshots may have no
    /// such places: use [`reshape`](Self::reshape) then. [`Extender::expand`] copies nothing.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{Growth, OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// primary.grow(&Growth::new(4 << 20, 1 << 20, 0))?;
    /// primary.save(vec![0; 1 << 20])?.wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Extender::extend`]; [`Error::Invalid`] if the size is too
    /// small for the move, or what would move is damaged. The primary goes on after all of these.
    pub fn grow(&self, growth: &Growth) -> Result<()> {
        self.grow_within(growth, self.shared.session.options().retry_for)
    }

    /// Like [`grow`](Self::grow), but does not wait for a manager or a unit to come back. For an
    /// owner whose clients wait meanwhile.
    ///
    /// # Errors
    /// As there.
    pub fn try_grow(&self, growth: &Growth) -> Result<()> {
        self.grow_within(growth, BRIEFLY)
    }

    fn grow_within(&self, growth: &Growth, retry_for: Duration) -> Result<()> {
        let unused_from = self.shared.lock().data_len;
        let mut wanted = growth.wanted();
        wanted.unused_from = unused_from;
        self.extender().extend_within(wanted.size, retry_for)?;
        resize::rearrange(&self.shared, &wanted)
    }

    /// Lets another thread [expand](Extender::expand) the region, or do the slow part of
    /// [`grow`](Self::grow) ahead of time.
    pub fn extender(&self) -> Extender {
        Extender(Arc::clone(&self.shared))
    }

    /// The number of snapshots that the region keeps.
    pub fn slots(&self) -> u32 {
        self.extender().slots()
    }

    /// The room that the region has now.
    pub fn room(&self) -> Growth {
        self.extender().room()
    }
}
