//! Opens regions for writing or reading.

use super::Session;
#[cfg(doc)]
use crate::Error;
use crate::{
    Backup, BackupOptions, CatalogView, OpenOptions, Place, Primary, RawOptions, RawRegion, Result, raw,
};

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
        lineage: &crate::Lineage,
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
}
