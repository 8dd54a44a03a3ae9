//! Forwards clients to the host that runs the program.
//!
//! Each host runs a relay. Where the program runs it forwards to the program, elsewhere to the
//! relay of that host. Clients can therefore use any host's address, and a host that was fenced
//! while it slept has no connections left over which it could answer from old data.
//!
//! The program listens at another address than the relay, such as another port of the loopback
//! interface. A relay knows only the address that [`Relay::forward_to`] names. Two relays must not
//! name each other: a connection would pass between them until both have no slots left.
//!
//! A client of another host never reaches the program from a loopback address.
//!
//! `outlive proxy` is a relay too, which runs beside the clients and has no program of its own.

mod family;
mod target;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outlive_directory::lock;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, watch};

use self::family::Family;
pub(crate) use self::target::{Target, is_local};

/// Buffer of each direction of a connection. Larger ones copy little faster, and 1,000 connections
/// have 2,000 of them.
const BUFFER_BYTES: usize = 16 << 10;
/// Longest wait for one connection to the owner. TCP repeats its first packet once in this time,
/// and then waits longer and longer, also when the host is back.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// First pause after a refused connection. A program that starts is soon ready.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
/// Longest pause after a refused connection: how late a waiting client may notice a slow start.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);
/// Pause after a failed `accept`, such as for want of file descriptors, which end when others
/// close.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A client that vanished frees its slot two minutes after its last word.
const PROBES_OF_CLIENT: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);
/// An owner that is cut off resets its connections, and those resets are lost. The first probe
/// after the outage gets another one. Without an answer, the probes also go on for two minutes.
const PROBES_OF_OWNER: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(1))
    .with_interval(Duration::from_secs(1))
    .with_retries(120);

/// Limits of a relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayOptions {
    /// Connections at a time, each with two file descriptors and 32 KiB. More wait in the kernel's
    /// queue until one ends.
    pub max_connections: usize,
    /// How long a new client waits for an owner, and for its program to accept connections.
    pub patience: Duration,
}

impl Default for RelayOptions {
    /// 1,000 connections, and the time of a slow takeover.
    fn default() -> Self {
        Self {
            max_connections: 1000,
            patience: Duration::from_secs(30),
        }
    }
}

/// Accepts connections and forwards them. Dropping it closes all.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    route: watch::Sender<Route>,
    /// Disconnected when no connection uses the present route.
    unused: Mutex<Receiver<!>>,
    /// One permit for each further client.
    slots: Arc<Semaphore>,
    max_connections: usize,
    counts: Arc<Counts>,
    runtime: Option<Runtime>,
}

#[derive(Debug, Default)]
struct Counts {
    open: AtomicU64,
    accepted: AtomicU64,
}

/// Which clients reach the target. The others wait until their patience ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admits {
    All,
    /// This process and its descendants, so that a check can use the relay before the program is
    /// ready.
    Family,
}

/// When a client may connect to the target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry {
    /// Once the route [admits](Admits) it.
    Admitted,
    /// Now, since it has waited for all of its patience.
    Overdue,
}

/// Where connections go. Each holds a copy for as long as it is open.
#[derive(Clone, Debug)]
struct Route {
    target: Target,
    admits: watch::Sender<Admits>,
    family: Family,
    /// Why the target has not accepted for a while. `None` once it has.
    failure: Arc<Mutex<Option<String>>>,
    _in_use: Sender<!>,
}

impl Route {
    fn new(target: Target, admits: Admits) -> (Self, Receiver<!>) {
        let (in_use, unused) = channel();
        let route = Self {
            target,
            admits: watch::Sender::new(admits),
            family: Family::default(),
            failure: Arc::default(),
            _in_use: in_use,
        };
        (route, unused)
    }

    async fn await_admission(&self, client: &TcpStream) {
        let mut admits = self.admits.subscribe();
        tokio::select! {
            biased;
            _ = admits.wait_for(|admits| *admits == Admits::All) => {}
            true = self.family.has(client) => {}
        }
    }
}

impl Relay {
    /// Listens at the address. Clients wait until [`forward_to`](Self::forward_to) names an owner.
    ///
    /// # Errors
    /// If the address is taken or not of this host.
    pub fn listen(address: SocketAddr, options: &RelayOptions) -> io::Result<Self> {
        Self::over(std::net::TcpListener::bind(address)?, options)
    }

