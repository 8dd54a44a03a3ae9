//! TLS for clients.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

/// Time for a client's handshake. Without a limit, silent clients would take up all places.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// The certificate that the server shows to clients. Connections use TLS 1.3.
#[derive(Clone)]
pub struct Tls(TlsAcceptor);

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
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_no_client_auth()
            .with_single_cert(chain, key)?;
        Ok(Self(TlsAcceptor::from(Arc::new(config))))
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls")
    }
}

pub(super) type Input = Box<dyn AsyncRead + Send + Unpin>;
pub(super) type Output = Box<dyn AsyncWrite + Send + Unpin>;

/// Both directions of a client's connection, after the handshake if there is one.
pub(super) async fn open(stream: TcpStream, tls: Option<&Tls>) -> io::Result<(Input, Output)> {
    let Some(Tls(acceptor)) = tls else {
        let (input, output) = stream.into_split();
        return Ok((Box::new(input), Box::new(output)));
    };
    let stream = tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await??;
    let (input, output) = tokio::io::split(stream);
    Ok((Box::new(input), Box::new(output)))
}
