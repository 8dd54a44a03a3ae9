//! `outlive unit`: a unit whose manager is another process.

use std::net::SocketAddr;
use std::path::PathBuf;

use outlive_identity::{Name, Party};
use outlive_proto::with_causes;
use outlive_unit::{AttachSecret, UnitOptions};
use tokio::sync::oneshot;

use super::signals::Signals;
use super::{AuditLog, Every, RENEW, Supervised, UnitConfig, hosts, leaving, process, service, trust};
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
#[derive(Debug)]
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
    let hosts = hosts::of([admin.address], admin.advertise.as_deref());
    let prepare_trust = || trust::prepare(&admin.trust, &[Party::Unit], &hosts);
    let (folder, upkeep) = (prepare_trust()?, trust::Upkeep::default());
    upkeep.run(&folder, &[Party::Unit]);
    let tls = folder.server_tls(Party::Unit).map_err(ServerError::Identity)?;
    let audit = AuditLog::open(admin.audit_log.as_ref(), admin.trust.join("audit.unit.jsonl"))?;
    let unit = config.unit(volume, UnitOptions::new(AttachSecret::of_nobody()), &audit);
    let data = unit.serve_data(config.data).map_err(ServerError::Unit)?;
    let scrub = config.start_scrub(&unit)?;

    let runtime = control_runtime()?;
    let cannot_listen = ServerError::listen(Listener::Admin, admin.address);
    let listener = runtime.block_on(async { listen_at(admin.address) });
    let listener = listener.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let mut signals = Signals::catch_in(&runtime)?;
    let (stop, stopped) = oneshot::channel::<()>();
    let mut task = runtime.spawn({
        let (unit, tls, managers) = (unit.clone(), tls.clone(), admin.managers.clone());
        // A dropped sender also means stop.
        let stopped = async { stopped.await.unwrap_or_default() };
        async move { unit.serve_admin(listener, tls, managers, stopped).await }
    });

    let id = unit.volume().geometry().unit;
    served.iter().for_each(|served| served.record(id));
    ready(&Ready {
        admin: address,
        data,
        incarnation: unit.incarnation(),
    })?;
    service::ready(&format!("waiting for a manager at {address}"));

    let record_time = || served.iter().for_each(|served| served.record_time(id));
    let renewal = Every::new(RENEW);
    let supervised = Supervised {
        name: "admin",
        task: &mut task,
        tls: &tls,
        audit: &audit,
    };
    let ended = runtime.block_on(supervised.await_end(&mut signals, || {
        upkeep.run(&folder, &[Party::Unit]);
        if renewal.is_due() {
            record_time();
            if let Err(error) = prepare_trust() {
                tracing::error!(reason = with_causes(&error), "certificates cannot be renewed");
            }
        }
    }));

    service::stopping();
    record_time();
    drop(scrub);
    runtime.block_on(leaving::await_dispensable(&unit, &mut signals));
    drop(stop);
    let closed = unit.close().map_err(ServerError::Close);
    // The manager's event stream has ended with the unit, but another call may be in progress.
    if !task.is_finished() {
        let _ = runtime.block_on(async { tokio::time::timeout(DRAIN, task).await });
    }
    runtime.shutdown_timeout(DRAIN);
    Ok(closed.and(ended)?)
}
