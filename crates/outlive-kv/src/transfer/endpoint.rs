//! A server's address and credentials, and how a socket to it is opened.

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use redis::{ConnectionAddr, IntoConnectionInfo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::error::{Result, TransferError};

/// A server, parsed from `HOST:PORT` or a Redis URL.
#[derive(Clone)]
pub struct Endpoint {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: Option<String>,
    pub password: Option<Vec<u8>>,
    pub uses_tls: bool,
    /// The only database to use. `None` means all.
    pub database: Option<u32>,
}

/// A connection with or without TLS.
pub(super) trait Socket: Read + Write {}

impl<T: Read + Write> Socket for T {}

impl FromStr for Endpoint {
    type Err = TransferError;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = TransferError::Address;
        let (scheme, rest) = text.split_once("://").unwrap_or(("redis", text));
        let uses_tls = match &scheme.to_ascii_lowercase()[..] {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => {
                return Err(invalid(
                    "it must name one server, not sentinels or a socket's file",
                ));
            }
        };
        let (server, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let database = database_in(tail).map_err(invalid)?;
        let malformed = || invalid("its host or port is malformed");
        let url = format!("redis://{server}").into_connection_info();
        let url = url.map_err(|_| malformed())?;
        let ConnectionAddr::Tcp(host, port) = url.addr().clone() else {
            return Err(malformed());
        };
        Ok(Self {
            host,
            port,
            user: url.redis_settings().username().map(str::to_owned),
            password: url.redis_settings().password().map(Vec::from),
            uses_tls,
            database,
        })
    }
}

/// The database that the end of a URL names, as `/2` or `?db=2`.
fn database_in(tail: &str) -> std::result::Result<Option<u32>, &'static str> {
    let tail = tail.trim_matches('/');
    match tail.strip_prefix("?db=").unwrap_or(tail).parse() {
        Ok(number) => Ok(Some(number)),
        _ if tail.is_empty() => Ok(None),
        _ if tail.contains('@') => Err("a password's /, ? and # must be percent-encoded"),
        _ if tail.contains(['?', '#']) => Err("remove the options after its ? or #"),
        _ => Err("its database is not a number"),
    }
}

impl Endpoint {
    pub(super) fn open(&self, tls: &ClientTls, timeout: Duration) -> io::Result<Box<dyn Socket>> {
        let host = self.host.trim_matches(['[', ']']);
        let socket = crate::client::connect(host, self.port, timeout)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        if !self.uses_tls {
            return Ok(Box::new(socket));
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let connection = ClientConnection::new(tls.0.clone(), name).map_err(io::Error::other)?;
        Ok(Box::new(StreamOwned::new(connection, socket)))
    }
}

/// The certificates for `rediss://` addresses.
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// The configuration, for other connections than those of a transfer.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Trusts `authorities` besides those of the system. `identity` is a certificate and its key,
    /// for servers that ask for one. All are in PEM format.
    ///
    /// # Errors
    /// [`TransferError::Tls`].
    pub fn from_pem(authorities: Option<&[u8]>, identity: Option<(&[u8], &[u8])>) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if let Some(pem) = authorities {
            for authority in certificates("authorities", pem)? {
                roots.add(authority).map_err(unusable("authorities"))?;
            }
        }
        let builder = ClientConfig::builder_with_provider(Arc::new(outlive::layers::tls_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(roots);
        let Some((chain, key)) = identity else {
            return Ok(Self(Arc::new(builder.with_no_client_auth())));
        };
        let key = PrivateKeyDer::from_pem_slice(key).map_err(unusable("private key"))?;
        let config = builder.with_client_auth_cert(certificates("certificate", chain)?, key);
        Ok(Self(Arc::new(config.map_err(unusable("certificate"))?)))
    }
}

fn certificates(what: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    // The iterator takes a file without any certificate for an empty list.
    CertificateDer::from_pem_slice(pem).map_err(unusable(what))?;
    CertificateDer::pem_slice_iter(pem)
        .map(|it| it.map_err(unusable(what)))
        .collect()
}

fn unusable<E: Display>(what: &'static str) -> impl Fn(E) -> TransferError {
    move |why| TransferError::Tls {
        what,
        why: why.to_string(),
    }
}