    /// As [`listen`](Self::listen), with a socket that already listens.
    ///
    /// # Errors
    /// If the system has no thread or descriptor left.
    pub fn over(listener: std::net::TcpListener, options: &RelayOptions) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime
            .worker_threads(1)
            .thread_name("relay")
            .enable_all()
            .build()?;
        let (route, unused) = Route::new(Target::Nobody, Admits::All);
        let (route, routes) = watch::channel(route);
        let listener = {
            let _context = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let slots = Arc::new(Semaphore::new(options.max_connections));
        let counts = Arc::<Counts>::default();
        runtime.spawn(accept(
            listener,
            routes,
            Arc::clone(&slots),
            Arc::clone(&counts),
            options.patience,
        ));
        Ok(Self {
            address,
            route,
            unused: Mutex::new(unused),
            slots,
            max_connections: options.max_connections,
            counts,
            runtime: Some(runtime),
        })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Names the address to forward to: the program where it runs here, else the relay of its host.
    /// `None` while nobody is known to run it, and immediately when this host is fenced.
    ///
    /// If that is a change, all connections are closed when this returns. Clients see a reset and
    /// not an end, so that they do not take half an answer for a whole one.
    pub fn forward_to(&self, owner: Option<SocketAddr>) {
        self.forward_to_host(owner.map(|owner| owner.to_string()));
    }

    /// As [`forward_to`](Self::forward_to), with a `HOST:PORT` that is resolved for each client.
    pub fn forward_to_host(&self, owner: Option<String>) {
        self.aim_at(owner.map_or(Target::Nobody, Target::At), Admits::All);
    }

    /// The clients that are connected now, including those that wait for an owner.
    #[must_use]
    pub fn clients(&self) -> u64 {
        self.counts.open.load(Ordering::Relaxed)
    }

    /// The connections that it has accepted since its start.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.counts.accepted.load(Ordering::Relaxed)
    }

    /// Why the last client did not reach the present target.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        lock(&self.route.borrow().failure).clone()
    }

    /// A warning while this host lacks the address at which the relay listens.
    pub(crate) fn absence(&self) -> Option<String> {
        let mut any_port = self.address;
        any_port.set_port(0);
        let error = std::net::UdpSocket::bind(any_port).err()?;
        (error.kind() == io::ErrorKind::AddrNotAvailable).then(|| {
            format!(
                "this host lacks the address {} of --listen: add it, or correct the option",
                self.address.ip()
            )
        })
    }

    /// A warning while further clients would have to wait.
    #[must_use]
    pub fn crowding(&self) -> Option<String> {
        (self.slots.available_permits() == 0).then(|| {
            format!(
                "--listen is at its limit of {} clients, so further ones wait: close idle ones, or raise a low limit on open files",
                self.max_connections
            )
        })
    }

    /// Connections stay open if only `admits` changes.
    pub(crate) fn aim_at(&self, target: Target, admits: Admits) {
        let mut unused = self.unused.lock().unwrap_or_else(PoisonError::into_inner);
        if self.route.borrow().target == target {
            let change = |now: &mut Admits| std::mem::replace(now, admits) != admits;
            self.route.borrow().admits.send_if_modified(change);
            return;
        }
        let (route, next_unused) = Route::new(target, admits);
        drop(self.route.send_replace(route));
        let previous = std::mem::replace(&mut *unused, next_unused);
        // Nothing is ever sent: this waits until the last copy of the route is gone.
        let _ = previous.recv();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Unlike a plain drop, also allowed on a thread of another runtime.
            runtime.shutdown_background();
        }
    }
}

