//! The target's side: which connections are admitted, and what their operations reach.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use crate::local::LocalMemory;
use crate::verbs::{Cached, ExposedRange, Pin, Uncached};
use crate::{Pulse, Refusal, RemoteKey, Rights, SessionInfo, Ticket, TicketId};

/// Numbers the connections of one target, from 1 upwards, never reused in an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// Memory as one connection may see it: its address protection and translation table.
///
/// Called from the provider's threads. Every call checks key, range and rights itself, with checked
/// arithmetic: offsets and lengths come from the wire and may be hostile.
pub trait Exposure: Send + Sync {
    /// Checks a write of `len` bytes before its payload is received.
    ///
    /// # Errors
    /// The refusal to send back.
    fn check_write(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal>;

    /// Checks a persist request when it arrives. One call of [`persist`](Self::persist) may then
    /// carry out several requests.
    ///
    /// # Errors
    /// The refusal to send back.
    fn check_persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.check_write(key, offset, len)
    }

    /// Blocks until the connection may write. Called once before its first write, at a point where
    /// a [stop](Connection::stop) need not wait for it.
    fn await_writable(&self) {}

    /// Whether the writer of the region that a key exposes is alive.
    ///
    /// # Errors
    /// The refusal to send back.
    fn pulse(&self, key: RemoteKey) -> Result<Pulse, Refusal> {
        let _ = key;
        Err(Refusal::Protocol("this target tells of no writer".into()))
    }

    /// Places `bytes`.
    ///
    /// # Errors
    /// The refusal. Nothing was placed then, unless the medium failed.
    fn write(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal>;

    /// Receives up to `len` bytes from `socket` directly into memory with one system call, where
    /// the medium supports it. Returns how many arrived (0: end of stream). On `Ok(None)` the
    /// caller uses [`write`](Self::write) with its own buffer instead.
    ///
    /// # Errors
    /// The refusal, or the socket's error inside `Ok(Some(Err))`.
    fn receive(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<std::io::Result<usize>>, Refusal>;

    /// Sends `before` and then up to `len` bytes directly from memory to `socket` with one system
    /// call, where the medium supports it. Returns how many bytes of both were sent. On `Ok(None)`
    /// the caller uses [`read`](Self::read) instead.
    ///
    /// # Errors
    /// The refusal, when nothing was sent; or the socket's error inside `Ok(Some(Err))`.
    fn send(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<std::io::Result<usize>>, Refusal> {
        let _ = (key, offset, len, before, socket);
        Ok(None)
    }

    /// Reads `into.len()` bytes.
    ///
    /// # Errors
    /// The refusal; `into` then holds nothing of the region.
    fn read(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal>;

    /// The CRC-32C of `len` bytes, where the medium can sum them without a copy. On `None` the
    /// caller uses [`read`](Self::read) instead, which also tells of a refusal.
    fn sum(&self, key: RemoteKey, offset: u64, len: u64) -> Option<u32> {
        let _ = (key, offset, len);
        None
    }

    /// The ranges of the shared adapter memory that all keys of the connection expose, complete and
    /// in order. Called only if the target has given that memory to
    /// [`Adapters`](crate::verbs::Adapters).
    fn ranges(&self) -> Vec<ExposedRange> {
        Vec::new()
    }

    /// Takes the place of [`ranges`](Self::ranges) for a target that
    /// [caches](crate::verbs::Adapters::listen_cached). It must not wait for a long load. The
    /// target calls `pin` once for each new memory, on any thread.
    ///
    /// # Errors
    /// [`Uncached`]. The initiator may ask again.
    fn cache(&self, pin: &Pin) -> Result<Cached, Uncached> {
        let _ = pin;
        Err(Uncached::Refused("this target has no cache".into()))
    }

    /// Copies a range that the initiator's adapter has written from the cache to the medium. When a
    /// connection ends, it is also called for writes that may have arrived only in part.
    ///
    /// # Errors
    /// As for [`write`](Self::write).
    fn written(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let _ = (key, offset, len);
        Err(Refusal::Protocol("this target has no cache".into()))
    }

    /// The memory, for a process [on the same host](crate::local) that wants to read it, or also to
    /// write it. `None` if the medium or the connection does not allow that.
    fn local(&self, wanted: Rights) -> Option<LocalMemory<'_>> {
        let _ = wanted;
        None
    }

    /// Makes persistent every write to the range that was placed before this call. Blocks for the
    /// medium's flush, which concurrent callers share.
    ///
    /// # Errors
    /// The refusal; a failed flush poisons the medium.
    fn persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal>;
}

/// What a target gives to a connection that it admits.
pub struct Admitted {
    /// The connection's own table.
    pub exposure: Arc<dyn Exposure>,
    /// The session information for the initiator.
    pub session: SessionInfo,
}

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The initiator closed it, or its host reported that the initiator's process is gone.
    Closed,
    /// The target stopped it.
    Stopped(Refusal),
    /// The initiator violated the protocol or fell silent inside a frame.
    Broken(String),
}

/// Decides which connections are admitted. The unit implements it; providers call it.
pub trait Admission: Send + Sync + 'static {
    /// Looks up the ticket that a connection named, so that both sides can prove that they know its
    /// secret. Does not use the ticket up.
    ///
    /// # Errors
    /// The refusal to send before closing. It is the same for every invalid ticket, whatever the
    /// reason.
    fn challenge(&self, ticket: TicketId, connection: &dyn Connection) -> Result<Ticket, Refusal>;

    /// A connection answered its challenge wrongly. Several wrong answers invalidate a ticket.
    fn failed(&self, ticket: TicketId, connection: &dyn Connection);

    /// The provider itself refused a connection: it broke the protocol, took too long, was not
    /// encrypted, or there was no slot for it.
    fn turned_away(&self, refusal: &Refusal, connection: &dyn Connection) {
        let _ = (refusal, connection);
    }

    /// Admits a connection that has proven that it knows the secret of the ticket that
    /// [`challenge`](Self::challenge) returned. Uses the ticket up, if it is still the same ticket.
    /// `connection` can stop the connection later: keep it, but do not use it inside this call. An
    /// admitted connection may come again with another ticket, and then has only the rights of that
    /// ticket.
    ///
    /// # Errors
    /// The refusal to send before closing.
    fn admit(&self, ticket: &Ticket, connection: Arc<dyn Connection>) -> Result<Admitted, Refusal>;

    /// An admitted connection has ended: none of its bytes can land any more.
    fn closed(&self, connection: ConnectionId, reason: CloseReason);
}

/// The target's handle to a live connection.
pub trait Connection: Send + Sync {
    /// The connection's number.
    fn id(&self) -> ConnectionId;

    /// The address of the initiator, for display.
    fn peer(&self) -> String;

    /// Whether the initiator is alive. Never blocks.
    fn pulse(&self) -> Pulse {
        Pulse::default()
    }

    /// For how long the initiator's host has left the target's packets unanswered. Zero while it
    /// answers, even if the initiator's process is stalled, and if that is not known. Never blocks.
    fn host_silent_for(&self) -> Duration {
        Duration::ZERO
    }

    /// Begins to stop the connection. After this returns, no further operation of the connection is
    /// started. The initiator receives `reason` where that is still possible. Idempotent, never
    /// blocks.
    fn stop(&self, reason: Refusal);

    /// Waits until the connection is stopped permanently: no byte that it sent can land any more.
    /// Bytes that have landed may still be on their way to the device. Returns false after
    /// `timeout`: then the stop is *not* confirmed and nothing may be granted.
    fn await_stopped(&self, timeout: Duration) -> bool;
}
