//! Keeps the certificates of a trust folder valid, and says when they end.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use super::{AUTHORITY, AUTHORITY_KEY, Folder, Party, REVOKED};
use crate::authorities::{follow_authorities, with_renewed};
use crate::outline::Outline;
use crate::predecessors::PREDECESSORS;
use crate::{Authority, IdentityError, Validity, file, revocation};

/// The validity of one file of a trust folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileValidity {
    /// The file's name.
    pub file: String,
    /// Whose certificate it is; `None` for the authority's.
    pub party: Option<Party>,
    /// When it is valid.
    pub validity: Validity,
}

impl Folder {
    /// A number that changes when a certificate or the authority's key is replaced, and with each
    /// hour of the clock. While it stays the same, there is nothing to renew.
    #[must_use]
    pub fn edition(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        (since.as_secs() / 3600).hash(&mut hasher);
        let certificates = Party::ALL.map(|party| self.certificate_path(party));
        for path in
            certificates
                .iter()
                .chain(&[self.at(AUTHORITY), self.at(AUTHORITY_KEY), self.at(PREDECESSORS)])
        {
            let stamp = path
                .metadata()
                .map(|it| (it.ino(), it.len(), it.mtime(), it.mtime_nsec()));
            stamp.ok().hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Renews the authority and the certificates that are due, also those of the units' folders
    /// below `units`. It creates no file, and does nothing without the authority's key.
    ///
    /// # Errors
    /// The first failure. The other certificates are renewed all the same.
    pub fn renew_due(&self) -> Result<(), IdentityError> {
        if !self.at(AUTHORITY_KEY).exists() {
            return Ok(());
        }
        let _held = self.lock()?;
        let Some(authority) = self.extended_authority()? else {
            return Ok(());
        };
        let renew = |path: &Path| match path.exists().then(|| self.renew_file(path, &authority)) {
            None | Some(Err(IdentityError::NotRenewable(_))) => Ok(()),
            Some(renewed) => renewed,
        };
        let mut results = Vec::from(Party::ALL.map(|party| renew(&self.certificate_path(party))));
        let units = self.at("units").read_dir().into_iter().flatten().flatten();
        for path in units
            .map(|entry| entry.path())
            .filter(|path| path.join(AUTHORITY).exists())
        {
            let unit = Self { path };
            let followed = self
                .roots_pem()
                .and_then(|offered| follow(&unit.at(AUTHORITY), &offered));
            results.push(followed.and_then(|()| renew(&unit.certificate_path(Party::Unit))));
        }
        results.into_iter().collect()
    }

    /// The validity of those `parties` that have a key here, and of the authority that signed the
    /// first of them. Files that cannot be read are left out: their use reports them.
    #[must_use]
    pub fn validities(&self, parties: &[Party]) -> Vec<FileValidity> {
        let read = |party: &Party| {
            let pem = file::read(&self.certificate_path(*party)).ok();
            Some((*party, pem.filter(|_| self.has_key(*party))?))
        };
        let certificates: Vec<_> = parties.iter().filter_map(read).collect();
        let authority = || {
            let last = Outline::all(&certificates.first()?.1).ok()?.pop()?;
            let trusted = Outline::all(&self.roots_pem().ok()?).ok()?.into_iter();
            let issuers = trusted.filter(|it| it.subject == last.issuer);
            Some(FileValidity {
                file: AUTHORITY.to_owned(),
                party: None,
                validity: issuers.map(|it| it.validity).max_by_key(|it| it.until)?,
            })
        };
        let own = certificates.iter().filter_map(|(party, pem)| {
            Some(FileValidity {
                file: format!("{}.pem", party.stem()),
                party: Some(*party),
                validity: Validity::of_pem(pem).ok()?,
            })
        });
        authority().into_iter().chain(own).collect()
    }

    /// The authority that signs here, renewed if that is due. Needs the folder's lock.
    pub(super) fn extended_authority(&self) -> Result<Option<Authority>, IdentityError> {
        let mut authority = self.authority()?;
        if let Some(authority) = &mut authority
            && authority.extend()?
        {
            let trusted = with_renewed(&self.roots_pem()?, authority.certificate_pem())?;
            file::write(&self.at(AUTHORITY), trusted, 0o644)?;
            tracing::info!(folder = %self.path.display(), "renewed the authority");
        }
        Ok(authority)
    }

    pub(super) fn renew_file(&self, path: &Path, authority: &Authority) -> Result<(), IdentityError> {
        let (certificate, roots) = (file::read(path)?, self.roots_pem()?);
        let Some(renewed) = authority.renew(&certificate, &roots)? else {
            return Ok(());
        };
        // Under a new authority, or with a new serial number, no list would name it any more.
        if revocation::is_listed(&self.at(REVOKED), &roots, &certificate)? {
            tracing::warn!(
                file = %path.display(),
                "a revoked certificate is not renewed: for one with a new key, remove the file and restart"
            );
            return Ok(());
        }
        file::write(path, renewed.certificate_pem, 0o644)?;
        tracing::info!(file = %path.display(), "renewed a certificate");
        Ok(())
    }
}

/// Makes the authorities in the file at `path` follow the offered ones.
pub(crate) fn follow(path: &Path, offered_pem: &str) -> Result<(), IdentityError> {
    let known = file::read(path)?;
    match follow_authorities(&known, offered_pem)? {
        followed if followed == known => Ok(()),
        followed => {
            file::write(path, followed, 0o644)?;
            tracing::info!(file = %path.display(), "took over the manager's authorities");
            Ok(())
        }
    }
}
