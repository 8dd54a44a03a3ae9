//! The target's side: accepting connections.
//!
//! No client can keep others from being admitted. Unfinished handshakes are bounded and evicted for
//! new connections ([`pending`](super::handshake::pending)), and failed attempts are rate-limited
//! per source ([`failures`](super::failures)). A client with a valid ticket needs only a free slot
//! among the admitted connections, and a moment.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::Limits;
use super::connection::TcpConnection;
use super::handshake::messages::Reply;
use super::handshake::target::{self, Challenged, Responder, Unproven};
use super::handshake::unfinished::{Source, Stage};
use super::hub::{Hub, Slot};
use super::read_ahead::serve_busy_lines;
use super::redeem::Redeemer;
use super::serve::{CONNECTION_BYTES, has_room, serve};
use super::socket;
use super::tls::Encryption;
use crate::verbs::{AdapterSide, Adapters};
use crate::wait::{Interest, await_ready};
use crate::{Admission, Admitted, CloseReason, Connection, ConnectionId, Refusal};

/// A connection's thread keeps no large values on its stack.
const STACK_BYTES: usize = 256 << 10;
/// Connections that the system queues until they are accepted. If there are more, it drops a
/// client's first packet, and the client retries only after a second: too long after a flood that
/// lasts milliseconds.
const BACKLOG: i32 = 4096;
/// The pause before the next accept when the system has run out of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections for one target. Each connection has its own thread.
///
/// Dropping it shuts it down and waits for its threads. May be used from any thread.
pub struct Listener {
    address: SocketAddr,
    hub: Arc<Hub>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Listener {
    /// Listens at `address`, without encryption. Port 0 selects a free port.
    ///
    /// # Errors
    /// The system's error, when the address cannot be bound or a thread cannot be started.
    pub fn bind(
        address: impl ToSocketAddrs,
        admission: Arc<dyn Admission>,
        limits: Limits,
    ) -> io::Result<Self> {
        Self::bind_with(address, admission, limits, None, None)
    }

    /// As [`bind`](Self::bind), with the given `encryption`. With `adapters`, an initiator's
    /// adapter can access the same ranges as its connection.
    ///
    /// # Errors
    /// As for [`bind`](Self::bind).
    pub fn bind_with(
        address: impl ToSocketAddrs,
        admission: Arc<dyn Admission>,
        limits: Limits,
        encryption: Option<Encryption>,
        adapters: Option<Arc<Adapters>>,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        rustix::net::listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let hub = Arc::new(Hub::new(admission, limits, encryption, adapters)?);
        let read_ahead_thread = spawn("outlive-ahead", &hub, |hub| serve_busy_lines(hub))?;
        // Cannot fail: this is the only place that sets it.
        let _ = hub.ahead.thread.set(read_ahead_thread.thread().clone());
        // If starting the acceptor fails, dropping this value ends the read-ahead thread.
        let bound = Self {
            address,
            threads: Mutex::new(vec![read_ahead_thread]),
            hub: Arc::clone(&hub),
        };
        let acceptor = spawn("outlive-accept", &hub, move |hub| accept_all(hub, &listener))?;
        bound.threads().push(acceptor);
        Ok(bound)
    }

    /// The address it listens at, with the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Connections admitted and not yet ended.
    pub fn connections(&self) -> usize {
        self.hub.admitted.load(Ordering::SeqCst)
    }

    /// Stops accepting, stops every connection, and returns when their threads have ended: no byte
    /// can land any more. Idempotent.
    pub fn shutdown(&self) {
        self.hub.closing.store(true, Ordering::SeqCst);
        self.hub.wake.wake();
        self.hub.ahead.wake();
        let threads = std::mem::take(&mut *self.threads());
        threads.into_iter().for_each(join);
        let slots: Vec<Slot> = self.hub.connections().drain().map(|(_, slot)| slot).collect();
        for slot in &slots {
            slot.connection.stop(Refusal::ShuttingDown);
        }
        slots.into_iter().filter_map(|slot| slot.thread).for_each(join);
    }
}

impl Listener {
    fn threads(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.shutdown();
    }
}

/// A slot among the pending handshakes; returned when dropped.
struct PendingSlot<'a> {
    hub: &'a Hub,
    id: ConnectionId,
}

impl Drop for PendingSlot<'_> {
    fn drop(&mut self) {
        self.hub.pending.leave(self.id);
    }
}

/// One of a bounded number of permits; returned when dropped.
struct Permit<'a>(&'a AtomicUsize);

