//! How slow a unit's disk is.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The file from which a unit with `--rehearse-disk FILE` reads the speed of its disk.
#[derive(Clone, Debug)]
pub struct DiskSpeed(PathBuf);

impl DiskSpeed {
    /// Creates the file in this folder. The disk runs at its real speed.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn new(folder: &Path) -> io::Result<Self> {
        let speed = Self(folder.join("disk.speed"));
        speed.reset()?;
        Ok(speed)
    }

    /// The file's path.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.0
    }

    /// Sets the speed, in a form like `flush=400ms rate=20MB/s`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set(&self, speed: &str) -> io::Result<()> {
        // Replaced atomically, because the unit may read the file at any moment.
        let new = self.0.with_extension("new");
        fs::write(&new, speed)?;
        fs::rename(&new, &self.0)
    }

    /// Returns to the disk's real speed.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn reset(&self) -> io::Result<()> {
        self.set("flush=0ms")
    }
}
