//! Puts a renewed certificate into the file that a context was loaded from.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use outlive_identity::{Credentials, Source};
use rustix::fs::{Access, access};
use zeroize::Zeroizing;

use super::Context;

impl Context {
    /// What its file says now. `None` if that is gone, or is for another manager.
    pub(crate) fn reloaded(&self) -> Option<Self> {
        let now = Self::load(self.origin.as_ref()?).ok();
        now.filter(|now| now.control == self.control)
    }

    /// The authorities and the certificate, in PEM.
    pub(crate) fn public_parts(&self) -> Option<(String, String)> {
        self.authority.public().ok().zip(self.certificate.public().ok())
    }

    /// Returns the file behind all links, or why a renewal cannot be stored there.
    pub(crate) fn check_replaceable(&self) -> Result<PathBuf, String> {
        let origin = self.origin.as_ref().ok_or("it has no context file")?;
        let bad = |problem: String| format!("its context file {} {problem}", origin.display());
        if [&self.authority, &self.certificate]
            .iter()
            .any(|it| matches!(it, Source::File(_)))
        {
            return Err(bad("only names the files of its certificates".to_owned()));
        }
        let unwritable = |error: std::io::Error| bad(format!("cannot be replaced: {error}"));
        let path = fs::canonicalize(origin).map_err(unwritable)?;
        // A new file would belong to this user, and its owner could no longer read it.
        if path.metadata().map_err(unwritable)?.uid() != rustix::process::geteuid().as_raw() {
            return Err(bad("belongs to another user".to_owned()));
        }
        access(path.parent().unwrap_or(&path), Access::WRITE_OK).map_err(|error| unwritable(error.into()))?;
        Ok(path)
    }

    /// Replaces the authorities and the certificate in its file, unless another certificate was put
    /// there meanwhile.
    pub(crate) fn replace(&self, authorities_pem: String, certificate_pem: String) -> Result<(), String> {
        let Some(now) = self.reloaded().filter(|now| now.certificate == self.certificate) else {
            return Ok(());
        };
        let path = now.check_replaceable()?;
        let credentials = Credentials {
            certificate_pem,
            key_pem: now.key.private().map_err(|error| error.to_string())?,
        };
        credentials.check().map_err(|error| error.to_string())?;
        let renewed = Self {
            authority: Source::Inline(Zeroizing::new(authorities_pem)),
            certificate: Source::Inline(Zeroizing::new(credentials.certificate_pem)),
            ..now
        };
        renewed.save(&path).map_err(|error| error.to_string())
    }
}
