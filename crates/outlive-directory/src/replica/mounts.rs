//! What is mounted inside the directory. It belongs to no region, so it is neither kept nor
//! deleted.

use std::fs::File;
use std::io;

use rustix::fs::{Statx, StatxAttributes};

use super::Replica;
use super::create::look_closer;

impl Replica {
    /// Whether a mount begins at the directory, so that it cannot be renamed.
    pub(crate) fn is_mount_point(&self) -> io::Result<bool> {
        is_mounted(self.root(), b".")
    }
}

pub(super) fn refusal() -> io::Error {
    io::Error::other(
        "something is mounted here, which a region cannot keep: unmount it, or mount it elsewhere",
    )
}

/// Whether a mount begins at this name, also one of the same file system.
pub(super) fn is_mounted(folder: &File, name: &[u8]) -> io::Result<bool> {
    Ok(look_closer(folder, name)?.as_ref().is_some_and(begins_mount))
}

/// Old kernels do not tell. Other file systems are known by their device there.
pub(super) fn begins_mount(found: &Statx) -> bool {
    found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
}
