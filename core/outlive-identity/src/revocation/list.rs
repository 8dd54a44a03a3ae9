//! One certificate revocation list (CRL, RFC 5280).

use std::collections::HashSet;

use x509_parser::asn1_rs::{Any, BitString, Oid, Sequence};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{
    OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_CRL_NUMBER, OID_X509_EXT_DELTA_CRL_INDICATOR,
    OID_X509_EXT_INVALIDITY_DATE, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT, OID_X509_EXT_REASON_CODE,
};
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::{CertificateRevocationList, RevokedCertificate};
use x509_parser::time::ASN1Time;
use x509_parser::verify::verify_signature;
use x509_parser::x509::{AlgorithmIdentifier, ReasonCode, SubjectPublicKeyInfo};

use crate::Serial;

/// The critical extensions of a list that this reader supports.
const UNDERSTOOD: [Oid<'_>; 4] = [
    OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
    OID_X509_EXT_CRL_NUMBER,
    OID_X509_EXT_DELTA_CRL_INDICATOR,
    OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
];

/// The certificates that one authority revoked. Reading a list does not check its signature: see
/// [`is_signed_by`](Self::is_signed_by).
#[derive(Debug)]
pub(super) struct List {
    der: Vec<u8>,
    issuer: String,
    /// The issuer's name and the subset of its certificates that the list covers. Only lists of the
    /// same scope replace each other.
    scope: (Vec<u8>, Vec<u8>),
    /// Whether it is a delta list: it names only the changes since a complete list.
    is_delta: bool,
    number: Option<BigUint>,
    this_update: ASN1Time,
    next_update: Option<ASN1Time>,
    revoked: HashSet<Serial>,
}

impl List {
    /// Reads the list at the beginning of `der`, and returns the remaining bytes.
    pub(super) fn read(der: &[u8]) -> Result<(Self, &[u8]), String> {
        let (rest, list) = CertificateRevocationList::from_der(der)
            .map_err(|error| format!("it is not a list of revoked certificates: {error}"))?;
        let extensions = list.extensions();
        let strange =
            |extension: &&X509Extension<'_>| extension.critical && !UNDERSTOOD.contains(&extension.oid);
        if let Some(extension) = extensions.iter().find(strange) {
            return Err(format!(
                "the list of {} has the critical extension {}, which is not supported",
                list.issuer(),
                extension.oid
            ));
        }
        let extension = |oid: Oid<'_>| extensions.iter().find(|extension| extension.oid == oid);
        let part = extension(OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
        let mut revoked = HashSet::new();
        for entry in list.iter_revoked_certificates() {
            if names_another_issuer(entry) {
                return Err(format!(
                    "the list of {} revokes certificates of other authorities (an indirect list), which is not supported",
                    list.issuer()
                ));
            }
            if !entry
                .reason_code()
                .is_some_and(|(_, reason)| reason == ReasonCode::RemoveFromCRL)
            {
                revoked.insert(Serial::from_der(entry.raw_serial()));
            }
        }
        let read = Self {
            der: list.as_raw().to_vec(),
            issuer: list.issuer().to_string(),
            scope: (
                list.issuer().as_raw().to_vec(),
                part.map(|part| part.value.to_vec()).unwrap_or_default(),
            ),
            is_delta: extension(OID_X509_EXT_DELTA_CRL_INDICATOR).is_some(),
            number: extension(OID_X509_EXT_CRL_NUMBER).and_then(number),
            this_update: list.last_update(),
            next_update: list.next_update(),
            revoked,
        };
        Ok((read, rest))
    }

    /// Whether `key` (a SubjectPublicKeyInfo, DER) signed this list.
    pub(super) fn is_signed_by(&self, key: &[u8]) -> bool {
        let verify = || {
            let (_, key) = SubjectPublicKeyInfo::from_der(key).ok()?;
            let (_, list) = Sequence::from_der(&self.der).ok()?;
            let (rest, _) = Any::from_der(&list.content).ok()?;
            let signed = &list.content[..list.content.len() - rest.len()];
            let (rest, algorithm) = AlgorithmIdentifier::from_der(rest).ok()?;
            let (_, signature) = BitString::from_der(rest).ok()?;
            verify_signature(&key, &algorithm, &signature, signed).ok()
        };
        verify().is_some()
    }

    /// The whole list in DER, as its authority signed it.
    pub(super) fn der(&self) -> &[u8] {
        &self.der
    }

    /// Whether it revokes the certificate with this serial number.
    pub(super) fn revokes(&self, serial: &Serial) -> bool {
        self.revoked.contains(serial)
    }

    /// Whether this list makes `other`, of the same key, unnecessary: it is complete, and at least
    /// as new both by number and by date. If one list is newer by number and the other by date,
    /// neither replaces the other.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        let as_new_by_number = match (&self.number, &other.number) {
            (Some(number), Some(others)) => number >= others,
            _ => true,
        };
        let is_as_new = as_new_by_number && self.this_update >= other.this_update;
        self.der == other.der || !self.is_delta && self.scope == other.scope && is_as_new
    }

    /// Whether this list is strictly newer than `other`. Two equally new lists do not supersede
    /// each other, so both apply.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        self.replaces(other) && !other.replaces(self)
    }

    /// Whether its authority should have published the next list by now.
    pub(super) fn is_overdue(&self) -> bool {
        self.next_update.is_some_and(|due| due < ASN1Time::now())
    }
}

impl std::fmt::Display for List {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the list of {}", self.issuer)?;
        if let Some(number) = &self.number {
            write!(f, ", number {number}")?;
        }
        write!(f, ", of {}", self.this_update)
    }
}

fn number(extension: &X509Extension<'_>) -> Option<BigUint> {
    match extension.parsed_extension() {
        ParsedExtension::CRLNumber(number) => Some(number.clone()),
        _ => None,
    }
}

/// Whether an entry of an indirect list is for another issuer. Such an entry has a critical
/// extension that is not supported here.
fn names_another_issuer(entry: &RevokedCertificate<'_>) -> bool {
    let plain = [OID_X509_EXT_REASON_CODE, OID_X509_EXT_INVALIDITY_DATE];
    let mut extensions = entry.extensions().iter();
    extensions.any(|extension| extension.critical && !plain.contains(&extension.oid))
}
