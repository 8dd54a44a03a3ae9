//! What a supervisor's other threads tell the directory, whichever replica has it open.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use crate::locks::lock;
use crate::marker::Marker;

/// A supervisor's paths, its order to stop, and its pause count.
#[derive(Default)]
pub struct Instructions {
    directory: Option<PathBuf>,
    not_kept: Vec<PathBuf>,
    /// The id of the program's user.
    user: u32,
    is_stopping: AtomicBool,
    has_interrupted: AtomicBool,
    /// The [pause count](outlive::membership::MemberOrders::pause_count), and the marker that
    /// stores it.
    pause: Mutex<(u64, Weak<Marker>)>,
}

impl Instructions {
    /// For a program that sees its directory at this path, and need not keep what is at the others.
    pub fn new(directory: PathBuf, not_kept: Vec<PathBuf>, user: u32) -> Self {
        Self {
            directory: Some(directory),
            not_kept,
            user,
            ..Self::default()
        }
    }

    /// `None` without a supervisor.
    pub(crate) fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    pub(crate) fn user(&self) -> u32 {
        self.user
    }

    /// Whether an option accepts the loss of what is at this path.
    pub(crate) fn need_not_keep(&self, path: &Path) -> bool {
        self.not_kept.iter().any(|accepted| path.starts_with(accepted))
    }

    /// Interrupts a join or an import. Changes and later snapshots go on.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// Whether something has failed because of [`stop`](Self::stop).
    pub fn has_interrupted(&self) -> bool {
        self.has_interrupted.load(Ordering::Acquire)
    }

    pub(super) fn check_stop(&self) -> io::Result<()> {
        if !self.is_stopping.load(Ordering::Acquire) {
            return Ok(());
        }
        self.has_interrupted.store(true, Ordering::Release);
        Err(io::Error::other("this host was told to stop"))
    }

    /// Stores a higher count durably: hosts are rebooted during maintenance. A directory that is
    /// not open now gets it with its next marker.
    pub fn keep_pause_count(&self, count: u64) -> io::Result<()> {
        let mut pause = lock(&self.pause);
        if count <= pause.0 {
            return Ok(());
        }
        pause.0 = count;
        let Some(marker) = pause.1.upgrade() else {
            return Ok(());
        };
        marker.change(|state| state.pause = count)?;
        marker.sync()
    }

    /// Writes the marker through to the disk, if a directory is open.
    pub fn rewrite_marker(&self) -> io::Result<()> {
        let marker = lock(&self.pause).1.upgrade();
        marker.map_or(Ok(()), |marker| marker.rewrite())
    }

    /// Has `write` make a marker with the present count, and stores later ones there.
    pub(super) fn new_marker(
        &self,
        write: impl FnOnce(u64) -> io::Result<Marker>,
    ) -> io::Result<Arc<Marker>> {
        let mut pause = lock(&self.pause);
        let marker = Arc::new(write(pause.0)?);
        pause.1 = Arc::downgrade(&marker);
        Ok(marker)
    }
}
