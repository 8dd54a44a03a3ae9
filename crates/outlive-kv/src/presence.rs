//! Asks the kernel whether a client is still connected.
//!
//! A connection's task learns of the end only when it next runs, and has read everything before it.
//! Another client's push may be carried out sooner.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{Shutdown, shutdown};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::tcp::OwnedReadHalf;

/// The reading half of a client's socket. Clones share it, and need no further file descriptor.
#[derive(Clone, Debug)]
pub(crate) struct Presence(Arc<Mutex<OwnedReadHalf>>);

impl Presence {
    pub(crate) fn new(half: OwnedReadHalf) -> Self {
        Self(Arc::new(Mutex::new(half)))
    }

    /// Whether the connection has ended or failed, even behind unread bytes. Does not wait.
    pub(crate) fn has_gone(&self) -> bool {
        let half = self.lock();
        let socket = PollFd::new(half.as_ref(), PollFlags::RDHUP);
        poll(&mut [socket], Some(&Timespec::default())) == Ok(1)
    }

    /// Lets the reader see the end of the stream, as if the client had closed its sending half.
    pub(crate) fn stop_reading(&self) {
        // An error means that the connection has ended already.
        let _ = shutdown(self.lock().as_ref(), Shutdown::Read);
    }

    /// Ignores lock poisoning: the state is in the kernel.
    fn lock(&self) -> MutexGuard<'_, OwnedReadHalf> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for Presence {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.lock()).poll_read(context, buffer)
    }
}
