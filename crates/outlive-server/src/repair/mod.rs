//! The background work of an active manager: it resyncs and repairs unused mirrored regions, probes
//! the units' disks, verifies their catalogs, and scrubs regions for administrators.

mod resync;
mod scrub_worker;

use std::sync::Arc;
use std::time::Duration;

use outlive::connecting::{Rdma, SessionOptions};
use outlive::{Context, Error, Session};
use outlive_identity::{Folder, IdentityError, Party};
use outlive_manager::Manager;
use tokio::task::JoinSet;

use self::resync::ResyncThread;
pub(crate) use self::scrub_worker::scrub_worker;
use crate::ServerError;

/// Interval between two probes of the units' disks.
const DISK_CHECK: Duration = Duration::from_secs(1);
/// Interval between two verifications of the units' catalogs. Most are read in a millisecond.
const CATALOG_CHECK: Duration = Duration::from_secs(60);
/// How long the manager's calls to itself are retried.
const RETRY_FOR: Duration = Duration::from_secs(5);

/// Opens a session in which the manager is its own client, with the identity `system/manager`.
pub type Connect = Arc<dyn Fn() -> outlive::Result<Session> + Send + Sync>;

/// The background work of one manager. Dropping this ends it.
pub struct Repairs {
    _resync: Option<ResyncThread>,
    _checks: JoinSet<()>,
}

impl Repairs {
    /// Starts the work. Without `connect`, only disks and catalogs are checked. Call it inside the
    /// manager's runtime.
    ///
    /// # Errors
    /// [`ServerError::System`] if no thread can be started.
    pub fn start(manager: &Manager, connect: Option<Connect>) -> Result<Self, ServerError> {
        let mut checks = JoinSet::new();
        checks.spawn(keep_checking_disks(manager.clone()));
        checks.spawn(keep_verifying_catalogs(manager.clone()));
        let resync = connect.map(|connect| ResyncThread::start(manager.clone(), connect));
        Ok(Self {
            _resync: resync.transpose().map_err(ServerError::system("start threads"))?,
            _checks: checks,
        })
    }
}

async fn keep_checking_disks(manager: Manager) {
    loop {
        tokio::time::sleep(DISK_CHECK).await;
        manager.check_disks().await;
    }
}

async fn keep_verifying_catalogs(manager: Manager) {
    loop {
        tokio::time::sleep(CATALOG_CHECK).await;
        manager.verify_catalogs().await;
    }
}

/// Connects to the manager's own listener at `control`, with its identity from `trust`.
pub(crate) fn own_session(trust: &Folder, control: String) -> Connect {
    let trust = trust.clone();
    Arc::new(move || connect(&trust, &control))
}

fn connect(trust: &Folder, control: &str) -> outlive::Result<Session> {
    let failed = |error: IdentityError| Error::NoAccess {
        reason: error.to_string(),
        missing: None,
    };
    // A server with a unit of its own has not needed this identity before.
    if !trust.has_key(Party::Manager) {
        Folder::prepare(trust.path(), &[Party::Manager], &[]).map_err(failed)?;
    }
    let credentials = trust.credentials(Party::Manager).map_err(failed)?;
    let authority = trust.roots_pem().map_err(failed)?;
    // The listener's certificate need not name the address at which this host reaches it.
    let hosts = trust.certificate(Party::Server).map_err(failed)?.hosts;
    let host = hosts.first().map(|host| host.replacen('*', "manager", 1));
    let context = Context::new(control, authority, credentials);
    let context = context.with_server_name(host).with_rdma(Rdma::Off);
    Session::connect_with(&context, SessionOptions { retry_for: RETRY_FOR })
}
