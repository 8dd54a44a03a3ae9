//! Bounds the connections for scrapes: there are few, and an idle one cannot keep others out.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::Sleep;

/// Most concurrent connections. A further one closes the oldest.
const MAX_CONNECTIONS: usize = 32;
/// Longest life of a connection. A scrape takes milliseconds; a client that stays longer must
/// reconnect.
const MAX_LIFE: Duration = Duration::from_secs(20);

/// A listener with a bounded number of connections.
pub(super) struct Bounded {
    listener: TcpListener,
    /// In order of arrival. Dropping a sender closes its connection.
    open: VecDeque<oneshot::Sender<()>>,
}

/// A connection that lasts until its time is over or a newer one needs its place.
pub(super) struct Connection {
    stream: TcpStream,
    over: Pin<Box<Sleep>>,
    evicted: oneshot::Receiver<()>,
    ended: bool,
}

impl Bounded {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self {
            listener,
            open: VecDeque::with_capacity(MAX_CONNECTIONS),
        }
    }

    fn admit(&mut self) -> oneshot::Receiver<()> {
        self.open.retain(|held| !held.is_closed());
        if self.open.len() >= MAX_CONNECTIONS {
            self.open.pop_front();
        }
        let (held, evicted) = oneshot::channel();
        self.open.push_back(held);
        evicted
    }
}

impl Connection {
    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        // A completed receiver must not be polled again, but a caller may still use the stream
        // after an error.
        self.ended = self.ended
            || self.over.as_mut().poll(cx).is_ready()
            || Pin::new(&mut self.evicted).poll(cx).is_ready();
        if self.ended {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }
}

impl axum::serve::Listener for Bounded {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        // Retries by itself after an error.
        let (stream, peer) = axum::serve::Listener::accept(&mut self.listener).await;
        let connection = Connection {
            stream,
            over: Box::pin(tokio::time::sleep(MAX_LIFE)),
            evicted: self.admit(),
            ended: false,
        };
        (connection, peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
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
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
