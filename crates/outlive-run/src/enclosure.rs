//! The folder above a directory that keeps other users out of it, as a home does.
//!
//! Files that are private only through that folder must not be open to all after a takeover.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use outlive_directory::{Permissions, RunError, enclosure_of};

/// Gives a folder that this process has created the permissions of the `remembered` enclosure,
/// unless the directory has one. Returns the one that it has then.
pub(crate) fn adopt(
    directory: &Path,
    remembered: Option<Permissions>,
    new_parent: Option<&Path>,
) -> Result<Option<Permissions>, RunError> {
    if let (Some(closed), Some(parent), None) = (remembered, new_parent, enclosure_of(directory)) {
        // Only root can give it away.
        drop(chown(parent, Some(closed.uid), Some(closed.gid)));
        let mode = fs::Permissions::from_mode(closed.mode);
        fs::set_permissions(parent, mode).map_err(|error| RunError::at(parent, error))?;
    }
    Ok(enclosure_of(directory))
}
