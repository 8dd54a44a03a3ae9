//! What is mounted inside the directory. It belongs to no region, so it is neither kept nor
//! deleted.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use rustix::fs::{FileType, Statx, StatxAttributes, fstat, makedev};

use super::Replica;
use super::create::{look_closer, look_up};
use super::descent::Descent;
use crate::error::RunError;
use crate::files::names_in;
use crate::reserved::is_reserved_name;

impl Replica {
    /// Fails if something is mounted inside the directory. Ask this before anything is deleted.
    pub(crate) fn refuse_mounts(&self) -> Result<(), RunError> {
        match find(self.root()) {
            Ok(None) => Ok(()),
            Ok(Some(below)) => Err(RunError::at(self.dir().join(below), refusal())),
            Err(error) => Err(RunError::at(self.dir(), error)),
        }
    }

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

/// The first path below the directory at which something is mounted.
fn find(root: &File) -> io::Result<Option<PathBuf>> {
    let (device, mut names) = (fstat(root)?.st_dev, names_in(root)?);
    names.retain(|name| !is_reserved_name(name));
    let mut descent = Descent::new(root, PathBuf::new(), names, ())?;
    while let Some(name) = descent.next_name()? {
        let folder = descent.folder();
        let Some(found) = look_closer(folder, &name)? else {
            continue;
        };
        let is_folder = FileType::from_raw_mode(found.stx_mode.into()) == FileType::Directory;
        // Some file systems give their files other devices than their folders.
        if begins_mount(&found) || is_folder && makedev(found.stx_dev_major, found.stx_dev_minor) != device {
            return Ok(Some(descent.path_of(&name)));
        }
        if is_folder && let Some(stat) = look_up(folder, &name)? {
            let inner = descent.open(&name, &stat)?;
            let names = names_in(&inner)?;
            descent.enter(&name, inner, names, ())?;
        }
    }
    Ok(None)
}
