//! Pins: snapshots that no owner overwrites until one of them releases them.

use outlive_layout::RegionWrite;

use super::pause::Pause;
use crate::link::{Link, LinkError};
use crate::primary::Primary;
use crate::primary::shared::PrimaryShared;
use crate::{Error, Result};

impl Primary {
    /// Pins these snapshots. The region records that, so no later owner overwrites them either.
    /// [`SnapshotInfo::pinned`](crate::reading::SnapshotInfo::pinned) lists them. The region needs
    /// a slot for each, and two more.
    ///
    /// Waits for outstanding sets. Pins are made persistent at every level.
    /// [`SaveOptions::pinned`](crate::writing::SaveOptions::pinned) pins a snapshot with its
    /// commit.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// session.create("r", &RegionSpec::checkpoint(1 << 20).slots(3))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// let best = primary.save("the best so far")?.wait()?;
    /// primary.pin(&[best.sequence])?;
    /// assert!(session.backup("r")?.snapshots()?[0].pinned);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchSet`] if the region does not keep one of them; nothing has changed then.
    /// After [`Error::Unreachable`], or an error that ended this primary, each may or may not be
    /// pinned.
    pub fn pin(&self, sequences: &[u64]) -> Result<()> {
        set(&self.shared, sequences, true)
    }

    /// Releases [pins](Self::pin), so that later saves may overwrite these snapshots.
    ///
    /// # Errors
    /// As for [`pin`](Self::pin).
    pub fn unpin(&self, sequences: &[u64]) -> Result<()> {
        set(&self.shared, sequences, false)
    }

    /// The sequences of the snapshots that are [pinned](Self::pin).
    pub fn pinned(&self) -> Vec<u64> {
        self.shared.lock().writer.pinned().to_vec()
    }
}

fn set(shared: &PrimaryShared, sequences: &[u64], is_pinned: bool) -> Result<()> {
    if sequences.is_empty() {
        return PrimaryShared::check(&shared.lock());
    }
    let pause = Pause::begin(shared)?;
    let plan = |&sequence: &u64| {
        let planned = shared.lock().writer.plan_pin(sequence, is_pinned);
        let region = shared.name.clone();
        planned.ok_or(Error::NoSuchSet { region, sequence })
    };
    let writes = sequences.iter().map(plan).collect::<Result<Vec<_>>>()?;
    let written = pause.over_new_link(|link| write(link, &writes));
    // A snapshot whose pin is in doubt is not overwritten.
    if is_pinned || written.is_ok() {
        let mut engine = shared.lock();
        for sequence in sequences {
            engine.writer.note_pin(*sequence, is_pinned);
        }
    }
    written
}

/// Writes pins, and makes them persistent at every level.
pub(in crate::primary) fn write(
    link: &mut Link,
    writes: &[RegionWrite],
) -> std::result::Result<(), LinkError> {
    for (offset, bytes) in writes {
        link.write(*offset, bytes)?;
    }
    link.persist_if_possible()
}
