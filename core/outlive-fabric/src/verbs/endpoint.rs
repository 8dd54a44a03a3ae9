//! The initiator's side. The adapter carries out reads and writes; all other operations use the TCP
//! connection.
//!
//! The acknowledgement of an RDMA write says only that the other adapter has received it. So a
//! write counts as placed when a read that was posted after it has returned. One read covers all
//! writes before it. That costs a round trip, but no system call at the target. Persists use the
//! method that the target offers: an RDMA FLUSH, the read itself, or a request that the target's
//! processor carries out.
//!
//! If the target [caches](super::cache), a doorbell takes the place of that read. Writes and
//! persists then complete with the target's answer, which comes on the queue pair.
//!
//! While the adapter answers within the time for spinning, nothing here enters the kernel. The TCP
//! connection is read, and the queue armed again, only when an answer is late or none is due.

mod completions;
mod held;
mod reads;
mod requester;
mod writes;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use self::held::{Held, HeldOp};
use self::requester::Requester;
use super::PathSettings;
use super::connect::{Attached, DEPTH, Unattached};
use super::lending::{Borrowed, Buffer, Pinner};
use super::offer::{Offer, Remote};
use super::requests::{Request, RequestKind};
use super::staging::Staging;
use super::sys::chain::Local;
use super::sys::{Queue, Work};
use crate::access::{AccessInfo, check_access};
use crate::spin::{INITIATOR_SPINNERS, Spinner};
use crate::tcp::{ConnectOptions, Failure, Rdma, TcpEndpoint};
use crate::{
    Carrier, Completion, Contact, Endpoint, FabricError, OpId, Outcome, PersistMethod, Pulse, Refusal,
    RemoteKey, Route, SessionInfo,
};

/// The longest operation. Longer ones would delay later operations and occupy the staging memory.
pub(super) const MAX_OP_BYTES: u32 = 1 << 20;
/// A write of this size is atomic if both adapters support it: no reader sees half of a heartbeat.
const WORD: usize = 8;
/// A longer write goes to the adapter immediately, so that it travels while the next is copied.
const CHAINED_BYTES: usize = 16 << 10;

/// One connection to a target's memory through an adapter.
///
/// Used from one thread at a time. Dropping it closes both connections.
pub struct VerbsEndpoint {
    /// Must be dropped first: the adapter must not use staging or borrowed memory once it is freed.
    queue: Queue,
    staging: Staging,
    /// Present for a writer of a cache.
    requester: Option<Requester>,
    /// What the adapter may read until the operation with that number has completed.
    borrowed: VecDeque<(u64, Borrowed)>,
    /// `None` if all data passes through the staging memory.
    pinner: Option<Pinner>,
    control: TcpEndpoint,
    session: SessionInfo,
    offer: Offer,
    options: ConnectOptions,
    /// Combines both descriptors.
    readiness: OwnedFd,
    pending: VecDeque<Pending>,
    /// Operations that the adapter has finished, each with the request whose answer it awaits.
    transferred: VecDeque<(Completion, Option<u64>)>,
    ready: VecDeque<Completion>,
    /// Empty unless `keeps_unsent`.
    held: Held,
    /// Whether a post keeps an operation that there is no room for, instead of waiting.
    keeps_unsent: bool,
    last_op: u64,
    /// The number of the last operation posted to the adapter, and of the last completed one.
    posted: u64,
    ended: u64,
    /// The last posted operation that reports its completion.
    told: u64,
    /// The last read that a caller has requested.
    last_read: u64,
    /// An address that was written to, if no read has been posted since.
    uncovered: Option<Remote>,
    /// The number of persists that were not yet requested from the target.
    unasked: usize,
    waiting_since: Option<Instant>,
    failed: Option<Failure>,
    spinner: Spinner,
    answers: Vec<Completion>,
    counts: Counts,
}

/// What an endpoint has done so far. Tests hold these counts, since emulation shows no speed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Calls that handed operations to the adapter.
    pub posts: u64,
    /// Writes whose bytes went with the request.
    pub inline_writes: u64,
    /// Polls of the TCP connection, which are system calls. Each arming of the queue has one too.
    pub tcp_polls: u64,
    /// Messages with which the target of a cache has answered.
    pub answers: u64,
}

struct Pending {
    op: OpId,
    kind: Kind,
    /// Its buffer in the staging memory.
    place: Option<(usize, usize)>,
    /// The number of its request, if the target caches.
    request: Option<u64>,
}

