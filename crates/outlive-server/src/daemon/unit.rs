//! `outlive unit`: a unit whose manager is another process.

use std::future::pending;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;

use outlive_audit::Audit;
use outlive_identity::{Folder, Name, Party, ServerTls};
use outlive_media::Volume;
use outlive_proto::{KnownHosts, with_causes};
use outlive_unit::{AttachSecret, Unit, UnitError, UnitOptions};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::probes::Required;
use super::served::ServedMedium;
use super::signals::Signals;
use super::{
    AuditLog, Every, RENEW, Supervised, UnitConfig, hosts, in_sync, leaving, process, service, trust,
};
use crate::check::scrub::ScrubThread;
use crate::node::control::listen_at;
use crate::node::{DRAIN, control_runtime};
use crate::{Listener, ServerError};

/// How managers reach a unit.
#[derive(Debug)]
#[non_exhaustive]
pub struct AdminConfig {
    /// The listening address for managers.
    pub address: SocketAddr,
    /// A further host name for the certificate.
    pub advertise: Option<String>,
    /// The trust folder.
    pub trust: PathBuf,
    /// Identities that may manage the unit.
    pub managers: Vec<Name>,
    /// `None` for a file in the trust folder.
    pub audit_log: Option<AuditLog>,
}

impl AdminConfig {
    /// A unit that listens for `managers` at `address`.
    #[must_use]
    pub fn new(address: SocketAddr, trust: PathBuf, managers: Vec<Name>) -> Self {
        Self {
            address,
            advertise: None,
            trust,
            managers,
            audit_log: None,
        }
    }
}

/// A unit that listens. It serves no clients until a manager has attached.
#[derive(Clone, Debug)]
pub struct Ready {
    /// Address of the admin listener.
    pub admin: SocketAddr,
    /// Address of the data listener.
    pub data: SocketAddr,
    /// The unit's incarnation.
    pub incarnation: u64,
}

/// Runs the unit. It ends as [`serve::run`](super::serve::run) does.
///
/// # Errors
/// A [`ServerError`], or the error of `ready`.
pub fn run<E: From<ServerError>>(
    config: &UnitConfig,
    admin: &AdminConfig,
    ready: impl FnOnce(&Ready) -> Result<(), E>,
) -> Result<(), E> {
    process::prepare();
    let served = config.check_records(&admin.trust, None)?;
    let volume = config.open_medium()?;
    let running = Running::start(config, admin, volume, served, KnownHosts::default())?;
    ready(&running.ready)?;
    service::ready(&format!("waiting for a manager at {}", running.ready.admin));
    Ok(running.serve(pending())?)
}

/// A unit that listens for data and for managers.
pub(super) struct Running {
    pub(super) ready: Ready,
    unit: Unit,
    _in_sync: Required,
    served: Option<ServedMedium>,
    folder: Folder,
    /// What its certificate covers.
    hosts: Vec<String>,
    upkeep: trust::Upkeep,
    tls: ServerTls,
    audit: Audit,
    scrub: Option<ScrubThread>,
    signals: Signals,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), UnitError>>,
    runtime: Runtime,
}

impl Running {
    /// Prepares the unit's certificate, and listens. From now on signals do not end the process.
    pub(super) fn start(
        config: &UnitConfig,
        admin: &AdminConfig,
        volume: Volume,
        served: Option<ServedMedium>,
        known: KnownHosts,
    ) -> Result<Self, ServerError> {
        let hosts = hosts::of([admin.address], admin.advertise.as_deref());
        let folder = trust::prepare(&admin.trust, &[Party::Unit], &hosts)?;
        let upkeep = trust::Upkeep::default();
        upkeep.run(&folder, &[Party::Unit]);
        let tls = folder.server_tls(Party::Unit).map_err(ServerError::Identity)?;
        let audit = AuditLog::open(admin.audit_log.as_ref(), admin.trust.join("audit.unit.jsonl"))?;
        let unit = config.unit(volume, UnitOptions::new(AttachSecret::of_nobody()), &audit);
        let unit = unit.map_err(ServerError::Unit)?;
        unit.share_hosts(known);
        let data = unit.serve_data(config.data).map_err(ServerError::Unit)?;
        let scrub = config.start_scrub(&unit)?;

        let runtime = control_runtime()?;
        let cannot_listen = ServerError::listen(Listener::Admin, admin.address);
        let listener = runtime.block_on(async { listen_at(admin.address) });
        let listener = listener.map_err(cannot_listen)?;
        let address = listener.local_addr().map_err(cannot_listen)?;
        let signals = Signals::catch_in(&runtime)?;
        let (stop, stopped) = oneshot::channel::<()>();
        let task = runtime.spawn({
            let (unit, tls, managers) = (unit.clone(), tls.clone(), admin.managers.clone());
            // A dropped sender also means stop.
            let stopped = async { stopped.await.unwrap_or_default() };
            async move { unit.serve_admin(listener, tls, managers, stopped).await }
        });

        let id = unit.volume().geometry().unit;
        served.iter().for_each(|served| served.record(id));
        Ok(Self {
            ready: Ready {
                admin: address,
                data,
                incarnation: unit.incarnation(),
            },
            _in_sync: in_sync::require(&unit),
            unit,
            served,
            folder,
            hosts,
            upkeep,
            tls,
            audit,
            scrub,
            signals,
            stop,
            task,
            runtime,
        })
    }

    /// Serves until a signal ends the process, and then waits until regions can do without the
    /// unit. `dismissed` ends both immediately.
    pub(super) fn serve(mut self, dismissed: impl Future<Output = ()>) -> Result<(), ServerError> {
        let id = self.unit.volume().geometry().unit;
        let record_time = || self.served.iter().for_each(|served| served.record_time(id));
        let renewal = Every::new(RENEW);
        let maintain = || {
            self.upkeep.run(&self.folder, &[Party::Unit]);
            if renewal.is_due() {
                record_time();
                if let Err(error) = trust::prepare(self.folder.path(), &[Party::Unit], &self.hosts) {
                    tracing::error!(reason = with_causes(&error), "certificates cannot be renewed");
                }
            }
        };
        let supervised = Supervised {
            name: "admin",
            task: &mut self.task,
            tls: &self.tls,
            audit: &self.audit,
        };
        let mut dismissed = pin!(dismissed);
        let ended = self.runtime.block_on(async {
            tokio::select! {
                ended = supervised.await_end(&mut self.signals, maintain) => Some(ended),
                () = &mut dismissed => None,
            }
        });

        service::stopping();
        record_time();
        drop(self.scrub);
        if ended.is_some() {
            self.runtime.block_on(async {
                tokio::select! {
                    () = leaving::await_dispensable(&self.unit, &mut self.signals) => {}
                    () = dismissed => {}
                }
            });
        }
        drop(self.stop);
        let closed = self.unit.close().map_err(ServerError::Close);
        // The manager's event stream has ended with the unit, but another call may be in progress.
        if !self.task.is_finished() {
            let _ = self
                .runtime
                .block_on(async { tokio::time::timeout(DRAIN, self.task).await });
        }
        self.runtime.shutdown_timeout(DRAIN);
        closed.and(ended.unwrap_or(Ok(())))
    }
}
