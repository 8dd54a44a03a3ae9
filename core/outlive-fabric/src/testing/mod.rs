//! A target for tests: memory with a table, and tickets.
//!
//! For tests and for the [conformance suite](crate::conformance) only. It trusts its caller. It
//! counts the operations on its memory, keeps a second image of the persisted bytes, and can be
//! told to fail.

mod interposed;
pub mod line;
mod placed;
mod random;
pub mod raw;

use std::collections::HashMap;
use std::fs::File;
use std::io::IoSlice;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, sendmsg};

pub use self::interposed::{Interpose, Interposed, Post};
use self::placed::Placed;
pub use self::random::{Random, noise};
use crate::access::check_access;
use crate::local::LocalMemory;
use crate::verbs::{CacheMemory, Cached, ExposedRange, Pin, SharedMemory, Uncached};
use crate::{
    AccessInfo, Admission, Admitted, CloseReason, Connection, ConnectionId, ExposedPart, Exposure,
    PersistMethod, Refusal, RegionId, RemoteKey, Rights, SessionInfo, Terms, Ticket, TicketId, TicketSecret,
};

/// The operations on a [`Memory`] so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Calls of `write`.
    pub writes: u64,
    /// Calls of `receive` that returned bytes.
    pub receives: u64,
    /// Calls of `persist`.
    pub persists: u64,
}

/// Memory that several connections share.
pub struct Memory {
    /// The file of shared memory.
    file: Option<Arc<File>>,
    images: Mutex<Images>,
    /// The cache for adapters, once one has asked for it.
    cache: OnceLock<Arc<CacheMemory>>,
    withheld: Mutex<Option<Uncached>>,
    /// Whether `receive` takes bytes directly from the socket.
    direct: bool,
    failed: AtomicBool,
    flushes_fail: AtomicBool,
    flushes: Mutex<Flushes>,
    flushes_changed: Condvar,
    writes: AtomicU64,
    receives: AtomicU64,
    persists: AtomicU64,
}

/// Flushes that wait until the test releases them.
#[derive(Default)]
struct Flushes {
    are_held: bool,
    waiting: usize,
}

struct Images {
    placed: Placed,
    persistent: Vec<u8>,
}

impl Memory {
    /// `len` zero bytes. With `direct`, payload is received directly into them where possible.
    pub fn new(len: usize, direct: bool) -> Arc<Self> {
        Self::over(Placed::own(len), direct)
    }

    /// `len` zero bytes that an adapter can access as well. Its accesses bypass this code: they are
    /// not counted, and do not fail.
    pub fn shared(len: usize) -> Arc<Self> {
        Self::over(Placed::shared(len), false)
    }

    fn over(placed: Placed, direct: bool) -> Arc<Self> {
        Arc::new(Self {
            file: match &placed {
                Placed::Shared { file, .. } => Some(Arc::clone(file)),
                Placed::Own(_) => None,
            },
            images: Mutex::new(Images {
                persistent: vec![0; placed.len()],
                placed,
            }),
            cache: OnceLock::new(),
            withheld: Mutex::default(),
            direct,
            failed: AtomicBool::new(false),
            flushes_fail: AtomicBool::new(false),
            flushes: Mutex::default(),
            flushes_changed: Condvar::new(),
            writes: AtomicU64::new(0),
            receives: AtomicU64::new(0),
            persists: AtomicU64::new(0),
        })
    }

    /// The current content.
    pub fn placed(&self) -> Vec<u8> {
        let images = self.images();
        images.placed.to_vec(0..images.placed.len())
    }

    /// The first bytes of the current content: a cheap way to see whether an initiator is writing
    /// there.
    pub fn first(&self) -> Vec<u8> {
        let images = self.images();
        images.placed.to_vec(0..images.placed.len().min(8))
    }

    /// The memory in the form that adapters can share. `None` if it was not created for that.
    pub fn share(&self) -> Option<SharedMemory> {
        let Placed::Shared { file, len } = &self.images().placed else {
            return None;
        };
        Some(SharedMemory {
            file: Arc::clone(file),
            len: *len as u64,
            flushable: false,
            kept: false,
        })
    }

    /// The content that would survive a loss of power now.
    pub fn persistent(&self) -> Vec<u8> {
        self.images().persistent.clone()
    }

    /// The counts so far.
    pub fn counts(&self) -> Counts {
        Counts {
            writes: self.writes.load(Ordering::SeqCst),
            receives: self.receives.load(Ordering::SeqCst),
            persists: self.persists.load(Ordering::SeqCst),
        }
    }

    /// From now on writes and persists fail, as on a broken medium.
    pub fn fail(&self) {
        self.failed.store(true, Ordering::SeqCst);
    }

