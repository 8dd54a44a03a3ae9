//! A unit without its manager, for `outlive unit`.

use std::net::SocketAddr;
use std::path::PathBuf;

use outlive::Rdma;
use outlive_audit::Audit;
use outlive_identity::{Folder, Name, Party, ServerTls};
use outlive_media::{MediaSpec, UnitId};
use outlive_unit::{AttachSecret, TlsPolicy, Unit, UnitError, UnitOptions};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::control::listen_at;
use super::leaving::await_dispensable;
use super::scrub::{Background, ScrubArguments};
use super::signals::{Asked, Signals};
use super::{DRAIN, RENEW, control_runtime, medium_failure, open, reload, trust};
use crate::audit_log::AuditLog;
use crate::exit::Exit;
use crate::failure::Failure;

/// Options of a unit.
pub(crate) struct UnitServerOptions {
    pub(crate) media: MediaSpec,
    pub(crate) data: SocketAddr,
    /// The unit's address for clients, if it differs from `data`.
    pub(crate) advertise_data: Option<String>,
    /// Whether data connections are encrypted; `None` to decide by the addresses.
    pub(crate) data_tls: Option<TlsPolicy>,
    pub(crate) rdma: Rdma,
    /// The listening address for managers.
    pub(crate) admin: SocketAddr,
    /// Host names that the certificate must contain.
    pub(crate) hosts: Vec<String>,
    /// The trust folder.
    pub(crate) trust: PathBuf,
    /// Identities that may manage the unit.
    pub(crate) managers: Vec<Name>,
    pub(crate) audit_log: AuditLog,
    /// The file with the speed of the disk to simulate.
    pub(crate) rehearse_disk: Option<PathBuf>,
    /// Whether and how the medium is scrubbed.
    pub(crate) scrub: ScrubArguments,
}

/// A running unit. Dropping it ends it like a crash; [`stop`](Self::stop) ends it cleanly.
pub(crate) struct UnitServer {
    runtime: Runtime,
    unit: Unit,
    admin: SocketAddr,
    data: SocketAddr,
    trust: Folder,
    hosts: Vec<String>,
    tls: ServerTls,
    audit: Audit,
    signals: Signals,
    stop: oneshot::Sender<()>,
    served: JoinHandle<Result<(), UnitError>>,
    scrub: Option<Background>,
}

impl UnitServer {
    /// Opens the medium and binds both listeners. The unit serves no clients until a manager has
    /// attached.
    pub(crate) fn start(options: UnitServerOptions) -> Result<Self, Failure> {
        // Open the medium first, so that no files are created beside a medium that another server
        // uses.
        let volume = open(&options.media, options.rdma, options.rehearse_disk.as_deref())?;
        let folder = trust::prepare(&options.trust, &[Party::Unit], &options.hosts)?;
        let tls = folder.server_tls(Party::Unit)?;
        let audit = options.audit_log.open()?;
        let mut unit_options = UnitOptions::new(AttachSecret::of_nobody());
        unit_options.advertise = options.advertise_data;
        unit_options.data_tls = options.data_tls;
        unit_options.rdma = options.rdma;
        unit_options.audit = audit.clone();
        let unit = Unit::on(volume, unit_options);
        let bound = unit.serve_data(options.data);
        let data = bound.map_err(|error| super::data_failure(&error))?;
        let runtime = control_runtime()?;
        let cannot_listen = |error| Failure::listening("managers", options.admin, &error, "--admin");
        let listener = {
            let _inside = runtime.enter();
            listen_at(options.admin).map_err(cannot_listen)?
        };
        let admin = listener.local_addr().map_err(cannot_listen)?;
        let signals = runtime.block_on(async { Signals::catch() })?;
        let (stop, stopped) = oneshot::channel();
        let served = {
            let (unit, tls, managers) = (unit.clone(), tls.clone(), options.managers);
            runtime.spawn(async move {
                let stopped = async {
                    // A dropped sender also means stop.
                    let _ = stopped.await;
                };
                unit.serve_admin(listener, tls, managers, stopped).await
            })
        };
        let scrub = Background::start(&unit, &options.scrub)?;
        Ok(Self {
            runtime,
            scrub,
            unit,
            admin,
            data,
            trust: folder,
            hosts: options.hosts,
            tls,
            audit,
            signals,
            stop,
            served,
        })
    }

    /// Address of the admin listener.
    pub(crate) fn admin(&self) -> SocketAddr {
        self.admin
    }

    /// Address of the data listener.
    pub(crate) fn data(&self) -> SocketAddr {
        self.data
    }

    /// The unit's incarnation.
    pub(crate) fn incarnation(&self) -> u64 {
        self.unit.incarnation()
    }

    /// The unit's id.
    pub(crate) fn unit_id(&self) -> UnitId {
        self.unit.volume().geometry().unit
    }

    /// Serves until SIGTERM or SIGINT; fails if the admin service ends by itself. SIGHUP reloads
    /// the certificates. `look_after` is called from time to time.
    pub(crate) fn await_end(&mut self, look_after: impl Fn()) -> Result<(), Failure> {
        let renew = || {
            look_after();
            if let Err(failure) = trust::prepare(self.trust.path(), &[Party::Unit], &self.hosts) {
                tracing::error!(reason = failure.message, "certificates cannot be looked after");
            }
        };
        let (tls, audit, signals, served) = (&self.tls, &self.audit, &mut self.signals, &mut self.served);
        self.runtime.block_on(async {
            let mut expiring = tokio::time::interval(RENEW);
            // The first tick is immediate. Skip it: the certificates were checked a moment ago.
            expiring.tick().await;
            loop {
                tokio::select! {
                    asked = signals.next() => match asked {
                        Asked::End => return Ok(()),
                        Asked::Reload => reload(tls, audit),
                    },
                    _ = expiring.tick() => renew(),
                    ended = &mut *served => return Err(ended_by_itself(ended)),
                }
            }
        })
    }

    /// Lets mirrored regions get safe without the unit. Closes listeners and connections, then
    /// persists everything that was placed.
    pub(crate) fn stop(mut self) -> Result<(), Failure> {
        drop(self.scrub);
        self.runtime
            .block_on(await_dispensable(&self.unit, &mut self.signals));
        // Fails if the admin service has already ended.
        let _ = self.stop.send(());
        let closed = self.unit.close().map_err(|error| medium_failure(&error));
        // The manager's event stream has ended with the unit, but another call may still be in
        // progress.
        let _ = self
            .runtime
            .block_on(async { tokio::time::timeout(DRAIN, self.served).await });
        self.runtime.shutdown_timeout(DRAIN);
        closed
    }
}

fn ended_by_itself(ended: Result<Result<(), UnitError>, tokio::task::JoinError>) -> Failure {
    match ended {
        Ok(Ok(())) => Failure::new(Exit::Failure, "the admin service ended"),
        Ok(Err(error)) => Failure::from_error(Exit::Failure, &error),
        Err(error) => Failure::from_error(Exit::Failure, &error),
    }
}
