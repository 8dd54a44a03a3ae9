//! The server processes: [`serve`], [`host`], [`unit`](mod@unit) and [`manager`].
//!
//! Each has one function `run`, which starts the server, reports through a callback that it is
//! ready, serves until SIGTERM or SIGINT, and ends cleanly. SIGHUP reloads the certificates and
//! reopens the audit log. `run` takes over the process: it installs signal handlers, changes
//! resource limits, and notifies the service manager.

mod audit_log;
mod context_file;
mod control;
#[doc(hidden)]
pub mod first_process;
mod fitness;
pub mod host;
mod host_folder;
pub mod hosts;
mod in_sync;
pub mod kubernetes;
mod leaving;
mod local_unit;
pub mod manager;
pub mod probes;
pub mod process;
pub mod serve;
mod served;
pub mod service;
mod signals;
mod site_config;
mod standby;
mod standby_port;
pub mod tokens;
mod trust;
pub mod unit;
pub mod unit_folders;
mod unit_trust;
mod watchdog;

use std::cell::Cell;
use std::time::{Duration, Instant};

use outlive_audit::Audit;
use outlive_identity::ServerTls;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::MissedTickBehavior;

pub use self::audit_log::AuditLog;
pub use self::context_file::ContextFile;
pub use self::control::{Contacts, ControlConfig};
pub use self::local_unit::UnitConfig;
use self::signals::{Asked, Signals};
use crate::ServerError;
pub use crate::metrics::proxy as proxy_metrics;

/// Interval for checking whether certificates are missing, and for recording that the
/// medium is still being served.
const RENEW: Duration = Duration::from_secs(12 * 3600);
/// Interval of a server's maintenance, which restores a missing context file. Clients that do not
/// find the file retry for some seconds.
const MAINTAIN: Duration = Duration::from_secs(2);

/// The gRPC service of a daemon, and what SIGHUP reloads.
struct Supervised<'a, E> {
    /// `control` or `admin`.
    name: &'static str,
    task: &'a mut JoinHandle<Result<(), E>>,
    tls: &'a ServerTls,
    audit: &'a Audit,
}

impl<E: std::error::Error + Send + Sync + 'static> Supervised<'_, E> {
    /// Waits for SIGTERM or SIGINT, and calls `maintain` every [`MAINTAIN`]. Fails if the service
    /// ends by itself.
    async fn await_end(self, signals: &mut Signals, maintain: impl Fn()) -> Result<(), ServerError> {
        let mut ticks = maintenance_ticks();
        loop {
            tokio::select! {
                asked = signals.next() => match asked {
                    Asked::End => return Ok(()),
                    Asked::Reload => self.reload(),
                },
                _ = ticks.tick() => maintain(),
                ended = &mut *self.task => return Err(self.ended_by_itself(ended)),
            }
        }
    }

    /// If either part fails, the server logs that and continues with the old one.
    fn reload(&self) {
        if let Err(error) = self.tls.reload() {
            tracing::error!(%error, "certificates cannot be reloaded: the previous ones stay in force");
        }
        if let Err(error) = self.audit.reopen() {
            tracing::error!(%error, "the audit log cannot be reopened");
        }
    }

    fn ended_by_itself(&self, ended: Result<Result<(), E>, JoinError>) -> ServerError {
        ServerError::ServiceEnded {
            service: self.name,
            source: match ended {
                Ok(ended) => ended.err().map(Into::into),
                Err(panic) => Some(panic.into()),
            },
        }
    }
}

fn maintenance_ticks() -> tokio::time::Interval {
    let mut ticks = tokio::time::interval(MAINTAIN);
    // After the process was stopped for a long time, one tick is enough.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// A periodic task's timer.
struct Every {
    period: Duration,
    last: Cell<Instant>,
}

impl Every {
    /// The first time is one period from now.
    fn new(period: Duration) -> Self {
        Self {
            period,
            last: Cell::new(Instant::now()),
        }
    }

    /// Whether the period has passed. If so, starts the next one.
    fn is_due(&self) -> bool {
        let is_due = self.last.get().elapsed() >= self.period;
        if is_due {
            self.last.set(Instant::now());
        }
        is_due
    }
}
