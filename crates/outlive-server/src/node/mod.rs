//! A unit and its manager in one process, as `outlive serve` and `outlive-embedded` run them.
//!
//! A manager always reaches its unit through the unit's admin service: by direct calls in the same
//! process, or over mutual TLS. So [`ActiveManager`] also serves `outlive manager`.

mod active_manager;
pub(crate) mod control;
pub(crate) mod control_port;
mod guarded;
pub(crate) mod introduction;
mod shedding;
pub mod volatile;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use outlive_manager::{Manager, UnitNetwork};
use outlive_unit::{AttachSecret, Unit, UnitError, UnitOptions};
use tokio::runtime::Runtime;

pub use self::active_manager::{ActiveManager, ControlOptions, reachable};
use crate::ServerError;

/// Control calls are rare. With two threads, a slow call does not block the others.
const CONTROL_THREADS: usize = 2;
/// Time for calls in progress to finish after a listener was closed.
pub(crate) const DRAIN: Duration = Duration::from_secs(2);

/// A unit that serves data connections, and accepts only a manager in this process. Dropping it is
/// like a crash; [`Unit::close`] ends it cleanly.
pub struct Node {
    unit: Unit,
    secret: AttachSecret,
    data: SocketAddr,
}

impl Node {
    /// Opens the unit with `open`, and serves its data connections at `data`. Port 0 takes a free
    /// port.
    ///
    /// # Errors
    /// [`ServerError::Unit`] or [`ServerError::Randomness`].
    pub fn start(
        open: impl FnOnce(UnitOptions) -> Result<Unit, UnitError>,
        data: SocketAddr,
    ) -> Result<Self, ServerError> {
        let secret = AttachSecret::random().map_err(ServerError::Randomness)?;
        let unit = open(UnitOptions::new(secret.clone())).map_err(ServerError::Unit)?;
        let data = unit.serve_data(data).map_err(ServerError::Unit)?;
        Ok(Self { unit, secret, data })
    }

    /// Starts a manager from the unit's records, which fences any earlier one. It can have more
    /// units only if `others` says how to reach them. Call it outside a tokio runtime.
    ///
    /// # Errors
    /// [`ServerError::Attach`], [`ServerError::Listen`] or [`ServerError::System`].
    pub fn manage(
        &self,
        options: ControlOptions,
        others: Option<UnitNetwork>,
    ) -> Result<ActiveManager, ServerError> {
        ActiveManager::start(options, Some(self.unit.clone()), async |options| {
            let mut options = options.manager(self.unit.admin_client(), self.secret.proof().to_vec());
            // The advertised address may not lead here yet: a Service waits until a pod is ready.
            let (advertised, own) = (self.unit.data_address(), reachable(self.data).to_string());
            let connect = Arc::clone(&options.connect);
            options.connect = Arc::new(move |address, ticket, options| {
                connect(
                    if address == advertised { &own } else { address },
                    ticket,
                    options,
                )
            });
            let attached = match others {
                Some(others) => Manager::attach_in(options, others).await,
                None => Manager::attach(options).await,
            };
            let manager = attached.map_err(ServerError::Attach)?;
            manager.raise_format_if_new().await;
            Ok(manager)
        })
    }

    /// The unit.
    #[must_use]
    pub fn unit(&self) -> &Unit {
        &self.unit
    }

    /// Address of the data listener.
    #[must_use]
    pub fn data(&self) -> SocketAddr {
        self.data
    }
}

pub(crate) fn control_runtime() -> Result<Runtime, ServerError> {
    outlive::layers::threads::runtime(CONTROL_THREADS, "control")
        .map_err(ServerError::system("start threads"))
}
