//! Sessions that can all be cut off at the same instant, as if their process had been killed.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context as Task, Poll};
use std::time::Duration;

use outlive::connecting::{Connecting, ControlStream, SessionOptions, Transport};
use outlive::{Context, Session};
use outlive_fabric::tcp::ConnectOptions;
use outlive_fabric::{Endpoint, FabricError, Ticket};
use outlive_identity::ConnectError;
use rustix::net::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// Simulates a process that uses Outlive. When it is [killed](Self::kill), all primaries, backups
/// and members of pairs that use its [`session`](Self::session) lose their connections at the same
/// instant, and get no new ones. The unit, backups and the other member see the same as after
/// `kill -9`. The code that uses these sessions keeps running until the test drops it, and gets
/// errors as if the server could not be reached.
///
/// Clones are the same process.
#[derive(Clone)]
pub struct Process {
    context: Context,
    options: SessionOptions,
    lines: Arc<Lines>,
}

/// The connections to cut.
#[derive(Default)]
struct Lines(Mutex<Open>);

#[derive(Default)]
struct Open {
    killed: bool,
    data: Vec<OwnedFd>,
    /// Dropping a sender ends its control connection.
    control: Vec<oneshot::Sender<()>>,
}

impl Process {
    pub(crate) fn new(context: Context, retry_for: Duration) -> Self {
        Self {
            context,
            options: SessionOptions { retry_for },
            lines: Arc::default(),
        }
    }

    /// A session of this process.
    ///
    /// # Panics
    /// If the server cannot be reached, or the process was killed.
    #[must_use]
    pub fn session(&self) -> Session {
        let transport = Cable {
            sockets: self.context.transport(),
            lines: Arc::clone(&self.lines),
        };
        let session = Session::connect_over(Arc::new(transport), self.context.control(), self.options);
        session.expect("a session")
    }

    /// Cuts every connection, and refuses new ones.
    pub fn kill(&self) {
        let mut open = self.lines.lock();
        open.killed = true;
        for line in open.data.drain(..) {
            // An error means that the connection is closed already.
            let _ = rustix::net::shutdown(line, Shutdown::Both);
        }
        open.control.clear();
    }
}

impl Lines {
    fn lock(&self) -> std::sync::MutexGuard<'_, Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects as an ordinary session does, and records the connections.
struct Cable {
    sockets: Arc<dyn Transport>,
    lines: Arc<Lines>,
}

fn killed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the test killed this process")
}

impl Transport for Cable {
    fn control(&self, timeout: Duration) -> Connecting {
        let connecting = self.sockets.control(timeout);
        let lines = Arc::clone(&self.lines);
        Box::pin(async move {
            let inner = connecting.await?;
            let (sender, cut) = oneshot::channel();
            let mut open = lines.lock();
            if open.killed {
                return Err(ConnectError::Unreachable(killed().to_string()));
            }
            open.control.push(sender);
            Ok(Box::new(Cut { inner, cut }) as Box<dyn ControlStream>)
        })
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let lost = |source| FabricError::Connect {
            address: address.to_owned(),
            source,
        };
        let endpoint = self.sockets.data(address, ticket, options)?;
        let line = endpoint.readiness().expect("a socket");
        let line = line.try_clone_to_owned().map_err(lost)?;
        let mut open = self.lines.lock();
        if open.killed {
            return Err(lost(killed()));
        }
        open.data.push(line);
        Ok(endpoint)
    }
}

/// A control connection that ends when its sender is dropped.
struct Cut {
    inner: Box<dyn ControlStream>,
    cut: oneshot::Receiver<()>,
}

impl Cut {
    /// The stream, or an error if the connection was cut. Wakes `task` when it is cut.
    fn whole(&mut self, task: &mut Task<'_>) -> io::Result<Pin<&mut dyn ControlStream>> {
        match Pin::new(&mut self.cut).poll(task) {
            Poll::Pending => Ok(Pin::new(&mut *self.inner)),
            Poll::Ready(_) => Err(killed()),
        }
    }
}

impl AsyncRead for Cut {
    fn poll_read(self: Pin<&mut Self>, task: &mut Task<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().whole(task) {
            Ok(stream) => stream.poll_read(task, into),
            Err(error) => Poll::Ready(Err(error)),
        }
    }
}

impl AsyncWrite for Cut {
    fn poll_write(self: Pin<&mut Self>, task: &mut Task<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut().whole(task) {
            Ok(stream) => stream.poll_write(task, bytes),
            Err(error) => Poll::Ready(Err(error)),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, task: &mut Task<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().whole(task) {
            Ok(stream) => stream.poll_flush(task),
            Err(error) => Poll::Ready(Err(error)),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Task<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().whole(task) {
            Ok(stream) => stream.poll_shutdown(task),
            Err(error) => Poll::Ready(Err(error)),
        }
    }
}
