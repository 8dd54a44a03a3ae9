//! The server: one member of a pair, listening for Redis clients.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use outlive::Session;
use outlive::status::{ClientAccess, SecretMark};
use outlive_pair::{Member, PairConfig, Role, RoleView, StartError};
use ring::digest::{SHA256, digest};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Kv;
use crate::channels::Channels;
use crate::stats::Counter;

mod answer;
mod arrival;
mod auth;
mod backpressure;
mod client;
mod clients;
mod command;
mod connection;
mod door;
mod events;
mod expiry;
mod failure;
mod info;
mod inquiries;
mod link;
mod local;
mod moves;
mod multi;
mod numbered;
mod others;
mod password;
mod peer;
mod pipeline;
mod proxies;
mod pulse;
mod queued;
mod replies;
mod resp3;
mod role;
mod sentinel;
mod shared;
mod subscribe;
mod subscriptions;
mod tls;
mod transaction;
mod usage;

use clients::Clients;
pub(crate) use connection::KEEPALIVE;
use door::Door;
pub(crate) use info::REDIS_VERSION;
pub(crate) use local::is_local_command;
use others::Others;
pub use password::Password;
use peer::Face;
pub(crate) use role::split_address;
use shared::Shared;
pub(crate) use tls::{Input, Output, open as open_tls};
pub use tls::{Tls, TlsError};

/// How long a stopping server waits for clients to read their remaining replies. A client that does
/// not read must not delay the switchover.
pub(crate) const STOP_GRACE: Duration = Duration::from_secs(2);
/// How long a stopping server goes on serving for a snapshot that its successor needs. Kubernetes
/// kills a process after 30 s by default.
const SNAPSHOT_GRACE: Duration = Duration::from_secs(20);
/// Pause after a failed accept, which avoids a busy loop. The usual cause is a lack of file
/// descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Redis's reply to a client beyond the limit.
pub(crate) const TOO_MANY_CLIENTS: &[u8] = b"-ERR max number of clients reached\r\n";

/// Options of a server.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KvOptions {
    /// The address to listen on. Port 0 takes any free port.
    pub listen: SocketAddr,
    /// A second address, for Sentinel clients that require a sentinel's `ROLE` (see
    /// `server/sentinel.rs`). All other Sentinel clients can use `listen` as well.
    pub sentinel: Option<SocketAddr>,
    /// The pair. An empty `advertise` is replaced by the address in `listen`.
    pub pair: PairConfig,
    /// Most clients at a time. A further client gets Redis's error for this case. The default is
    /// Redis's.
    pub max_clients: usize,
    /// Allows addresses other than loopback without both a password and TLS.
    pub insecure: bool,
    /// The addresses that the caller moves with the primary. The status compares them between
    /// members.
    pub moving_addresses: Vec<IpAddr>,
    /// The password that clients must give with `AUTH`.
    pub password: Option<Password>,
    /// Encrypts all connections, also those to the sentinel's address.
    pub tls: Option<Tls>,
}

impl KvOptions {
    /// The default options for a pair.
    pub fn new(listen: SocketAddr, pair: PairConfig) -> Self {
        Self {
            listen,
            sentinel: None,
            pair,
            max_clients: 10_000,
            insecure: false,
            moving_addresses: Vec::new(),
            password: None,
            tls: None,
        }
    }

    /// Checks the options as far as possible without starting a server.
    ///
    /// # Errors
    /// [`ServeError::NotLoopback`], [`ServeError::NotEncrypted`],
    /// [`ServeError::NothingToAdvertise`].
    pub fn check(&self) -> Result<(), ServeError> {
        let all = [Some(self.listen), self.sentinel];
        let outside = all
            .into_iter()
            .flatten()
            .find(|address| !address.ip().is_loopback());
        match outside {
            Some(address) if !self.insecure && self.password.is_none() => {
                Err(ServeError::NotLoopback(address))
            }
            Some(address) if !self.insecure && self.tls.is_none() => Err(ServeError::NotEncrypted(address)),
            _ if self.pair.advertise.is_empty() && self.listen.ip().is_unspecified() => {
                Err(ServeError::NothingToAdvertise(self.listen))
            }
            _ => Ok(()),
        }
    }

