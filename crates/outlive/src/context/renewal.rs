//! Puts a renewed certificate, or new managers, into the file that a context was loaded from.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use outlive_identity::{Credentials, Source};
use rustix::fs::{Access, access};
use zeroize::Zeroizing;

use super::Context;
use crate::transport::MANAGERS;

impl Context {
    /// What its file says now. `None` if that is gone, or is for another site. A server that
    /// becomes a host changes its address in the file, and keeps the key.
    pub(crate) fn reloaded(&self) -> Option<Self> {
        let now = Self::load(self.origin.as_ref()?).ok();
        now.filter(|now| now.control == self.control || now.shares_key(self) && self.has_inline_key())
    }

    fn has_inline_key(&self) -> bool {
        matches!(self.key, Source::Inline(_))
    }

    /// Adds those of the site's managers that its file lacks. `control` stays, because running
    /// sessions recognise their file by it. Other addresses stay too, behind the site's own.
    pub(crate) fn add_managers(&self, listed: &[String]) -> Result<(), String> {
        let is_known = |it: &Self| {
            listed
                .iter()
                .all(|one| it.control == *one || it.other_managers.contains(one))
        };
        let Some(mut now) = self.reloaded().filter(|now| !is_known(now)) else {
            return Ok(());
        };
        let path = now.check_replaceable()?;
        let unlisted = now.other_managers.iter().filter(|known| !listed.contains(known));
        let others = listed.iter().filter(|one| **one != now.control).chain(unlisted);
        now.other_managers = others.take(MANAGERS - 1).cloned().collect();
        now.save(&path).map_err(|error| error.to_string())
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
