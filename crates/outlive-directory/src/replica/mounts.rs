//! What is mounted inside the directory. It belongs to no region, so it is neither kept nor
//! deleted.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, StatxAttributes, StatxFlags, fstat, statat, statx};
use rustix::io::Errno;

use super::create;
use super::{Replica, permissions};
use crate::error::{RunError, naming};
use crate::files::{names_in, with_access};
use crate::reserved::is_reserved_name;

impl Replica {
    /// Fails if something is mounted inside the directory. Ask this before anything is deleted.
    pub(crate) fn refuse_mounts(&self) -> Result<(), RunError> {
        match find(self.root(), &is_reserved_name) {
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
    let how = AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    match statx(folder, name, how, StatxFlags::empty()) {
        // Old kernels do not tell. Other file systems are known by their device.
        Err(Errno::NOSYS) => Ok(false),
        found => Ok(found?.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
    }
}

/// The first path below a folder at which something is mounted.
fn find(folder: &File, skip: &dyn Fn(&[u8]) -> bool) -> io::Result<Option<PathBuf>> {
    with_access(folder, || {
        let device = fstat(folder)?.st_dev;
        for name in names_in(folder)?.iter().filter(|name| !skip(name)) {
            let at = Path::new(OsStr::from_bytes(name));
            let stat = statat(folder, &**name, AtFlags::SYMLINK_NOFOLLOW)?;
            let is_folder = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
            // Some file systems give their files other devices than their folders.
            if is_mounted(folder, name)? || is_folder && stat.st_dev != device {
                return Ok(Some(at.to_owned()));
            }
            if !is_folder {
                continue;
            }
            let inner = create::open(folder, name, true, permissions(&stat));
            let below = inner.and_then(|inner| find(&inner, &|_| false));
            if let Some(below) = below.map_err(|error| naming(at, error))? {
                return Ok(Some(at.join(below)));
            }
        }
        Ok(None)
    })
}
