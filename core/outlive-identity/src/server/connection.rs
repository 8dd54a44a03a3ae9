//! One client's stream, in the form that tonic takes.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::open::Permit;
use crate::Caller;

/// An encrypted stream from a client whose identity was verified. It fails with `ConnectionAborted`
/// once the client's certificate has expired or is no longer trusted, or another identity has
/// displaced the connection.
pub struct Connection {
    stream: TlsStream<TcpStream>,
    caller: Caller,
    ended: Option<oneshot::Receiver<&'static str>>,
    why: Option<&'static str>,
    _permit: Permit,
}

impl Connection {
    pub(super) fn new(
        stream: TlsStream<TcpStream>,
        caller: Caller,
        permit: Permit,
        ended: oneshot::Receiver<&'static str>,
    ) -> Self {
        Self {
            stream,
            caller,
            ended: Some(ended),
            why: None,
            _permit: permit,
        }
    }

    /// The client's identity.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The client's certificate and its intermediates, in DER, for
    /// [`ServerTls::still_trusts`](crate::ServerTls::still_trusts).
    #[must_use]
    pub fn chain(&self) -> Vec<Vec<u8>> {
        let chain = self.stream.get_ref().1.peer_certificates().unwrap_or_default();
        chain.iter().map(|certificate| certificate.to_vec()).collect()
    }

    /// Fails if the connection has to end. Writes check this too: while a client reads nothing, the
    /// server may only write, and never read.
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Some(ended) = &mut self.ended
            && let Poll::Ready(why) = Pin::new(ended).poll(cx)
        {
            self.ended = None;
            self.why = Some(why.unwrap_or("the listener has ended"));
            tracing::info!(identity = %self.caller.name, why = self.why, "a control connection is ended");
        }
        match self.why {
            Some(why) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("caller", &self.caller)
            .finish_non_exhaustive()
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
