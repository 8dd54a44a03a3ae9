//! Makes one connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use outlive_fabric::lookup::Lookup;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::error::ConnectError;
use super::stream::ClientStream;
use super::tls::ClientTls;
use crate::outline::Outline;

/// Connects to `address` (`host:port`): presents the client certificate, verifies the server's, and
/// waits until the server has accepted the connection.
pub(super) async fn connect(
    tls: &ClientTls,
    address: &str,
    timeout: Duration,
) -> Result<ClientStream, ConnectError> {
    let lookup = Lookup::begin(address);
    match tokio::time::timeout(timeout, attempt(tls, address, &lookup)).await {
        Ok(result) => result,
        Err(_) if lookup.poll().is_none() => Err(ConnectError::Unreachable(format!(
            "no name server has resolved {address} within {} ms",
            timeout.as_millis()
        ))),
        Err(_) => Err(ConnectError::Unreachable(format!(
            "no answer from {address} within {} ms",
            timeout.as_millis()
        ))),
    }
}

/// Makes a plain connection to `address` (`host:port`), also while a name server is silent.
///
/// # Errors
/// Those of the lookup and the connect.
pub async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    reach(&Lookup::begin(address)).await
}

async fn reach(lookup: &Lookup) -> io::Result<TcpStream> {
    loop {
        match lookup.poll() {
            Some(found) => return TcpStream::connect(&found?[..]).await,
            None => tokio::time::sleep(Lookup::PAUSE).await,
        }
    }
}

async fn attempt(tls: &ClientTls, address: &str, lookup: &Lookup) -> Result<ClientStream, ConnectError> {
    let config = tls
        .config()
        .map_err(|error| ConnectError::Credentials(error.to_string()))?;
    let name = tls.name_for(host_of(address)).to_owned();
    let name = ServerName::try_from(name.clone())
        .map_err(|_| ConnectError::Credentials(format!("{name:?} is not a host's name or address")))?;
    let stream = reach(lookup)
        .await
        .map_err(|error| ConnectError::Unreachable(format!("cannot connect to {address}: {error}")))?;
    // Disable Nagle's algorithm: calls are small, and each would wait for an acknowledgement.
    let _ = stream.set_nodelay(true);
    outlive_fabric::tcp::retransmit_sooner(&stream);
    let own = || {
        let certified = config.client_auth_cert_resolver.resolve(&[], &[])?;
        let chain = certified.cert.iter().filter_map(|der| Outline::of(der));
        chain.map(|it| it.validity).min_by_key(|it| it.until)
    };
    let failed = |error| ConnectError::from_io(address, &error, own());
    let stream = TlsConnector::from(Arc::clone(&config))
        .connect(name, stream)
        .await
        .map_err(failed)?;
    ClientStream::let_in(stream).await.map_err(failed)
}

/// The host of `host:port` or `[v6]:port`.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_what_stands_before_the_port() {
        for (address, host) in [
            ("unit.example:7780", "unit.example"),
            ("127.0.0.1:1", "127.0.0.1"),
            ("[::1]:7780", "::1"),
            ("bare", "bare"),
        ] {
            assert_eq!(host_of(address), host);
        }
    }
}
