//! Destination of the audit log.

use std::path::PathBuf;
use std::str::FromStr;

use outlive_audit::{Audit, AuditOptions};
use rustix::fs::{Access, access};

use crate::ServerError;

/// A file, or no audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditLog {
    /// No audit log is written.
    Off,
    /// The log is appended to this file.
    File(PathBuf),
}

impl AuditLog {
    /// Opens the chosen log, or the file `default` if none was chosen.
    pub(super) fn open(chosen: Option<&Self>, default: PathBuf) -> Result<Audit, ServerError> {
        let Some(path) = Self::path(chosen, default) else {
            return Ok(Audit::off());
        };
        Audit::open(&path, AuditOptions::default()).map_err(|source| ServerError::AuditLog { path, source })
    }

    /// Checks that [`open`](Self::open) would succeed. Creates a missing file, because there may be
    /// no room for one later.
    pub(super) fn check(chosen: Option<&Self>, default: PathBuf) -> Result<(), ServerError> {
        let Some(path) = Self::path(chosen, default) else {
            return Ok(());
        };
        let checked = match path.is_file() {
            true => access(&path, Access::WRITE_OK).map_err(Into::into),
            false => Audit::open(&path, AuditOptions::default()).map(drop),
        };
        checked.map_err(|source| ServerError::AuditLog { path, source })
    }

    fn path(chosen: Option<&Self>, default: PathBuf) -> Option<PathBuf> {
        match chosen {
            Some(Self::Off) => None,
            Some(Self::File(path)) => Some(path.clone()),
            None => Some(default),
        }
    }
}

impl FromStr for AuditLog {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
        Ok(if text == "off" {
            Self::Off
        } else {
            Self::File(PathBuf::from(text))
        })
    }
}