enum Kind {
    Refused(Refusal),
    /// Placed when the operation with this number has completed. `None` until a read follows the
    /// write.
    Write(Option<u64>),
    Read(u64),
    Checksum(u64),
    /// A persist that completes together with the writes before it.
    Kept(Option<u64>, PersistMethod),
    /// A persist that is requested from the target as soon as the writes before it are placed.
    Asked {
        key: RemoteKey,
        range: (u64, u64),
        placed: Option<u64>,
        asked: bool,
        answer: Option<Result<Outcome, Refusal>>,
    },
}

impl VerbsEndpoint {
    /// Connects the adapters for an admitted connection. If RDMA is required, it waits up to the
    /// connect timeout for a target that is loading the region.
    ///
    /// # Errors
    /// The unchanged connection, and why it has no adapter.
    pub fn attach(mut control: TcpEndpoint, options: &ConnectOptions) -> Result<Self, Box<Unattached>> {
        let patience = match options.rdma {
            Rdma::Require => options.connect_timeout,
            Rdma::Auto | Rdma::Off => Duration::ZERO,
        };
        match Attached::new(&mut control, patience) {
            Ok(attached) => Ok(Self::new(attached, control, options.clone())),
            Err(error) => Err(Box::new(Unattached { control, error })),
        }
    }

    pub(super) fn new(attached: Attached, control: TcpEndpoint, options: ConnectOptions) -> Self {
        // Keep only the features that both adapters support.
        let mut offer = attached.offer;
        offer.flush = offer.flush.filter(|_| attached.queue.can_flush());
        offer.publish &= attached.queue.can_publish();
        *control.route.lock() = Route {
            carrier: Carrier::Rdma,
            fallback: None,
        };
        let mut session = control.session().clone();
        session.persist = session.persist.map(|method| match method {
            PersistMethod::Declared => PersistMethod::Declared,
            _ if offer.read_back => PersistMethod::ReadBack,
            _ if offer.flush.is_some() => PersistMethod::RemoteFlush,
            method => method,
        });
        Self {
            queue: attached.queue,
            staging: attached.staging,
            requester: attached.requests.map(Requester::new),
            borrowed: VecDeque::new(),
            pinner: attached.pinner,
            control,
            session,
            offer,
            readiness: attached.readiness,
            pending: VecDeque::new(),
            transferred: VecDeque::new(),
            ready: VecDeque::new(),
            held: Held::default(),
            keeps_unsent: false,
            last_op: 0,
            posted: 0,
            ended: 0,
            told: 0,
            last_read: 0,
            uncovered: None,
            unasked: 0,
            waiting_since: None,
            failed: None,
            spinner: Spinner::new(options.spin, &INITIATOR_SPINNERS),
            answers: Vec::new(),
            counts: Counts::default(),
            options,
        }
    }

    /// What it has done so far.
    pub fn counts(&self) -> Counts {
        Counts {
            inline_writes: self.queue.inline_writes(),
            ..self.counts
        }
    }

    /// The settings of the connection between the adapters.
    ///
    /// # Errors
    /// The adapter's.
    pub fn settings(&self) -> io::Result<PathSettings> {
        self.queue.settings()
    }

    fn next_op(&mut self) -> OpId {
        self.last_op += 1;
        OpId(self.last_op)
    }

    /// Performs the checks of the target: an adapter would not refuse the operation but end the
    /// connection.
    fn check(&self, key: RemoteKey, write: bool, offset: u64, len: u64) -> Result<(), Refusal> {
        let access = self.access(key)?;
        if len > u64::from(MAX_OP_BYTES) {
            return Err(Refusal::Limit {
                what: "bytes in one operation".into(),
                limit: MAX_OP_BYTES.into(),
            });
        }
        check_access(access.rights, write, offset, len, access.len).map(|_| ())
    }

    fn access(&self, key: RemoteKey) -> Result<&AccessInfo, Refusal> {
        let access = self.session.access.iter().find(|access| access.key == key);
        access.ok_or(Refusal::UnknownKey { key: key.0 })
    }

    fn push(&mut self, kind: Kind, place: Option<(usize, usize)>) -> OpId {
        let op = self.next_op();
        let request = self.requester.as_mut().and_then(Requester::complete);
        self.pending.push_back(Pending {
            op,
            kind,
            place,
            request,
        });
        op
    }

    fn check_alive(&self) -> Result<(), FabricError> {
        self.failed
            .as_ref()
            .map_or(Ok(()), |failure| Err(failure.error()))
    }

    /// Allocates `len` bytes of staging memory. Waits for space if necessary.
    fn place(&mut self, len: usize) -> Result<usize, FabricError> {
        loop {
            if self.has_window()
                && let Some(at) = self.staging.take(len)
            {
                return Ok(at);
            }
            self.exchange()?;
        }
    }

