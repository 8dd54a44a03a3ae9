//! The unit itself.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use outlive_fabric::tcp::{DataCertificate, Encryption, Limits, Listener, TlsPolicy};
use outlive_fabric::{Admission, RegionId};
use outlive_identity::{Name, ServerTls};
use outlive_media::{MediaError, MediaSpec, Volume};
use outlive_proto::v1::ScrubState;
use outlive_proto::{KnownHosts, UnitClient};
use tokio::net::TcpListener;

use crate::admin::{AdminService, network};
use crate::core::Core;
use crate::counters::Totals;
use crate::events::Event;
use crate::{UnitError, UnitOptions, rdma};

/// Media exported on a fabric. Cheap to clone, and usable from any thread. When the last clone is
/// dropped, the listener and the connections end; [`close`](Self::close) also flushes.
///
/// ```
/// use outlive_unit::{AttachSecret, Unit, UnitOptions};
///
/// let secret = AttachSecret::random()?;
/// let unit = Unit::open(&"memory:size=16MiB".parse()?, UnitOptions::new(secret))?;
/// let address = unit.serve_data("127.0.0.1:0".parse()?)?;
/// assert_ne!(address.port(), 0);
/// assert!(unit.incarnation() > 0);
/// unit.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Unit {
    core: Arc<Core>,
    listener: Arc<Mutex<Option<Listener>>>,
}

impl Unit {
    /// Opens the medium and raises its incarnation. Formats the medium on first use.
    ///
    /// # Errors
    /// [`UnitError::Media`].
    pub fn open(spec: &MediaSpec, options: UnitOptions) -> Result<Self, UnitError> {
        Ok(Self::on(spec.open_volume()?, options))
    }

    /// Exports a volume that is already open.
    pub fn on(volume: Volume, options: UnitOptions) -> Self {
        let core = Arc::new(Core::new(volume, options));
        crate::file_watch::begin(&core);
        Self {
            core,
            listener: Arc::default(),
        }
    }

    /// Makes the unit use this process's list of the site's hosts. Call it before
    /// [`serve_admin`](Self::serve_admin).
    pub fn share_hosts(&self, known: KnownHosts) {
        self.core.hosts.get_or_init(|| known);
    }

    /// States this zone to the managers that attach from now on. Only the first call counts.
    pub fn state_zone(&self, zone: &str) {
        self.core.zone.get_or_init(|| zone.to_owned());
    }

    /// Lets the unit pin up to `budget_bytes` of memory in front of a medium that RDMA adapters
    /// cannot reach, such as a file. A region takes its size and 4 KiB while an RDMA client uses
    /// it. Call this once, before [`serve_data`](Self::serve_data). A budget of 0 changes nothing.
    ///
    /// # Errors
    /// [`UnitError::Rdma`] if the system lacks the resources for it.
    pub fn allow_rdma_memory(&self, budget_bytes: u64) -> Result<(), UnitError> {
        rdma::allow_memory(&self.core, budget_bytes).map_err(UnitError::Rdma)
    }

    /// Starts the tcp data listener, and returns the address it is bound to. Call this once, before
    /// a manager attaches.
    ///
    /// # Errors
    /// [`UnitError::Listen`].
    pub fn serve_data(&self, address: SocketAddr) -> Result<SocketAddr, UnitError> {
        self.serve_data_with(address, Limits::default())
    }

