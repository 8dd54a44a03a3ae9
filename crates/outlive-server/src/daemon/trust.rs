//! Prepares a server's trust folder, even on a full disk.

use std::path::Path;

use outlive_identity::{Folder, IdentityError, Party};

use crate::ServerError;
use crate::files;

/// As [`Folder::prepare`], but keeps the existing certificates if the disk is full. Renewing is
/// then not attempted, because it removes the old certificate before it writes the new one.
pub(super) fn prepare(path: &Path, parties: &[Party], hosts: &[String]) -> Result<Folder, ServerError> {
    if !files::has_room(path)
        && let Ok(folder) = Folder::open(path, parties)
    {
        tracing::warn!(trust = %path.display(), "the disk is full: certificates stay as they are");
        return Ok(folder);
    }
    Folder::prepare(path, parties, hosts).map_err(|error| match error {
        IdentityError::File { .. } => ServerError::TrustFolder(error),
        error => error.into(),
    })
}
