//! Opens regions for writing or reading, and waits until one has no live owner.

use std::time::{Duration, Instant};

use super::Session;
#[cfg(doc)]
use crate::Error;
use crate::admin::CatalogView;
use crate::status::Place;
use crate::writing::RawRegion;
use crate::{Backup, BackupOptions, OpenOptions, Primary, RawOptions, Result, raw};

/// How often to ask whether the owner is alive when no event arrives. An owner that lost its
/// connection may come back for some time, and no event tells when that time is over.
const ASK_AGAIN: Duration = Duration::from_secs(1);

impl Session {
    /// Opens a checkpoint region for writing.
    ///
    /// # Errors
    /// [`Error::Owned`] while another primary is alive and `take_over` is not set;
    /// [`Error::NoSuchRegion`]; [`Error::NotCheckpoint`]; [`Error::Corrupt`]; [`Error::Level`] if
    /// the medium cannot promise the level; [`Error::OtherContent`].
    pub fn primary(&self, name: &str, options: &OpenOptions) -> Result<Primary> {
        Primary::open(self, name, options).inspect_err(|error| self.report_if_damage(name, error))
    }

    /// Opens a checkpoint region for writing, for a process that already holds its state up to
    /// `place`. The new generation and its sets are newer than `place`, whatever the region
    /// contains.
    ///
    /// So readers that have read the region up to `place` accept the new sets as newer. This holds
    /// even if the unit lost sets, serves an older copy of its medium, or has a new region.
    ///
    /// # Errors
    /// As for [`primary`](Self::primary); [`Error::NoSuchRegion`] also if another region has that
    /// name; [`Error::LostRace`] if another process was faster.
    pub fn primary_beyond(&self, name: &str, options: &OpenOptions, place: &Place) -> Result<Primary> {
        Primary::open_beyond(self, name, options, place, None)
    }

    /// Like [`primary_beyond`](Self::primary_beyond), for a state with this lineage.
    ///
    /// [`Primary::found`] then says whether the region has that state. If it is missing, either
    /// save it before anything else, or close the primary without writing. After such a save, other
    /// processes find both that state and the region's former one contained, and follow.
    ///
    /// # Errors
    /// As for [`primary_beyond`](Self::primary_beyond).
    pub fn primary_holding(
        &self,
        name: &str,
        options: &OpenOptions,
        place: &Place,
        lineage: &crate::layers::Lineage,
    ) -> Result<Primary> {
        Primary::open_beyond(self, name, options, place, Some(lineage))
    }

    /// Opens a checkpoint region for reading, with default options.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`]; [`Error::NotCheckpoint`].
    pub fn backup(&self, name: &str) -> Result<Backup> {
        self.backup_with(name, &BackupOptions::default())
    }

    /// Opens a checkpoint region for reading.
    ///
    /// # Errors
    /// As for [`backup`](Self::backup).
    pub fn backup_with(&self, name: &str, options: &BackupOptions) -> Result<Backup> {
        Backup::open(self, name, options)
    }

    /// Opens a raw region for writing and reading.
    ///
    /// # Errors
    /// As for [`primary`](Self::primary); [`Error::Range`] if it is a checkpoint region.
    pub fn raw(&self, name: &str, options: &RawOptions) -> Result<RawRegion> {
        raw::open(self, name, options)
    }

    /// Opens a region of any kind for raw reads.
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`].
    pub fn raw_reader(&self, name: &str) -> Result<RawRegion> {
        raw::open_reader(self, name)
    }

    /// Opens the unit's catalog for one-sided reading.
    ///
    /// # Errors
    /// [`Error::NoAccess`].
    pub fn catalog(&self) -> Result<CatalogView> {
        CatalogView::open(self)
    }

    /// Waits up to `timeout` until no live primary owns the region. Returns whether that is the
    /// case. Another process may still open the region first.
    ///
    /// ```
    /// # use outlive_testing::Server;
    /// # fn main() -> Result<(), outlive::Error> {
    /// # use std::time::Duration;
    /// # use outlive::{OpenOptions, RegionSpec};
    /// # let server = Server::in_memory("64MiB");
    /// # let session = server.session();
    /// # session.create("r", &RegionSpec::checkpoint(1 << 20))?;
    /// let primary = session.primary("r", &OpenOptions::default())?;
    /// assert!(!session.await_unowned("r", Duration::ZERO)?);
    /// primary.close()?;
    /// assert!(session.await_unowned("r", Duration::from_secs(10))?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::NoSuchRegion`](crate::Error::NoSuchRegion);
    /// [`Error::Unreachable`](crate::Error::Unreachable).
    pub fn await_unowned(&self, name: &str, timeout: Duration) -> Result<bool> {
        let began = Instant::now();
        let watch = self.control().watch(name, None);
        loop {
            // Read this first, so that an event after it ends the wait below.
            let known = watch.now();
            if !self.describe(name)?.owner_alive {
                return Ok(true);
            }
            let left = timeout.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Ok(false);
            }
            watch.wait(known.events, left.min(ASK_AGAIN));
        }
    }
}
