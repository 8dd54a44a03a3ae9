//! The initiator's side of a TCP connection.
//!
//! Small operations are gathered and sent together. A large write is sent from the caller's memory
//! without a copy. The socket never blocks: while a send has to wait, incoming data is received, so
//! that two sides that both want to send cannot deadlock.

mod exchange;
mod unsent;

use std::io::IoSlice;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use self::unsent::Unsent;
use super::ConnectOptions;
use super::answers::{Answers, Failure};
use super::arrivals::{self, SendTimes};
use super::frame::{AttachStep, MAKES_REQUESTS, Op, OpFrame};
use super::handshake::initiator;
use super::handshake::messages::{HelloError, Reply};
use super::redeem;
use super::sink::Sink;
use super::socket;
use super::wire::Wire;
use crate::proof::{Handshake, Proof};
use crate::route::OwnRoute;
use crate::spin::{INITIATOR_SPINNERS, Spinner};
use crate::{
    Completion, Contact, Endpoint, FabricError, OpId, Outcome, Pulse, Refusal, RemoteKey, SessionInfo, Ticket,
};

/// Writes up to this size are gathered, so that they share a send with later operations. Longer
/// ones are sent from the caller's memory.
const GATHER_BYTES: usize = 32 << 10;
/// The time-out of one step of attaching an adapter. The target itself gives up after half of it.
const ATTACHING: Duration = Duration::from_secs(10);
/// The timeout of one wait for the answers of a long read. The operation time-out decides when to
/// give up.
const LOOK: Duration = Duration::from_secs(1);
/// For a read of at least this size, the destination is populated (allocated by the kernel) while
/// the read is in flight. New memory may otherwise take longer than the transfer.
const POPULATED_BYTES: u64 = 128 << 10;
/// Gathered operations are sent at the latest at this size. Larger sends gain nothing.
const SEND_BYTES: usize = 64 << 10;

/// Connects to the target at `address` (`host:port`) and uses up `ticket`, once each side has
/// proven to the other that it knows the ticket's secret.
///
/// # Errors
/// [`FabricError::Connect`] when the target does not answer, [`FabricError::Refused`] with the
/// target's reason, [`FabricError::Impostor`] when the side that answers cannot prove that it is
/// the ticket's target.
pub fn connect(address: &str, ticket: &Ticket, options: &ConnectOptions) -> Result<TcpEndpoint, FabricError> {
    let established = initiator::connect(address, ticket, options)?;
    Ok(TcpEndpoint {
        wire: established.wire,
        session: established.session,
        max_op_bytes: established.max_op_bytes,
        caches: established.caches,
        receives: 0,
        sent_bytes: 0,
        send_times: None,
        answers: Answers::new(),
        unsent: Unsent::new(),
        keeps_unsent: false,
        is_full: false,
        last_op: 0,
        on_way: 0,
        waiting_since: None,
        failed: None,
        spinner: Spinner::new(options.spin, &INITIATOR_SPINNERS),
        filled: Vec::new(),
        handshake: established.handshake,
        adapter_proof: established.adapter_proof,
        options: options.clone(),
        route: OwnRoute::default(),
    })
}

