//! A proxy through which the clients of a pair do not notice a takeover.
//!
//! It keeps each client's connection, and the bytes that are not answered yet (`tape.rs`). It finds
//! the primary by asking all members (`leader.rs`), and gives each client a link (`link.rs`) to it
//! (`client.rs`, `pump.rs`). When the primary changes, it sends those bytes again. The pair's
//! sessions (`sessions.rs`) make sure that no command takes effect twice.
//!
//! The proxy does not interpret commands, so a client can do through it exactly what it can do at
//! the member. It stores nothing, and knows a password only while the client that gave it is
//! connected.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use self::leader::Finding;
use self::tape::Tape;
use crate::Tls;
use crate::link::{Attach, Chunk, Claim};
use crate::presence::Presence;
use crate::server::{ACCEPT_PAUSE, KEEPALIVE, STOP_GRACE, TOO_MANY_CLIENTS, open_tls};
use crate::sessions::unpack;
use crate::watches::Renewal;

mod client;
mod dial;
mod leader;
mod pump;
mod tape;

/// How many idle clients connect to a new primary at a time. The others would delay those that wait
/// for a reply.
const IDLE_DIALS: usize = 8;

/// Options of a proxy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProxyOptions {
    /// The pair's name. A server of another pair is never used, whatever address it has.
    pub pair: String,
    /// How long a command waits for a primary before it gets an error.
    pub patience: Duration,
    /// Most clients at a time. Each takes two file descriptors.
    pub max_clients: usize,
    /// Encrypts the connections of clients.
    pub tls: Option<Tls>,
    /// Encrypts the connections to members. A certificate must name the host that its member
    /// advertises.
    pub member_tls: Option<Arc<ClientConfig>>,
    /// Uses only members that demand a password.
    pub requires_password: bool,
}

impl ProxyOptions {
    /// The default options for a pair.
    pub fn new(pair: &str) -> Self {
        Self {
            pair: pair.to_owned(),
            patience: Duration::from_secs(30),
            max_clients: 10_000,
            tls: None,
            member_tls: None,
            requires_password: false,
        }
    }
}

/// What a proxy has counted since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Figures {
    /// The address of the primary, while one answers.
    pub primary: Option<String>,
    /// The clients that are connected now.
    pub clients: u64,
    /// The connections that it has accepted.
    pub connections: u64,
    /// How often another primary has followed the one that it knew.
    pub primary_changes: u64,
    /// The commands that it has sent again.
    pub repeated_commands: u64,
    /// The commands that it has answered with an error, because it reached no primary.
    pub failed_commands: u64,
}

/// A proxy for one pair.
#[derive(Clone)]
pub struct Proxy(Arc<Shared>);

struct Shared {
    options: ProxyOptions,
    members: watch::Receiver<Vec<String>>,
    finding: watch::Sender<Finding>,
    idle_dials: Semaphore,
    /// It reads from no client any more, so each of them counts as gone.
    is_stopping: AtomicBool,
    clients: AtomicU64,
    connections: AtomicU64,
    primary_changes: AtomicU64,
    repeated_commands: AtomicU64,
    failed_commands: AtomicU64,
}

impl Proxy {
    /// `members` has the advertised addresses of the pair's members, in any role.
    pub fn new(options: ProxyOptions, members: watch::Receiver<Vec<String>>) -> Self {
        Self(Arc::new(Shared {
            options,
            members,
            finding: watch::Sender::new(Err("no member has answered yet".into())),
            idle_dials: Semaphore::new(IDLE_DIALS),
            is_stopping: AtomicBool::default(),
            clients: AtomicU64::default(),
            connections: AtomicU64::default(),
            primary_changes: AtomicU64::default(),
            repeated_commands: AtomicU64::default(),
            failed_commands: AtomicU64::default(),
        }))
    }

    /// Serves clients until `stop` resolves. It then takes no further commands, and gives those in
    /// progress a moment to be answered.
    pub async fn serve(&self, listener: TcpListener, stop: impl Future<Output = ()>) {
        let _finding = JoinSet::from_iter([leader::find(self.0.clone())]);
        let (mut tasks, mut inputs) = (JoinSet::new(), HashMap::new());
        let (mut stop, mut is_stuck) = (std::pin::pin!(stop), false);
        loop {
            self.0.clients.store(inputs.len() as u64, Relaxed);
            let accepted = tokio::select! {
                biased;
                () = &mut stop => break,
                Some(ended) = tasks.join_next_with_id() => {
                    inputs.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            let was_stuck = std::mem::replace(&mut is_stuck, accepted.is_err());
            match accepted {
                Ok((stream, _)) if inputs.len() >= self.0.options.max_clients => {
                    // One write into an empty socket buffer does not block. A failure is ignored.
                    let _ = SockRef::from(&stream).send(TOO_MANY_CLIENTS);
                }
                Ok((stream, _)) => {
                    let (input, serving) = self.welcome(stream);
                    inputs.insert(tasks.spawn(serving).id(), input);
                }
                Err(error) => {
                    if !was_stuck {
                        tracing::error!(%error, "cannot accept clients: new ones wait until this is over");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        drop(listener);
        self.0.is_stopping.store(true, Relaxed);
        inputs.into_values().for_each(|input| input.stop_reading());
        let finished = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_GRACE, finished).await.is_err() {
            tracing::warn!("some clients did not get their replies");
        }
    }

    /// The figures at this moment.
    pub fn figures(&self) -> Figures {
        let shared = &self.0;
        let leader = shared.finding.borrow().clone().ok();
        Figures {
            primary: leader.map(|leader| leader.address.to_string()),
            clients: shared.clients.load(Relaxed),
            connections: shared.connections.load(Relaxed),
            primary_changes: shared.primary_changes.load(Relaxed),
            repeated_commands: shared.repeated_commands.load(Relaxed),
            failed_commands: shared.failed_commands.load(Relaxed),
        }
    }

    /// Why no member counts as primary, with the answer of each. `None` while one does.
    pub fn why_no_primary(&self) -> Option<String> {
        self.0.finding.borrow().as_ref().err().map(ToString::to_string)
    }

    fn welcome(&self, stream: TcpStream) -> (Presence, impl Future<Output = ()> + use<>) {
        let shared = self.0.clone();
        shared.connections.fetch_add(1, Relaxed);
        // An error here costs only speed, or a place for longer.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
        let (input, output) = stream.into_split();
        let input = Presence::new(input);
        (input.clone(), async move {
            match Box::pin(open_tls(input, output, shared.options.tls.as_ref())).await {
                Ok((input, output)) => client::serve(&shared, input, output).await,
                Err(error) => tracing::debug!(%error, "no handshake"),
            }
        })
    }
}

/// Decodes these bytes as each thing that comes over a link, for the fuzzer.
pub fn decode_link(bytes: &[u8]) {
    drop((
        unpack::<Attach>(bytes),
        unpack::<Renewal>(bytes),
        Chunk::peek(bytes),
    ));
    drop(Claim::parse(&String::from_utf8_lossy(bytes)));
    let (mut tape, mut sent, now) = (Tape::new([0; 8]), BytesMut::new(), Instant::now());
    tape.bytes.extend_from_slice(&b"INCR n\r\n".repeat(32));
    tape.attach("", 1, now, &mut sent);
    tape.send(&mut sent);
    if tape
        .receive(&mut bytes.into(), &mut BytesMut::new(), || now)
        .is_ok()
    {
        tape.attach("", 2, now, &mut sent);
        tape.send(&mut sent);
        tape.accept();
    }
}