    /// From now on, requests for its cache get this answer. With `None` they succeed again.
    pub fn withhold_cache(&self, why: Option<Uncached>) {
        *self.withheld.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    /// The next flush fails, and with it the medium.
    pub fn fail_flushes(&self) {
        self.flushes_fail.store(true, Ordering::SeqCst);
    }

    /// Makes flushes wait until they are released, as on a busy device.
    pub fn hold_flushes(&self, hold: bool) {
        self.flushes().are_held = hold;
        self.flushes_changed.notify_all();
    }

    /// Waits until a flush is held.
    pub fn await_flushing(&self) {
        let waiting = self
            .flushes_changed
            .wait_while(self.flushes(), |flushes| flushes.waiting == 0);
        drop(waiting.unwrap_or_else(PoisonError::into_inner));
    }

    fn flushes(&self) -> MutexGuard<'_, Flushes> {
        self.flushes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn await_flush(&self) {
        let mut flushes = self.flushes();
        flushes.waiting += 1;
        self.flushes_changed.notify_all();
        let let_go = self
            .flushes_changed
            .wait_while(flushes, |flushes| flushes.are_held);
        let_go.unwrap_or_else(PoisonError::into_inner).waiting -= 1;
    }

    /// A table that exposes the whole memory under each key, with the key's rights.
    pub fn table(self: &Arc<Self>, keys: &[(RemoteKey, Rights)]) -> Arc<Table> {
        Arc::new(Table {
            memory: Arc::clone(self),
            keys: keys.iter().copied().collect(),
        })
    }

    fn images(&self) -> MutexGuard<'_, Images> {
        self.images.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_medium(&self) -> Result<(), Refusal> {
        if self.failed.load(Ordering::SeqCst) {
            return Err(Refusal::Media("told to fail".into()));
        }
        Ok(())
    }
}

/// One connection's view of a [`Memory`].
pub struct Table {
    memory: Arc<Memory>,
    keys: HashMap<RemoteKey, Rights>,
}

impl Table {
    fn range(
        &self,
        images: &Images,
        key: RemoteKey,
        write: bool,
        offset: u64,
        len: u64,
    ) -> Result<std::ops::Range<usize>, Refusal> {
        let rights = self.keys.get(&key).ok_or(Refusal::UnknownKey { key: key.0 })?;
        let range = check_access(*rights, write, offset, len, images.placed.len() as u64)?;
        let index = |at| usize::try_from(at).expect("checked against a length in memory");
        Ok(index(range.start)..index(range.end))
    }
}

impl Exposure for Table {
    fn check_write(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.range(&self.memory.images(), key, true, offset, len)
            .map(|_| ())
    }

    fn write(&self, key: RemoteKey, offset: u64, bytes: &[u8]) -> Result<(), Refusal> {
        let mut images = self.memory.images();
        let range = self.range(&images, key, true, offset, bytes.len() as u64)?;
        self.memory.check_medium()?;
        self.memory.writes.fetch_add(1, Ordering::SeqCst);
        images.placed.write(range.start, bytes);
        if let Some(cache) = self.memory.cache.get() {
            cache.file().write_all_at(bytes, offset).expect("it is memory");
        }
        Ok(())
    }

    fn cache(&self, pin: &Pin) -> Result<Cached, Uncached> {
        if let Some(why) = &*self
            .memory
            .withheld
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
        {
            return Err(why.clone());
        }
        let (ranges, images) = (self.ranges(), self.memory.images());
        let cache = self
            .memory
            .cache
            .get_or_init(|| Arc::new(images.placed.to_cache()));
        pin(cache).map_err(|error| Uncached::Refused(error.to_string()))?;
        Ok(Cached {
            ranges: ranges
                .into_iter()
                .map(|range| (Arc::clone(cache), range))
                .collect(),
            lease: Box::new(()),
        })
    }

    fn written(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        let mut images = self.memory.images();
        let range = self.range(&images, key, true, offset, len)?;
        self.memory.check_medium()?;
        let (cache, mut bytes) = (
            self.memory.cache.get().expect("it was asked for"),
            vec![0; range.len()],
        );
        cache
            .file()
            .read_exact_at(&mut bytes, offset)
            .expect("it is memory");
        images.placed.write(range.start, &bytes);
        Ok(())
    }

    fn receive(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        socket: BorrowedFd<'_>,
    ) -> Result<Option<std::io::Result<usize>>, Refusal> {
        if !self.memory.direct {
            return Ok(None);
        }
        let mut images = self.memory.images();
        let range = self.range(&images, key, true, offset, len)?;
        self.memory.check_medium()?;
        let Placed::Own(placed) = &mut images.placed else {
            return Ok(None);
        };
        let received = rustix::net::recv(socket, &mut placed[range], RecvFlags::empty());
        if received.is_ok() {
            self.memory.receives.fetch_add(1, Ordering::SeqCst);
        }
        Ok(Some(received.map(|(count, _)| count).map_err(Into::into)))
    }