    /// The settings on which clients depend, of a server that listens on these addresses.
    fn client_access(&self, address: SocketAddr, sentinel: Option<SocketAddr>) -> ClientAccess {
        let mut access = ClientAccess::default();
        access.listen = Some(address);
        access.moves_address = !self.moving_addresses.is_empty();
        access.arguments = access.moves_address.then(|| {
            let found_at = format!("{:?} {}", self.moving_addresses, address.port());
            SecretMark::from(digest(&SHA256, found_at.as_bytes()).as_ref().to_vec())
        });
        access.has_sentinel = sentinel.is_some();
        access.sentinel = sentinel.map(|it| sentinel::advertised(it, address, &self.pair.advertise));
        access.max_clients = self.max_clients as u64;
        access.password = self.password.as_ref().map(|it| it.mark(&self.pair.pair));
        access.issuer = self.tls.as_ref().map(Tls::issuer);
        access.is_certified = self.tls.as_ref().is_some_and(|it| it.names(&self.pair.advertise));
        access
    }
}

/// The server could not start, or has stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The address is reachable from other hosts, and clients are not authenticated.
    #[error(
        "{0} is not a loopback address and clients are not authenticated; use --password-file and TLS, or allow it with --insecure"
    )]
    NotLoopback(SocketAddr),
    /// The address is reachable from other hosts, and the password would cross the network in
    /// clear.
    #[error(
        "{0} is not a loopback address and connections are not encrypted; use TLS, or allow it with --insecure"
    )]
    NotEncrypted(SocketAddr),
    /// The server listens on all addresses, so it does not know which one to advertise to clients.
    #[error("{0} stands for every address of this host; say which one clients are to use with --advertise")]
    NothingToAdvertise(SocketAddr),
    /// The server cannot listen on the address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The requested address.
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
    /// The pair's member cannot start.
    #[error("cannot start the pair's member")]
    Start(#[from] StartError),
    /// The member stopped without a request.
    #[error("the member has stopped: {0}")]
    Stopped(String),
}

/// Serves until `stop` resolves or the member stops by itself. `stop` causes a planned switchover.
///
/// # Errors
/// [`ServeError`].
pub async fn serve(
    session: Session,
    options: KvOptions,
    stop: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let server = Server::start(session, options).await?;
    tokio::select! {
        () = stop => {}
        _ = server.ended() => {}
    }
    match server.stop().await.stopped {
        Some(why) => Err(ServeError::Stopped(why)),
        None => Ok(()),
    }
}

/// A running server. Dropping it without [`stop`](Self::stop) has the same effect as a crash.
pub struct Server {
    address: SocketAddr,
    sentinel_address: Option<SocketAddr>,
    shared: Arc<Shared>,
    stopping: watch::Sender<bool>,
    accepting: JoinSet<()>,
    /// These end with the server, because they hold the member.
    _following: JoinSet<()>,
}

