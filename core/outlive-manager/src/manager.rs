//! The manager's public type: attach, serve, stop.

use std::sync::Arc;
use std::time::Duration;

use outlive_identity::{Invited, Token};
use outlive_layout::UnitId;
use outlive_proto::ControlError;
use outlive_proto::v1::archives_server::ArchivesServer;
use outlive_proto::v1::manager_server::ManagerServer;
use outlive_proto::v1::mirrors_server::MirrorsServer;
use outlive_proto::v1::pairs_server::PairsServer;
use outlive_proto::v1::site_backup_server::SiteBackupServer;
use outlive_proto::v1::site_server::SiteServer;
use outlive_proto::v1::takeovers_server::TakeoversServer;
use outlive_proto::v1::units_server::UnitsServer;
use outlive_proto::v1::{AddUnitRequest, ErrorCode, Host, StatusResponse};
use tokio::task::AbortHandle;
use tonic::service::Routes;

use crate::api::service::Service;
use crate::api::state::ManagerState;
use crate::membership::attach::{Claim, attach};
use crate::membership::{attachment, reconcile};
use crate::pairs::lines::Lines;
use crate::unit::stalls::probe_disks;
use crate::{AttachError, ManagerOptions, Observer, ScrubWorker, Unattended, UnitNetwork, limits};

/// A manager of one unit or several. Clones share it; it may be used from any task. When the last
/// clone is dropped, or after [`stop`](Self::stop), it ends its tasks and its catalog thread, and
/// servers made from it answer `SUPERSEDED`.
#[derive(Clone, Debug)]
pub struct Manager {
    kept: Arc<Kept>,
}

/// Stops the manager's tasks when the last clone is dropped.
#[derive(Debug)]
struct Kept {
    shared: Arc<ManagerState>,
    /// They reconcile the units, keep this manager elected, and mirror single copies.
    tasks: Vec<AbortHandle>,
}

impl Manager {
    /// Attaches to the unit (which fences the previous manager), recovers the catalog, and
    /// reconciles the live connections with it. From then on the manager keeps itself attached:
    /// when the unit is lost, it retries until the unit is back or another manager has taken over.
    /// Call it inside a tokio runtime.
    ///
    /// # Errors
    /// [`AttachError`]: the unit refused or is not reachable, or the catalog is damaged.
    pub async fn attach(options: ManagerOptions) -> Result<Self, AttachError> {
        Self::start(options, None).await
    }

    /// As [`attach`](Self::attach), for a manager that can have more units. It attaches to the
    /// first one, and then by itself to those that this one knows of.
    ///
    /// # Errors
    /// As for [`attach`](Self::attach), and [`AttachError::Directory`].
    pub async fn attach_in(options: ManagerOptions, network: UnitNetwork) -> Result<Self, AttachError> {
        Self::start(options, Some(network)).await
    }

    async fn start(options: ManagerOptions, network: Option<UnitNetwork>) -> Result<Self, AttachError> {
        let succeeds = network.as_ref().and_then(|network| network.succeeds);
        let claim = succeeds.map_or(Claim::Any, Claim::After);
        let can_have_units = network.is_some();
        let shared = ManagerState::new(options, network).await;
        let shared = Arc::new(shared.map_err(AttachError::Directory)?);
        let (units, election) = (Arc::clone(&shared.units), Arc::clone(&shared.election));
        let mut tasks = vec![
            tokio::spawn(reconcile::run(Arc::clone(&shared.membership))).abort_handle(),
            // From now on, because attaching can take longer than a lease lasts.
            tokio::spawn(async move { election.keep(&units).await }).abort_handle(),
        ];
        if can_have_units {
            let shared = Arc::clone(&shared);
            tasks
                .push(tokio::spawn(async move { shared.regions.give_default_copies().await }).abort_handle());
        }
        let manager = Self {
            kept: Arc::new(Kept { shared, tasks }),
        };
        if let Err(error) = manager.attach_first(claim).await {
            manager.resign().await;
            return Err(error);
        }
        Ok(manager)
    }

    async fn attach_first(&self, claim: Claim) -> Result<(), AttachError> {
        let shared = &self.kept.shared;
        let _locked = shared.membership.directory_lock.lock().await;
        let unit = shared.units.first();
        let attached = attach(&shared.membership.options, &unit, claim).await?;
        attachment::keep_attached(&shared.membership, &unit, Some(attached));
        if !shared.units.is_one() && shared.units.directory().is_none() {
            // A store of its own lists a single unit, too.
            let listed = shared.membership.change_directory(Vec::new(), |_| {}).await;
            listed.map_err(AttachError::Directory)?;
        }
        shared.membership.follow_directory();
        Ok(())
    }

