//! Runs the servers of `serve`, `unit`, `manager` and `demo`: a unit, a manager, or both in one
//! process.
//!
//! A manager always reaches its unit through the unit's admin service: by direct calls in the same
//! process, or over mutual TLS.

#[path = "../repair/resync.rs"]
mod caretaker;
pub(crate) mod context_file;
#[path = "../node/control.rs"]
pub(crate) mod control;
#[path = "../node/guarded.rs"]
mod guarded;
pub(crate) mod hosts;
mod leaving;
#[path = "../node/active_manager.rs"]
pub(crate) mod manager;
#[path = "../metrics/mod.rs"]
mod metrics;
pub(crate) mod process;
#[path = "../election/candidates.rs"]
pub(crate) mod remote_units;
#[path = "../../../outlive-cli/src/running.rs"]
pub(crate) mod running;
#[path = "../check/scrub.rs"]
pub(crate) mod scrub;
#[path = "../repair/scrub_worker.rs"]
mod scrub_worker;
pub(crate) mod served;
mod signals;
#[path = "standby.rs"]
pub(crate) mod succession;
pub(crate) mod trust;
pub(crate) mod unit;
pub(crate) mod unit_folders;
mod watchdog;

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use outlive::Rdma;
use outlive_audit::Audit;
use outlive_fabric::verbs::has_adapter;
use outlive_identity::{Party, ServerTls};
use outlive_manager::{AttachError, Manager};
use outlive_media::slowed::SlowDisk;
use outlive_media::{MediaSpec, UnitId, Volume};
use outlive_unit::{AttachSecret, TlsPolicy, Unit, UnitError, UnitOptions};
use tokio::runtime::Runtime;

use crate::exit::Exit;
use crate::failure::Failure;
use manager::{Control, ControlOptions};
use remote_units::UnitTrust;
use scrub::{Background, ScrubArguments};

/// Control calls are rare. With two threads, a slow call does not block the others.
const CONTROL_THREADS: usize = 2;
/// Interval for checking whether certificates are about to expire, and for recording that the
/// medium is still being served.
pub(crate) const RENEW: Duration = Duration::from_secs(12 * 3600);
/// Interval for checking that the context file still exists. Clients that do not find it retry for
/// some seconds.
const LOOK_AFTER: Duration = Duration::from_secs(2);
/// Time for calls in progress to finish after a listener was closed.
const DRAIN: Duration = Duration::from_secs(2);

/// Options of a server.
pub(crate) struct ServerOptions {
    pub(crate) media: MediaSpec,
    pub(crate) data: SocketAddr,
    /// The unit's address for clients, if it differs from `data`.
    pub(crate) advertise_data: Option<String>,
    /// Whether data connections are encrypted; `None` to decide by the addresses.
    pub(crate) data_tls: Option<TlsPolicy>,
    pub(crate) rdma: Rdma,
    /// The file with the speed of the disk to simulate.
    pub(crate) rehearse_disk: Option<PathBuf>,
    /// Whether and how the medium is scrubbed.
    pub(crate) scrub: ScrubArguments,
}

/// A running unit and manager. Dropping it ends them like a crash; [`stop`](Self::stop) ends them
/// cleanly.
pub(crate) struct Server {
    runtime: Runtime,
    unit: Unit,
    control: Control,
    data: SocketAddr,
    scrub: Option<Background>,
}

impl Server {
    /// Opens the medium, binds both listeners, attaches the manager, and serves. `control` is
    /// called after the medium was opened, so that no files are created beside a medium that
    /// another server uses.
    pub(crate) fn start(
        options: ServerOptions,
        control: impl FnOnce() -> Result<ControlOptions, Failure>,
    ) -> Result<Self, Failure> {
        let secret = AttachSecret::random().map_err(|error| Failure::from_error(Exit::Failure, &error))?;
        let volume = open(&options.media, options.rdma, options.rehearse_disk.as_deref())?;
        let control = control()?;
        let mut unit_options = UnitOptions::new(secret.clone());
        unit_options.advertise = options.advertise_data;
        unit_options.data_tls = options.data_tls;
        unit_options.rdma = options.rdma;
        unit_options.audit = control.audit.clone();
        let unit = Unit::on(volume, unit_options);
        let data = unit
            .serve_data(options.data)
            .map_err(|error| data_failure(&error))?;
        let runtime = control_runtime()?;
        let starting = Control::start(control, Some(unit.clone()), async |options| {
            let manager = options.manager(unit.admin_client(), secret.proof().to_vec());
            let others = UnitTrust::new(&options.trust, Party::Unit.name()).network("");
            let attached = Manager::attach_in(manager, others).await;
            attached.map_err(|error| match &error {
                AttachError::Thread(_) => Failure::from_error(Exit::Failure, &error),
                error => Failure::from_error(Exit::MediaFailed, error),
            })
        });
        let control = runtime.block_on(starting)?;
        let scrub = Background::start(&unit, &options.scrub)?;
        Ok(Self {
            runtime,
            unit,
            control,
            data,
            scrub,
        })
    }