impl Server {
    /// Listens, and starts this member of the pair. Clients are accepted immediately. Until the
    /// member is primary, it refuses the commands that only a primary can answer.
    ///
    /// # Errors
    /// [`ServeError`].
    pub async fn start(session: Session, mut options: KvOptions) -> Result<Self, ServeError> {
        options.check()?;
        let listener = listen(options.listen).await?;
        let sentinel = match options.sentinel {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let refused = |source| ServeError::Listen {
            address: options.listen,
            source,
        };
        let address = listener.local_addr().map_err(refused)?;
        let sentinel_address = sentinel.as_ref().and_then(|listener| listener.local_addr().ok());
        if options.pair.advertise.is_empty() {
            options.pair.advertise = address.to_string();
        }
        options.pair.kind = outlive::status::MemberKind::KeyValue;
        options.pair.clients = Some(options.client_access(address, sentinel_address));
        options.pair.certificate_validity = options.tls.as_ref().and_then(Tls::validity);
        let (pair, advertise) = (options.pair.pair.clone(), options.pair.advertise.clone());
        let others = Others::new(session.clone(), pair.clone(), advertise.clone());
        let max_request_bytes = options.pair.flow.batch_bytes.max(options.pair.long_request_bytes);
        crate::memory::start_reclaimer();
        let kv = Kv::default();
        let (watches, local) = (kv.watches(), kv.local().clone());
        let stats = kv.stats();
        let member = Member::start_among(Handle::current(), session, options.pair, kv)?;
        let shared = Arc::new(Shared {
            member,
            pair,
            advertise,
            clients: Clients::default(),
            max_clients: options.max_clients,
            pulse: pulse::Pulse::default(),
            password: options.password,
            tls: options.tls,
            watches,
            local,
            events: Channels::default(),
            dismissals: watch::Sender::new(()),
            others,
            max_request_bytes,
            further_reads: Counter::default(),
            stats,
            started: Instant::now(),
            port: address.port(),
        });
        let (stopping, stopped) = watch::channel(false);
        let mut accepting = JoinSet::new();
        let (follower, changes) = (shared.clone(), shared.member.changes());
        let following = async move {
            let announce = |moved: &_| {
                follower
                    .events
                    .address(events::switch(&follower.pair, moved), false)
                    .deliver()
            };
            moves::follow(&follower.dismissals, changes, &follower.advertise, announce).await;
        };
        let mut following = JoinSet::from_iter([following]);
        let mut open = |listener, address, face| {
            let door = Door::new(address, shared.max_clients);
            accepting.spawn(accept(
                listener,
                door.clone(),
                face,
                shared.clone(),
                stopped.clone(),
            ));
            door
        };
        let mut doors = vec![open(listener, address, Face::Member)];
        let sentinel = sentinel.zip(sentinel_address);
        doors.extend(sentinel.map(|(listener, address)| open(listener, address, Face::Sentinel)));
        following.spawn(door::watch(doors, shared.clone()));
        following.spawn(expiry::sweep(shared.member.clone(), shared.stats.clone()));
        following.spawn(subscribe::tick_after_snapshots(shared.clone()));
        tracing::info!(%address, pair = shared.pair, "listening");
        Ok(Self {
            address,
            sentinel_address,
            shared,
            stopping,
            accepting,
            _following: following,
        })
    }

    /// The address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address for Sentinel clients, if there is one.
    pub fn sentinel_address(&self) -> Option<SocketAddr> {
        self.sentinel_address
    }

    /// The pair's member: its role, its counters, and switchover.
    pub fn member(&self) -> &Member {
        &self.shared.member
    }

    /// Waits until the member has stopped by itself.
    pub async fn ended(&self) -> RoleView {
        let mut changes = self.shared.member.changes();
        let ended = changes
            .wait_for(|view| view.role == Role::Stopped)
            .await
            .map(|view| view.clone());
        ended.unwrap_or_else(|_| self.shared.member.role())
    }

    /// Stops as planned: accepts no more clients, sends the remaining replies and closes the
    /// region, so that the backup takes over immediately.
    ///
    /// If the journal is short of room, it first serves until a snapshot under way has ended, for
    /// at most 20 s.
    pub async fn stop(mut self) -> RoleView {
        // After the timeout, the successor has to repeat the snapshot.
        let _ = tokio::time::timeout(SNAPSHOT_GRACE, self.shared.member.ready_to_leave()).await;
        // Each connection holds a receiver, so the channel closes when the last connection has
        // ended.
        let _ = self.stopping.send(true);
        let finished = async {
            while self.accepting.join_next().await.is_some() {}
            self.stopping.closed().await;
        };
        if tokio::time::timeout(STOP_GRACE, finished).await.is_err() {
            tracing::warn!("some clients did not take their replies");
        }
        self.shared.member.leave().await
    }
}

async fn listen(address: SocketAddr) -> Result<TcpListener, ServeError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ServeError::Listen { address, source })
}

async fn accept(
    listener: TcpListener,
    door: Arc<Door>,
    face: Face,
    shared: Arc<Shared>,
    mut stopped: watch::Receiver<bool>,
) {
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = stopped.wait_for(|stopped| *stopped) => return,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Once, not at each of twenty attempts per second.
                if !door.is_stuck.swap(true, Ordering::Relaxed) {
                    tracing::error!(%error, "cannot accept clients: new ones wait until this is over");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if door.is_stuck.swap(false, Ordering::Relaxed) {
            tracing::info!("clients can be accepted again");
        }
        match door.room.clone().try_acquire_owned() {
            Ok(place) => {
                let (shared, stopped) = (shared.clone(), stopped.clone());
                tokio::spawn(async move {
                    connection::run(stream, peer, face, shared, stopped).await;
                    drop(place);
                });
            }
            Err(_) => {
                shared.stats.rejected_connections.add(1);
                // One write into an empty socket buffer does not block. A failure is ignored.
                let _ = stream.try_write(TOO_MANY_CLIENTS);
            }
        }
    }
}