    /// Adds the unit at `address` (`host:port`), as the call `AddUnit` does. An empty `host` means
    /// that of the address. Does nothing if the unit was added before.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`; `INVALID` if the unit belongs to another manager's units.
    pub async fn add_unit(&self, address: &str, host: &str, witness: bool) -> Result<(), ControlError> {
        let request = AddUnitRequest {
            address: address.to_owned(),
            host: host.to_owned(),
            witness,
            zone: None,
        };
        self.kept.shared.membership.add_unit(&request).await.map(drop)
    }

    /// Lets a new site use the newest formats. Call it when all units that the manager was started
    /// for are added: one empty medium may be a replacement in a site that is being upgraded.
    /// After a failure the site works at the first level, and its status says so.
    pub async fn raise_format_if_new(&self) {
        if let Err(error) = self.kept.shared.membership.raise_format_if_new().await {
            tracing::warn!(%error, "the new site does not use the newest formats yet");
        }
    }

    /// The id of the first unit, if its catalog has no list of units: its medium is new, or has
    /// only been served alone.
    #[must_use]
    pub fn unlisted_unit(&self) -> Option<UnitId> {
        let units = &self.kept.shared.units;
        units.directory().is_none().then(|| units.first().id())
    }

    /// Makes a site of `hosts`, whose units all are [unlisted](Self::unlisted_unit).
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`; `INVALID` without a [`HostNetwork`](crate::HostNetwork).
    pub async fn found_site(&self, hosts: &[(UnitId, Host)]) -> Result<(), ControlError> {
        self.kept.shared.membership.found_site(hosts).await
    }

    /// Records the addresses of the host whose unit is `unit`, if they have changed.
    ///
    /// # Errors
    /// `UNIT_UNREACHABLE`.
    pub async fn describe_host(&self, unit: UnitId, host: &Host) -> Result<(), ControlError> {
        self.kept.shared.membership.describe_host(unit, host).await
    }

    /// The returned future keeps [`HostNetwork::known`](crate::HostNetwork::known) up to date.
    pub fn keep_hosts(&self) -> impl Future<Output = ()> + use<> {
        let shared = Arc::clone(&self.kept.shared);
        async move { match shared.membership.keep_hosts().await {} }
    }

    /// Makes a token for one more host, as the call `Invite` does.
    ///
    /// # Errors
    /// As for that call.
    pub async fn invite_host(&self, validity: Duration) -> Result<Token, ControlError> {
        let membership = &self.kept.shared.membership;
        let _locked = membership.directory_lock.lock().await;
        membership.issue_token(Invited::Host, validity, Vec::new()).await
    }

    /// The services `outlive.v1.Manager`, `Pairs`, `Mirrors`, `Units`, `Site`, `SiteBackup`,
    /// `Takeovers` and `Archives`, for a server whose connections know their
    /// [`Caller`](outlive_identity::Caller). Calls without a caller are refused.
    #[must_use]
    pub fn routes(&self) -> Routes {
        let service = Service::new(Arc::clone(&self.kept.shared));
        let pairs = PairsServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let mirrors = MirrorsServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let units = UnitsServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let takeovers =
            TakeoversServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let archives = ArchivesServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let site = SiteServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let backup = SiteBackupServer::new(service.clone()).max_decoding_message_size(limits::REQUEST_BYTES);
        let manager = ManagerServer::new(service).max_decoding_message_size(limits::REQUEST_BYTES);
        Routes::new(manager)
            .add_service(pairs)
            .add_service(mirrors)
            .add_service(units)
            .add_service(site)
            .add_service(takeovers)
            .add_service(archives)
            .add_service(backup)
    }

    /// A read-only view for a console. From the first call on, the manager keeps the latest
    /// takeovers, and asks clients to report them.
    #[must_use]
    pub fn observer(&self) -> Observer {
        let shared = Arc::clone(&self.kept.shared);
        shared.takeovers.keep();
        Observer { shared }
    }

    /// Units, regions (as many as a status holds) and pairs, without an access check: for use
    /// inside this process.
    ///
    /// # Errors
    /// As for the call `Status`.
    pub async fn status(&self) -> Result<StatusResponse, ControlError> {
        self.kept.shared.inspector.status_of_all().await
    }

    /// Returns when another manager has taken one of the units over, and says of which generation.
    pub async fn superseded(&self) -> ControlError {
        let mut superseded = self.kept.shared.units.superseded.subscribe();
        let why = superseded.wait_for(Option::is_some).await;
        let why = why.ok().and_then(|why| why.clone());
        why.unwrap_or_else(stopped)
    }

    /// Mirrored regions that no client uses.
    #[must_use]
    pub fn unattended(&self) -> Vec<Unattended> {
        self.kept.shared.unused.unattended()
    }

    /// Whether all mirrors of a region have everything, as its owner says, and none is to be moved.
    #[must_use]
    pub fn is_whole(&self, region: &str) -> bool {
        self.kept.shared.unused.is_whole(region)
    }

    /// Lets an owner that is no administrator grow its region to at most `size` bytes. Only the
    /// first call has an effect.
    pub fn limit_owners_to(&self, size: u64) {
        self.kept.shared.units.owners_limit.get_or_init(|| size);
    }

    /// Lets a site without regions create one only when it has so many `units`. With fewer, it may
    /// be a mistake beside the real site, whose hosts have the data. The removal of a unit ends
    /// that wait.
    pub fn found_with(&self, units: usize) {
        self.kept.shared.units.await_founders(units);
    }

    /// Lets the status list this manager and the others. Only the first call has an effect.
    #[doc(hidden)]
    pub fn belongs_to(&self, group: outlive_proto::v1::ManagerGroup) {
        self.kept.shared.units.managers.get_or_init(|| group);
    }

    /// Lets administrators scrub regions that they may not read: `worker` does it for them, as a
    /// client with the manager's identity. Only the first call has an effect.
    pub fn scrub_with(&self, worker: Arc<ScrubWorker>) {
        self.kept.shared.scrubs.set_worker(worker);
    }

    /// Asks the units how their disks are: has mirrors repaired that a background scrub found
    /// damaged, and goes on without a unit whose disk hangs. Call it every second or so.
    pub async fn check_disks(&self) {
        let shared = &self.kept.shared;
        probe_disks(&shared.units.all());
        shared
            .scrubs
            .collect_scrubs(shared.inspector.each_unit_status())
            .await;
    }

    /// From now on signs with the authority that `trust` has at the time, and announces the end of
    /// its certificates. The returned future follows changes, renews the units' certificates, and
    /// ends the access of identities whose time is over.
    pub fn keep_certificates(&self, trust: outlive_identity::Folder) -> impl Future<Output = ()> + use<> {
        let membership = Arc::clone(&self.kept.shared.membership);
        // Before the first call is served. The future reads again, and logs a failure.
        let _ = membership.units.certificates.read(&trust);
        async move {
            tokio::join!(
                membership.keep_certificates(&trust),
                membership.end_expired_access()
            );
        }
    }

    /// Lets a restore tell the control listener about the site's predecessors. Only the first call
    /// has an effect.
    pub fn listens_with(&self, tls: outlive_identity::ServerTls) {
        self.kept.shared.units.certificates.listener.get_or_init(|| tls);
    }

    /// Verifies the units' catalogs, and repairs them from memory. Call it every minute or so.
    pub async fn verify_catalogs(&self) {
        self.kept.shared.damages.verify_catalogs().await;
    }

    /// Whether most of the units can be reached now. Without them, nothing can be opened.
    #[must_use]
    pub fn reaches_units(&self) -> bool {
        self.kept.shared.units.reaches_most()
    }

    /// The manager generation of the current attachment; 0 while the unit is unreachable.
    #[must_use]
    pub fn generation(&self) -> u64 {
        let attachment = self.kept.shared.units.first().attached();
        attachment.map_or(0, |attachment| attachment.manager_generation())
    }

    /// Where the listener registers open connections. A member of a pair then counts as gone when
    /// its connection ends. Without this, it counts as gone only after some seconds of silence.
    #[must_use]
    pub fn lines(&self) -> Lines {
        self.kept.shared.pairs.lines.clone()
    }

    /// What the listener calls for a refused certificate, so that the status can name its cause.
    #[doc(hidden)]
    pub fn on_rejection(&self) -> impl Fn(&outlive_identity::Rejected) + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.kept.shared);
        move |rejected| {
            if let Some(shared) = shared.upgrade() {
                shared.units.certificates.faults.rejected(rejected);
            }
        }
    }

    /// Stops the manager. Changes in progress end with an unknown outcome, as if the process had
    /// been killed.
    pub fn stop(&self) {
        self.kept.stop();
    }

    /// As [`stop`](Self::stop). With etcd, another manager can then be elected immediately, and
    /// need not wait until this one's lease has run out.
    pub async fn resign(&self) {
        self.stop();
        self.kept.shared.election.resign().await;
    }
}

impl Kept {
    fn stop(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.shared.units.end(&stopped());
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.stop();
    }
}

fn stopped() -> ControlError {
    ControlError::new(ErrorCode::Superseded, "this manager was stopped")
}
