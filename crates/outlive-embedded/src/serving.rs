//! A unit and its manager in this process: the server of `outlive serve`, without its files,
//! signals, metrics and console.

use std::io;
use std::net::SocketAddr;

use outlive_identity::{Name, ServerTls};
use outlive_manager::AttachError;
use outlive_server::ServerError;
use outlive_server::check::scrub::{Schedule, ScrubThread};
use outlive_server::node::{ActiveManager, ControlOptions, Node};
use outlive_unit::{Unit, UnitError, UnitOptions};
use thiserror::Error;

/// A unit that serves data connections, and its manager if one was started. Dropping it ends both
/// without a clean shutdown. It can be used inside and outside of a Tokio runtime.
pub struct Serving {
    /// Ends before the unit.
    scrub: Option<ScrubThread>,
    node: Node,
    manager: Option<ActiveManager>,
}

/// Why a unit or its manager cannot serve.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The unit failed: its medium, or the listener for its data connections.
    #[error(transparent)]
    Unit(#[from] UnitError),
    /// The manager could not attach to the unit.
    #[error("the manager cannot begin")]
    Manager(#[from] AttachError),
    /// The address for control connections cannot be used, or the system gave no threads.
    #[error("the manager cannot be reached at {address}")]
    Control {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The system's random number generator failed.
    #[error("the system has no randomness")]
    Randomness,
}

impl ServeError {
    /// Whether the cause is an address that is in use.
    #[must_use]
    pub fn is_address_in_use(&self) -> bool {
        let source = match self {
            Self::Unit(UnitError::Listen { source, .. }) | Self::Control { source, .. } => source,
            _ => return false,
        };
        source.kind() == io::ErrorKind::AddrInUse
    }

    /// `address` is where the part that failed was to listen.
    fn of(error: ServerError, address: SocketAddr) -> Self {
        let source = match error {
            ServerError::Unit(error) => return Self::Unit(error),
            ServerError::Attach(error) => return Self::Manager(error),
            ServerError::Randomness(_) => return Self::Randomness,
            ServerError::Listen { source, .. } | ServerError::System { source, .. } => source,
            error => io::Error::other(error),
        };
        Self::Control { address, source }
    }
}

impl Serving {
    /// Opens the unit with `open` and serves its data connections at `data`. Port 0 takes a free
    /// port. A thread verifies the medium now and once a day, and the status shows its findings.
    ///
    /// # Errors
    /// [`ServeError`].
    pub fn begin(
        open: impl FnOnce(UnitOptions) -> Result<Unit, UnitError>,
        data: SocketAddr,
    ) -> Result<Self, ServeError> {
        let mut serving = Self::begin_without_scrub(open, data)?;
        let scrub = ScrubThread::start(serving.unit(), Schedule::default());
        serving.scrub = Some(scrub.map_err(|error| ServeError::of(error, data))?);
        Ok(serving)
    }

    /// Like [`begin`](Self::begin), but nothing reads the medium in the background.
    ///
    /// # Errors
    /// [`ServeError`].
    pub fn begin_without_scrub(
        open: impl FnOnce(UnitOptions) -> Result<Unit, UnitError>,
        data: SocketAddr,
    ) -> Result<Self, ServeError> {
        let node = Node::start(open, data).map_err(|error| ServeError::of(error, data))?;
        Ok(Self {
            scrub: None,
            node,
            manager: None,
        })
    }

    /// Starts a manager from the records on the unit. It serves control connections at `address`
    /// and gives `administrator` all rights. A manager that already runs is stopped first.
    ///
    /// # Errors
    /// [`ServeError`].
    pub fn manage(
        &mut self,
        address: SocketAddr,
        tls: ServerTls,
        administrator: Name,
    ) -> Result<SocketAddr, ServeError> {
        self.stop_manager();
        let options = ControlOptions::new(address, tls, administrator);
        let manager = outside(|| self.node.manage(options, None));
        let manager = manager.map_err(|error| ServeError::of(error, address))?;
        Ok(self.manager.insert(manager).address())
    }

    /// Stops the manager. The unit keeps serving data connections.
    pub fn stop_manager(&mut self) {
        if let Some(manager) = self.manager.take() {
            outside(|| manager.abort());
        }
    }

    /// The unit.
    #[must_use]
    pub fn unit(&self) -> &Unit {
        self.node.unit()
    }

    /// The address of the data connections.
    #[must_use]
    pub fn data(&self) -> SocketAddr {
        self.node.data()
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.stop_manager();
    }
}

/// Runs `act` on a separate thread, because a Tokio runtime can neither start nor end inside
/// another one.
fn outside<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| match scope.spawn(act).join() {
        Ok(done) => done,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}
