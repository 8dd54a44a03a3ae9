//! Certificate revocation: which certificates their authorities have revoked.
//!
//! `revoked.pem` may hold any number of lists. The key that signed a certificate decides which
//! lists apply to it. The authority's name does not: two authorities may have the same name, and a
//! renewed authority usually keeps it.
//!
//! - A list applies to the certificates that were signed with the same key as the list.
//! - Of the lists of one key the newest applies: by its number, then by its date. If two are
//!   equally new, or one is newer by number and the other by date, both apply. A delta list applies
//!   until a complete list is at least as new.
//! - An outdated list still applies: a revoked certificate stays revoked.
//! - A list that no trusted authority signed is reported in the log, and does not affect the
//!   certificates of trusted authorities. If an intermediate authority signed it, it applies as
//!   soon as a client presents that authority's certificate.
//! - While a server runs, a list is never replaced by an older one or removed. A restart accepts an
//!   older list of the same authority, but not a file without one: see [`remembered`].

mod check;
mod file;
mod list;
pub(crate) mod remembered;

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

pub(crate) use check::Checked;
use list::List;

use crate::outline::Outline;
use crate::{Certificate, IdentityError, Serial};

/// Number of authority keys whose lists are cached: the trusted authorities and some intermediate
/// ones.
const MAX_KEYS: usize = 256;

/// The lists that apply to one key.
type Counting = Arc<[Arc<List>]>;

/// Whether the lists in the file `revoked`, or those that a server keeps in effect beside it, name
/// this certificate.
pub(crate) fn is_listed(revoked: &Path, roots_pem: &str, pem: &str) -> Result<bool, IdentityError> {
    let authorities = crate::tls::roots("the authority", roots_pem)?;
    let (issuer, serial) = (Outline::first(pem)?.issuer, Certificate::from_pem(pem)?.serial);
    // A server reports an unreadable file, and keeps the earlier lists.
    let found = crate::file::read_lists(revoked).and_then(|it| Revocations::read("", &it, &authorities));
    let kept = remembered::recall(revoked, &authorities).filter(|_| revoked.exists());
    let issuers = authorities.roots.iter().filter(|it| *it.subject == *issuer);
    let keys: Vec<_> = issuers.map(webpki::spki_for_anchor).collect();
    let mut lists = found.ok().into_iter().chain(kept);
    Ok(lists.any(|lists| keys.iter().any(|key| lists.contain(key, &serial))))
}

/// The revocation lists in effect.
#[derive(Debug)]
pub(crate) struct Revocations {
    lists: Vec<Arc<List>>,
    /// Public keys of the trusted authorities.
    trusted: Vec<Vec<u8>>,
    /// Cache: the lists that apply to the certificates of each key.
    by_key: Mutex<HashMap<Vec<u8>, Counting>>,
}

