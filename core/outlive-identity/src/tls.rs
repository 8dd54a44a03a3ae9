//! The settings that both sides of a control connection share: TLS 1.3, HTTP/2, one set of
//! algorithms.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::SupportedProtocolVersion;
use rustls::crypto::CryptoProvider;
use rustls::version::TLS13;

use crate::IdentityError;
use crate::credentials::certificates;

/// TLS 1.3 only.
pub(crate) const VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];
/// HTTP/2, the transport of gRPC.
pub(crate) const ALPN: &[u8] = b"h2";

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(outlive_fabric::tcp::tls_provider())
}

/// Reads the authorities of a PEM text.
pub(crate) fn roots(what: &str, pem: &str) -> Result<Arc<RootCertStore>, IdentityError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(what, pem)? {
        store.add(certificate).map_err(IdentityError::unusable(what))?;
    }
    Ok(Arc::new(store))
}