    fn send(
        &self,
        key: RemoteKey,
        offset: u64,
        len: u64,
        before: &[u8],
        socket: BorrowedFd<'_>,
    ) -> Result<Option<std::io::Result<usize>>, Refusal> {
        if !self.memory.direct {
            return Ok(None);
        }
        let images = self.memory.images();
        let range = self.range(&images, key, false, offset, len)?;
        let Placed::Own(placed) = &images.placed else {
            return Ok(None);
        };
        let parts = [IoSlice::new(before), IoSlice::new(&placed[range])];
        let flags = SendFlags::NOSIGNAL | SendFlags::DONTWAIT;
        let sent = sendmsg(socket, &parts, &mut SendAncillaryBuffer::default(), flags);
        Ok(Some(sent.map_err(Into::into)))
    }

    fn read(&self, key: RemoteKey, offset: u64, into: &mut [u8]) -> Result<(), Refusal> {
        let images = self.memory.images();
        let range = self.range(&images, key, false, offset, into.len() as u64)?;
        images.placed.read(range.start, into);
        Ok(())
    }

    fn persist(&self, key: RemoteKey, offset: u64, len: u64) -> Result<(), Refusal> {
        self.memory.await_flush();
        let mut images = self.memory.images();
        let range = self.range(&images, key, true, offset, len)?;
        self.memory.check_medium()?;
        self.memory.persists.fetch_add(1, Ordering::SeqCst);
        if self.memory.flushes_fail.load(Ordering::SeqCst) {
            self.memory.fail();
            return self.memory.check_medium();
        }
        let Images { placed, persistent } = &mut *images;
        placed.read(range.start, &mut persistent[range]);
        Ok(())
    }

    fn local(&self, _: Rights) -> Option<LocalMemory<'_>> {
        let (file, ranges) = (self.memory.file.as_ref()?.as_fd(), self.ranges());
        Some(LocalMemory { file, ranges })
    }

    /// Each key's range in two pieces, so that tests cover callers that join them.
    fn ranges(&self) -> Vec<ExposedRange> {
        let len = self.memory.images().placed.len() as u64;
        let middle = (len / 2).next_multiple_of(8);
        let pieces = |(key, rights): (&RemoteKey, &Rights)| {
            [(0, middle), (middle, len)].map(|(start, end)| ExposedRange {
                key: *key,
                offset: start,
                at: start,
                len: end - start,
                rights: *rights,
            })
        };
        let ranges = self.keys.iter().flat_map(pieces);
        ranges.filter(|range| range.len > 0).collect()
    }
}

/// The region that a [`TestTarget`]'s tickets are for.
pub const REGION: RegionId = RegionId([7; 16]);
/// The key under which a [`TestTarget`] exposes its memory by default.
pub const KEY: RemoteKey = RemoteKey(0x4b45_5931);

/// The number of wrong answers that a [`TestTarget`]'s ticket survives.
pub const SURVIVED_WRONG_ANSWERS: u32 = 3;

struct Waiting {
    ticket: Ticket,
    key: RemoteKey,
    wrong_answers: u32,
}

/// An admission that gives each ticket's holder the whole memory.
pub struct TestTarget {
    memory: Arc<Memory>,
    state: Mutex<TargetState>,
    changed: Condvar,
}

struct TargetState {
    incarnation: u64,
    persist: Option<PersistMethod>,
    last_ticket: u64,
    tickets: HashMap<TicketId, Waiting>,
    is_impostor: bool,
    wrong_answers: u64,
    connections: Vec<Arc<dyn Connection>>,
    closed: HashMap<ConnectionId, CloseReason>,
}

impl TestTarget {
    /// A target over `memory`, without any tickets yet.
    pub fn new(memory: Arc<Memory>) -> Arc<Self> {
        Arc::new(Self {
            memory,
            state: Mutex::new(TargetState {
                incarnation: 1,
                persist: Some(PersistMethod::TargetFlush),
                last_ticket: 0,
                tickets: HashMap::new(),
                is_impostor: false,
                wrong_answers: 0,
                connections: Vec::new(),
                closed: HashMap::new(),
            }),
            changed: Condvar::new(),
        })
    }

    /// The memory that it exposes.
    pub fn memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// A target over the same memory after a restart: in the next incarnation, without any tickets.
    pub fn restarted(&self) -> Arc<Self> {
        let next = Self::new(Arc::clone(&self.memory));
        next.state().incarnation = self.state().incarnation + 1;
        next
    }

