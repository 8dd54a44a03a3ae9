//! Connects to a member.

use std::io;
use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::ProxyOptions;
use crate::server::split_address;

/// Longest wait for a connection and its handshake. TCP waits longer and longer between its own
/// attempts, also when the host is back.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection that gets no acknowledgement for this long is replaced, even if its member answers
/// others.
const DEAD_AFTER: Duration = Duration::from_secs(30);
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5));

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) async fn dial(address: &str, options: &ProxyOptions) -> io::Result<Box<dyn Stream>> {
    let dialled = tokio::time::timeout(DIAL_TIMEOUT, Box::pin(connect(address, options))).await;
    dialled.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "it does not answer")))
}

async fn connect(address: &str, options: &ProxyOptions) -> io::Result<Box<dyn Stream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
    SockRef::from(&stream).set_tcp_user_timeout(Some(DEAD_AFTER))?;
    let Some(config) = &options.member_tls else {
        return Ok(Box::new(stream));
    };
    let (host, _) = split_address(address).unwrap_or_default();
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let stream = TlsConnector::from(config.clone()).connect(name, stream).await;
    Ok(Box::new(stream.map_err(with_advice)?))
}

fn with_advice(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => io::Error::other(
            format!("{error}: give the proxy the members' authority with --tls-ca"),
        ),
        _ => error,
    }
}
