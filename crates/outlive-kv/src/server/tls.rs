//! TLS for clients.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use ring::digest::{SHA256, digest};
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::tcp::OwnedWriteHalf;
use tokio_rustls::TlsAcceptor;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;

use crate::presence::Presence;

/// Time for a client's handshake. Without a limit, silent clients would take up all places.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// The certificate that the server shows to clients. Connections use TLS 1.3.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    /// The first of the chain.
    own: Arc<CertificateDer<'static>>,
    validity: Option<Range<SystemTime>>,
}

/// The certificate or its key cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The text is not PEM, or does not contain what it should.
    #[error("there is no {0} in PEM format")]
    Pem(&'static str, #[source] rustls::pki_types::pem::Error),
    /// The certificate and the key do not belong together, or are not supported.
    #[error("the certificate cannot be used with this key")]
    Certificate(#[from] rustls::Error),
}

impl Tls {
    /// Takes a chain of certificates, the server's own first, and its private key, both in PEM
    /// format.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn from_pem(certificates: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let chain = CertificateDer::pem_slice_iter(certificates).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|error| TlsError::Pem("certificate", error))?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| TlsError::Pem("private key", error))?;
        let own = chain
            .first()
            .cloned()
            .ok_or(rustls::Error::NoCertificatesPresented)?;
        let validity = validity_of(&chain);
        let config = ServerConfig::builder_with_provider(Arc::new(outlive::layers::tls_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        Ok(Self {
            acceptor: TlsAcceptor::from(Arc::new(config)),
            own: Arc::new(own),
            validity,
        })
    }

    /// Whether the certificate names the host in `address`.
    pub(super) fn names(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = ServerName::try_from(host.trim_matches(['[', ']'])).ok();
        let own = ParsedCertificate::try_from(&*self.own).ok();
        own.zip(name)
            .is_some_and(|(own, name)| verify_server_name(&own, &name).is_ok())
    }

    /// A digest of the issuer's name and key, as far as the certificate tells them.
    pub(super) fn issuer(&self) -> Vec<u8> {
        let issuer = self.parsed().map(|own| {
            let key = own.iter_extensions().find_map(|it| match it.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(key) => key.key_identifier.as_ref(),
                _ => None,
            });
            let own_key = (own.issuer() == own.subject()).then(|| own.public_key().raw);
            let key = key.map(|key| key.0).or(own_key).unwrap_or_default();
            [own.issuer().as_raw(), key].concat()
        });
        digest(&SHA256, &issuer.unwrap_or_default()).as_ref().to_vec()
    }

    /// When clients accept the certificate of the chain that ends first.
    pub(super) fn validity(&self) -> Option<Range<SystemTime>> {
        self.validity.clone()
    }

    fn parsed(&self) -> Option<X509Certificate<'_>> {
        Some(x509_parser::parse_x509_certificate(&self.own).ok()?.1)
    }
}

fn validity_of(chain: &[CertificateDer<'_>]) -> Option<Range<SystemTime>> {
    let time = |time: ASN1Time| SystemTime::from(time.to_datetime());
    let parsed = chain
        .iter()
        .filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    parsed
        .map(|(_, it)| time(it.validity().not_before)..time(it.validity().not_after))
        .min_by_key(|it| it.end)
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

pub(crate) type Input = Box<dyn AsyncRead + Send + Unpin>;
pub(crate) type Output = Box<dyn AsyncWrite + Send + Unpin>;

/// Both directions of a client's connection, after the handshake if there is one.
pub(crate) async fn open(
    input: Presence,
    output: OwnedWriteHalf,
    tls: Option<&Tls>,
) -> io::Result<(Input, Output)> {
    let Some(Tls { acceptor, .. }) = tls else {
        return Ok((Box::new(input), Box::new(output)));
    };
    let stream = tokio::io::join(input, output);
    let stream = tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await??;
    let (input, output) = tokio::io::split(stream);
    Ok((Box::new(input), Box::new(output)))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_chain_ends_with_the_first_of_its_certificates() {
        let key = KeyPair::generate().unwrap();
        let until = |year| {
            let mut params = CertificateParams::default();
            params.not_after = date_time_ymd(year, 1, 1);
            params.self_signed(&key).unwrap().pem()
        };
        let chain = [until(2090), until(2080)].concat();
        let tls = Tls::from_pem(chain.as_bytes(), key.serialize_pem().as_bytes()).unwrap();
        assert_eq!(
            tls.validity().unwrap().end,
            SystemTime::from(date_time_ymd(2080, 1, 1))
        );
    }
}
