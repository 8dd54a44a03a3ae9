//! A manager that serves clients: its control listener, and the work that runs beside it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use outlive_audit::Audit;
use outlive_identity::{Authority, Folder, Name, Party, ServerTls};
use outlive_manager::{Manager, ManagerOptions};
use outlive_proto::UnitClient;
use outlive_proto::v1::ManagerGroup;
use outlive_unit::Unit;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::control::{self, Served};
use super::control_port::ControlPort;
use super::introduction::introduce;
use super::{DRAIN, control_runtime};
use crate::ServerError;
#[cfg(feature = "console")]
use crate::console::Console;
#[cfg(feature = "metrics")]
use crate::metrics;
use crate::repair::{self, Repairs};

/// How long the threads of an aborted manager may take to end.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of an active manager.
#[non_exhaustive]
pub struct ControlOptions {
    /// The listening address. Port 0 takes a free port.
    pub address: SocketAddr,
    /// The port at that address, if the process has bound it already.
    pub(crate) port: Option<ControlPort>,
    /// The listener's certificate, and the authorities it trusts.
    pub tls: ServerTls,
    /// An identity with all rights from the first start on.
    pub administrator: Name,
    /// The trust folder, which holds the manager's own identity. Without it the manager opens no
    /// region itself, neither to resync nor to scrub it.
    pub trust: Option<Folder>,
    /// Signs certificates; `None` if the operator's own authority does that.
    pub authority: Option<Arc<Authority>>,
    /// Records calls and refused connections.
    pub audit: Audit,
    /// The largest size to which an owner that is no administrator may grow its region.
    pub owners_limit: Option<u64>,
    /// See [`Manager::found_with`].
    pub(crate) founders: usize,
    /// This manager and the others of its site. `None` for a single manager.
    pub(crate) group: Option<ManagerGroup>,
    /// Address for metrics; `None` to serve none.
    #[cfg(feature = "metrics")]
    pub metrics: Option<SocketAddr>,
    /// The listener for metrics, if the process has bound it already.
    #[cfg(feature = "metrics")]
    pub(crate) metrics_endpoint: Option<metrics::Endpoint>,
    /// The console that shows this manager.
    #[cfg(feature = "console")]
    pub console: Option<Console>,
}

impl ControlOptions {
    /// A manager without a trust folder, an audit log, metrics or a console.
    #[must_use]
    pub fn new(address: SocketAddr, tls: ServerTls, administrator: Name) -> Self {
        Self {
            address,
            port: None,
            tls,
            administrator,
            trust: None,
            authority: None,
            audit: Audit::off(),
            owners_limit: None,
            founders: 1,
            group: None,
            #[cfg(feature = "metrics")]
            metrics: None,
            #[cfg(feature = "metrics")]
            metrics_endpoint: None,
            #[cfg(feature = "console")]
            console: None,
        }
    }

    /// The options for the manager of `unit`.
    pub(crate) fn manager(&self, unit: UnitClient, proof: Vec<u8>) -> ManagerOptions {
        ManagerOptions {
            authority: self.authority.clone(),
            audit: self.audit.clone(),
            ..ManagerOptions::new(unit, proof).with_administrator(self.administrator.clone())
        }
    }
}

/// A manager that serves clients, on a tokio runtime of its own. So it must neither end nor be
/// dropped inside another runtime.
pub struct ActiveManager {
    pub(crate) runtime: Runtime,
    pub(crate) manager: Manager,
    /// As given, but with the addresses that were bound.
    pub(crate) options: ControlOptions,
    pub(crate) served: Served,
    repairs: Repairs,
    #[cfg(feature = "metrics")]
    metrics: Option<Arc<metrics::Source>>,
    stop: oneshot::Sender<()>,
}

impl ActiveManager {
    /// Binds the listener, attaches the manager, and serves. An address in use therefore fences no
    /// other manager. `unit` is the unit in this process, if there is one.
    pub(crate) fn start(
        mut options: ControlOptions,
        #[cfg_attr(not(feature = "metrics"), expect(unused_variables))] unit: Option<Unit>,
        attach: impl AsyncFnOnce(&ControlOptions) -> Result<Manager, ServerError>,
    ) -> Result<Self, ServerError> {
        let runtime = control_runtime()?;
        let (stop, stopped) = oneshot::channel();
        #[cfg(feature = "metrics")]
        let mut metrics = None;
        let (manager, served, repairs) = runtime.block_on(async {
            let listener = match &options.port {
                Some(port) => port.listen()?,
                None => control::bind(options.address)?,
            };
            options.address = listener.local_addr().unwrap_or(options.address);
            let manager = attach(&options).await?;
            let alone = || introduce(options.address, &[]);
            manager.belongs_to(options.group.clone().unwrap_or_else(alone));
            manager.listens_with(options.tls.clone());
            manager.found_with(options.founders);
            if let Some(size) = options.owners_limit {
                manager.limit_owners_to(size);
            }
            #[cfg(feature = "metrics")]
            if let Some(address) = &mut options.metrics {
                let endpoint = match options.metrics_endpoint.clone() {
                    Some(endpoint) => endpoint,
                    None => metrics::Endpoint::bind(*address)?,
                };
                *address = endpoint.address();
                metrics = Some(endpoint.show(manager.clone(), unit));
            }
            if let Some(trust) = &options.trust {
                // It ends with the runtime.
                tokio::spawn(manager.keep_certificates(trust.clone()));
            }
            let served = control::serve(listener, &manager, &options, stopped)?;
            let repairs = start_repairs(&manager, &options)?;
            Ok::<_, ServerError>((manager, served, repairs))
        })?;
        Ok(Self {
            runtime,
            manager,
            options,
            served,
            repairs,
            #[cfg(feature = "metrics")]
            metrics,
            stop,
        })
    }

    /// Address of the control listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.options.address
    }

    /// Closes the listener, lets calls in progress finish, and resigns. Then calls `last`, while
    /// the manager's threads still run: they may be in a call to a unit that `last` closes.
    pub fn stop<T>(self, last: impl FnOnce() -> T) -> T {
        // Fails if the control service has already ended.
        let _ = self.stop.send(());
        #[cfg(feature = "console")]
        if let Some(console) = &self.options.console {
            console.detach();
        }
        #[cfg(feature = "metrics")]
        drop(self.metrics);
        drop(self.repairs);
        self.runtime.block_on(async {
            if !self.served.is_finished() {
                // Watch streams never end by themselves, so the wait is bounded.
                let _ = tokio::time::timeout(DRAIN, self.served).await;
            }
            self.manager.resign().await;
        });
        let result = last();
        self.runtime.shutdown_timeout(DRAIN);
        result
    }

    /// Ends the manager like a crash: calls in progress have an unknown outcome.
    pub fn abort(self) {
        self.manager.stop();
        drop((self.stop, self.repairs, self.manager));
        // This also ends the tasks that hold the unit and the manager.
        self.runtime.shutdown_timeout(ABORT_TIMEOUT);
    }
}

/// Replaces a wildcard address by loopback, which clients on this machine can connect to.
#[must_use]
pub fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    address
}

fn start_repairs(manager: &Manager, options: &ControlOptions) -> Result<Repairs, ServerError> {
    let Some(trust) = &options.trust else {
        return Repairs::start(manager, None);
    };
    let connect = repair::own_session(trust, reachable(options.address).to_string());
    if trust.has_key(Party::Manager) || trust.authority().is_ok_and(|authority| authority.is_some()) {
        manager.scrub_with(repair::scrub_worker(Arc::clone(&connect)));
    }
    Repairs::start(manager, Some(connect))
}
