//! Files and folders that a server writes: each file is replaced atomically.

use std::ffi::OsString;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::process::geteuid;

use super::{check_owner, read_public};
use crate::IdentityError;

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
    let temporary = || {
        let mut name = OsString::from(".");
        name.push(path.file_name().ok_or(io::ErrorKind::InvalidInput)?);
        name.push(format!(".{}", std::process::id()));
        let temporary = path.with_file_name(name);
        // Remove a leftover, or a file that another user placed here to obtain the key.
        match fs::remove_file(&temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(temporary),
        }
    };
    let temporary = temporary().map_err(IdentityError::file("write", path))?;
    let write = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&temporary)?;
        // Set the permissions again: the process's umask may have removed some.
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(content.as_ref())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        match path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => fs::File::open(folder)?.sync_all(),
            _ => Ok(()),
        }
    };
    write().map_err(|error| {
        // After a failure, for instance on a full disk, do not leave part of a key behind or keep
        // the disk full.
        let _ = fs::remove_file(&temporary);
        IdentityError::file("write", path)(error)
    })
}

/// Creates a folder that only its owner can enter. An existing folder is refused if other users can
/// change it.
pub(crate) fn private_folder(path: &Path) -> Result<(), IdentityError> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).map_err(IdentityError::file("make", path))?;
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
