//! Accepts connections.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio_stream::Stream;

use super::accept::{Accepted, Failed, accept};
use super::connection::Connection;
use super::open::{Full, Open};
use super::rejected::{LogLimiter, Rejected};
use super::tls::ServerTls;
use super::unfinished::Unfinished;
use crate::Caller;

/// Accepted connections that wait for the server to take them, which it does immediately.
const QUEUE: usize = 64;
/// Interval of the search for expired certificates.
const SWEEP: Duration = Duration::from_secs(1);
/// Files are checked for changes at every second sweep.
const SWEEPS_PER_LOOK: u64 = 2;
/// Open connections in total. Each takes a few tens of KiB of buffers.
const MAX_CONNECTIONS: usize = 4096;
/// Number of identities that can fill all connections together. The members of a hundred pairs may
/// share one, and those of a rebooted host connect while their old connections still count.
const IDENTITIES_THAT_FILL: usize = 8;
/// Pause after a failed accept. The usual cause is too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// Limits of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenOptions {
    /// Timeout of a handshake.
    pub handshake_timeout: Duration,
    /// Handshakes in progress. Beyond this limit, the source (an IPv4 address or an IPv6 /64
    /// network) with the most handshakes loses its oldest one.
    pub max_unfinished: usize,
    /// Open connections in total. Beyond this limit, the identity with the most connections loses
    /// its oldest one, if it has more than the new client's identity.
    pub max_connections: usize,
    /// Open connections per identity.
    pub max_connections_per_identity: usize,
}

impl Default for ListenOptions {
    fn default() -> Self {
        Self {
            handshake_timeout: Duration::from_secs(5),
            max_unfinished: 256,
            max_connections: MAX_CONNECTIONS,
            max_connections_per_identity: MAX_CONNECTIONS / IDENTITIES_THAT_FILL,
        }
    }
}

