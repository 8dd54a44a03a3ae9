//! Destination of the audit log.

use std::convert::Infallible;
use std::path::PathBuf;
use std::str::FromStr;

use outlive_audit::{Audit, AuditOptions};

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
        let path = match chosen {
            Some(Self::Off) => return Ok(Audit::off()),
            Some(Self::File(path)) => path.clone(),
            None => default,
        };
        Audit::open(&path, AuditOptions::default()).map_err(|source| ServerError::AuditLog { path, source })
    }
}

impl FromStr for AuditLog {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(if text == "off" {
            Self::Off
        } else {
            Self::File(PathBuf::from(text))
        })
    }
}
