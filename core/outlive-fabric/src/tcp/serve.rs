//! Serving one admitted connection, on its own thread.
//!
//! The loop carries out the operations that have arrived and then answers them, with one flush for
//! all persists and one send for all answers. Then it waits for more: it spins briefly where that
//! pays, and blocks. The socket never blocks. Every wait also ends when the connection is told to
//! stop.

mod large_writes;
mod reads;
mod requests;

use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use self::large_writes::Body;
use super::Limits;
use super::arrivals;
use super::batch::{Batch, Ready, SmallWrite};
use super::buffers::{Inbox, Outbox};
use super::connection::TcpConnection;
use super::frame::{
    ANSWER_HEADER_BYTES, Answer, AttachStep, MAKES_REQUESTS, MAX_ANSWER_PAYLOAD_BYTES, OP_HEADER_BYTES, Op,
    OpFrame,
};
use super::line::{Attended, Line};
use super::memory::Memory;
use super::reason::{self, MAX_REASON_BYTES};
use super::redeem::Redeemer;
use super::socket::Received;
use crate::local::LocalSide;
use crate::proof::{PROOF_BYTES, Proof};
use crate::spin::{Spinner, TARGET_SPINNERS};
use crate::verbs::AdapterSide;
use crate::wait::{Interest, Wake};
use crate::{Admitted, CloseReason, PersistMethod, Refusal, Rights, TicketId};

/// The most that one receive takes: thousands of small frames in one system call.
const INBOX_BYTES: usize = 256 << 10;
/// The longest part of a read that is copied through the outbox. It still fits in the processor's
/// cache between the two copies.
const PART_BYTES: usize = 128 << 10;
/// A checksum is computed in blocks of this size. A block is small enough to stay in a cache near
/// the processor, and large enough to need few calls to the medium.
const SUMMED_BYTES: usize = 64 << 10;
/// The capacity for replies that wait to be sent: two parts of a read. A connection that does not
/// receive its replies blocks only its own thread.
const OUTBOX_BYTES: usize = 2 * (PART_BYTES + ANSWER_HEADER_BYTES);
/// A write of at least this length is received directly into the region's memory, and a read of at
/// least this length is sent directly from there.
const DIRECT_BYTES: u64 = 32 << 10;

const _: () = assert!(DIRECT_BYTES + OP_HEADER_BYTES as u64 <= INBOX_BYTES as u64 / 2);
const _: () = assert!(PART_BYTES <= MAX_ANSWER_PAYLOAD_BYTES as usize);
const _: () = assert!(ANSWER_HEADER_BYTES + MAX_REASON_BYTES as usize <= OUTBOX_BYTES);

/// The size of a connection's buffers, doubled to cover everything else that a connection
/// allocates.
pub(super) const CONNECTION_BYTES: usize = 2 * (INBOX_BYTES + OUTBOX_BYTES);

/// Whether there is enough memory to serve one more connection. To run out of memory later would
/// abort the process with all its connections. To check now refuses only this one.
pub(super) fn has_room() -> bool {
    Vec::<u8>::new().try_reserve_exact(CONNECTION_BYTES).is_ok()
}

/// Serves until the connection ends, and returns the reason. Sends the remaining answers where
/// possible. No byte is placed after it returns.
pub(super) fn serve(
    line: &Mutex<Line>,
    connection: &TcpConnection,
    admitted: Admitted,
    limits: &Limits,
    adapter: AdapterSide<'_>,
    redeemer: &Redeemer<'_>,
) -> CloseReason {
    let mut server = Server {
        connection,
        memory: Memory::new(admitted.exposure, Attended::new(line), connection),
        may_write: false,
        method: admitted.session.persist,
        limits,
        inbox: Inbox::new(INBOX_BYTES),
        body: None,
        among_large: false,
        is_buffered: false,
        batch: Batch::default(),
        answers: Vec::new(),
        outbox: Outbox::new(OUTBOX_BYTES),
        inside_part: false,
        last_op: 0,
        spinner: Spinner::new(limits.spin, &TARGET_SPINNERS),
        adapter,
        doorbell: None,
        local: LocalSide::default(),
        redeemer,
    };
    let Err(reason) = server.run();
    match &reason {
        // The initiator's process may have died right after it sent these writes, so they are still
        // placed.
        CloseReason::Closed => server.batch.place_staged(&mut server.memory),
        CloseReason::Stopped(refusal) => server.send_reason(refusal),
        CloseReason::Broken(why) => server.send_reason(&Refusal::Protocol(why.clone())),
    }
    reason
}