/// An event of a listener, for logs and audit.
#[derive(Debug)]
#[non_exhaustive]
pub enum ListenEvent<'a> {
    /// A client was accepted.
    Connected(&'a Caller),
    /// A client was rejected.
    Rejected(&'a Rejected),
    /// Follows `Rejected` if one side has refused the certificate of the other.
    Distrusted(&'a Rejected),
}

/// The callback for events.
type OnEvent = Arc<dyn Fn(ListenEvent<'_>) + Send + Sync>;

/// The accepted connections, for tonic's `serve_with_incoming`. Dropping it stops the listener.
pub struct Incoming {
    connections: mpsc::Receiver<Connection>,
    address: SocketAddr,
    tasks: [AbortHandle; 2],
}

/// Serves mutual TLS on `listener`. Handshakes run concurrently, and each returned connection has
/// the client's verified identity. `on_event` is called from the runtime's threads and must not
/// block for long. Call this function inside a tokio runtime.
///
/// # Errors
/// The operating system's error if the listener has no address.
pub fn listen(
    listener: TcpListener,
    tls: ServerTls,
    options: ListenOptions,
    on_event: impl Fn(ListenEvent<'_>) + Send + Sync + 'static,
) -> io::Result<Incoming> {
    let address = listener.local_addr()?;
    let (sender, connections) = mpsc::channel(QUEUE);
    let unfinished = Mutex::new(Unfinished::new(options.max_unfinished));
    let shared = Arc::new(Listener {
        tls,
        options,
        on_event: Arc::new(on_event),
        limiter: Mutex::default(),
        unfinished,
        open: Arc::default(),
        sender,
    });
    let tasks = [
        tokio::spawn(Arc::clone(&shared).accept_all(listener)).abort_handle(),
        tokio::spawn(shared.sweep()).abort_handle(),
    ];
    Ok(Incoming {
        connections,
        address,
        tasks,
    })
}

impl Incoming {
    /// The address that it listens on.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.connections.poll_recv(cx).map(|next| next.map(Ok))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// The state that the tasks of one listener share.
struct Listener {
    tls: ServerTls,
    options: ListenOptions,
    on_event: OnEvent,
    limiter: Mutex<LogLimiter>,
    unfinished: Mutex<Unfinished>,
    open: Arc<Open>,
    sender: mpsc::Sender<Connection>,
}

impl Listener {
    async fn accept_all(self: Arc<Self>, listener: TcpListener) {
        // Log the problem once, not at each of fifty attempts per second.
        let mut refused = false;
        loop {
            match listener.accept().await {
                Ok((stream, source)) => {
                    if std::mem::take(&mut refused) {
                        tracing::info!("control connections can be accepted again");
                    }
                    self.begin(stream, source);
                }
                Err(error) => {
                    if !std::mem::replace(&mut refused, true) {
                        tracing::error!(%error, "cannot accept control connections: newcomers wait until this is over");
                    }
                    // The process may be out of file descriptors. Abort one unauthenticated
                    // handshake to free its descriptor.
                    lock(&self.unfinished).evict();
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn begin(self: &Arc<Self>, stream: TcpStream, source: SocketAddr) {
        let mut unfinished = lock(&self.unfinished);
        let evicted = unfinished.add(source.ip(), |number| {
            let shared = Arc::clone(self);
            tokio::spawn(async move {
                shared.handshake(stream, source).await;
                lock(&shared.unfinished).remove(number);
            })
            .abort_handle()
        });
        drop(unfinished);
        if let Some(evicted) = evicted {
            let failed = Failed {
                claimed: None,
                is_distrust: false,
                reason: "too many handshakes in progress: the oldest was broken off".to_owned(),
            };
            self.reject(SocketAddr::new(evicted, 0), failed);
        }
    }

    async fn handshake(&self, stream: TcpStream, source: SocketAddr) {
        match accept(&self.tls, stream, self.options.handshake_timeout).await {
            Ok(Some(accepted)) => self.enter(accepted, source).await,
            Ok(None) => {}
            Err(failed) => self.reject(source, failed),
        }
    }

    async fn enter(&self, accepted: Accepted, source: SocketAddr) {
        let Accepted {
            stream,
            certificate,
            chain,
            edition,
        } = accepted;
        let limits = (
            self.options.max_connections,
            self.options.max_connections_per_identity,
        );
        let entered = self
            .open
            .enter(&certificate.name, certificate.expires, chain, limits);
        let (permit, ended) = match entered {
            Ok(entered) => entered,
            Err(full) => {
                let reason = match full {
                    Full::InAll(limit) => format!("{limit} connections are open, which is the limit"),
                    Full::OfIdentity(limit) => {
                        format!("this identity has {limit} connections open, which is the limit")
                    }
                };
                let claimed = Some(certificate.name);
                return self.reject(
                    source,
                    Failed {
                        claimed,
                        reason,
                        is_distrust: false,
                    },
                );
            }
        };
        let caller = Caller {
            name: certificate.name,
            serial: certificate.serial,
            source: Some(source),
        };
        (self.on_event)(ListenEvent::Connected(&caller));
        let number = permit.number();
        let connection = Connection::new(stream, caller, permit, ended);
        // The trust settings may have been reloaded during this handshake, after the sweep checked
        // the other connections. Check this connection against the new settings.
        let trust = self.tls.trust();
        if trust.edition != edition {
            self.open.end_if_untrusted(number, &*trust.verifier);
        }
        // The receiver is dropped only with the whole listener.
        let _ = self.sender.send(connection).await;
    }

    fn reject(&self, source: SocketAddr, failed: Failed) {
        let Some(untold) = lock(&self.limiter).allow(source.ip(), Instant::now()) else {
            return;
        };
        let rejected = Rejected {
            source,
            claimed: failed.claimed,
            reason: failed.reason,
            untold,
        };
        tracing::info!(
            %source,
            claimed = rejected.claimed.as_ref().map(tracing::field::display),
            reason = rejected.reason,
            untold,
            "connection refused"
        );
        (self.on_event)(ListenEvent::Rejected(&rejected));
        if failed.is_distrust {
            (self.on_event)(ListenEvent::Distrusted(&rejected));
        }
    }

    /// Ends connections whose certificates have expired or are no longer trusted, and reloads
    /// replaced files.
    async fn sweep(self: Arc<Self>) {
        let mut edition = self.tls.trust().edition;
        let mut ticks = tokio::time::interval(SWEEP);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut count: u64 = 0;
        loop {
            ticks.tick().await;
            count += 1;
            if count.is_multiple_of(SWEEPS_PER_LOOK) {
                self.tls.reload_if_replaced();
            }
            self.open.end_expired(SystemTime::now());
            let trust = self.tls.trust();
            if trust.edition != edition {
                edition = trust.edition;
                self.open.end_untrusted(&*trust.verifier);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
