//! Files and folders that a server writes: each file is replaced atomically.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::process::geteuid;

use super::{check_owner, read_public};
use crate::IdentityError;
use crate::durable::{self, Mode};

/// Longest file of certificate revocation lists: enough for some hundred thousand revoked
/// certificates.
const MAX_LISTS_BYTES: u64 = 16 << 20;

/// Reads a file of certificate revocation lists, which may be binary. A file that every user can
/// change is refused.
pub(crate) fn read_lists(path: &Path) -> Result<Vec<u8>, IdentityError> {
    read_public(path, MAX_LISTS_BYTES)
}

/// Replaces a file atomically: a reader sees either the whole old file or the whole new one.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<(), IdentityError> {
    durable::replace(path, content.as_ref(), Mode::Exactly(mode)).map_err(IdentityError::file("write", path))
}

/// Creates a folder that only its owner can enter. An existing folder is refused if other users can
/// change it.
pub(crate) fn private_folder(path: &Path) -> Result<(), IdentityError> {
    durable::create_folder(path, 0o700).map_err(IdentityError::file("make", path))?;
    check_folder(path)
}

/// Refuses a folder in which other users can create or remove files.
pub(crate) fn check_folder(path: &Path) -> Result<(), IdentityError> {
    let metadata = fs::metadata(path).map_err(IdentityError::file("read", path))?;
    check_owner(path, metadata.uid(), geteuid().as_raw())?;
    let mode = metadata.permissions().mode() & 0o7777;
    if crate::exposed_mode(path, &metadata) & 0o022 != 0 {
        return Err(IdentityError::Exposed {
            path: path.to_owned(),
            mode,
            want: "700",
        });
    }
    Ok(())
}