struct Server<'a> {
    connection: &'a TcpConnection,
    memory: Memory<'a>,
    /// Whether the connection has waited until it may write.
    may_write: bool,
    method: Option<PersistMethod>,
    limits: &'a Limits,
    inbox: Inbox,
    body: Option<Body>,
    /// The last write was a large one, so the next one probably is too.
    among_large: bool,
    /// The last attempt to receive directly into the memory was declined.
    is_buffered: bool,
    batch: Batch,
    /// Reused between batches to avoid allocations.
    answers: Vec<Ready>,
    outbox: Outbox,
    /// A part of a read was sent incompletely. Anything sent now would be taken for the rest of its
    /// bytes.
    inside_part: bool,
    last_op: u64,
    spinner: Spinner,
    /// Dropped together with the server, so a thread that waits for the connection to stop also
    /// waits for the adapter.
    adapter: AdapterSide<'a>,
    /// Dropped with the server for the same reason.
    local: LocalSide,
    /// Ends a wait at a stop or a doorbell. Present if the initiator's adapter makes requests.
    doorbell: Option<Wake>,
    redeemer: &'a Redeemer<'a>,
}

/// The error of a step is the reason why the connection ends. It ends the loop.
type Step<T> = Result<T, CloseReason>;

impl Server<'_> {
    fn run(&mut self) -> Result<!, CloseReason> {
        loop {
            self.carry_out()?;
            self.carry_out_requests()?;
            self.report_arrivals()?;
            // The answer of a large write is delayed, so that it shares a send with the answers of
            // operations that came directly after it.
            let may_go_with_more = self.among_large && self.body.is_none() && self.outbox.is_empty();
            if !self.batch.awaits_persist() && !may_go_with_more {
                self.answer_batch()?;
            }
            // An idle client sends nothing before it has its answer, so a receive would be wasted.
            let is_idle = self.spinner.is_quiet() && self.batch.is_empty() && self.body.is_none();
            if is_idle || !self.receive()? {
                self.answer_batch()?;
                self.await_input()?;
            }
        }
    }

    /// Carries out every complete operation in the inbox, and the available part of a large write.
    fn carry_out(&mut self) -> Step<()> {
        loop {
            self.check_stop()?;
            if self.body.is_some() {
                if self.place_from_inbox() {
                    continue;
                }
                return Ok(());
            }
            if self.inbox.bytes().starts_with(&arrivals::REQUEST) {
                self.inbox.consume(OP_HEADER_BYTES);
                self.memory.line.begin_reports();
                continue;
            }
            if self.inbox.bytes().starts_with(&MAKES_REQUESTS) {
                self.inbox.consume(OP_HEADER_BYTES);
                let address = self.memory.line.wire.stream().local_addr().map_err(lost)?;
                self.adapter.allow_cache(address.ip());
                continue;
            }
            let frame = OpFrame::decode(self.inbox.bytes()).map_err(|error| broken(&error))?;
            let Some(frame) = frame else {
                return Ok(());
            };
            let op = self.check_tag(frame.tag)?;
            if let Op::Write { len, .. } = frame.op {
                if len > u64::from(self.limits.max_op_bytes) {
                    return Err(broken(&format_args!(
                        "a write of {len} bytes is longer than was agreed"
                    )));
                }
                let whole = OP_HEADER_BYTES + usize::try_from(len).expect("bounded by a u32");
                if len < DIRECT_BYTES && self.inbox.bytes().len() < whole {
                    self.among_large = false;
                    return Ok(());
                }
            }
            if matches!(frame.op, Op::Redeem { .. })
                && self.inbox.bytes().len() < OP_HEADER_BYTES + PROOF_BYTES
            {
                return Ok(());
            }
            self.last_op = op;
            self.begin(op, frame.op)?;
            if self.batch.is_full() {
                self.answer_batch()?;
            }
        }
    }

    /// Queues an arrival report if one is due, so that it shares a packet with the answers.
    fn report_arrivals(&mut self) -> Step<()> {
        let Some(report) = self.memory.line.due_report(self.among_large) else {
            return Ok(());
        };
        self.check_stop()?;
        self.make_room(report.len())?;
        self.outbox.push(&report);
        if self.batch.awaits_persist() {
            // Those answers wait for the device.
            self.send_all()?;
        }
        Ok(())
    }

    /// Checks that the next header continues the numbering. Returns its operation's number.
    fn check_tag(&self, tag: u32) -> Step<u64> {
        let op = self.last_op + 1;
        if (op & u64::from(u32::MAX)) == u64::from(tag) {
            return Ok(op);
        }
        Err(broken(&format_args!("operation {op} is tagged {tag}")))
    }

    /// Begins an operation whose header is in the inbox, followed by the payload if it is a small
    /// write.
    fn begin(&mut self, op: u64, what: Op) -> Step<()> {
        match what {
            Op::Write { key, offset, len } if len < DIRECT_BYTES => {
                self.await_writable()?;
                self.among_large = false;
                let whole = OP_HEADER_BYTES + usize::try_from(len).expect("bounded by DIRECT_BYTES");
                let (frame, behind) = self.inbox.bytes().split_at(whole);
                let write = SmallWrite {
                    op,
                    key,
                    offset,
                    bytes: &frame[OP_HEADER_BYTES..],
                    is_last: behind.is_empty(),
                };
                self.batch.write(&mut self.memory, &write);
                self.inbox.consume(whole);
            }
            Op::Write { key, offset, len } => {
                self.await_writable()?;
                self.inbox.consume(OP_HEADER_BYTES);
                self.begin_large_write(op, key, offset, len);
            }
            Op::Read { key, offset, len } => {
                self.inbox.consume(OP_HEADER_BYTES);
                self.read(op, key, offset, len)?;
            }
            Op::Checksum { key, offset, len } => {
                self.inbox.consume(OP_HEADER_BYTES);
                self.checksum(op, key, offset, len)?;
            }
            Op::Persist { key, offset, len } => {
                self.inbox.consume(OP_HEADER_BYTES);
                self.batch.persist(&mut self.memory, op, key, offset, len);
            }
            Op::Pulse { key } => {
                self.inbox.consume(OP_HEADER_BYTES);
                self.pulse(op, key)?;
            }
            Op::Oversize { .. } => {
                self.inbox.consume(OP_HEADER_BYTES);
                let refusal = op_limit(self.limits);
                self.batch.refuse(&mut self.memory, op, refusal);
            }
            Op::Attach(step) => {
                self.inbox.consume(OP_HEADER_BYTES);
                self.attach(op, step)?;
            }
            Op::Redeem { ticket } => {
                self.inbox.consume(OP_HEADER_BYTES);
                let mut proof = Proof::default();
                proof.copy_from_slice(&self.inbox.bytes()[..PROOF_BYTES]);
                self.inbox.consume(PROOF_BYTES);
                self.redeem(op, ticket, &proof)?;
            }
            Op::Close => {
                self.answer_batch()?;
                return Err(CloseReason::Closed);
            }
        }
        Ok(())
    }

    /// Waits until the connection may write. This is long only after a change of owner, while much
    /// of the previous owner's data is still to be flushed.
    fn await_writable(&mut self) -> Step<()> {
        if self.may_write {
            return Ok(());
        }
        self.memory.await_writable();
        self.check_stop()?;
        self.may_write = true;
        Ok(())
    }

    /// Carries out one step of attaching the initiator's adapter, or of sharing memory with it.
    fn attach(&mut self, op: u64, step: AttachStep) -> Step<()> {
        self.answer_batch()?;
        let exposure = self.memory.exposure.as_ref();
        let answer = match step {
            AttachStep::Ask | AttachStep::Take => {
                let (exposure, stop) = (&self.memory.exposure, self.connection.wake());
                self.memory
                    .line
                    .leave(|| self.adapter.answer(step, exposure, stop))
            }
            AttachStep::LocalReads => self.local.answer(Rights::Read, exposure),
            AttachStep::LocalWrites => self.local.answer(Rights::ReadWrite, exposure),
        };
        self.memory.is_bypassed = self.adapter.attachment.is_some() || self.local.lets_write();
        self.listen_for_doorbells()?;
        self.check_stop()?;
        match answer {
            Ok(bytes) => {
                self.push_header(read_part(op, bytes.len() as u64, true))?;
                self.make_room(bytes.len())?;
                self.outbox.push(&bytes);
                Ok(())
            }
            Err(refusal) => self.push_refusal(op, &refusal),
        }
    }

    /// Redeems another ticket. Earlier operations are carried out with the rights that were granted
    /// before.
    fn redeem(&mut self, op: u64, ticket: TicketId, proof: &Proof) -> Step<()> {
        self.answer_batch()?;
        if self.memory.is_bypassed || self.adapter.is_attached() {
            // The initiator could keep its access to the memory that the old ticket granted.
            let refusal = Refusal::Protocol("a connection with an adapter takes no other ticket".into());
            return self.push_refusal(op, &refusal);
        }
        let redeemer = self.redeemer;
        // A takeover waits for the previous owner to be stopped, and for the medium.
        match self.memory.line.leave(|| redeemer.redeem(ticket, proof)) {
            Ok((admitted, welcome)) => {
                (self.memory.exposure, self.method) = (admitted.exposure, admitted.session.persist);
                self.may_write = false;
                self.push_header(read_part(op, welcome.len() as u64, true))?;
                self.make_room(welcome.len())?;
                self.outbox.push(&welcome);
                Ok(())
            }
            Err(refusal) => self.push_refusal(op, &refusal),
        }
    }

    /// Places and persists all operations of the batch, and sends their answers.
    fn answer_batch(&mut self) -> Step<()> {
        self.queue_answers()?;
        self.send_all()
    }

    /// Like [`answer_batch`](Self::answer_batch), but leaves answers in the outbox while they fit.
    fn queue_answers(&mut self) -> Step<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.check_stop()?;
        let mut answers = std::mem::take(&mut self.answers);
        self.batch.finish(&mut self.memory, self.method, &mut answers);
        for answer in answers.drain(..) {
            match answer {
                Ready::Placed { through } => self.push_header(Answer::Placed { through })?,
                Ready::Persistent { op, method } => self.push_header(Answer::Persistent { op, method })?,
                Ready::Refused { op, refusal } => self.push_refusal(op, &refusal)?,
            }
        }
        self.answers = answers;
        // A stop does not wait for a flush in progress. So read the stop flag after the flush,
        // before anything more is placed.
        self.check_stop()
    }

    fn push_header(&mut self, answer: Answer) -> Step<()> {
        self.make_room(ANSWER_HEADER_BYTES)?;
        self.outbox.push(&answer.encode());
        Ok(())
    }

    fn push_refusal(&mut self, op: u64, refusal: &Refusal) -> Step<()> {
        let text = reason::encode(refusal);
        self.make_room(ANSWER_HEADER_BYTES + text.len())?;
        let len = u32::try_from(text.len()).expect("bounded by MAX_REASON_BYTES");
        self.outbox.push(&Answer::Refused { op, len }.encode());
        self.outbox.push(&text);
        Ok(())
    }

    fn make_room(&mut self, count: usize) -> Step<()> {
        if self.outbox.room() < count {
            self.send_all()?;
        }
        Ok(())
    }

    /// Sends the whole outbox. Waits for the other side to receive it, within the send time-out.
    fn send_all(&mut self) -> Step<()> {
        while !self.outbox.is_empty() {
            self.check_stop()?;
            if self.outbox.send(&mut self.memory.line).map_err(lost)? > 0 {
                continue;
            }
            self.await_taken()?;
        }
        Ok(())
    }

    /// Waits until the other side accepts more data, within the send time-out.
    fn await_taken(&mut self) -> Step<()> {
        if self.await_ready(Interest::Output, Some(self.limits.send_timeout))? {
            return Ok(());
        }
        Err(broken(&"the initiator takes nothing of what it asked for"))
    }

    /// Receives once, a large write's payload directly into memory. Returns false when nothing had
    /// arrived.
    fn receive(&mut self) -> Step<bool> {
        self.check_stop()?;
        if self.inbox.is_empty()
            && let Some(done) = self.receive_direct()?
        {
            return Ok(done);
        }
        let most = self.most_to_receive();
        let line = &mut self.memory.line;
        match self
            .inbox
            .receive_up_to(|into| line.receive(into), most)
            .map_err(lost)?
        {
            Received::Bytes(_) => Ok(true),
            Received::Nothing => self.has_requests(),
            Received::End => Err(CloseReason::Closed),
        }
    }

    /// Waits until something was received: spins where that pays, then blocks.
    fn await_input(&mut self) -> Step<()> {
        let begun = Instant::now();
        if let Some(turn) = self.spinner.turn(begun, Duration::MAX) {
            while let Some(now) = turn.next_look() {
                if self.receive()? {
                    self.spinner.observe(now - begun);
                    return Ok(());
                }
            }
        }
        loop {
            let inside_frame = self.body.is_some() || !self.inbox.is_empty();
            let timeout = inside_frame.then_some(self.limits.frame_timeout);
            if !self.arm_doorbell()? && !self.await_ready(Interest::Input, timeout)? {
                return Err(broken(&"the initiator fell silent inside a frame"));
            }
            if self.receive()? {
                self.spinner.observe(begun.elapsed());
                return Ok(());
            }
        }
    }

    fn await_ready(&mut self, interest: Interest, timeout: Option<Duration>) -> Step<bool> {
        let doorbell = self.doorbell.as_ref().filter(|_| interest == Interest::Input);
        let wake = doorbell.or(Some(self.connection.wake()));
        let ready = self
            .memory
            .line
            .await_ready(interest, wake, timeout)
            .map_err(lost)?;
        self.check_stop()?;
        Ok(ready)
    }

    fn check_stop(&self) -> Step<()> {
        if !self.connection.is_stopping() {
            return Ok(());
        }
        Err(CloseReason::Stopped(
            self.connection.stop_reason().unwrap_or(Refusal::ShuttingDown),
        ))
    }

    /// Sends the reason as far as the socket accepts it now; never waits.
    fn send_reason(&mut self, refusal: &Refusal) {
        if self.inside_part {
            return;
        }
        let text = reason::encode(refusal);
        let len = u32::try_from(text.len()).expect("bounded by MAX_REASON_BYTES");
        while !self.outbox.is_empty() {
            if !matches!(self.outbox.send(&mut self.memory.line), Ok(1..)) {
                return;
            }
        }
        self.outbox.push(&Answer::Stopped { len }.encode());
        self.outbox.push(&text);
        let _ = self.outbox.send(&mut self.memory.line);
    }
}

fn read_part(op: u64, len: u64, last: bool) -> Answer {
    let len = u32::try_from(len).expect("bounded by MAX_ANSWER_PAYLOAD_BYTES");
    Answer::ReadPart { op, len, last }
}

fn op_limit(limits: &Limits) -> Refusal {
    let limit = u64::from(limits.max_op_bytes);
    Refusal::Limit {
        what: "bytes in one operation".into(),
        limit,
    }
}

fn broken(why: &dyn std::fmt::Display) -> CloseReason {
    CloseReason::Broken(why.to_string())
}

/// A reset means that the initiator's process has died. Any other error is a fault of the network
/// or of the host.
fn lost(error: io::Error) -> CloseReason {
    match error.kind() {
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => CloseReason::Closed,
        _ => CloseReason::Broken(error.to_string()),
    }
}
