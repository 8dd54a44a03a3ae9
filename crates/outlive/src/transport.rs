//! The interface between a session and its networks: how it calls the manager and reaches units.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use outlive_fabric::tcp::{ConnectOptions, Rdma};
use outlive_fabric::{Endpoint, FabricError, Ticket};
use outlive_identity::{ClientStream, ClientTls, ConnectError, Connector, connector};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;

/// How long one manager may take to answer before the next one is tried, too.
const HEAD_START: Duration = Duration::from_millis(100);

/// One control connection: an ordered byte stream in both directions.
pub trait ControlStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ControlStream for T {}

/// A control connection that is being established.
pub type Connecting =
    Pin<Box<dyn Future<Output = Result<Box<dyn ControlStream>, ConnectError>> + Send + 'static>>;

/// How a session reaches its manager and the units that the manager names. The default is mutual
/// TLS to the manager, and TCP to the units, with RDMA if it is available.
/// [`Session::connect_over`](crate::Session::connect_over) takes another transport. The simulation
/// of whole systems uses one without sockets.
///
/// Called only to make a connection, never for an operation on it. Used from any thread.
pub trait Transport: Send + Sync + 'static {
    /// Connects to the manager within `timeout`. The connection must tell the manager which client
    /// calls. Called and polled inside a tokio runtime of the session.
    fn control(&self, timeout: Duration) -> Connecting;

    /// Connects to the unit at `address`, which the manager named, and uses up the ticket. Blocks
    /// at most for the timeouts in `options`.
    ///
    /// # Errors
    /// Why the connection failed. [`FabricError::Refused`] is final, unless the refusal is about
    /// the ticket or the unit is shutting down. In all other cases the manager is asked for another
    /// ticket.
    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError>;
}

/// Mutual TLS to the manager and TCP to the units. Adds RDMA if both hosts have adapters.
pub(crate) struct Sockets {
    tls: ClientTls,
    /// The control listeners of all managers. Only that of the one at work answers.
    managers: Vec<String>,
    rdma: Rdma,
    shares_memory: bool,
}

impl Sockets {
    pub(crate) fn new(tls: ClientTls, managers: Vec<String>, rdma: Rdma, shares_memory: bool) -> Self {
        Self {
            tls,
            managers,
            rdma,
            shares_memory,
        }
    }
}

impl Transport for Sockets {
    fn control(&self, timeout: Duration) -> Connecting {
        let connector = |address: &String| connector(self.tls.clone(), address, timeout);
        let connectors = self.managers.iter().map(connector).collect();
        Box::pin(async move {
            let stream = first_to_answer(connectors).await?;
            Ok(Box::new(stream) as Box<dyn ControlStream>)
        })
    }

    fn data(
        &self,
        address: &str,
        ticket: &Ticket,
        options: &ConnectOptions,
    ) -> Result<Box<dyn Endpoint>, FabricError> {
        let options = ConnectOptions {
            rdma: self.rdma,
            ..options.clone()
        };
        match self.shares_memory {
            true => outlive_fabric::connect_sharing(address, ticket, &options),
            false => outlive_fabric::connect(address, ticket, &options),
        }
    }
}

impl fmt::Debug for Sockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sockets")
            .field("managers", &self.managers)
            .finish_non_exhaustive()
    }
}

/// Connects to the first that answers. Each gets a short time for itself before the next one is
/// tried, too, so that a silent host does not hold up the others.
async fn first_to_answer(connectors: Vec<Connector>) -> Result<ClientStream, ConnectError> {
    let mut waiting = connectors.into_iter();
    let mut attempts = JoinSet::new();
    let mut failures = Vec::new();
    loop {
        if let Some(next) = waiting.next() {
            attempts.spawn(async move { next.connect().await });
        }
        let ended = match waiting.len() {
            0 => attempts.join_next().await,
            _ => match tokio::time::timeout(HEAD_START, attempts.join_next()).await {
                Ok(ended) => ended,
                Err(_) => continue,
            },
        };
        match ended {
            Some(Ok(Ok(stream))) => return Ok(stream),
            Some(Ok(Err(error))) => failures.push(error),
            Some(Err(error)) => failures.push(ConnectError::Unreachable(error.to_string())),
            None => return Err(together(failures)),
        }
    }
}

/// Why none of several managers answered. If one of them may still come, another attempt is worth
/// it.
fn together(mut failures: Vec<ConnectError>) -> ConnectError {
    if failures.iter().all(ConnectError::is_final)
        && let Some(failure) = failures.pop()
    {
        return failure;
    }
    let reasons: Vec<_> = failures.iter().map(ToString::to_string).collect();
    ConnectError::Unreachable(reasons.join("; "))
}
