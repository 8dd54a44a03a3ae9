//! Errors of certificates, keys and the trust folder.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// Why a certificate, a key or a trust folder cannot be used. The messages never contain a key.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum IdentityError {
    /// A file could not be read or written.
    #[error("cannot {act} {}: {source}", path.display())]
    File {
        /// The operation that failed: "read", "write".
        act: &'static str,
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Other users can read a key, or change which authorities and certificates are trusted.
    #[error(
        "{} is open to others (mode {mode:04o}): run `chmod {want} {}`, and replace what another user may have read or changed",
        path.display(), path.display()
    )]
    Exposed {
        /// The file or folder.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
        /// The permissions that it should have.
        want: &'static str,
    },
    /// Another user owns a key or a trusted file, and can change it.
    #[error(
        "{} belongs to user {owner}, who can change it, and this runs as user {us}: put files of your own there, or run `chown {us} {}` if you know who made it",
        path.display(), path.display()
    )]
    Foreign {
        /// The file or folder.
        path: PathBuf,
        /// The user that owns it.
        owner: u32,
        /// The user that this process runs as.
        us: u32,
    },
    /// Files are missing in a folder whose authority has no key here. They cannot be generated.
    #[error(
        "{} has an authority's certificate without its key, so nothing is made there; missing: {missing}",
        folder.display()
    )]
    Missing {
        /// The trust folder.
        folder: PathBuf,
        /// The names of the missing files.
        missing: String,
    },
    /// The folder holds certificates but not the authority that signed them.
    #[error("{} holds certificates but no {missing}: put it back, or start with an empty folder", folder.display())]
    NoAuthority {
        /// The trust folder.
        folder: PathBuf,
        /// The name of the missing file.
        missing: &'static str,
    },
    /// The text is not a usable certificate, key or certificate revocation list.
    #[error("{what} cannot be used: {problem}")]
    Unusable {
        /// The file's path, or the purpose of the text.
        what: String,
        /// Why it cannot be used.
        problem: String,
    },
    /// The signing request is not valid.
    #[error("the signing request cannot be used: {0}")]
    Request(String),
    /// The name is reserved for Outlive's own processes.
    #[error("{0} belongs to Outlive's own processes: names that begin with system/ are not issued")]
    Reserved(String),
    /// The authority does not renew this certificate, for the reason given.
    #[error("{0}")]
    NotRenewable(&'static str),
    /// The system's random generator failed.
    #[error("no randomness for a key or a serial number")]
    Randomness,
}

impl IdentityError {
    pub(crate) fn file<'a>(act: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> Self + use<'a> {
        move |source| Self::File {
            act,
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn unusable<T: ToString>(what: &str) -> impl FnOnce(T) -> Self + use<'_, T> {
        move |problem| Self::Unusable {
            what: what.to_owned(),
            problem: problem.to_string(),
        }
    }
}
