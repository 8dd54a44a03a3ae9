//! Encryption of data connections with TLS 1.3. The target presents a certificate, which the
//! initiator has pinned.
//!
//! The certificate alone does not prove an identity. The target creates a new one at each start,
//! and initiators get it from the manager. The ticket decides which clients are admitted, and its
//! proofs are bound to the encrypted connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
use thiserror::Error;

use crate::proof::ChannelBinding;

/// The name in every certificate. Initiators check it, and accept only the exact certificate that
/// they have pinned.
const NAME: &str = "outlive-data";
/// The label of the exported keying material.
pub(crate) const EXPORTER_LABEL: &[u8] = b"EXPORTER-outlive-data-2";
/// The first byte of a TLS handshake. An unencrypted hello begins with a different one.
pub(super) const HANDSHAKE_BYTE: u8 = 0x16;

/// Whether a target's data connections are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsPolicy {
    /// No connection is encrypted.
    Off,
    /// The initiator decides.
    Allow,
    /// All connections are encrypted.
    Require,
}

impl TlsPolicy {
    /// The default for data connections to `address`. Loopback traffic does not leave the host, so
    /// it is not encrypted. All other traffic is.
    pub fn default_for(address: IpAddr) -> Self {
        if address.to_canonical().is_loopback() {
            Self::Off
        } else {
            Self::Require
        }
    }

    /// Whether an initiator encrypts its connection to `address` (`host:port`). With
    /// [`TlsPolicy::Allow`], it encrypts unless the address is loopback.
    pub fn encrypts(self, address: &str) -> bool {
        match self {
            Self::Off => false,
            Self::Allow => !is_loopback(address),
            Self::Require => true,
        }
    }
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let parsed = host.parse::<IpAddr>();
    host == "localhost" || parsed.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The certificate cannot be used for encryption.
#[derive(Debug, Error)]
#[error("the data connection's encryption cannot be set up: {0}")]
pub struct TlsError(String);

impl TlsError {
    fn new(error: impl fmt::Display) -> Self {
        Self(error.to_string())
    }
}

/// A target's certificate and key for its data connections, valid for as long as it runs. Clones
/// share the same certificate.
#[derive(Clone)]
pub struct DataCertificate {
    der: CertificateDer<'static>,
    config: Arc<ServerConfig>,
}

impl DataCertificate {
    /// Creates a certificate whose key exists only in this value.
    ///
    /// # Errors
    /// [`TlsError`], where the operating system has no randomness.
    #[cfg(feature = "server")]
    pub fn ephemeral() -> Result<Self, TlsError> {
        use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

        let made = rcgen::generate_simple_self_signed([NAME.to_owned()]).map_err(TlsError::new)?;
        let der = made.cert.der().clone();
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
        let config = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(TlsError::new)?
            .with_no_client_auth()
            .with_single_cert(vec![der.clone()], key);
        let mut config = config.map_err(TlsError::new)?;
        // An Outlive ticket admits one connection only, so there is no TLS session to resume.
        config.send_tls13_tickets = 0;
        Ok(Self {
            der,
            config: Arc::new(config),
        })
    }

    /// The certificate, for initiators to pin.
    pub fn pinned(&self) -> PinnedCertificate {
        PinnedCertificate(self.der.to_vec())
    }

    pub(super) fn accept(&self) -> Result<ServerConnection, rustls::Error> {
        ServerConnection::new(Arc::clone(&self.config))
    }
}

impl fmt::Debug for DataCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataCertificate(…)")
    }
}

/// How a listener encrypts.
#[derive(Clone, Debug)]
pub struct Encryption {
    /// Which connections are encrypted.
    pub policy: TlsPolicy,
    /// The certificate to present.
    pub certificate: DataCertificate,
}

/// The only certificate (DER) that an initiator accepts from its target.
#[derive(Clone, PartialEq, Eq)]
pub struct PinnedCertificate(Vec<u8>);

impl PinnedCertificate {
    /// Pins a certificate in DER.
    pub fn new(der: Vec<u8>) -> Self {
        Self(der)
    }

    /// The certificate in DER.
    pub fn der(&self) -> &[u8] {
        &self.0
    }

    /// The initiator's side of an encrypted connection.
    ///
    /// # Errors
    /// [`TlsError`] where the pinned bytes are not a certificate.
    pub(crate) fn connect(&self) -> Result<ClientConnection, TlsError> {
        let mut roots = RootCertStore::empty();
        let certificate = CertificateDer::from(self.0.clone());
        roots.add(certificate).map_err(TlsError::new)?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(TlsError::new)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.resumption = rustls::client::Resumption::disabled();
        let name = ServerName::try_from(NAME).map_err(TlsError::new)?;
        ClientConnection::new(Arc::new(config), name).map_err(TlsError::new)
    }
}

impl fmt::Debug for PinnedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PinnedCertificate({} bytes)", self.0.len())
    }
}

/// The value that binds proofs to an encrypted connection. Available after its TLS handshake.
pub(crate) fn binding(session: &rustls::Connection) -> Result<ChannelBinding, rustls::Error> {
    session.export_keying_material(ChannelBinding::default(), EXPORTER_LABEL, None)
}

/// The algorithms of all TLS connections of Outlive.
#[expect(
    deprecated,
    reason = "only aws-lc has post-quantum algorithms, and it would lengthen every first build"
)]
pub fn tls_provider() -> CryptoProvider {
    ring::default_provider()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_not_encrypted_by_itself() {
        for (address, policy) in [
            ("127.0.0.1", TlsPolicy::Off),
            ("::1", TlsPolicy::Off),
            ("::ffff:127.0.0.9", TlsPolicy::Off),
            ("0.0.0.0", TlsPolicy::Require),
            ("::", TlsPolicy::Require),
            ("10.0.0.1", TlsPolicy::Require),
        ] {
            assert_eq!(
                TlsPolicy::default_for(address.parse().expect("an address")),
                policy
            );
        }
    }

    #[test]
    fn an_initiator_encrypts_what_leaves_its_host() {
        for address in ["127.0.0.1:7", "[::1]:7", "localhost:7", "[::ffff:127.0.0.1]:7"] {
            assert!(!TlsPolicy::Allow.encrypts(address), "{address}");
            assert!(TlsPolicy::Require.encrypts(address));
        }
        for address in [
            "10.0.0.1:7",
            "unit.example:7",
            "127.0.0.1.example:7",
            "[2001:db8::1]:7",
        ] {
            assert!(TlsPolicy::Allow.encrypts(address), "{address}");
            assert!(!TlsPolicy::Off.encrypts(address));
        }
    }

    #[test]
    fn what_is_no_certificate_cannot_be_pinned() {
        let error = PinnedCertificate::new(vec![1, 2, 3]).connect().err();
        assert!(error.is_some_and(|error| error.to_string().contains("cannot be set up")));
    }

    #[test]
    fn keys_are_not_printed() {
        let certificate = DataCertificate::ephemeral().expect("made");
        assert_eq!(format!("{certificate:?}"), "DataCertificate(…)");
    }
}
