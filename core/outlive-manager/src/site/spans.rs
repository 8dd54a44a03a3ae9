//! The times for which the certificates of an identity are valid, as the catalog stores them.

use std::time::UNIX_EPOCH;

use outlive_identity::Validity;
use outlive_layout::catalog::{CertificateSpan, IdentityEntry};

use super::certificates::{between, ms_between};

/// An entry with one certificate has its span in other fields.
pub(crate) fn spans_of(entry: &IdentityEntry) -> Vec<CertificateSpan> {
    let mut spans = entry.spans.clone();
    if let ([], [only]) = (&spans[..], &entry.serials[..]) {
        spans.extend(between(entry.issued_ms, entry.expires_ms).map(|it| span(only, it)));
    }
    spans
}

pub(crate) fn span(serial: &[u8], validity: Validity) -> CertificateSpan {
    CertificateSpan {
        serial: serial.to_vec(),
        from_ms: ms_between(UNIX_EPOCH, validity.from),
        until_ms: ms_between(UNIX_EPOCH, validity.until),
    }
}