    /// Posted operations that have not completed.
    fn in_flight(&self) -> usize {
        self.pending.len() + self.transferred.len()
    }

    fn has_window(&self) -> bool {
        self.in_flight() < self.options.window_ops.max(1)
            && self.requester.as_ref().is_none_or(Requester::has_room)
    }

    /// Since when the target or its adapter has owed an answer without a sign of life.
    fn silent_since(&self) -> Option<Instant> {
        let target = self.requester.as_ref().and_then(Requester::silent_since);
        self.waiting_since.into_iter().chain(target).min()
    }

    fn await_window(&mut self) -> Result<(), FabricError> {
        while !self.has_window() {
            self.exchange()?;
        }
        Ok(())
    }

    /// Makes progress once. Waits if none is possible yet.
    fn exchange(&mut self) -> Result<(), FabricError> {
        self.cover()?;
        if !self.advance()? {
            self.block(self.options.op_timeout)?;
        }
        Ok(())
    }

    /// Waits until the queue has room for `count` operations, and for what covers them.
    fn reserve(&mut self, count: usize) -> Result<(), FabricError> {
        while self.posted - self.ended + count as u64 >= u64::from(DEPTH) {
            self.exchange()?;
        }
        Ok(())
    }

    /// Posts the reads of a checked range. Returns the number of the last one.
    fn read_range(&mut self, key: RemoteKey, offset: u64, mut into: Local) -> Result<u64, FabricError> {
        let mut last = self.ended;
        for (remote, len) in self.pieces(key, offset, into.len() as u64)? {
            last = self.read_into(into.split_to(len), remote);
            self.last_read = last;
        }
        Ok(last)
    }

    /// Posts a read. The caller has reserved room in the queue. Returns the operation's number.
    fn read_into(&mut self, local: Local, remote: Remote) -> u64 {
        self.posted += 1;
        self.queue.post(Work::Read { local }, remote, self.posted);
        self.told = self.posted;
        self.covered_by(self.posted);
        self.posted
    }

    /// Hands the posted operations to the adapter.
    fn submit(&mut self) -> Result<(), FabricError> {
        let has_submitted = self.queue.submit();
        if has_submitted.map_err(|error| self.fail_with_reason(&error))? {
            self.counts.posts += 1;
            if self.ended < self.told {
                self.waiting_since.get_or_insert_with(Instant::now);
            }
        }
        Ok(())
    }

    /// The pieces of a checked range. Waits until the queue has room for one operation per piece.
    fn pieces(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<Vec<(Remote, usize)>, FabricError> {
        let pieces = self.offer.pieces(key, offset..offset + len);
        let pieces: Vec<_> = pieces
            .map(|(remote, len)| (remote, usize::try_from(len).unwrap_or(usize::MAX)))
            .collect();
        self.reserve(pieces.len())?;
        Ok(pieces)
    }

    /// Posts a doorbell or a read after the writes that nothing covers yet, and hands everything to
    /// the adapter.
    fn cover(&mut self) -> Result<(), FabricError> {
        self.check_alive()?;
        self.ring_doorbell();
        if let Some(remote) = self.uncovered {
            // One byte is enough, and every written range has at least one.
            self.read_into(self.staging.local(self.staging.spare(), 1), remote);
        }
        self.submit()
    }

    /// Records that everything written before `number` is placed when operation `number` has
    /// completed.
    fn covered_by(&mut self, number: u64) {
        if self.uncovered.take().is_none() {
            return;
        }
        for pending in self.pending.iter_mut().rev() {
            match &mut pending.kind {
                // If a write is covered, all writes before it are, too.
                Kind::Write(Some(_)) => break,
                Kind::Write(through) | Kind::Kept(through, _) | Kind::Asked { placed: through, .. } => {
                    through.get_or_insert(number);
                }
                _ => {}
            }
        }
    }

    fn post_reading(
        &mut self,
        key: RemoteKey,
        offset: u64,
        len: u32,
        kind: fn(u64) -> Kind,
    ) -> Result<OpId, FabricError> {
        self.check_alive()?;
        if let Err(refusal) = self.check(key, false, offset, len.into()) {
            self.await_window()?;
            return Ok(self.push(Kind::Refused(refusal), None));
        }
        let len = len as usize;
        let place = self.place(len)?;
        let last = self.read_range(key, offset, self.staging.local(place, len))?;
        Ok(self.push(kind(last), Some((place, len))))
    }

    /// The number of the operation that completes when everything written so far is placed. `None`
    /// if a read has to be posted first.
    fn placed(&self) -> Option<u64> {
        self.uncovered.is_none().then_some(self.told)
    }
}

impl Endpoint for VerbsEndpoint {
    fn session(&self) -> &SessionInfo {
        &self.session
    }

