//! The folder above a directory that keeps other users out of it, as a home does.
//!
//! Files that are private only through that folder must not be open to all after a takeover.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use outlive_directory::{Permissions, RunError};

/// The nearest folder above `directory` that not every user may enter.
fn of(directory: &Path) -> Option<Permissions> {
    let above = directory.ancestors().skip(1).flat_map(Path::metadata);
    let mut all = above.map(|folder| Permissions {
        mode: folder.mode() & 0o7777,
        uid: folder.uid(),
        gid: folder.gid(),
    });
    all.find(|folder| !folder.admits_others())
}

/// Gives a folder that this process has created the permissions of the `remembered` enclosure,
/// unless the directory has one. Returns the one that it has then.
pub(crate) fn adopt(
    directory: &Path,
    remembered: Option<Permissions>,
    new_parent: Option<&Path>,
) -> Result<Option<Permissions>, RunError> {
    if let (Some(closed), Some(parent), None) = (remembered, new_parent, of(directory)) {
        // Only root can give it away.
        drop(chown(parent, Some(closed.uid), Some(closed.gid)));
        let mode = fs::Permissions::from_mode(closed.mode);
        fs::set_permissions(parent, mode).map_err(|error| RunError::at(parent, error))?;
    }
    Ok(of(directory))
}