    /// Address of the control listener.
    pub(crate) fn control(&self) -> SocketAddr {
        self.control.address
    }

    /// Address of the data listener.
    pub(crate) fn data(&self) -> SocketAddr {
        self.data
    }

    /// Address of the metrics listener, if there is one.
    pub(crate) fn metrics(&self) -> Option<SocketAddr> {
        self.control.metrics
    }

    /// The unit's incarnation.
    pub(crate) fn incarnation(&self) -> u64 {
        self.unit.incarnation()
    }

    /// The unit's id.
    pub(crate) fn unit_id(&self) -> UnitId {
        self.unit.volume().geometry().unit
    }

    /// Serves until SIGTERM or SIGINT; fails if the control service ends by itself. SIGHUP reloads
    /// the certificates. `look_after` is called every few seconds.
    pub(crate) fn await_end(&mut self, look_after: impl Fn()) -> Result<(), Failure> {
        self.runtime.block_on(self.control.await_end(look_after))
    }

    /// Lets mirrored regions get safe without the unit. Closes listeners and connections, then
    /// persists everything that was placed.
    pub(crate) fn stop(mut self) -> Result<(), Failure> {
        drop(self.scrub);
        let signals = &mut self.control.signals;
        self.runtime
            .block_on(leaving::await_dispensable(&self.unit, signals));
        self.runtime.block_on(self.control.stop());
        let closed = self.unit.close().map_err(|error| medium_failure(&error));
        self.runtime.shutdown_timeout(DRAIN);
        closed
    }
}

/// A periodic task's timer.
pub(crate) struct Every {
    period: Duration,
    last: Cell<Instant>,
}

impl Every {
    /// The first time is one period from now.
    pub(crate) fn new(period: Duration) -> Self {
        Self {
            period,
            last: Cell::new(Instant::now()),
        }
    }

    /// Whether the period has passed. If so, starts the next one.
    pub(crate) fn is_due(&self) -> bool {
        let is_due = self.last.get().elapsed() >= self.period;
        if is_due {
            self.last.set(Instant::now());
        }
        is_due
    }
}

fn control_runtime() -> Result<Runtime, Failure> {
    outlive::threads::runtime(CONTROL_THREADS, "control")
        .map_err(|error| Failure::new(Exit::Failure, format!("cannot start threads: {error}")))
}

/// Opens the medium. If there may be RDMA adapters, a medium in memory is allocated so that they
/// can reach it.
fn open(media: &MediaSpec, rdma: Rdma, rehearse_disk: Option<&Path>) -> Result<Volume, Failure> {
    let media = match rdma {
        Rdma::Off => media.clone(),
        Rdma::Auto if !has_adapter() => media.clone(),
        Rdma::Auto | Rdma::Require => media.clone().shared(),
    };
    let opened = match rehearse_disk {
        None => media.open_volume(),
        Some(_) if media.path().is_none() => {
            return Err(Failure::usage(
                "--rehearse-disk needs a medium on a disk: file:PATH",
            ));
        }
        Some(file) => {
            let disk = SlowDisk::of_file(file);
            let disk = disk.map_err(|error| Failure::file("read the speed of a disk from", file, &error))?;
            media.open_volume_on(&disk)
        }
    };
    opened.map_err(|error| Failure::from_error(Exit::MediaFailed, &error))
}

/// Reloads certificates and reopens the audit log. If one of them fails, the server logs that and
/// continues with the old one.
fn reload(tls: &ServerTls, audit: &Audit) {
    if let Err(error) = tls.reload() {
        tracing::error!(%error, "certificates cannot be read anew: those before stay in force");
    }
    if let Err(error) = audit.reopen() {
        tracing::error!(%error, "the audit log cannot be opened anew");
    }
}

/// The failure for a data listener that did not start.
fn data_failure(error: &UnitError) -> Failure {
    match error {
        UnitError::Listen { address, source } => {
            Failure::listening("data connections", *address, source, "--data")
        }
        error => Failure::from_error(Exit::Failure, error),
    }
}

/// The medium's own error is enough. That the unit cannot use the medium follows from it.
fn medium_failure(error: &UnitError) -> Failure {
    match error {
        UnitError::Media(medium) => Failure::from_error(Exit::MediaFailed, medium),
        error => Failure::from_error(Exit::MediaFailed, error),
    }
}
