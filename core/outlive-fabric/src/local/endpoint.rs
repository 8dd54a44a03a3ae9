//! A connection over TCP whose writes and long reads use the target's memory directly.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::{Range, RangeInclusive};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use super::offer::Offer;
use super::window::{Reader, Writer};
use crate::tcp::{AttachStep, TcpEndpoint};
use crate::{
    Carrier, Completion, Contact, Endpoint, FabricError, OpId, Outcome, Pulse, Refusal, RemoteKey,
    SessionInfo, Ticket,
};

/// Asking for the memory and opening it takes about as long as this many writes over TCP, or as
/// reading this many bytes. A connection asks only after it has done as much, so a takeover's first
/// commit does not wait for it.
const WRITES_BEFORE_ASKING: u64 = 16;
const BYTES_BEFORE_ASKING: u64 = 4 << 20;
/// A direct read ends with a round trip, too, so a shorter one gains nothing.
const DIRECT_READ_BYTES: usize = 64 << 10;
/// A write completes only if the connection was known to be alive at most this long ago. A target
/// that has died has lost its memory, and no other target is granted the region so soon.
const ALIVE_WITHIN: Duration = Duration::from_micros(100);

/// An endpoint that shares memory with its target where it can (see [the module](super)), and
/// otherwise is the TCP endpoint that it wraps.
///
/// A direct write has completed when its post returns. [`readiness`](Endpoint::readiness) does not
/// show that, so poll before waiting on it.
pub struct LocalEndpoint {
    control: TcpEndpoint,
    reader: Shortcut<Reader>,
    writer: Shortcut<Writer>,
    /// The number of direct writes so far, by which the numbers of `control` lag behind.
    direct_writes: u64,
    last_op: u64,
    /// From the first direct write on, the operations that were not delivered. Adjacent direct
    /// writes share an entry, so the window of `control` bounds it.
    pending: VecDeque<Pending>,
    undelivered: usize,
    /// Spans the bytes that the outstanding operations of `control` read or write. A direct write
    /// to them would overtake those operations.
    in_use: Option<Range<u64>>,
    /// Completions of `control`. Empty between calls, and kept to reuse its allocation.
    answers: Vec<Completion>,
    /// When `control` last showed that the target is alive.
    alive: Instant,
}

enum Shortcut<T> {
    /// Not requested yet. Holds the amount of work done over TCP so far.
    After(u64),
    Open(T),
    Unavailable,
}

enum Pending {
    Placed(RangeInclusive<u64>),
    OverTcp(OpId),
}

impl<T> Shortcut<T> {
    /// Counts work over TCP, and asks for the memory once there was `enough`.
    fn get(
        &mut self,
        control: &mut TcpEndpoint,
        (step, open): (AttachStep, fn(Offer) -> io::Result<T>),
        (work, enough): (u64, u64),
    ) -> Result<Option<&mut T>, FabricError> {
        if let Self::After(done) = self {
            *done += work;
            if *done > enough && control.outstanding() == 0 {
                control.begin_attach(step)?;
                let answer = control.end_attach()?.map_err(io::Error::other);
                let offer =
                    answer.and_then(|bytes| Offer::decode(&bytes).ok_or(io::ErrorKind::InvalidData.into()));
                let opened = offer.and_then(open);
                let opened =
                    opened.inspect_err(|error| tracing::debug!(%error, ?step, "memory is not shared"));
                // A writer whose commits go over TCP does not count as sharing for its long reads.
                let writes = control.session().access.iter().any(|it| it.rights.allows_write());
                if opened.is_ok() && (matches!(step, AttachStep::LocalWrites) || !writes) {
                    control.route.lock().carrier = Carrier::SharedMemory;
                }
                *self = opened.map_or(Self::Unavailable, Self::Open);
            }
        }
        Ok(match self {
            Self::Open(open) => Some(open),
            Self::After(_) | Self::Unavailable => None,
        })
    }
}

impl LocalEndpoint {
    /// Wraps a connection if its target may be on this host, and can share memory.
    pub fn around(control: TcpEndpoint) -> Box<dyn Endpoint> {
        match control.may_be_local() {
            true => Box::new(Self::after(control, 0, 0)),
            false => Box::new(control),
        }
    }

    /// Wraps a connection to a target of this build, and asks for its memory at the first write or
    /// long read. For tests of the shared memory itself.
    #[doc(hidden)]
    pub fn eager(control: TcpEndpoint) -> Self {
        Self::after(control, WRITES_BEFORE_ASKING, BYTES_BEFORE_ASKING)
    }

    fn after(control: TcpEndpoint, writes: u64, bytes_read: u64) -> Self {
        Self {
            control,
            reader: Shortcut::After(bytes_read),
            writer: Shortcut::After(writes),
            direct_writes: 0,
            last_op: 0,
            pending: VecDeque::new(),
            undelivered: 0,
            in_use: None,
            answers: Vec::new(),
            alive: Instant::now(),
        }
    }

    /// The bytes that `control` may still read or write.
    fn in_use(&mut self) -> &mut Option<Range<u64>> {
        if self.control.outstanding() == 0 {
            self.in_use = None;
        }
        &mut self.in_use
    }

    /// Notes that `control` is about to get an operation on these bytes.
    fn will_use(&mut self, offset: u64, len: u64) {
        let end = offset.saturating_add(len);
        let span = self.in_use().get_or_insert(offset..end);
        *span = span.start.min(offset)..span.end.max(end);
    }

    /// Records an operation that `control` has taken.
    fn over_tcp(&mut self, op: OpId) -> OpId {
        self.last_op = op.0 + self.direct_writes;
        if self.direct_writes > 0 {
            self.pending.push_back(Pending::OverTcp(OpId(self.last_op)));
            self.undelivered += 1;
        }
        OpId(self.last_op)
    }

