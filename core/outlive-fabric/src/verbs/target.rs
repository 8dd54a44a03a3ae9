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
use super::attachment::{Attachment, Source};
use super::cache::Pin;
use super::memory::{Binding, Device, Pool, SharedMemory, WINDOW_BYTES};
use super::sys::adapter::Adapter;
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
    /// Each adapter, or why it cannot be used.
    devices: Vec<(Adapter, io::Result<Served>)>,
    caches: bool,
}

/// A usable adapter.
pub(super) struct Served {
    pub(super) device: Device,
    /// The whole memory, unless the target caches.
    pub(super) pool: Option<Arc<Pool>>,
}

impl Served {
    fn new(adapter: Adapter, memory: Option<&SharedMemory>, window_bytes: NonZeroU64) -> io::Result<Self> {
        if memory.is_none() && adapter.is_iwarp() {
            // A payload could land without the request that names its range.
            return Err(io::Error::other(
                "iWARP does not place writes in order, which RDMA to a file needs",
            ));
        }
        let device = Device::new(adapter, window_bytes)?;
        let pool = memory
            .map(|memory| Pool::new(&device, memory).map(Arc::new))
            .transpose()?;
        Ok(Self { device, pool })
    }
}

struct Arrival {
    request: Mutex<Option<Id>>,
    here: Wake,
}

impl Adapters {
    /// Registers `memory` with the adapter that has `address`, or with all adapters for the
    /// unspecified address, and listens there. All of the memory is pinned for as long as this
    /// value or a connection lives. An adapter that fails is left out, unless all do.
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
        let serve = |adapter: Adapter| {
            let served = Served::new(adapter, memory, window_bytes);
            (
                adapter,
                served.map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", adapter.name(library)))
                }),
            )
        };
        let devices: Vec<_> = adapters.into_iter().map(serve).collect();
        if devices.iter().all(|(_, served)| served.is_err()) {
            let error = devices.into_iter().find_map(|(_, served)| served.err());
            return Err(error.map_or(VerbsError::NoAdapter, VerbsError::Adapter));
        }
        for error in devices.iter().filter_map(|(_, served)| served.as_ref().err()) {
            tracing::warn!(%error, "an RDMA adapter is left out, so its clients use TCP");
        }
        let shared = Arc::new(Shared {
            listening,
            closing: Wake::new().map_err(VerbsError::Adapter)?,
            expected: Mutex::default(),
            devices,
            caches: memory.is_none(),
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
        let bindings = self
            .shared
            .devices
            .iter()
            .flat_map(|(_, served)| served)
            .map(|served| served.device.binding);
        let weaker = bindings.into_iter().find(|binding| *binding == Binding::Domain);
        weaker.unwrap_or(Binding::Windows)
    }

    /// The port for connections of adapters. It is a port of the connection manager, not of TCP.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether connections reach a cache, and not the target's memory itself.
    pub(crate) fn caches(&self) -> bool {
        self.shared.caches
    }

    /// What pins a cache for the adapter that has this address of the host.
    pub(super) fn pin_at(&self, address: IpAddr) -> io::Result<Pin> {
        let adapter = self
            .shared
            .listening
            .adapter()
            .or_else(|| Id::adapter_at(library().ok()?, address));
        let adapter = adapter
            .ok_or_else(|| io::Error::other(format!("none of its adapters has the address {address}")))?;
        let device = self.shared.served(adapter)?.device.clone();
        Ok(Arc::new(move |memory| memory.pool(&device).map(drop)))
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

    fn served(&self, adapter: Adapter) -> io::Result<&Served> {
        match self.devices.iter().find(|(known, _)| *known == adapter) {
            Some((_, served)) => served
                .as_ref()
                .map_err(|error| io::Error::other(error.to_string())),
            None => Err(io::Error::other(
                "an adapter that came later; restart the unit to use it",
            )),
        }
    }
}

/// An adapter that may connect, until this is dropped.
pub(crate) struct Expected {
    shared: Arc<Shared>,
    proof: Proof,
    arrival: Arc<Arrival>,
}

impl Expected {
    /// Waits for the adapter, connects, and gives it access to `source`. Ends early when `stop` is
    /// woken.
    ///
    /// # Errors
    /// The reason of the failure. The TCP connection is unchanged.
    pub(super) fn attach(self, source: Source, stop: &Wake) -> io::Result<Attachment> {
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
        let served = self.shared.served(id.adapter().ok_or(io::ErrorKind::NotFound)?)?;
        Attachment::new(id, served, source, (deadline, stop))
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        self.shared.expected().remove(&self.proof);
    }
}
