//! When the certificates of etcd's members end. The gRPC client does not show them, so this makes a
//! handshake of its own.

use std::error::Error;
use std::sync::Arc;

use outlive_identity::Validity;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};
use tonic::codegen::http::Uri;

use super::EtcdTls;

/// The validity of the member's certificate. `None` if no session with it can be had, which the
/// probe of the members reports.
pub(super) async fn of_member(url: &str, tls: &EtcdTls) -> Option<Validity> {
    let (url, config): (Uri, _) = (url.parse().ok()?, config(tls).ok()?);
    let host = url.host()?.trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, url.port_u16().unwrap_or(443)))
        .await
        .ok()?;
    let name = ServerName::try_from(host.to_owned()).ok()?;
    let session = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await
        .ok()?;
    let chain = session.get_ref().1.peer_certificates()?.iter();
    chain
        .filter_map(|der| Validity::of_der(der))
        .min_by_key(|it| it.until)
}

fn config(tls: &EtcdTls) -> Result<ClientConfig, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&tls.authority).flatten());
    let config = ClientConfig::builder_with_provider(crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(match &tls.identity {
        Some((chain, key)) => config.with_client_auth_cert(
            CertificateDer::pem_slice_iter(chain).flatten().collect(),
            PrivateKeyDer::from_pem_slice(key)?,
        )?,
        None => config.with_no_client_auth(),
    })
}
