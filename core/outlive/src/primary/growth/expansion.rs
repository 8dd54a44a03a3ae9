//! Grows a region without moving what it holds.

use std::time::Duration;

use outlive_layout::geometry::{BLOCK_BYTES, ring_start};

use crate::Result;
use crate::primary::connection::resize;
use crate::primary::{Extender, Growth};

impl Growth {
    /// The least [expansion](Extender::expand) of this [room](Extender::room) that has such
    /// snapshots and such a journal, in a region with so many slots and without a raw part.
    #[must_use]
    pub fn expanded_to(self, max_snapshot: u64, journal: u64, slots: u32) -> Self {
        let (max_snapshot, journal) = (max_snapshot.max(self.max_snapshot), journal.max(self.journal));
        let size = (ring_start(slots, max_snapshot) + journal).next_multiple_of(BLOCK_BYTES);
        Self::new(size.max(self.size), max_snapshot, journal)
    }
}

impl Extender {
    /// Whether the region can be [expanded](Self::expand). That is
    /// possible about 50 times with two slots, and less often with more.
    /// [`Primary::grow`](crate::Primary::grow) has neither limit.
    ///
    /// # Errors
    /// [`Error::Unreachable`](crate::Error::Unreachable).
    pub fn can_expand(&self) -> Result<bool> {
        // Standbys of a site that is too old could not read the result.
        self.0.session.format_level()?;
        Ok(self.0.lock().writer.can_expand())
    }

    /// Gives the region larger snapshots and a larger journal, by any amount. Nothing is copied, so
    /// appends wait only for a reconnect and a few flushes. Backups go on following. A save in
    /// progress continues, and may use the new room.
    ///
    /// Open a [raw part](crate::Backup::raw_part) again to read what is written to its new space.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let growth = primary.room().expanded_to(300_000, 0, primary.slots());
    /// primary.extender().expand(&growth)?;
    /// primary.save(vec![0; 300_000])?.wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`extend`](Self::extend); [`Error::Invalid`](crate::Error::Invalid) if the size is
    /// too small, or the region [cannot be expanded](Self::can_expand). The primary goes on after
    /// all of these.
    pub fn expand(&self, growth: &Growth) -> Result<()> {
        self.expand_within(growth, self.0.session.options().retry_for)
    }

    pub(super) fn expand_within(&self, growth: &Growth, retry_for: Duration) -> Result<()> {
        let wanted = growth.wanted();
        // Check first, so that a size that cannot work takes no space.
        resize::check(&self.0.lock().writer.plan_expansion(&wanted))?;
        self.extend_within(wanted.size, retry_for)?;
        resize::expand(&self.0, wanted)
    }
}
