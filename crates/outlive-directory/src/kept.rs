//! Recognises the directories of `outlive run` among a host's folders.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use outlive_procfs::MountInfo;
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags, open, statx};

use crate::chunks::LEAST_CHUNK_BYTES;
use crate::error::RunError;
use crate::local_copy::files_of;
use crate::replica::Replica;
use crate::reserved::{self, MARKER, is_reserved_name};

/// The type of the file system that serves a directory.
pub const MOUNT_TYPE: &str = "fuse.outlive";

/// Whether this folder is part of a directory that `outlive run` keeps, or has kept.
#[must_use]
pub fn is_kept(folder: &Path) -> bool {
    // The mount hides the marker.
    let is_mounted = |path: &Path| {
        let root = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        root.is_ok_and(|root| is_our_mount(&root).unwrap_or(false))
    };
    folder
        .ancestors()
        .any(|path| files_of(path).join(MARKER).exists() || is_mounted(path))
}

/// Whether a program would see any file in this folder.
pub fn has_program_files(dir: &Path) -> bool {
    let mut entries = dir.read_dir().into_iter().flatten().flatten();
    entries.any(|entry| !is_reserved_name(entry.file_name().as_bytes()))
}

/// Whether a file is in a mount of [`MOUNT_TYPE`]. Asks the kernel only: the server may not answer.
pub fn is_our_mount(file: &OwnedFd) -> io::Result<bool> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    let found = statx(file, "", flags, StatxFlags::empty()).ok();
    let device = found.map(|found| format!("0:{}", found.stx_dev_minor));
    let is_it = |mount: &MountInfo| device.as_ref() == Some(&mount.majmin) && mount.fs_type == MOUNT_TYPE;
    Ok(outlive_procfs::mounts("self")?.iter().any(is_it))
}

/// Refuses a directory inside one that another process keeps or follows. A follower would set its
/// files aside again and again.
pub fn refuse_nested(dir: &Path) -> Result<(), RunError> {
    let dir = std::path::absolute(dir).map_err(|error| RunError::at(dir, error))?;
    let mut above = dir
        .parent()
        .filter(|_| dir.file_name().is_some())
        .into_iter()
        .flat_map(Path::ancestors);
    let above = above.find_map(|it| it.canonicalize().ok());
    let is_kept = |outer: &&Path| {
        let outer = &files_of(outer);
        let is_marked = outer.join(MARKER).exists()
            || rustix::fs::getxattr(outer, reserved::HISTORY, &mut [0u8; 0]).is_ok();
        is_marked
            && matches!(
                Replica::open(outer, LEAST_CHUNK_BYTES),
                Err(RunError::InUse { .. })
            )
    };
    match above.iter().flat_map(|it| it.ancestors()).find(is_kept) {
        Some(outer) => Err(RunError::Nested {
            outer: outer.to_owned(),
        }),
        None => Ok(()),
    }
}