async fn accept(
    listener: TcpListener,
    routes: watch::Receiver<Route>,
    slots: Arc<Semaphore>,
    counts: Arc<Counts>,
    patience: Duration,
) {
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        match listener.accept().await {
            Ok((client, _)) => {
                let (routes, counts) = (routes.clone(), Arc::clone(&counts));
                counts.accepted.fetch_add(1, Ordering::Relaxed);
                counts.open.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(async move {
                    carry(client, routes, patience).await;
                    counts.open.fetch_sub(1, Ordering::Relaxed);
                    drop(slot);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Forwards one client until both sides have ended, or the owner changes.
async fn carry(mut client: TcpStream, mut routes: watch::Receiver<Route>, patience: Duration) {
    prepare(&client, &PROBES_OF_CLIENT);
    let mut reached =
        tokio::time::timeout(patience, reach_owner(&client, &mut routes, Entry::Admitted)).await;
    // The program may need this very client to pass its check, as a sealed store does.
    if reached.is_err() && *routes.borrow().admits.borrow() == Admits::Family {
        reached =
            tokio::time::timeout(CONNECT_TIMEOUT, reach_owner(&client, &mut routes, Entry::Overdue)).await;
    }
    let Ok(Some((mut server, route))) = reached else {
        let failure = lock(&routes.borrow().failure).clone();
        if let Some(error) = failure {
            tracing::warn!(%error, "a client was not forwarded");
        }
        return reset(&client);
    };
    prepare(&server, &PROBES_OF_OWNER);
    let copied = tokio::select! {
        biased;
        _ = routes.changed() => None,
        copied = copy_bidirectional_with_sizes(&mut client, &mut server, BUFFER_BYTES, BUFFER_BYTES) => copied.ok(),
    };
    if copied.is_none() {
        reset(&client);
        reset(&server);
    }
    // The route last: whoever waits for it to be unused expects closed connections.
    drop((client, server));
    drop(route);
}

/// Connects to the owner as soon as there is one that accepts. `None` if the client is gone or
/// refused.
async fn reach_owner(
    client: &TcpStream,
    routes: &mut watch::Receiver<Route>,
    entry: Entry,
) -> Option<(TcpStream, Route)> {
    loop {
        let route = routes.borrow_and_update().clone();
        tokio::select! {
            biased;
            changed = routes.changed() => changed.ok()?,
            () = gone(client) => return None,
            server = connect(&route, client, entry) => return Some((server?, route)),
        }
    }
}

/// Tries until the owner accepts.
async fn connect(route: &Route, client: &TcpStream, entry: Entry) -> Option<TcpStream> {
    let owner = match &route.target {
        Target::Nobody => return std::future::pending().await,
        Target::Refuse => return None,
        Target::At(owner) => owner,
    };
    if entry == Entry::Admitted {
        route.await_admission(client).await;
    }
    let (began, mut pause) = (Instant::now(), FIRST_PAUSE);
    loop {
        let failure = match tokio::time::timeout(CONNECT_TIMEOUT, target::connect(owner, client)).await {
            Ok(Ok(server)) => {
                lock(&route.failure).take();
                return Some(server);
            }
            // The client has reset its connection, which says nothing about the owner.
            Ok(Err(_)) if client.peer_addr().is_err() => return None,
            Ok(Err(error)) => format!("{owner}: {error}"),
            Err(_) => format!("{owner} does not answer"),
        };
        // A program that starts refuses for a moment.
        if began.elapsed() >= CONNECT_TIMEOUT {
            *lock(&route.failure) = Some(failure);
        }
        tokio::time::sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Returns when the client has closed its connection without a word. One that has sent something
/// may have closed only its own direction, and still wait for the answer.
async fn gone(client: &TcpStream) {
    if let Ok(1..) = client.peek(&mut [0]).await {
        std::future::pending().await
    }
}

/// An error here costs only speed, or a slot for longer.
fn prepare(stream: &TcpStream, probes: &TcpKeepalive) {
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(stream).set_tcp_keepalive(probes);
    // TCP sends no probes while a request is unacknowledged. It then repeats that request, at first
    // without doubling its pause.
    let _ = SockRef::from(stream).set_tcp_thin_linear_timeouts(true);
}

/// Lets the coming close discard unsent bytes and reset the connection.
fn reset(stream: &TcpStream) {
    // An error means that the connection is closed already.
    let _ = stream.set_zero_linger();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_let_in_when_it_has_waited_in_vain_for_the_check() {
        let program = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let options = RelayOptions {
            patience: Duration::from_millis(200),
            ..RelayOptions::default()
        };
        let relay = Relay::listen("127.0.0.1:0".parse().unwrap(), &options).unwrap();
        relay.aim_at(
            Target::At(program.local_addr().unwrap().to_string()),
            Admits::Family,
        );
        std::thread::spawn(move || io::Write::write_all(&mut program.accept()?.0, b"unsealed\n"));
        // The subshell loses its parent, and so is no descendant of this process when it connects.
        let client = format!(
            "(while kill -0 $$ 2> /dev/null; do sleep 0.01; done; cat < /dev/tcp/127.0.0.1/{}) &",
            relay.address().port()
        );
        let (mut heard, said) = io::pipe().unwrap();
        let began = Instant::now();
        let mut shell = std::process::Command::new("bash");
        assert!(
            shell
                .args(["-c", &client])
                .stdout(said)
                .status()
                .unwrap()
                .success()
        );
        drop(shell);
        assert_eq!(io::read_to_string(&mut heard).unwrap(), "unsealed\n");
        assert!(began.elapsed() >= options.patience);
    }

    #[tokio::test]
    async fn a_client_that_has_reset_its_connection_is_no_failure_of_the_owner() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let far_end = TcpStream::connect(address).await.unwrap();
        let (client, _) = listener.accept().await.unwrap();
        reset(&far_end);
        drop(far_end);
        client.readable().await.unwrap();
        let (route, _unused) = Route::new(Target::At(address.to_string()), Admits::All);
        let ended =
            tokio::time::timeout(2 * CONNECT_TIMEOUT, connect(&route, &client, Entry::Admitted)).await;
        assert!(ended.unwrap().is_none() && lock(&route.failure).is_none());
    }
}