/// One connection to a target over TCP.
///
/// Used from one thread at a time. Completions that arrive during a post are kept until
/// [`poll`](Endpoint::poll) or [`wait`](Endpoint::wait) delivers them: poll before waiting on
/// [`readiness`](Endpoint::readiness). Dropping it closes the connection. Gathered operations are
/// then sent only as far as the socket accepts them immediately.
pub struct TcpEndpoint {
    wire: Wire,
    session: SessionInfo,
    max_op_bytes: u32,
    caches: bool,
    receives: u64,
    /// Bytes that the wire has accepted since the handshake.
    sent_bytes: u64,
    /// Present once the target was asked to report arrivals.
    send_times: Option<SendTimes>,
    options: ConnectOptions,
    answers: Answers,
    unsent: Unsent,
    /// Whether a post keeps the bytes that the socket does not accept immediately, instead of
    /// waiting.
    keeps_unsent: bool,
    /// Whether the socket did not accept all bytes of the last send.
    is_full: bool,
    last_op: u64,
    /// The last operation of which at least a part was sent.
    on_way: u64,
    /// Since when a sent operation has been unanswered without any sign of progress.
    waiting_since: Option<Instant>,
    failed: Option<Failure>,
    spinner: Spinner,
    /// The completions of reads that fill. Empty between such reads, and reused to avoid
    /// allocations.
    filled: Vec<Completion>,
    handshake: Handshake,
    adapter_proof: Proof,
    /// The providers that wrap this endpoint keep it up to date.
    pub(crate) route: OwnRoute,
}

impl TcpEndpoint {
    /// The address of the target.
    pub(crate) fn peer_addr(&self) -> std::io::Result<SocketAddr> {
        self.wire.stream().peer_addr()
    }