    fn placed(&mut self) -> OpId {
        self.direct_writes += 1;
        self.undelivered += 1;
        self.last_op += 1;
        match self.pending.back_mut() {
            Some(Pending::Placed(ops)) if *ops.end() + 1 == self.last_op => {
                *ops = *ops.start()..=self.last_op
            }
            _ => self
                .pending
                .push_back(Pending::Placed(self.last_op..=self.last_op)),
        }
        OpId(self.last_op)
    }

    /// Delivers the operations up to the first one that `answers` does not complete.
    fn deliver(&mut self, completions: &mut Vec<Completion>) -> usize {
        let (before, mut answers) = (completions.len(), self.answers.drain(..));
        while let Some(pending) = self.pending.front() {
            match pending {
                Pending::Placed(ops) => completions.extend(ops.clone().map(|op| Completion {
                    op: OpId(op),
                    result: Ok(Outcome::Placed),
                })),
                Pending::OverTcp(op) => match answers.next() {
                    Some(answer) => completions.push(Completion { op: *op, ..answer }),
                    None => break,
                },
            }
            self.pending.pop_front();
        }
        self.undelivered -= completions.len() - before;
        completions.len() - before
    }
}

impl Endpoint for LocalEndpoint {
    fn session(&self) -> &SessionInfo {
        self.control.session()
    }

    fn post_write(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
    ) -> Result<OpId, FabricError> {
        let asking = (AttachStep::LocalWrites, Writer::open as fn(_) -> _);
        let most = u64::from(self.control.max_op_bytes());
        let len = parts.iter().map(|part| part.len() as u64).sum();
        let overlaps = |span: &Range<u64>| span.start < offset.saturating_add(len) && offset < span.end;
        let would_overtake = self.in_use().as_ref().is_some_and(overlaps);
        let work = (1, WRITES_BEFORE_ASKING);
        if let Some(writer) = self.writer.get(&mut self.control, asking, work)?
            && len <= most
            && !would_overtake
            && writer.write((key, offset), len, parts)
        {
            return Ok(self.placed());
        }
        // If the window has declined, the target says why: it refuses the write, or has stopped the
        // connection. Later writes follow this one: a reader that sees one of them must see it,
        // too.
        self.will_use(0, u64::MAX);
        let op = self.control.post_write(key, offset, parts)?;
        Ok(self.over_tcp(op))
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.will_use(offset, len.into());
        let op = self.control.post_read(key, offset, len)?;
        Ok(self.over_tcp(op))
    }

    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        self.will_use(offset, len.into());
        let op = self.control.post_checksum(key, offset, len)?;
        if self.direct_writes > 0 {
            // No later write will send this request, and the target should compute the checksum
            // while the next write is copied.
            self.control.flush()?;
        }
        Ok(self.over_tcp(op))
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        let op = self.control.post_persist(key, offset, len)?;
        Ok(self.over_tcp(op))
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.control.flush()
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        if self.direct_writes == 0 {
            return self.control.poll(completions);
        }
        let now = Instant::now();
        // With nothing to deliver, the caller asks whether the connection is lost.
        if self.undelivered == 0 || self.control.outstanding() > 0 || now - self.alive > ALIVE_WITHIN {
            // If it has completions, it defers an error to its next call.
            if self.control.poll(&mut self.answers)? == 0 {
                self.alive = now;
            }
        }
        Ok(self.deliver(completions))
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        if self.direct_writes == 0 {
            return self.control.wait(completions, timeout);
        }
        if let count @ 1.. = self.poll(completions)? {
            return Ok(count);
        }
        self.control.wait(&mut self.answers, timeout)?;
        Ok(self.deliver(completions))
    }

    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        let mut done = 0;
        if into.len() >= DIRECT_READ_BYTES {
            let asking = (AttachStep::LocalReads, Reader::open as fn(_) -> _);
            let work = (into.len() as u64, BYTES_BEFORE_ASKING);
            if let Some(reader) = self.reader.get(&mut self.control, asking, work)? {
                let but_last = into.len() - 1;
                done = reader.read((key, offset), &mut into[..but_last], arrived);
            }
        }
        // At least the last byte comes from the target. Its answer shows that the connection still
        // had its rights, and the medium had not failed, when the others were read.
        self.control
            .read(key, offset + done as u64, &mut into[done..], arrived)
    }

    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.control.pulse(key)
    }

    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        self.control.redeem(ticket)?;
        // The keys are new. A target that has offered writes takes no other ticket.
        self.reader = Shortcut::After(0);
        self.control.route.lock().carrier = Carrier::Tcp;
        Ok(())
    }

    fn reads_in_order(&self) -> bool {
        self.control.reads_in_order()
    }

    fn outstanding(&self) -> usize {
        match self.direct_writes {
            0 => self.control.outstanding(),
            _ => self.undelivered,
        }
    }

    fn silent_for(&self) -> Duration {
        self.control.silent_for()
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.control.set_timeout(timeout);
    }

    fn keep_unsent(&mut self) {
        // Such a caller has several connections, and learns of completions by their readiness.
        if let Shortcut::After(_) = self.writer {
            self.writer = Shortcut::Unavailable;
        }
        self.control.keep_unsent();
    }

    fn track_contact(&mut self, contact: &Contact) {
        self.control.track_contact(contact);
    }

    fn has_unsent(&self) -> bool {
        self.control.has_unsent()
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        self.control.readiness()
    }

    fn max_op_bytes(&self) -> u32 {
        self.control.max_op_bytes()
    }
}
