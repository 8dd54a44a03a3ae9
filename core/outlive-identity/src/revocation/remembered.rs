//! Stores the lists in effect in a file beside `revoked.pem`. Without it, a restart could accept
//! revoked certificates after an operator replaced one authority's list with another authority's.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;

use super::Revocations;
use crate::{IdentityError, file};

/// Stores the lists in effect. If that fails, the server logs a warning and continues.
pub(crate) fn remember(revoked: &Path, revocations: &Revocations) {
    let lists = revocations.in_force();
    let path = beside(revoked);
    if lists.is_empty() {
        return forget(revoked);
    }
    if file::read_lists(&path).is_ok_and(|known| known == lists) {
        return;
    }
    if let Err(error) = file::write(&path, lists, 0o600) {
        tracing::warn!(%error, "a restart would not know which lists of revoked certificates were in force");
    }
}

/// Reads the stored lists, for the authorities that are trusted now.
pub(crate) fn recall(revoked: &Path, authorities: &RootCertStore) -> Option<Revocations> {
    let path = beside(revoked);
    let read = || {
        let lists = file::read_lists(&path)?;
        Revocations::read(&path.display().to_string(), &lists, authorities)
    };
    match read() {
        Ok(revocations) => {
            for key in &revocations.trusted {
                revocations.counting(key);
            }
            Some(revocations)
        }
        Err(IdentityError::File { source, .. }) if source.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::error!(%error, "which lists of revoked certificates were in force is not known");
            None
        }
    }
}

/// Removes the stored lists.
pub(crate) fn forget(revoked: &Path) {
    let path = beside(revoked);
    match std::fs::remove_file(&path) {
        // A read-only mount also refuses to remove what is not there.
        Err(error) if path.exists() => {
            let path = path.display();
            tracing::warn!(%path, %error, "cannot remove it: a later start takes its lists for those in force");
        }
        _ => {}
    }
}

fn beside(revoked: &Path) -> PathBuf {
    let mut name = OsString::from(revoked);
    name.push(".in-force");
    PathBuf::from(name)
}
