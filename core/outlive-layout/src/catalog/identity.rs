//! Catalog entries of identities.

use super::{CatalogError, valid_identity};

/// Most certificates that are valid for one identity at the same time: the newest, and older ones
/// during a rotation.
pub const MAX_SERIALS: usize = 4;
/// Longest serial number of a certificate, in bytes (RFC 5280).
pub const MAX_SERIAL_BYTES: usize = 20;
/// Most identities of one catalog. An identity without a role needs no entry.
pub const MAX_IDENTITIES: usize = 10_000;

/// One identity. An identity without an entry has no role and was not revoked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentityEntry {
    /// The identity's name.
    pub name: String,
    /// Whether it may create, grow and delete regions, and manage access.
    pub administrator: bool,
    /// Whether all rights of the identity are revoked.
    pub revoked: bool,
    /// Serial numbers of the valid certificates, in the order in which new ones replace them. If
    /// the list is empty, any certificate that a trusted authority signed is valid.
    pub serials: Vec<Vec<u8>>,
    /// Time of the first entry: milliseconds since the Unix epoch.
    pub issued_ms: u64,
    /// Expiry of the newest certificate that the manager signed, in milliseconds since the Unix
    /// epoch; 0 if it signed none.
    pub expires_ms: u64,
    /// When each certificate that the manager signed is valid, oldest first. Empty until it signs a
    /// second one.
    pub spans: Vec<CertificateSpan>,
}

/// When one of an identity's certificates is valid, as of its last renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSpan {
    /// The certificate's serial number.
    pub serial: Vec<u8>,
    /// Its first moment, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// Its expiry, likewise.
    pub until_ms: u64,
}

impl IdentityEntry {
    /// Whether a certificate with this serial number is valid for the identity.
    pub fn counts(&self, serial: &[u8]) -> bool {
        self.serials.is_empty() || self.serials.iter().any(|known| known == serial)
    }

    /// Checks the entry's own bounds.
    pub(super) fn check(&self) -> Result<(), CatalogError> {
        if !valid_identity(&self.name) {
            let identity = self.name.clone();
            return Err(CatalogError::Identity { identity });
        }
        let sane = |serial: &Vec<u8>| (1..=MAX_SERIAL_BYTES).contains(&serial.len());
        let mut unique = self.serials.clone();
        unique.sort_unstable();
        unique.dedup();
        if self.serials.len() > MAX_SERIALS
            || unique.len() != self.serials.len()
            || !self.serials.iter().all(sane)
            || self.spans.len() > MAX_SERIALS
            || !self.spans.iter().all(|span| sane(&span.serial))
        {
            let identity = self.name.clone();
            return Err(CatalogError::Serials { identity });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_count_by_their_serials_where_some_are_named() {
        let mut entry = IdentityEntry {
            name: "a".into(),
            ..IdentityEntry::default()
        };
        assert!(entry.counts(&[1]));
        entry.serials = vec![vec![1], vec![2, 3]];
        assert!(entry.counts(&[1]) && entry.counts(&[2, 3]));
        assert!(!entry.counts(&[2]) && !entry.counts(&[]));
    }

    #[test]
    fn serials_are_bounded_and_unique() {
        let of = |serials: Vec<Vec<u8>>| IdentityEntry {
            name: "a".into(),
            serials,
            ..IdentityEntry::default()
        };
        assert_eq!(of(vec![vec![1]; 1]).check(), Ok(()));
        assert_eq!(of((1..=4).map(|n| vec![n; 20]).collect()).check(), Ok(()));
        for bad in [
            vec![vec![]],
            vec![vec![1; 21]],
            vec![vec![1], vec![1]],
            (1..=5).map(|n| vec![n]).collect(),
        ] {
            assert!(of(bad.clone()).check().is_err(), "{bad:?}");
        }
    }
}
