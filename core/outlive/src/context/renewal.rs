//! Puts a renewed certificate, or new managers, into the file that a context was loaded from.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use outlive_identity::{Credentials, Source};
use rustix::fs::{Access, AtFlags, CWD, StatxAttributes, StatxFlags, access, statx};
use zeroize::Zeroizing;

use super::Context;
use crate::Error;
use crate::locks::lock;
use crate::referrals::MANAGERS;

const NO_FILE: &str = "it has no context file";

impl Context {
    /// What its file says now, or why that is of no use. A server that becomes a host changes its
    /// address in the file, and keeps the key.
    pub(crate) fn reloaded(&self) -> Result<Self, String> {
        let origin = self.origin.as_ref().ok_or(NO_FILE)?;
        let now = Self::load(origin).map_err(|error| match error {
            Error::Context { problem, .. } => format!("its context file is unusable: {problem}"),
            error => error.to_string(),
        })?;
        let is_same_site = |it: &Self| now.shares_manager(it) || now.shares_key(it) && it.has_inline_key();
        let mut last = lock(&self.last_read);
        if !is_same_site(self) && !last.as_ref().is_some_and(is_same_site) {
            return Err("its context file is for another manager now".to_owned());
        }
        Ok(last.insert(now).clone())
    }

    /// The context for a new connection. Without a usable file, that is the one last read: the
    /// first may have expired long ago.
    pub(crate) fn current(&self) -> Self {
        let now = self.reloaded().ok().or_else(|| lock(&self.last_read).clone());
        now.unwrap_or_else(|| self.clone())
    }

    /// A new login names the manager first that was active then.
    fn shares_manager(&self, other: &Self) -> bool {
        let mut own = std::iter::once(&self.control).chain(&self.other_managers);
        own.any(|it| *it == other.control || other.other_managers.contains(it))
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
        let Some(mut now) = self.reloaded().ok().filter(|now| !is_known(now)) else {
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
        let origin = self.origin.as_ref().ok_or(NO_FILE)?;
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
        // As in a container that is given the file alone. Before Linux 5.8 the rename tells.
        let found = statx(CWD, &path, AtFlags::empty(), StatxFlags::empty());
        let fixed = StatxAttributes::MOUNT_ROOT | StatxAttributes::IMMUTABLE | StatxAttributes::APPEND;
        if found.is_ok_and(|found| found.stx_attributes.intersects(fixed)) {
            return Err(bad(
                "is immutable, or mounted alone: mount its folder instead".to_owned()
            ));
        }
        Ok(path)
    }

    /// Replaces the authorities and the certificate in its file, unless another certificate was put
    /// there meanwhile.
    pub(crate) fn replace(&self, authorities_pem: String, certificate_pem: String) -> Result<(), String> {
        let Some(now) = self
            .reloaded()
            .ok()
            .filter(|now| now.certificate == self.certificate)
        else {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn context(key: &str, managers: [&str; 2]) -> Context {
        let credentials = Credentials {
            certificate_pem: "-----BEGIN certificate".to_owned(),
            key_pem: Zeroizing::new(format!("-----BEGIN {key}")),
        };
        Context::new(managers[0], "-----BEGIN authority", credentials)
            .with_other_managers(vec![managers[1].to_owned()])
    }

    #[test]
    fn a_session_follows_logins_while_all_hosts_are_replaced_and_keeps_the_last() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("context.json");
        context("first", ["a:1", "b:1"]).save(&path).unwrap();
        let first = Context::load(&path).unwrap();
        let logins = [
            context("second", ["c:1", "b:1"]),
            context("third", ["d:1", "c:1"]),
        ];
        for login in &logins {
            login.save(&path).unwrap();
            assert!(first.current().shares_key(login));
        }
        context("foreign", ["x:1", "y:1"]).save(&path).unwrap();
        assert!(first.current().shares_key(&logins[1]));
        fs::write(&path, "").unwrap();
        assert!(first.reloaded().unwrap_err().ends_with("it is empty"));
        assert!(first.current().shares_key(&logins[1]));
    }
}
