//! A session whose calls reach the manager, but whose answers a test can lose.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use outlive::Session;
use outlive::connecting::{Connecting, ControlStream, SessionOptions, Transport};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{RETRY_FOR, Server};

pub(crate) struct Deaf {
    sockets: Arc<dyn Transport>,
    /// A connection receives only while this has the value that it had at the connection's start,
    /// and breaks when it has risen twice.
    epoch: Arc<AtomicU32>,
}

impl Deaf {
    /// An administrator's session, and what makes its present connection lose all answers. A second
    /// call breaks that connection at its next write.
    pub(crate) fn session(server: &Server) -> (Session, impl Fn() + use<>) {
        let (context, epoch) = (server.context(), Arc::new(AtomicU32::new(0)));
        let transport = Self {
            sockets: context.transport(),
            epoch: Arc::clone(&epoch),
        };
        let options = SessionOptions { retry_for: RETRY_FOR };
        let session = Session::connect_over(Arc::new(transport), context.control(), options);
        (session.expect("a session"), move || {
            epoch.fetch_add(1, Ordering::SeqCst);
        })
    }
}

impl Transport for Deaf {
    fn control(&self, timeout: Duration) -> Connecting {
        let (connecting, epoch) = (self.sockets.control(timeout), Arc::clone(&self.epoch));
        Box::pin(async move {
            let stream = Stream {
                inner: connecting.await?,
                began: epoch.load(Ordering::SeqCst),
                epoch,
            };
            Ok(Box::new(stream) as Box<dyn ControlStream>)
        })
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        self.sockets.data(address, ticket, options)
    }
}

struct Stream {
    inner: Box<dyn ControlStream>,
    began: u32,
    epoch: Arc<AtomicU32>,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        loop {
            ready!(Pin::new(&mut self.inner).poll_read(cx, into))?;
            if self.epoch.load(Ordering::SeqCst) == self.began || into.filled().len() == before {
                return Poll::Ready(Ok(()));
            }
            into.set_filled(before);
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.epoch.load(Ordering::SeqCst) > self.began + 1 {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