impl Revocations {
    /// Reads the lists of the file `path`, whose content is `bytes`. A list of `before` stays in
    /// effect unless a new one replaces it. `between` has the known certificates of intermediate
    /// authorities.
    ///
    /// # Errors
    /// [`IdentityError::Unusable`] if a list cannot be read, or there is none.
    pub(crate) fn new(
        path: &str,
        bytes: &[u8],
        authorities: &RootCertStore,
        between: &[CertificateDer<'_>],
        before: Option<&Self>,
    ) -> Result<Self, IdentityError> {
        let mut revocations = Self::read(path, bytes, authorities)?;
        revocations.name_useless(path, between);
        if let Some(before) = before {
            revocations.keep(path, before, |now, list| now.iter().any(|new| new.replaces(list)));
        }
        Ok(revocations)
    }

    /// As [`new`](Self::new), for a server's start. `before` has the lists that were in effect when
    /// the server stopped. An authority's old lists stay in effect if the file has no list of that
    /// authority.
    pub(crate) fn at_start(
        path: &str,
        bytes: &[u8],
        authorities: &RootCertStore,
        between: &[CertificateDer<'_>],
        before: Option<&Self>,
    ) -> Result<Self, IdentityError> {
        let mut revocations = Self::new(path, bytes, authorities, between, None)?;
        if let Some(before) = before {
            revocations.keep(path, before, |now, _| !now.is_empty());
        }
        Ok(revocations)
    }

    /// The lists that apply to certificates of trusted authorities, in DER.
    fn in_force(&self) -> Vec<u8> {
        // Remove duplicates: one key may be trusted under several names.
        let keys: BTreeSet<_> = self.trusted.iter().collect();
        let lists = keys.into_iter().map(|key| self.counting(key));
        lists
            .flat_map(|lists| lists.iter().map(|list| list.der().to_vec()).collect::<Vec<_>>())
            .flatten()
            .collect()
    }

    fn read(path: &str, bytes: &[u8], authorities: &RootCertStore) -> Result<Self, IdentityError> {
        let lists = file::read(bytes).map_err(IdentityError::unusable(path))?;
        let trusted = authorities.roots.iter();
        Ok(Self {
            lists: lists.into_iter().map(Arc::new).collect(),
            trusted: trusted
                .map(|root| webpki::spki_for_anchor(root).to_vec())
                .collect(),
            by_key: Mutex::default(),
        })
    }

    /// Whether the authority with this key (a SubjectPublicKeyInfo, DER) has revoked its
    /// certificate with this serial number.
    fn contain(&self, key: &[u8], serial: &Serial) -> bool {
        self.counting(key).iter().any(|list| list.revokes(serial))
    }

    /// The lists that apply to certificates signed by `key`. Signatures are checked once per key,
    /// then cached.
    fn counting(&self, key: &[u8]) -> Counting {
        let lock = || self.by_key.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = lock().get(key) {
            return Arc::clone(known);
        }
        let mut newest: Vec<Arc<List>> = Vec::new();
        for list in self.lists.iter().filter(|list| list.is_signed_by(key)) {
            if !newest.iter().any(|other| other.supersedes(list)) {
                newest.retain(|other| !list.supersedes(other));
                newest.push(Arc::clone(list));
            }
        }
        let newest: Counting = newest.into();
        let mut by_key = lock();
        if by_key.len() >= MAX_KEYS {
            by_key.clear();
        }
        by_key.insert(key.to_vec(), Arc::clone(&newest));
        newest
    }

    /// Logs the lists that were signed by no known authority, and those that are outdated.
    fn name_useless(&self, path: &str, between: &[CertificateDer<'_>]) {
        let between = between.iter().filter_map(|certificate| {
            let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
            Some(certificate.public_key().raw.to_vec())
        });
        let keys: Vec<_> = self.trusted.iter().cloned().chain(between).collect();
        for list in &self.lists {
            if !keys.iter().any(|key| list.is_signed_by(key)) {
                tracing::error!(
                    file = path,
                    "{list} was signed by no trusted authority and revokes nothing of theirs: put a trusted authority's \
                     list there, or the renewed authority's certificate into authority.pem"
                );
            }
        }
        for key in &keys {
            for list in self.counting(key).iter().filter(|list| list.is_overdue()) {
                tracing::error!(
                    file = path,
                    "{list} is out of date: it still counts, but what was revoked since is not in it"
                );
            }
        }
    }

    /// Keeps the previous lists in effect, except those for which `gives_way` accepts the file's
    /// lists of the same key as a replacement.
    fn keep(&mut self, path: &str, before: &Self, gives_way: impl Fn(&[Arc<List>], &List) -> bool) {
        let known = before
            .by_key
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        for (key, in_force) in known {
            if before.trusted.contains(&key) && !self.trusted.contains(&key) {
                continue;
            }
            let now = self.counting(&key);
            for list in in_force.iter() {
                if gives_way(&now, list) {
                    continue;
                }
                tracing::error!(
                    file = path,
                    "{list} was in force and the file has none as new: it stays in force"
                );
                self.lists.push(Arc::clone(list));
            }
        }
        self.by_key = Mutex::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::roots;

    /// Lists of one authority, created with openssl. The complete list number 5 revokes
    /// certificate 1001. The delta list number 6, which follows it, also revokes 1002 and takes
    /// 1003 off hold. The complete list number 6 and a list of version 1 revoke only 1001.
    const AUTHORITY: &str = include_str!("../../tests/lists/authority.pem");
    const COMPLETE: &str = include_str!("../../tests/lists/complete.pem");
    const DELTA: &str = include_str!("../../tests/lists/delta.pem");
    const LATER: &str = include_str!("../../tests/lists/later.pem");
    const VERSION_1: &str = include_str!("../../tests/lists/version1.pem");

    /// Which of the certificates 1001, 1002 and 1003 are revoked by a file with this content.
    fn revoked(bytes: &[u8], before: Option<&Revocations>) -> (Revocations, Vec<u16>) {
        let authorities = roots("the authority", AUTHORITY).unwrap();
        let revocations = Revocations::new("revoked.pem", bytes, &authorities, &[], before).unwrap();
        let key = webpki::spki_for_anchor(&authorities.roots[0]);
        let is_revoked = |serial: &u16| revocations.contain(&key, &Serial(serial.to_be_bytes().to_vec()));
        let serials = [0x1001, 0x1002, 0x1003];
        let revoked = serials.into_iter().filter(is_revoked).collect();
        (revocations, revoked)
    }

    fn der(pem: &str) -> Vec<u8> {
        use rustls::pki_types::CertificateRevocationListDer;
        use rustls::pki_types::pem::PemObject;
        CertificateRevocationListDer::from_pem_slice(pem.as_bytes())
            .unwrap()
            .as_ref()
            .to_vec()
    }

    #[test]
    fn a_delta_list_counts_until_a_complete_one_is_as_new() {
        let (_, both) = revoked(format!("{COMPLETE}{DELTA}").as_bytes(), None);
        assert_eq!(both, [0x1001, 0x1002]);
        let (before, alone) = revoked(DELTA.as_bytes(), None);
        assert_eq!(alone, [0x1001, 0x1002]);
        assert_eq!(
            revoked(COMPLETE.as_bytes(), Some(&before)).1,
            [0x1001, 0x1002],
            "it is older"
        );
        assert_eq!(
            revoked(format!("{LATER}{COMPLETE}{DELTA}").as_bytes(), None).1,
            [0x1001]
        );
        assert_eq!(revoked(LATER.as_bytes(), Some(&before)).1, [0x1001]);
    }

    #[test]
    fn lists_count_in_every_form_in_which_authorities_publish_them() {
        let in_pem = |text: String| text.into_bytes();
        for file in [
            in_pem(format!("{COMPLETE}{DELTA}")),
            in_pem(format!("{}{DELTA}", COMPLETE.trim_end())),
            in_pem(format!("{COMPLETE}{DELTA}").replace('\n', "\r\n")),
            in_pem(format!(
                "\u{feff}the first:\n{COMPLETE}the second, of 2025:\n{DELTA}that is all"
            )),
            in_pem(format!("{AUTHORITY}{COMPLETE}{AUTHORITY}{DELTA}")),
            [der(COMPLETE), der(DELTA)].concat(),
            [COMPLETE.as_bytes(), der(DELTA).as_slice()].concat(),
            [der(DELTA).as_slice(), b"\n", COMPLETE.as_bytes()].concat(),
        ] {
            let text = String::from_utf8_lossy(&file);
            assert_eq!(revoked(&file, None).1, [0x1001, 0x1002], "{text}");
        }
        assert_eq!(revoked(VERSION_1.as_bytes(), None).1, [0x1001]);
    }

    #[test]
    fn what_cannot_be_read_whole_is_refused() {
        let authorities = roots("the authority", AUTHORITY).unwrap();
        let half = &DELTA[..DELTA.len() / 2];
        for (file, why) in [
            (String::new(), "no list"),
            (AUTHORITY.to_owned(), "no list"),
            (format!("{COMPLETE}{half}"), "cut off"),
            (format!("{half}\n{COMPLETE}"), "cut off"),
            (COMPLETE.replace("MIH", "AAA"), "not a list"),
        ] {
            let error =
                Revocations::new("revoked.pem", file.as_bytes(), &authorities, &[], None).unwrap_err();
            let error = error.to_string();
            assert!(error.contains("revoked.pem") && error.contains(why), "{error}");
        }
    }
}
