//! Ends a control connection whose context file has another key now.
//!
//! A connection keeps the certificate of its handshake. After a new login, the manager would refuse
//! it for as long as it lasts, or would not renew the new certificate over it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{self, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Context;

/// The context with which a connection was made.
#[derive(Default)]
pub(crate) struct Shown {
    context: Option<Context>,
    is_outdated: AtomicBool,
}

impl Shown {
    /// For a connection that is about to be made.
    pub(crate) fn now(context: Option<&Context>) -> Self {
        Self {
            context: context.map(Context::current),
            is_outdated: AtomicBool::new(false),
        }
    }

    /// Ends the connection at its next write, if the key has changed. Returns whether it has. A
    /// renewal keeps the key, and needs no new connection.
    pub(crate) fn end_if_outdated(&self, context: &Context) -> bool {
        let shown = self.context.as_ref().unwrap_or(context);
        let is_outdated = !context.current().shares_key(shown);
        self.is_outdated.fetch_or(is_outdated, Ordering::Relaxed);
        is_outdated
    }
}

/// A stream that [`Shown::end_if_outdated`] can end.
pub(crate) struct Endable<S>(pub(crate) S, pub(crate) Arc<Shown>);

impl<S: AsyncRead + Unpin> AsyncRead for Endable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut task::Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Endable<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        task: &mut task::Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.1.is_outdated.load(Ordering::Relaxed) {
            let why = "the context file has another certificate now";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
        }
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}
