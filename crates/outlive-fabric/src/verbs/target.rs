//! The target's side: accepting connections of initiators' adapters.
//!
//! An initiator that was admitted over TCP may also connect its adapter to the target's. The
//! adapter gets windows onto exactly the ranges that the connection's keys expose, bound to this
//! one queue pair. From then on its reads and writes bypass the code of this process. The TCP
//! connection stays open, for the operations that an adapter cannot do, and because it detects a
//! dead peer immediately.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::VerbsError;
use super::attachment::Attachment;
use super::memory::{Binding, ExposedRange, Pool, SharedMemory, WINDOW_BYTES};
use super::sys::cm::{Id, Request};
use super::sys::library;
use crate::proof::Proof;
use crate::wait::{Interest, Wake, poll};

/// How long an initiator's adapter may take to connect. A stop ends it immediately.
const ARRIVAL: Duration = Duration::from_secs(5);

/// Accepts connections of adapters, for one target's memory.
///
/// Dropping it ends its thread. Connections that were accepted stay open.
pub struct Adapters {
    shared: Arc<Shared>,
    port: u16,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    listening: Id,
    closing: Wake,
    /// The expected adapters, by the proof that their connection request must contain.
    expected: Mutex<HashMap<Proof, Arc<Arrival>>>,
    pools: Vec<Arc<Pool>>,
}

struct Arrival {
    request: Mutex<Option<Id>>,
    here: Wake,
}

impl Adapters {
    /// Registers `memory` with the adapter that has `address`, or with all adapters for the
    /// unspecified address, and listens there. All of the memory is pinned for as long as this
    /// value or a connection lives.
    ///
    /// # Errors
    /// [`VerbsError`], which names what is missing.
    pub fn listen(address: IpAddr, memory: &SharedMemory) -> Result<Self, VerbsError> {
        Self::listen_with_windows(address, memory, WINDOW_BYTES)
    }

    /// As [`listen`](Self::listen), with memory windows of at most `window_bytes`. Tests use short
    /// ones in place of a huge memory.
    ///
    /// # Errors
    /// As for [`listen`](Self::listen).
    pub fn listen_with_windows(
        address: IpAddr,
        memory: &SharedMemory,
        window_bytes: NonZeroU64,
    ) -> Result<Self, VerbsError> {
        Self::start(address, Some(memory), window_bytes)
    }

    /// Listens for a target that gives each connection a [cache](crate::Exposure::cache). It pins
    /// nothing by itself.
    ///
    /// # Errors
    /// As for [`listen`](Self::listen).
    pub fn listen_cached(address: IpAddr) -> Result<Self, VerbsError> {
        Self::start(address, None, WINDOW_BYTES)
    }

    fn start(
        address: IpAddr,
        memory: Option<&SharedMemory>,
        window_bytes: NonZeroU64,
    ) -> Result<Self, VerbsError> {
        let library = library()?;
        let listening = Id::listen(library, SocketAddr::new(address, 0)).map_err(VerbsError::Adapter)?;
        let port = listening.port();
        let adapters = match listening.adapter() {
            Some(adapter) => vec![adapter],
            None => library.adapters(),
        };
        let pools = adapters
            .into_iter()
            .filter_map(|adapter| Some(Pool::new(adapter, memory?, window_bytes).map(Arc::new)));
        let pools = pools
            .collect::<io::Result<Vec<_>>>()
            .map_err(VerbsError::Adapter)?;
        let shared = Arc::new(Shared {
            listening,
            closing: Wake::new().map_err(VerbsError::Adapter)?,
            expected: Mutex::default(),
            pools,
        });
        let taking = Arc::clone(&shared);
        let thread = thread::Builder::new().name("outlive-rdma".into());
        let thread = thread
            .spawn(move || taking.take_requests())
            .map_err(VerbsError::Adapter)?;
        Ok(Self {
            shared,
            port,
            thread: Some(thread),
        })
    }

    /// How access is bound to a connection. If several adapters differ, this is the weaker method.
    pub fn binding(&self) -> Binding {
        let bindings = self.shared.pools.iter().map(|pool| pool.binding());
        let weaker = bindings.into_iter().find(|binding| *binding == Binding::Domain);
        weaker.unwrap_or(Binding::Windows)
    }

    /// The port for connections of adapters. It is a port of the connection manager, not of TCP.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Expects the adapter of a connection, which will send `proof`.
    pub(crate) fn expect(&self, proof: Proof) -> io::Result<Expected> {
        let arrival = Arc::new(Arrival {
            request: Mutex::default(),
            here: Wake::new()?,
        });
        self.shared.expected().insert(proof, Arc::clone(&arrival));
        Ok(Expected {
            shared: Arc::clone(&self.shared),
            proof,
            arrival,
        })
    }
}

impl Drop for Adapters {
    fn drop(&mut self) {
        self.shared.closing.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn expected(&self) -> MutexGuard<'_, HashMap<Proof, Arc<Arrival>>> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_requests(&self) {
        loop {
            match self.listening.take_request() {
                Ok(Some(request)) => self.hand_over(request),
                Ok(None) => match poll(&self.listening, Interest::Input, Some(&self.closing), None) {
                    Ok(ready) if !ready.woken => {}
                    _ => return,
                },
                Err(error) => tracing::warn!(%error, "a connection between adapters was not taken"),
            }
        }
    }

    /// Gives a request to the connection that expects it. Rejects it if none does.
    fn hand_over(&self, Request { id, private }: Request) {
        // The system may have padded the private data.
        let shown: Option<&Proof> = private.first_chunk();
        let arrival = shown.and_then(|shown| self.expected().remove(shown));
        match arrival {
            Some(arrival) => {
                *arrival.request.lock().unwrap_or_else(PoisonError::into_inner) = Some(id);
                arrival.here.wake();
            }
            None => id.reject(),
        }
    }

    fn pool(&self, id: &Id) -> io::Result<Arc<Pool>> {
        let pool = self.pools.iter().find(|pool| Some(pool.adapter) == id.adapter());
        let pool =
            pool.ok_or_else(|| io::Error::other("an adapter that came later; restart the unit to use it"))?;
        Ok(Arc::clone(pool))
    }
}

/// An adapter that may connect, until this is dropped.
pub(crate) struct Expected {
    shared: Arc<Shared>,
    proof: Proof,
    arrival: Arc<Arrival>,
}

impl Expected {
    /// Waits for the adapter, connects, and gives it access to `ranges`. Ends early when `stop` is
    /// woken.
    ///
    /// # Errors
    /// The reason of the failure. The TCP connection is unchanged.
    pub(crate) fn attach(self, ranges: &[ExposedRange], stop: &Wake) -> io::Result<Attachment> {
        let deadline = Instant::now() + ARRIVAL;
        let id = loop {
            let arrived = self
                .arrival
                .request
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take();
            if let Some(id) = arrived {
                break id;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() || poll(&self.arrival.here, Interest::Input, Some(stop), Some(left))?.woken {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the initiator's adapter did not connect",
                ));
            }
        };
        let pool = self.shared.pool(&id)?;
        Attachment::new(id, pool, ranges, (deadline, stop))
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.shared.expected().remove(&self.proof);
    }
}