    /// From now on it declares that its medium cannot promise persistence.
    pub fn promise_no_persistence(&self) {
        self.state().persist = None;
    }

    /// Makes a single-use ticket.
    pub fn issue(&self, rights: Rights) -> Ticket {
        self.issue_under(KEY, rights)
    }

    /// Makes a single-use ticket whose connection gets the memory under `key`.
    pub fn issue_under(&self, key: RemoteKey, rights: Rights) -> Ticket {
        let mut state = self.state();
        state.last_ticket += 1;
        let (mut id, mut secret) = ([0xa5; 16], [0x5c; 32]);
        id[..8].copy_from_slice(&state.last_ticket.to_le_bytes());
        secret[..8].copy_from_slice(&state.last_ticket.to_be_bytes());
        let ticket = Ticket {
            id: TicketId(id),
            secret: TicketSecret::new(secret),
            terms: Terms {
                identity: "tester".into(),
                region: REGION,
                generation: 1,
                rights,
                incarnation: state.incarnation,
            },
        };
        let waiting = Waiting {
            key,
            ticket: ticket.clone(),
            wrong_answers: 0,
        };
        state.tickets.insert(ticket.id, waiting);
        ticket
    }

    /// Voids a ticket, as its expiry does.
    pub fn void(&self, ticket: TicketId) {
        self.state().tickets.remove(&ticket);
    }

    /// From now on it challenges like an impostor that saw the ids of tickets but does not know
    /// their secrets.
    pub fn impersonate(&self) {
        self.state().is_impostor = true;
    }

    /// Wrong answers to challenges so far.
    pub fn wrong_answers(&self) -> u64 {
        self.state().wrong_answers
    }

    /// All connections admitted so far, in order, including those that have ended.
    pub fn connections(&self) -> Vec<Arc<dyn Connection>> {
        self.state().connections.clone()
    }

    /// The connection admitted last.
    ///
    /// # Panics
    /// When none was admitted.
    pub fn newest(&self) -> Arc<dyn Connection> {
        self.connections().pop().expect("a connection was admitted")
    }

    /// Waits until a connection is reported closed. Returns the reason, or `None` after `timeout`.
    pub fn await_closed(&self, connection: ConnectionId, timeout: Duration) -> Option<CloseReason> {
        let begun = Instant::now();
        let mut state = self.state();
        loop {
            if let Some(reason) = state.closed.get(&connection) {
                return Some(reason.clone());
            }
            let left = timeout.checked_sub(begun.elapsed())?;
            state = self
                .changed
                .wait_timeout(state, left)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    fn state(&self) -> MutexGuard<'_, TargetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Admission for TestTarget {
    fn challenge(&self, ticket: TicketId, _: &dyn Connection) -> Result<Ticket, Refusal> {
        let state = self.state();
        let mut ticket = state.tickets.get(&ticket).ok_or(Refusal::Ticket)?.ticket.clone();
        if state.is_impostor {
            ticket.secret = TicketSecret::new([0; 32]);
        }
        Ok(ticket)
    }

    fn failed(&self, ticket: TicketId, _: &dyn Connection) {
        let mut state = self.state();
        state.wrong_answers += 1;
        let is_void = state.tickets.get_mut(&ticket).is_some_and(|waiting| {
            waiting.wrong_answers += 1;
            waiting.wrong_answers > SURVIVED_WRONG_ANSWERS
        });
        if is_void {
            state.tickets.remove(&ticket);
        }
    }

    fn admit(&self, ticket: &Ticket, connection: Arc<dyn Connection>) -> Result<Admitted, Refusal> {
        let mut state = self.state();
        let waiting = state
            .tickets
            .get(&ticket.id)
            .filter(|waiting| waiting.ticket.is(ticket));
        let waiting = waiting.ok_or(Refusal::Ticket)?;
        let (key, rights) = (waiting.key, waiting.ticket.terms.rights);
        state.tickets.remove(&ticket.id);
        state.connections.push(connection);
        let access = AccessInfo {
            region: REGION,
            part: ExposedPart::Data,
            key,
            len: self.memory.images().placed.len() as u64,
            rights,
            generation: 1,
        };
        let session = SessionInfo {
            incarnation: state.incarnation,
            access: vec![access],
            persist: state.persist,
        };
        Ok(Admitted {
            exposure: self.memory.table(&[(key, rights)]),
            session,
        })
    }

    fn closed(&self, connection: ConnectionId, reason: CloseReason) {
        self.state().closed.insert(connection, reason);
        self.changed.notify_all();
    }
}