    /// Like [`serve_data`](Self::serve_data), with custom limits.
    ///
    /// # Errors
    /// [`UnitError::Listen`].
    pub fn serve_data_with(&self, address: SocketAddr, limits: Limits) -> Result<SocketAddr, UnitError> {
        let failed = |source| UnitError::Listen { address, source };
        let mut listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner);
        if listener.is_some() {
            return Err(failed(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the unit listens already",
            )));
        }
        let encryption = self.encryption(address)?;
        let max_connections = limits.connections;
        let adapters = rdma::serve(&self.core, address.ip(), encryption.is_some())?;
        let admission = Arc::clone(&self.core) as _;
        let bound = Listener::bind_with(address, admission, limits, encryption.clone(), adapters);
        let bound = bound.map_err(failed)?;
        let address = bound.local_addr();
        self.core.set_listening(address, max_connections, encryption);
        *listener = Some(bound);
        tracing::info!(%address, "unit serves data");
        Ok(address)
    }

    /// Decides which connections are admitted. For fabric providers other than tcp, which serve the
    /// address themselves. Clients then get the address in [`UnitOptions::advertise`].
    #[doc(hidden)]
    pub fn admission(&self) -> Arc<dyn Admission> {
        Arc::clone(&self.core) as _
    }

    /// The encryption of connections to `address`. Each start creates a new certificate, which
    /// managers receive.
    fn encryption(&self, address: SocketAddr) -> Result<Option<Encryption>, UnitError> {
        let options = &self.core.options;
        // An advertised address that is not local means traffic between hosts, even if the
        // listener's own address is local.
        let leaves_host = || {
            let advertised = options.advertise.as_deref();
            advertised.is_some_and(|address| TlsPolicy::Allow.encrypts(address))
        };
        let policy = match options.data_tls {
            Some(policy) => policy,
            None if leaves_host() => TlsPolicy::Require,
            None => TlsPolicy::default_for(address.ip()),
        };
        if policy == TlsPolicy::Off {
            return Ok(None);
        }
        let certificate = DataCertificate::ephemeral()?;
        Ok(Some(Encryption { policy, certificate }))
    }

    /// The admin service, for `outlive_proto::v1::unit_admin_server::UnitAdminServer`.
    pub fn admin(&self) -> AdminService {
        AdminService::new(Arc::clone(&self.core))
    }

    /// A client of the admin service for a manager in the same process. It calls the service
    /// directly. Use it inside a tokio runtime.
    pub fn admin_client(&self) -> UnitClient {
        UnitClient::calling(self.admin())
    }

    /// Serves the admin service over mutual TLS on `listener` until `stopped`. Only the named
    /// `managers` may make calls, whatever certificates other clients have. An admitted manager
    /// needs no further proof. Call it inside a tokio runtime.
    ///
    /// # Errors
    /// [`UnitError::ServeAdmin`].
    pub async fn serve_admin(
        &self,
        listener: TcpListener,
        tls: ServerTls,
        managers: Vec<Name>,
        stopped: impl Future<Output = ()>,
    ) -> Result<(), UnitError> {
        let audit = self.core.options.audit.clone();
        let incoming = network::admit(listener, tls.clone(), audit)
            .map_err(|error| UnitError::ServeAdmin(error.into()))?;
        let address = incoming.local_addr();
        tracing::info!(%address, ?managers, "unit serves managers");
        network::serve(self.admin(), incoming, tls, managers, stopped)
            .await
            .map_err(|error| UnitError::ServeAdmin(error.into()))
    }

    /// This unit's incarnation. Opening the unit raised it, persistently if the medium can.
    pub fn incarnation(&self) -> u64 {
        self.core.volume.incarnation()
    }

    /// The volume, for display and checks.
    pub fn volume(&self) -> &Volume {
        &self.core.volume
    }

    /// Passes the result of scrubbing on to managers, if the process that runs the unit also
    /// scrubs.
    pub fn tell_scrub(&self, state: ScrubState) {
        self.core.scrub().state = Some(state);
    }

    /// The last result of scrubbing that was passed on.
    #[doc(hidden)]
    pub fn scrub_told(&self) -> Option<ScrubState> {
        self.core.scrub().report()
    }

    /// Has `thread` unparked whenever a manager asks for a region to be verified.
    #[doc(hidden)]
    pub fn scrub_on(&self, thread: std::thread::Thread) {
        self.core.scrub().thread = Some(thread);
    }

    /// The regions that managers have asked to be verified.
    #[doc(hidden)]
    pub fn scrub_requests(&self) -> Vec<crate::ScrubRequest> {
        self.core.scrub().requests()
    }

    /// Ends a request. Pass its result on first.
    #[doc(hidden)]
    pub fn finish_scrub_request(&self, request: crate::ScrubRequest) {
        self.core.scrub().finish(request);
    }

    /// If a damaged region is pinned, rewrites the blocks that differ on the medium from that
    /// memory. Calls `pace` with the bytes that it is about to read. Returns the bytes rewritten.
    ///
    /// # Errors
    /// The medium's error.
    #[doc(hidden)]
    pub fn repair_from_rdma_memory(
        &self,
        region: RegionId,
        pace: impl FnMut(u64) -> ControlFlow<()>,
    ) -> Result<u64, MediaError> {
        let cache = self
            .core
            .registry()
            .regions
            .get(&region)
            .and_then(|it| it.cache.clone());
        let repaired = cache.map_or(Ok(0), |cache| cache.content.repair_medium(pace));
        repaired.inspect_err(|error| self.core.events.note_media(error))
    }

    /// Counts of operations since the unit was opened.
    pub fn totals(&self) -> Totals {
        self.core.totals()
    }

    /// The data address that clients are given. Empty while nothing listens.
    pub fn data_address(&self) -> String {
        self.core.data_address()
    }

    /// Asks the manager which copy or vote of this unit is not in sync. Empty if all are, and
    /// `None` if no manager tells. Returns within a second. Call it inside a tokio runtime.
    pub async fn lack(&self) -> Option<String> {
        crate::advice::lack(&self.core).await
    }

    /// Waits until the unit can [close](Self::close) without stopping a mirrored region, or until
    /// waiting does not help. The unit serves as before meanwhile. `tell` gets what it waits for,
    /// whenever that changes. The caller limits the time. Call it inside a tokio runtime.
    pub async fn await_dispensable(&self, tell: impl FnMut(&[String])) {
        crate::leaving::await_dispensable(&self.core, tell).await;
    }

    /// Stops the listener and all connections, then makes everything placed as durable as the
    /// medium allows. No connection is admitted after that. Blocks; idempotent.
    ///
    /// # Errors
    /// [`UnitError::Media`] when the last flush fails.
    pub fn close(&self) -> Result<(), UnitError> {
        self.core.stop_all();
        let listener = self
            .listener
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(listener) = listener {
            listener.shutdown();
        }
        self.core.events.send(Event::Ending);
        self.core.volume.medium().settle()?;
        Ok(())
    }
}

impl std::fmt::Debug for Unit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unit")
            .field("volume", &self.core.volume)
            .finish_non_exhaustive()
    }
}
