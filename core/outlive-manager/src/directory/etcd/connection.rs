//! Connections to a member's client port, for what the gRPC client does not show.

use std::error::Error;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::codegen::http::Uri;

use super::EtcdTls;

/// `None` if there is no connection, which the probe of the members reports.
pub(super) async fn plain(url: &Uri) -> Option<TcpStream> {
    let usual = if url.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    let address = format!("{}:{}", url.host()?, url.port_u16().unwrap_or(usual));
    outlive_identity::connect_tcp(&address).await.ok()
}

/// As [`plain`], with TLS.
pub(super) async fn encrypted(url: &Uri, tls: &EtcdTls) -> Option<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host(url)?.to_owned()).ok()?;
    let connector = TlsConnector::from(Arc::new(config(tls).ok()?));
    connector.connect(name, plain(url).await?).await.ok()
}

fn host(url: &Uri) -> Option<&str> {
    Some(url.host()?.trim_matches(['[', ']']))
}

fn config(tls: &EtcdTls) -> Result<ClientConfig, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&tls.authority).flatten());
    let config = ClientConfig::builder_with_provider(outlive_fabric::tcp::tls_provider().into())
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
