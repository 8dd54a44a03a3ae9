//! Prepares a server's trust folder, even on a full disk, and keeps its certificates valid.

use std::cell::Cell;
use std::path::Path;
use std::time::SystemTime;

use outlive_identity::{Folder, IdentityError, Party, date};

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

/// Renews a folder's certificates while its server runs, and logs those that end all the same.
#[derive(Default)]
pub(super) struct Upkeep {
    edition: Cell<Option<u64>>,
}

impl Upkeep {
    /// Call it every few seconds. It works only if a file or the hour has changed, and returns
    /// whether it did. `parties` are those whose certificates this server uses.
    pub(super) fn run(&self, trust: &Folder, parties: &[Party]) -> bool {
        let edition = Some(trust.edition());
        if self.edition.replace(edition) == edition {
            return false;
        }
        if let Err(error) = trust.renew_due() {
            tracing::error!(%error, "certificates cannot be renewed");
        }
        let now = SystemTime::now();
        for found in trust.validities(parties) {
            let file = trust.path().join(&found.file);
            let file = file.display();
            if let Some(problem) = found.validity.problem(now) {
                tracing::error!("{file} is not valid: {problem}; correct the clock, or replace the file");
            } else if found.validity.is_ending(now) {
                tracing::warn!("{file} expires on {}", date(found.validity.until));
            }
        }
        true
    }
}
