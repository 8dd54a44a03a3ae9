//! A manager and its control listener: a part of `serve`, and all of `manager`.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use outlive_audit::Audit;
use outlive_identity::{Authority, Folder, Name, ServerTls};
use outlive_manager::{Manager, ManagerOptions};
use outlive_proto::UnitClient;
use outlive_unit::Unit;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;

use super::caretaker::Caretaker;
use super::control::{self, Served};
use super::remote_units::RemoteUnits;
use super::signals::{Asked, Signals};
use super::succession::Succession;
use super::watchdog::Watchdog;
use super::{DRAIN, LOOK_AFTER, control_runtime, metrics};
use crate::console::Console;
use crate::exit::Exit;
use crate::failure::Failure;

/// Options of a control listener.
pub(crate) struct ControlOptions {
    pub(crate) control: SocketAddr,
    /// The trust folder.
    pub(crate) trust: Folder,
    /// The listener's certificate, and the authorities it trusts.
    pub(crate) tls: ServerTls,
    /// Identities with all rights from the first start on.
    pub(crate) administrators: Vec<Name>,
    /// Signs certificates; `None` if the operator's own authority does that.
    pub(crate) authority: Option<Arc<Authority>>,
    /// Address for metrics; `None` to serve none.
    pub(crate) metrics: Option<SocketAddr>,
    pub(crate) console: Option<Console>,
    pub(crate) audit: Audit,
    /// Whether owners may grow their regions without being administrators.
    pub(crate) owners_grow: bool,
}

impl ControlOptions {
    /// The options for the manager of `unit`.
    pub(super) fn manager(&self, unit: UnitClient, proof: Vec<u8>) -> ManagerOptions {
        let administrators = self.administrators.iter();
        ManagerOptions {
            administrators: administrators.map(|name| (name.clone(), None)).collect(),
            authority: self.authority.clone(),
            audit: self.audit.clone(),
            ..ManagerOptions::new(unit, proof)
        }
    }
}

/// A running manager with its control listener.
pub(super) struct Control {
    manager: Manager,
    /// Works until it is dropped.
    caretaker: Caretaker,
    pub(super) address: SocketAddr,
    pub(super) metrics: Option<SocketAddr>,
    console: Option<Console>,
    tls: ServerTls,
    audit: Audit,
    pub(super) signals: Signals,
    stop: oneshot::Sender<()>,
    served: Served,
}

impl Control {
    /// Binds the listener, attaches the manager to its unit, and serves. `unit` is the unit in this
    /// process, if there is one.
    pub(super) async fn start(
        options: ControlOptions,
        unit: Option<Unit>,
        attach: impl AsyncFnOnce(&ControlOptions) -> Result<Manager, Failure>,
    ) -> Result<Self, Failure> {
        let listener = control::bind(options.control)?;
        let address = listener.local_addr().unwrap_or(options.control);
        let manager = attach(&options).await?;
        if options.owners_grow {
            manager.let_owners_grow();
        }
        // Installed before the server reports that it is ready.
        let signals = Signals::catch()?;
        let metrics = match options.metrics {
            Some(address) => Some(metrics::serve(address, manager.clone(), unit)?),
            None => None,
        };
        let (stop, stopped) = oneshot::channel();
        let ControlOptions {
            tls,
            audit,
            trust,
            console,
            ..
        } = options;
        let links = console
            .as_ref()
            .map(|console| console.attach(&manager, audit.clone()));
        let served = control::serve(listener, tls.clone(), &manager, links, audit.clone(), stopped)?;
        let caretaker = Caretaker::start(manager.clone(), trust, reachable(address).to_string());
        let caretaker = caretaker.map_err(no_threads)?;
        Ok(Self {
            manager,
            caretaker,
            address,
            metrics,
            console,
            tls,
            audit,
            signals,
            stop,
            served,
        })
    }

    /// Waits for SIGTERM or SIGINT; fails if the control service ends by itself. SIGHUP reloads the
    /// certificates. `look_after` is called every few seconds.
    pub(super) async fn await_end(&mut self, look_after: impl Fn()) -> Result<(), Failure> {
        let mut pause = tokio::time::interval(LOOK_AFTER);
        // After the process was stopped for a long time, one call is enough.
        pause.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                asked = self.signals.next() => match asked {
                    Asked::End => return Ok(()),
                    Asked::Reload => super::reload(&self.tls, &self.audit),
                },
                _ = pause.tick() => look_after(),
                ended = &mut self.served => return Err(ended_by_itself(ended)),
            }
        }
    }

    pub(super) async fn stop(self) {
        // Fails if the control service has already ended.
        let _ = self.stop.send(());
        if let Some(console) = &self.console {
            console.detach();
        }
        drop(self.caretaker);
        // Watch streams never end by themselves, so the wait is bounded.
        let _ = tokio::time::timeout(DRAIN, self.served).await;
        self.manager.resign().await;
    }
}

/// Why a manager has stopped serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// This process was asked to end.
    Asked,
    /// Another manager has taken its place.
    Replaced,
}

/// The manager of units in other processes.
pub(crate) struct ManagerServer {
    runtime: Runtime,
    control: Control,
}

impl ManagerServer {
    /// Binds the listener, waits for a unit without a time limit, attaches, and serves.
    pub(crate) fn start(options: ControlOptions, units: &RemoteUnits) -> Result<Self, Failure> {
        let runtime = control_runtime()?;
        let starting = Control::start(options, None, async |options| units.attach(options).await);
        let control = runtime.block_on(starting)?;
        Ok(Self { runtime, control })
    }

    /// Address of the control listener.
    pub(crate) fn control(&self) -> SocketAddr {
        self.control.address
    }

    /// Address of the metrics listener, if there is one.
    pub(crate) fn metrics(&self) -> Option<SocketAddr> {
        self.control.metrics
    }

    /// Serves until SIGTERM or SIGINT, or until another of the managers has taken over; fails if
    /// the control service ends by itself. SIGHUP reloads the certificates. `look_after` is called
    /// every few seconds.
    pub(crate) fn await_end(
        &mut self,
        managers: &Succession,
        look_after: impl Fn(),
    ) -> Result<Ended, Failure> {
        let (manager, control) = (self.control.manager.clone(), self.control.address);
        let watchdog = (!managers.is_alone()).then(|| Watchdog::start(self.control.audit.clone()));
        let _watchdog = watchdog.transpose().map_err(no_threads)?;
        self.runtime.block_on(async {
            tokio::select! {
                ended = self.control.await_end(look_after) => ended.map(|()| Ended::Asked),
                () = managers.ended(&manager, control) => Ok(Ended::Replaced),
            }
        })
    }

    /// Stops the listener and the manager. The unit continues.
    pub(crate) fn stop(self) {
        self.runtime.block_on(self.control.stop());
        self.runtime.shutdown_timeout(DRAIN);
    }
}

/// Replaces a wildcard address by loopback, which clients on this machine can connect to.
pub(crate) fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    address
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn no_threads(error: std::io::Error) -> Failure {
    Failure::new(Exit::Failure, format!("cannot start threads: {error}"))
}

fn ended_by_itself(ended: Result<Result<(), tonic::transport::Error>, tokio::task::JoinError>) -> Failure {
    let why = match ended {
        Ok(Ok(())) => "the control service ended".to_owned(),
        Ok(Err(error)) => format!("the control service failed: {error}"),
        Err(error) => format!("the control service failed: {error}"),
    };
    Failure::new(Exit::Failure, why)
}
