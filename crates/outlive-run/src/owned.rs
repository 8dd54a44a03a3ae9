//! An owner that serves its directory as a file system, for callers without a supervisor.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outlive::reading::TakenOver;
use outlive::{Error, Primary};
use outlive_directory::{Change, FileId, Follower, Owned as Directory, OwnedStatus, OwnerOptions, RunError};

use crate::mount::{self, Mounted};

/// An [owned directory](Directory) that can be [served](Self::serve).
pub struct Owned(Arc<Directory>);

impl Owned {
    /// See [`Directory::begin`].
    pub fn begin(primary: Primary, below: &Path, options: &OwnerOptions) -> Result<Arc<Self>, RunError> {
        Directory::begin(primary, below, options).map(Self).map(Arc::new)
    }

    /// See [`Directory::take_over`].
    pub fn take_over(
        taken: TakenOver,
        follower: Follower,
        options: &OwnerOptions,
    ) -> Result<Arc<Self>, RunError> {
        Directory::take_over(taken, follower, options)
            .map(Self)
            .map(Arc::new)
    }

    /// See [`Directory::new_file`].
    pub fn new_file(&self) -> FileId {
        self.0.new_file()
    }

    /// See [`Directory::change`].
    pub fn change(&self, change: &Change<'_>) -> io::Result<()> {
        self.0.change(change)
    }

    /// See [`Directory::sync`].
    pub fn sync(&self) -> Result<(), Error> {
        self.0.sync()
    }

    /// See [`Directory::status`].
    pub fn status(&self) -> OwnedStatus {
        self.0.status()
    }

    /// See [`Directory::await_end`].
    pub fn await_end(&self, timeout: Duration) -> Option<Error> {
        self.0.await_end(timeout)
    }

    /// See [`Directory::close`].
    pub fn close(&self) -> Result<(), Error> {
        self.0.close()
    }

    /// See [`Directory::close_with`].
    pub fn close_with(&self, note: &[u8]) -> Result<(), Error> {
        self.0.close_with(note)
    }

    /// Serves the directory as a file system on `device`, an open `/dev/fuse` that was mounted with
    /// [`mount_options`](mount::mount_options).
    ///
    /// # Errors
    /// If the kernel's side cannot be reached or is too old.
    pub fn serve(self: &Arc<Self>, device: OwnedFd) -> io::Result<Mounted> {
        let writers = Arc::new(mount::Writers::new(|_| None));
        let callbacks = mount::Callbacks {
            before_change: Box::new(|_| {}),
            on_change: Box::new(|_| mount::Replies::Trusted),
            on_end: Arc::new(|| ()),
            on_lost_pages: Box::new(|| ()),
        };
        mount::serve(&self.0, device, mount::Usage::default(), writers, callbacks)
    }
}