    /// Whether bytes wait for room in the socket.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full || self.wire.has_unsent()
    }

    /// If contact is tracked, the next poll sends a few bytes whose arrival the target reports.
    /// Returns whether it is.
    pub(crate) fn probe_contact(&mut self) -> bool {
        if self.send_times.is_some() && self.unsent.is_empty() {
            self.unsent.push(&arrivals::REQUEST);
        }
        self.send_times.is_some()
    }

    /// The socket.
    pub(crate) fn as_fd(&self) -> BorrowedFd<'_> {
        self.wire.as_fd()
    }

    /// Whether the target has an address of this host.
    pub(crate) fn may_be_local(&self) -> bool {
        let is_here = |peer: SocketAddr| {
            let own = || self.wire.stream().local_addr();
            peer.ip().is_loopback() || own().is_ok_and(|own| own.ip() == peer.ip())
        };
        self.peer_addr().is_ok_and(is_here)
    }

    /// Whether the target's adapter reaches a cache of its medium.
    pub(crate) fn target_caches(&self) -> bool {
        self.caches
    }

    /// Changes whenever a poll finds that the target has sent something, such as a keepalive.
    pub(crate) fn receives(&self) -> u64 {
        self.receives
    }

    /// The proof that this connection's adapter sends when it connects.
    pub(crate) fn adapter_proof(&self) -> &Proof {
        &self.adapter_proof
    }

    /// Sends one step of attaching an adapter. It completes like a read.
    pub(crate) fn begin_attach(&mut self, step: AttachStep) -> Result<(), FabricError> {
        if self.caches && step == AttachStep::Ask {
            self.unsent.push(&MAKES_REQUESTS);
        }
        self.post(Op::Attach(step), 0)?;
        self.flush()
    }

    /// Waits for the answer of [`begin_attach`](Self::begin_attach). Nothing else may be
    /// outstanding.
    pub(crate) fn end_attach(&mut self) -> Result<Result<Vec<u8>, Refusal>, FabricError> {
        // This takes the target longer than any operation.
        let usual = std::mem::replace(&mut self.options.op_timeout, ATTACHING);
        let answered = self.await_answer();
        self.options.op_timeout = usual;
        answered
    }

    /// Waits for the bytes that answer the only outstanding operation.
    fn await_answer(&mut self) -> Result<Result<Vec<u8>, Refusal>, FabricError> {
        let mut completions = Vec::new();
        while self.wait(&mut completions, LOOK)? == 0 {}
        match completions.remove(0).result {
            Ok(Outcome::Read(bytes)) => Ok(Ok(bytes)),
            Ok(_) => Err(FabricError::Protocol("another answer than was asked for".into())),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    fn post(&mut self, op: Op, bytes: u64) -> Result<OpId, FabricError> {
        self.check()?;
        self.await_window(bytes)?;
        self.gather(op);
        self.answers.expect(self.last_op, op, bytes);
        Ok(OpId(self.last_op))
    }

    fn has_window(&self, bytes: u64) -> bool {
        let (ops, window) = (self.options.window_ops.max(1), self.options.window_bytes);
        self.answers.has_window(ops, window, bytes)
    }

    fn await_window(&mut self, bytes: u64) -> Result<(), FabricError> {
        while !self.has_window(bytes) {
            self.exchange()?;
        }
        Ok(())
    }

    /// Posts a read whose bytes go to the caller's sink.
    fn post_filling(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<(), FabricError> {
        self.check()?;
        let op = Op::Read {
            key,
            offset,
            len: len.into(),
        };
        self.gather(op);
        self.answers.expect_filling(self.last_op, len);
        Ok(())
    }

    /// Numbers an operation and appends its header to the unsent bytes.
    fn gather(&mut self, op: Op) {
        self.last_op += 1;
        let tag = u32::try_from(self.last_op & u64::from(u32::MAX)).expect("masked to 32 bits");
        self.unsent.push(&OpFrame { tag, op }.encode());
    }
}

impl Endpoint for TcpEndpoint {
    fn session(&self) -> &SessionInfo {
        &self.session
    }

    fn post_write(
        &mut self,
        key: RemoteKey,
        offset: u64,
        parts: &[IoSlice<'_>],
    ) -> Result<OpId, FabricError> {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        let len = total as u64;
        if len > u64::from(self.max_op_bytes) {
            return self.post(Op::Oversize { len }, 0);
        }
        let op = self.post(Op::Write { key, offset, len }, len)?;
        if total > GATHER_BYTES {
            self.send_parts(parts)?;
        } else {
            parts.iter().for_each(|part| self.unsent.push(part));
            self.send_if_worth()?;
        }
        Ok(op)
    }

    fn post_read(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        // The target refuses a read that is too long, so it transfers nothing.
        let bytes = if len > self.max_op_bytes {
            0
        } else {
            u64::from(len)
        };
        let op = self.post(
            Op::Read {
                key,
                offset,
                len: u64::from(len),
            },
            bytes,
        )?;
        self.send_if_worth()?;
        Ok(op)
    }

    fn post_checksum(&mut self, key: RemoteKey, offset: u64, len: u32) -> Result<OpId, FabricError> {
        let len = len.into();
        let op = self.post(Op::Checksum { key, offset, len }, 0)?;
        self.send_if_worth()?;
        Ok(op)
    }

    fn post_persist(&mut self, key: RemoteKey, offset: u64, len: u64) -> Result<OpId, FabricError> {
        let op = self.post(Op::Persist { key, offset, len }, 0)?;
        self.send_if_worth()?;
        Ok(op)
    }

    fn flush(&mut self) -> Result<(), FabricError> {
        self.check()?;
        self.send_unsent()?;
        while !self.keeps_unsent && self.has_unsent() {
            self.exchange()?;
        }
        Ok(())
    }

    fn poll(&mut self, completions: &mut Vec<Completion>) -> Result<usize, FabricError> {
        let advanced = self.advance(&mut Sink::new(&mut [], &mut |_| {}));
        self.deliver(advanced, completions)
    }

    fn wait(&mut self, completions: &mut Vec<Completion>, timeout: Duration) -> Result<usize, FabricError> {
        self.wait_with(completions, timeout, &mut Sink::new(&mut [], &mut |_| {}))
    }

    fn read(
        &mut self,
        key: RemoteKey,
        offset: u64,
        into: &mut [u8],
        arrived: &mut dyn FnMut(&[u8]),
    ) -> Result<Result<(), Refusal>, FabricError> {
        let (mut posted, total) = (0, into.len() as u64);
        let mut sink = Sink::new(into, arrived);
        let mut outcome = Ok(());
        let mut is_populated = total < POPULATED_BYTES;
        let mut completions = std::mem::take(&mut self.filled);
        while self.answers.undelivered() > 0 || (posted < total && outcome.is_ok()) {
            while posted < total && outcome.is_ok() {
                let most = u64::from(self.max_op_bytes);
                let len = u32::try_from((total - posted).min(most)).expect("at most a u32");
                // A post must not block here: data that arrives during the wait would not go to the
                // caller's memory.
                if !self.has_window(len.into()) {
                    break;
                }
                self.post_filling(key, offset + posted, len)?;
                posted += u64::from(len);
            }
            if !is_populated {
                self.send_unsent()?;
                sink.populate();
                is_populated = true;
            }
            self.wait_with(&mut completions, LOOK, &mut sink)?;
            for completion in completions.drain(..) {
                outcome = outcome.and(completion.result.map(|_| ()));
            }
        }
        self.filled = completions;
        Ok(outcome)
    }

    fn pulse(&mut self, key: RemoteKey) -> Result<Option<Pulse>, FabricError> {
        self.post(Op::Pulse { key }, 0)?;
        let answer = self.await_answer()?.map_err(FabricError::Refused)?;
        let broken = || FabricError::Protocol("a pulse of another form".into());
        Pulse::decode(&answer).map(Some).ok_or_else(broken)
    }

    fn redeem(&mut self, ticket: &Ticket) -> Result<(), FabricError> {
        let transcript = self.handshake.about(ticket);
        self.post(Op::Redeem { ticket: ticket.id }, 0)?;
        self.unsent.push(&transcript.client_proof());
        let answer = self.await_answer()?.map_err(FabricError::Refused)?;
        let reply = redeem::open_answer(&answer, &transcript);
        match reply.map_err(|error| FabricError::Protocol(error.to_string()))? {
            Some(Reply::Welcome {
                session,
                max_op_bytes,
            }) => {
                (self.session, self.max_op_bytes) = (session, max_op_bytes);
                self.adapter_proof = transcript.adapter_proof();
                Ok(())
            }
            Some(_) => Err(FabricError::Protocol(HelloError::OutOfTurn.to_string())),
            None => Err(FabricError::Impostor {
                address: self
                    .peer_addr()
                    .map_or_else(|_| "the other side".to_owned(), |address| address.to_string()),
            }),
        }
    }

    fn reads_in_order(&self) -> bool {
        true
    }

    fn outstanding(&self) -> usize {
        self.answers.undelivered()
    }

    fn silent_for(&self) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn set_timeout(&mut self, timeout: Duration) {
        self.options.op_timeout = timeout;
    }

    fn keep_unsent(&mut self) {
        self.keeps_unsent = true;
    }

    fn track_contact(&mut self, contact: &Contact) {
        if self.send_times.is_some() {
            return;
        }
        // A report proves only when its bytes entered the socket, so they should not wait there.
        if let Err(error) = socket::shorten_queue(self.wire.stream()) {
            tracing::debug!(%error, "the socket keeps its long queue");
        }
        self.keeps_unsent = true;
        self.send_times = Some(SendTimes::new(contact.clone()));
        self.unsent.push(&arrivals::REQUEST);
    }

    fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || self.wire.has_unsent()
    }

    fn readiness(&self) -> Option<BorrowedFd<'_>> {
        Some(self.wire.as_fd())
    }

    fn max_op_bytes(&self) -> u32 {
        self.max_op_bytes
    }
}

impl Drop for TcpEndpoint {
    fn drop(&mut self) {
        if self.failed.is_some() {
            return;
        }
        let tag = u32::try_from((self.last_op + 1) & u64::from(u32::MAX)).expect("masked to 32 bits");
        let close = OpFrame { tag, op: Op::Close }.encode();
        let parts = [IoSlice::new(self.unsent.bytes()), IoSlice::new(&close)];
        let _ = self.wire.send(&parts);
        if self.wire.direct().is_none() {
            let _ = self.wire.end();
        }
    }
}
