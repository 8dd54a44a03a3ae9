//! The state that the threads of one listener share.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use super::Limits;
use super::connection::TcpConnection;
use super::failures::Failures;
use super::handshake::pending::PendingHandshakes;
use super::handshake::unfinished::Source;
use super::read_ahead::ReadAhead;
use super::tls::Encryption;
use crate::verbs::Adapters;
use crate::wait::Wake;
use crate::{Admission, ConnectionId};

/// What the accepting thread, the read-ahead thread and the connections' threads share.
pub(super) struct Hub {
    pub(super) admission: Arc<dyn Admission>,
    pub(super) limits: Limits,
    pub(super) encryption: Option<Encryption>,
    pub(super) adapters: Option<Arc<Adapters>>,
    pub(super) closing: AtomicBool,
    pub(super) wake: Wake,
    pub(super) ahead: Arc<ReadAhead>,
    pub(super) pending: PendingHandshakes,
    failures: Mutex<Failures>,
    pub(super) admitted: AtomicUsize,
    connections: Mutex<HashMap<ConnectionId, Slot>>,
}

/// A connection, and the thread that serves it.
pub(super) struct Slot {
    pub(super) connection: Arc<TcpConnection>,
    /// `None` until its thread was started.
    pub(super) thread: Option<JoinHandle<()>>,
}

impl Hub {
    pub(super) fn new(
        admission: Arc<dyn Admission>,
        limits: Limits,
        encryption: Option<Encryption>,
        adapters: Option<Arc<Adapters>>,
    ) -> io::Result<Self> {
        Ok(Self {
            admission,
            closing: AtomicBool::new(false),
            wake: Wake::new()?,
            ahead: Arc::default(),
            pending: PendingHandshakes::new(limits.handshakes, limits.handshakes_per_source),
            failures: Mutex::default(),
            limits,
            encryption,
            adapters,
            admitted: AtomicUsize::new(0),
            connections: Mutex::default(),
        })
    }

    pub(super) fn connections(&self) -> MutexGuard<'_, HashMap<ConnectionId, Slot>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connections for which `look` returns true.
    pub(super) fn connections_whose(&self, look: impl Fn(&TcpConnection) -> bool) -> Vec<Arc<TcpConnection>> {
        let connections = self.connections();
        let chosen = connections.values().filter(|slot| look(&slot.connection));
        chosen.map(|slot| Arc::clone(&slot.connection)).collect()
    }

    /// Records a failed attempt. Returns whether it is within its source's rate, and so gets an
    /// answer.
    pub(super) fn is_worth_an_answer(&self, source: Source) -> bool {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.note(source, Instant::now())
    }
}