    fn post_write(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
    ) -> Result<OpId, FabricError> {
        self.post_write_from(key, offset, parts, &[])
    }

    fn post_write_from(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
    ) -> Result<OpId, FabricError> {
        self.write(key, offset, self.sources(parts, buffers))
    }

    fn borrows(&self) -> bool {
        self.pinner.is_some()
    }

    fn end_loans(&mut self) -> Result<(), FabricError> {
        self.return_lent_memory()
    }

    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        self.read_in_place((key, offset), into, arrived)
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        if self.must_hold(len as usize) {
            return self.hold(HeldOp::Read(key, offset, len));
        }
        self.post_reading(key, offset, len, Kind::Read)
    }

    /// Reads the bytes and computes the checksum here: the target's processor takes no part.
    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        if self.must_hold(len as usize) {
            return self.hold(HeldOp::Checksum(key, offset, len));
        }
        self.post_reading(key, offset, len, Kind::Checksum)
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        self.check_alive()?;
        if self.must_hold(0) {
            return self.hold(HeldOp::Persist(key, offset, len));
        }
        self.await_window()?;
        let checked = self
            .access(key)
            .and_then(|access| check_access(access.rights, true, offset, len, access.len));
        let method = self.session.persist.ok_or(Refusal::NotPersistent);
        let method = match checked.and(method) {
            Err(refusal) => return Ok(self.push(Kind::Refused(refusal), None)),
            Ok(method) => method,
        };
        match self.offer.flush {
            _ if self.requester.is_some() => {
                self.post_request(Request {
                    kind: RequestKind::Persist,
                    key,
                    offset,
                    len,
                })?;
                Ok(self.push(Kind::Kept(self.placed(), method), None))
            }
            _ if self.offer.read_back => {
                let placed = self.placed();
                Ok(self.push(Kind::Kept(placed, method), None))
            }
            Some(flush_key) => {
                let flushes: Vec<_> = self.offer.flushes(key, offset..offset + len).collect();
                for (remote, len) in flushes {
                    // One at a time: a long range may need more flushes than the queue can hold.
                    self.reserve(1)?;
                    let len = usize::try_from(len)
                        .map_err(|_| FabricError::Protocol("a flush beyond memory".into()))?;
                    let key = flush_key;
                    let remote = Remote { key, ..remote };
                    self.posted += 1;
                    self.queue.post(Work::Flush { len }, remote, self.posted);
                    self.told = self.posted;
                }
                Ok(self.push(Kind::Kept(Some(self.told), method), None))
            }
            None => {
                let kind = Kind::Asked {
                    key,
                    range: (offset, len),
                    placed: self.placed(),
                    asked: false,
                    answer: None,
                };
                self.unasked += 1;
                Ok(self.push(kind, None))
            }
        }
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.cover()
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        let mut advanced = self.cover().and_then(|()| self.advance());
        // A caller that gets no completions may wait for the descriptor next. That is safe at any
        // time, since the queue is armed or has signalled. In the latter case the caller spins.
        let is_early = |since: Instant| since.elapsed() < self.options.spin;
        if advanced.is_ok() && self.ready.is_empty() && !self.silent_since().is_some_and(is_early) {
            advanced = self.advance_for_wait();
        }
        let advanced = advanced.map(drop);
        self.deliver(advanced, completions)
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        let advanced = self.await_completions(timeout);
        self.deliver(advanced, completions)
    }

    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.control.pulse(key)
    }

    fn outstanding(&self) -> usize {
        self.held.len() + self.in_flight() + self.ready.len()
    }

    fn silent_for(&self) -> Duration {
        let adapter = self
            .silent_since()
            .map_or(Duration::ZERO, |since| since.elapsed());
        adapter.max(self.control.silent_for())
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.options.op_timeout = timeout;
        self.control.set_timeout(timeout);
    }

    fn keep_unsent(&mut self) {
        self.keeps_unsent = true;
        self.control.keep_unsent();
    }

    /// Only the target of a cache lets writes wait for its disk.
    fn track_contact(&mut self, contact: &Contact) {
        if self.requester.is_some() {
            self.control.track_contact(contact);
            // The target must have the request before it gets busy. A poll reports an error.
            let _ = self.control.flush();
        }
    }

    fn has_unsent(&self) -> bool {
        !self.held.is_empty() || self.control.has_unsent()
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        Some(self.readiness.as_fd())
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.control.socket()
    }

    fn max_op_bytes(&self) -> u32 {
        MAX_OP_BYTES
    }
}