impl<'a> Permit<'a> {
    fn take(count: &'a AtomicUsize, limit: usize) -> Option<Self> {
        let taken = count.try_update(Ordering::SeqCst, Ordering::SeqCst, |count| {
            (count < limit).then_some(count + 1)
        });
        // Created lazily: dropping a permit that was never taken would still return one.
        taken.is_ok().then(|| Self(count))
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Starts one of the listener's own threads.
fn spawn(
    name: &str,
    hub: &Arc<Hub>,
    run: impl FnOnce(&Arc<Hub>) + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let thread = thread::Builder::new().name(name.into()).stack_size(STACK_BYTES);
    let hub = Arc::clone(hub);
    thread.spawn(move || run(&hub))
}

fn join(thread: JoinHandle<()>) {
    // An admission may drop the listener on a connection's own thread, which cannot join itself.
    if thread.thread().id() != thread::current().id() {
        let _ = thread.join();
    }
}

fn accept_all(hub: &Arc<Hub>, listener: &TcpListener) {
    let mut last_id = 0;
    // Each problem is logged once while it lasts, and not twenty times a second.
    let (mut refused, mut unserved) = (false, false);
    while !hub.closing.load(Ordering::SeqCst) {
        match listener.accept() {
            Ok((stream, peer)) => {
                if std::mem::take(&mut refused) {
                    tracing::info!("connections can be accepted again");
                }
                last_id += 1;
                match start(hub, stream, peer, ConnectionId(last_id)) {
                    Ok(()) => unserved = false,
                    Err(error) if !std::mem::replace(&mut unserved, true) => {
                        tracing::error!(%peer, %error, "cannot serve more connections: new ones are refused");
                    }
                    Err(error) => tracing::debug!(%peer, %error, "cannot serve a connection"),
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let _ = await_ready(listener, Interest::Input, Some(&hub.wake), None);
            }
            Err(error) => {
                if !std::mem::replace(&mut refused, true) {
                    tracing::error!(%error, "cannot accept connections: new ones wait until this is over");
                }
                let _ = await_ready(&hub.wake, Interest::Input, None, Some(ACCEPT_PAUSE));
            }
        }
    }
}

/// Starts the thread of a connection.
fn start(hub: &Arc<Hub>, stream: TcpStream, peer: SocketAddr, id: ConnectionId) -> io::Result<()> {
    let source = Source::of(peer.ip());
    // During this wait, the system's queue holds new connections.
    let Some(driven_out) = hub.pending.enter(id, source, &hub.closing) else {
        return Ok(());
    };
    let pending_slot = PendingSlot { hub, id };
    if let Some(driven_out) = driven_out
        && let Some(slot) = hub.connections().get(&driven_out)
    {
        slot.connection.stop(limit("handshakes", hub.limits.handshakes));
    }
    socket::prepare(&stream)?;
    let connection = TcpConnection::new(id, peer.to_string())?;
    let slot = Slot {
        connection: Arc::clone(&connection),
        thread: None,
    };
    hub.connections().insert(id, slot);
    let thread = thread::Builder::new()
        .name(format!("outlive-data-{}", id.0))
        .stack_size(STACK_BYTES);
    let spawned = thread.spawn({
        let hub = Arc::clone(hub);
        move || {
            let mut incoming = Incoming {
                hub: &hub,
                connection: &connection,
                source,
                pending_slot: Some(PendingSlot { hub: &hub, id }),
            };
            incoming.run(stream);
            hub.connections().remove(&id);
            // Last, so that a thread that still waits for the lock above is counted.
            drop(incoming);
        }
    });
    match spawned {
        Ok(thread) => {
            // The connection's thread returns the place.
            std::mem::forget(pending_slot);
            // Absent if the thread has already ended.
            if let Some(slot) = hub.connections().get_mut(&id) {
                slot.thread = Some(thread);
            }
            Ok(())
        }
        Err(error) => {
            hub.connections().remove(&id);
            Err(error)
        }
    }
}

/// A connection, from being accepted to its end.
struct Incoming<'a> {
    hub: &'a Hub,
    connection: &'a Arc<TcpConnection>,
    source: Source,
    /// `None` after admission.
    pending_slot: Option<PendingSlot<'a>>,
}

impl<'a> Incoming<'a> {
    fn run(&mut self, stream: TcpStream) {
        let deadline = Instant::now() + self.hub.limits.handshake_timeout;
        let (admission, encryption) = (self.hub.admission.as_ref(), self.hub.encryption.as_ref());
        let (mut responder, opened) =
            Responder::open(stream, self.connection, admission, encryption, deadline);
        match opened.and_then(|()| responder.challenge()) {
            Err(unproven) => self.refuse_unproven(&mut responder, unproven, None),
            Ok(challenged) => {
                self.hub.pending.reach(self.connection.id(), Stage::Challenged);
                match self.authenticate(&mut responder, &challenged) {
                    Ok(authenticated) => self.serve(responder, &challenged, authenticated),
                    Err(unproven) => self.refuse_unproven(&mut responder, unproven, Some(&challenged)),
                }
            }
        }
    }

    /// Ends a connection that is not admitted. Sends the reason, if the source is within its rate.
    fn refuse_unproven(
        &self,
        responder: &mut Responder<'_>,
        unproven: Unproven,
        challenged: Option<&Challenged>,
    ) {
        self.hub.pending.reach(self.connection.id(), Stage::Refused);
        self.connection.confirm_stopped();
        let refusal = match unproven {
            Unproven::Gone => return,
            Unproven::Denied(refusal) => refusal,
            Unproven::Refused(refusal) => {
                self.hub.admission.turned_away(&refusal, self.connection.as_ref());
                refusal
            }
        };
        tracing::debug!(peer = self.connection.peer(), %refusal, "connection refused");
        if !self.hub.is_worth_an_answer(self.source) {
            return;
        }
        let told = match challenged {
            None => responder.refuse(refusal),
            Some(challenged) => responder.conclude(challenged, &Reply::Refused(refusal), false),
        };
        if told.is_ok() {
            target::linger(&mut responder.wire, Some(self.connection));
        }
    }

    /// Admits a client that proves that it knows the ticket's secret.
    fn authenticate(
        &mut self,
        responder: &mut Responder<'_>,
        challenged: &Challenged,
    ) -> Result<Authenticated<'a>, Unproven> {
        let Self { hub, connection, .. } = *self;
        let understands = responder.await_proof(challenged)?;
        if !has_room() {
            let what = "memory for the buffers of a connection, in bytes".into();
            let limit = CONNECTION_BYTES as u64;
            return Err(Unproven::Refused(Refusal::Limit { what, limit }));
        }
        let place = Permit::take(&hub.admitted, hub.limits.connections);
        let full = || Unproven::Refused(limit("connections", hub.limits.connections));
        let place = place.ok_or_else(full)?;
        // From here on the connection cannot be evicted. If it was evicted a moment ago, it must
        // not use its ticket up.
        if !hub.pending.finish(connection.id()) {
            return Err(Unproven::Gone);
        }
        let named: Arc<dyn Connection> = Arc::<TcpConnection>::clone(connection);
        let admitted = hub.admission.admit(&challenged.ticket, named);
        Ok(Authenticated {
            admitted: admitted.map_err(Unproven::Denied)?,
            understands,
            _place: place,
        })
    }

    /// Welcomes an admitted connection, and serves it until it ends.
    fn serve(
        &mut self,
        mut responder: Responder<'_>,
        challenged: &Challenged,
        authenticated: Authenticated<'_>,
    ) {
        let Self { hub, connection, .. } = *self;
        let pending_slot = self.pending_slot.take();
        let welcome = Reply::Welcome {
            session: authenticated.admitted.session.clone(),
            max_op_bytes: hub.limits.max_op_bytes,
        };
        let caches = hub.adapters.as_deref().is_some_and(Adapters::caches);
        let welcomed = responder.conclude(challenged, &welcome, caches);
        let side = AdapterSide::new(hub.adapters.as_deref(), responder.adapter_proof(challenged));
        let redeemer = Redeemer {
            admission: hub.admission.as_ref(),
            connection,
            handshake: responder.handshake(challenged),
            max_op_bytes: hub.limits.max_op_bytes,
        };
        let line = connection.line(responder.wire, authenticated.understands, &hub.ahead);
        let serving = || {
            drop(pending_slot);
            if welcomed.is_err() {
                let stopped = connection.stop_reason();
                return stopped.map_or(CloseReason::Closed, CloseReason::Stopped);
            }
            serve(
                &line,
                connection,
                authenticated.admitted,
                &hub.limits,
                side,
                &redeemer,
            )
        };
        // A panic in an exposure must neither block a fence for ever nor end the unit.
        let reason = catch_unwind(AssertUnwindSafe(serving))
            .unwrap_or_else(|_| CloseReason::Broken("serving it panicked".into()));
        connection.confirm_stopped();
        tracing::debug!(peer = connection.peer(), ?reason, "connection ended");
        let said_why = reason != CloseReason::Closed;
        hub.admission.closed(connection.id(), reason);
        if said_why {
            let mut line = line.lock().unwrap_or_else(PoisonError::into_inner);
            target::linger(&mut line.wire, None);
        }
    }
}

/// An admitted connection.
struct Authenticated<'a> {
    admitted: Admitted,
    /// Whether the initiator supports keepalives.
    understands: bool,
    _place: Permit<'a>,
}

fn limit(what: &str, limit: usize) -> Refusal {
    Refusal::Limit {
        what: what.into(),
        limit: limit as u64,
    }
}
