//! The answers that an initiator expects and their state: answers come in, completions go out.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use super::arrivals;
use super::buffers::Inbox;
use super::frame::{ANSWER_HEADER_BYTES, Answer, Op};
use super::handshake::messages::MAX_WELCOME_BYTES;
use super::reason;
use super::sink::Sink;
use super::socket::Received;
use super::wire::Wire;
use crate::pulse::PULSE_BYTES;
use crate::{Completion, FabricError, OpId, Outcome, Refusal};

/// The most that one receive takes.
const INBOX_BYTES: usize = 256 << 10;
/// If at least this much is left of a read's part, it is received directly into its destination.
const DIRECT_BYTES: usize = 16 << 10;

/// Why an endpoint is unusable. Every later call returns the same reason.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Stopped(Refusal),
    Lost(io::ErrorKind, String),
    TimedOut(Duration),
    Protocol(String),
}

impl Failure {
    pub(crate) fn lost(error: &io::Error) -> Self {
        Self::Lost(error.kind(), error.to_string())
    }

    pub(super) fn ended() -> Self {
        Self::Lost(io::ErrorKind::UnexpectedEof, "the other side closed it".into())
    }

    /// The failure that another endpoint reported.
    pub(crate) fn of(error: &FabricError) -> Self {
        match error {
            FabricError::Stopped(refusal) => Self::Stopped(refusal.clone()),
            FabricError::Lost(error) => Self::lost(error),
            FabricError::TimedOut { ms } => Self::TimedOut(Duration::from_millis(*ms)),
            other => Self::Protocol(other.to_string()),
        }
    }

    pub(crate) fn error(&self) -> FabricError {
        match self {
            Self::Stopped(refusal) => FabricError::Stopped(refusal.clone()),
            Self::Lost(kind, text) => FabricError::Lost(io::Error::new(*kind, text.clone())),
            Self::TimedOut(after) => FabricError::TimedOut {
                ms: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
            },
            Self::Protocol(text) => FabricError::Protocol(text.clone()),
        }
    }
}

/// The operations of one connection that wait for answers.
pub(super) struct Answers {
    inbox: Inbox,
    pending: VecDeque<Pending>,
    pending_bytes: u64,
    ready: Vec<Completion>,
    /// The current part of a read, while some of its bytes are still to come.
    part: Option<Part>,
    stopped: Option<Refusal>,
    arrived_bytes: u64,
}

struct Pending {
    op: u64,
    kind: Kind,
    /// The bytes it occupies in the window.
    bytes: u64,
}

enum Kind {
    Write,
    /// The bytes come in parts. `into` is allocated when the first part arrives. If `bounded`,
    /// `len` is only an upper limit, and the target may end the read earlier.
    Read {
        len: usize,
        bounded: bool,
        filled: usize,
        into: Vec<u8>,
    },
    /// The bytes go to the caller's [`Sink`].
    Fill {
        len: usize,
        filled: usize,
    },
    Checksum,
    Persist,
    Oversize,
}

#[derive(Clone, Copy)]
struct Part {
    left: usize,
    last: bool,
}

impl Answers {
    pub(super) fn new() -> Self {
        Self {
            inbox: Inbox::new(INBOX_BYTES),
            pending: VecDeque::new(),
            pending_bytes: 0,
            ready: Vec::new(),
            part: None,
            stopped: None,
            arrived_bytes: 0,
        }
    }

    /// Expects the answer of operation `op`, which occupies `bytes` of the window.
    pub(super) fn expect(&mut self, op: u64, what: Op, bytes: u64) {
        let kind = match what {
            Op::Write { .. } => Kind::Write,
            Op::Read { len, .. } => {
                let len = usize::try_from(len).unwrap_or(usize::MAX);
                Kind::Read {
                    len,
                    bounded: false,
                    filled: 0,
                    into: Vec::new(),
                }
            }
            Op::Attach(step) => Kind::Read {
                len: step.answer_bytes(),
                bounded: false,
                filled: 0,
                into: Vec::new(),
            },
            Op::Redeem { .. } => Kind::Read {
                len: MAX_WELCOME_BYTES,
                bounded: true,
                filled: 0,
                into: Vec::new(),
            },
            Op::Pulse { .. } => Kind::Read {
                len: PULSE_BYTES,
                bounded: false,
                filled: 0,
                into: Vec::new(),
            },
            Op::Checksum { .. } => Kind::Checksum,
            Op::Persist { .. } => Kind::Persist,
            Op::Oversize { .. } => Kind::Oversize,
            Op::Close => return,
        };
        self.push(op, kind, bytes);
    }

    /// Expects the `len` bytes of read `op`. They go to the sink that later calls of
    /// [`receive`](Self::receive) pass.
    pub(super) fn expect_filling(&mut self, op: u64, len: u32) {
        let kind = Kind::Fill {
            len: len as usize,
            filled: 0,
        };
        self.push(op, kind, len.into());
    }

    fn push(&mut self, op: u64, kind: Kind, bytes: u64) {
        self.pending_bytes += bytes;
        self.pending.push_back(Pending { op, kind, bytes });
    }

    /// Whether one more operation of `bytes` fits into the window. A single operation always fits.
    pub(super) fn has_window(&self, ops: usize, window_bytes: u64, bytes: u64) -> bool {
        let fits = self.pending.len() < ops && self.pending_bytes.saturating_add(bytes) <= window_bytes;
        fits || self.pending.is_empty()
    }

    pub(super) fn any_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether an operation up to `op` is unanswered.
    pub(super) fn waits_for(&self, op: u64) -> bool {
        self.pending.front().is_some_and(|pending| pending.op <= op)
    }

    pub(super) fn any_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn undelivered(&self) -> usize {
        self.pending.len() + self.ready.len()
    }

    /// The highest count of an arrival report.
    pub(super) fn arrived_bytes(&self) -> u64 {
        self.arrived_bytes
    }

    pub(super) fn stopped(&self) -> Option<&Refusal> {
        self.stopped.as_ref()
    }

    /// Whether no answer is partly received. Another receive would then probably find nothing.
    pub(super) fn drained(&self) -> bool {
        self.part.is_none() && self.inbox.is_empty()
    }

    pub(super) fn deliver(&mut self, completions: &mut Vec<Completion>) -> usize {
        let count = self.ready.len();
        completions.append(&mut self.ready);
        count
    }

    /// Receives once and processes every complete answer. Reads that [fill](Self::expect_filling)
    /// write to `sink`.
    pub(super) fn receive(&mut self, wire: &mut Wire, sink: &mut Sink<'_>) -> Result<Received, Failure> {
        let received = match self.direct_room(sink) {
            Some(into) => {
                let received = wire.receive(into).map_err(|error| Failure::lost(&error))?;
                if let Received::Bytes(count) = received {
                    self.advance_part(count, sink);
                }
                received
            }
            None => {
                let most = self.before_payload();
                let received = self.inbox.receive_up_to(|into| wire.receive(into), most);
                received.map_err(|error| Failure::lost(&error))?
            }
        };
        self.take_in(sink)?;
        Ok(received)
    }

    /// The most to receive into the inbox. If the next header is followed by payload that is
    /// received directly, this stops at the end of the header.
    fn before_payload(&self) -> usize {
        let left = match self.pending.front() {
            Some(Pending {
                kind: Kind::Fill { len, filled },
                ..
            }) => len - filled,
            _ => 0,
        };
        let there = self.inbox.bytes().len();
        if self.part.is_none() && left >= DIRECT_BYTES && there < ANSWER_HEADER_BYTES {
            ANSWER_HEADER_BYTES - there
        } else {
            usize::MAX
        }
    }

    /// The destination of the current part's next bytes, if they are worth a direct receive.
    fn direct_room<'a>(&'a mut self, sink: &'a mut Sink<'_>) -> Option<&'a mut [u8]> {
        let part = self
            .part
            .filter(|part| self.inbox.is_empty() && part.left >= DIRECT_BYTES)?;
        match self.pending.front_mut() {
            Some(Pending {
                kind: Kind::Read { filled, into, .. },
                ..
            }) => into.get_mut(*filled..*filled + part.left),
            Some(Pending {
                kind: Kind::Fill { .. },
                ..
            }) => sink.next(part.left),
            _ => None,
        }
    }

    fn take_in(&mut self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        loop {
            if let Some(part) = self.part {
                let there = self.inbox.bytes().len().min(part.left);
                if there > 0 {
                    self.copy_part(there, sink)?;
                }
                if self.part.is_some() {
                    return Ok(());
                }
            }
            if let Some(bytes) = arrivals::decode(self.inbox.bytes()) {
                self.arrived_bytes = self.arrived_bytes.max(bytes);
                self.inbox.consume(ANSWER_HEADER_BYTES);
                continue;
            }
            let answer = Answer::decode(self.inbox.bytes());
            let Some(answer) = answer.map_err(|error| Failure::Protocol(error.to_string()))? else {
                return Ok(());
            };
            if !self.take(answer)? {
                return Ok(());
            }
        }
    }

    /// Processes one answer whose header is in the inbox. Returns false until the bytes that follow
    /// the header have arrived too.
    fn take(&mut self, answer: Answer) -> Result<bool, Failure> {
        match answer {
            Answer::Placed { through } => self.take_placed(through)?,
            Answer::Checksum { op, value } => {
                let pending = self.finish(op)?;
                if !matches!(pending.kind, Kind::Checksum) {
                    return Err(out_of_step("a checksum", op));
                }
                self.complete(op, Ok(Outcome::Checksum(value)));
            }
            Answer::Persistent { op, method } => {
                let pending = self.finish(op)?;
                if !matches!(pending.kind, Kind::Persist) {
                    return Err(out_of_step("a persist", op));
                }
                self.complete(op, Ok(Outcome::Persistent(method)));
            }
            // Its arrival is the whole information: the target is alive.
            Answer::AtWork => {}
            Answer::ReadPart { op, len, last } => {
                self.begin_part(op, len as usize, last)?;
            }
            Answer::Refused { len, .. } | Answer::Stopped { len } => {
                let whole = ANSWER_HEADER_BYTES + len as usize;
                let Some(text) = self.inbox.bytes().get(ANSWER_HEADER_BYTES..whole) else {
                    return Ok(false);
                };
                let refusal = reason::decode(text).map_err(|error| Failure::Protocol(error.to_string()))?;
                self.inbox.consume(whole);
                return match answer {
                    Answer::Refused { op, .. } => {
                        self.finish(op)?;
                        self.complete(op, Err(refusal));
                        Ok(true)
                    }
                    _ => {
                        self.stopped = Some(refusal.clone());
                        Err(Failure::Stopped(refusal))
                    }
                };
            }
        }
        self.inbox.consume(ANSWER_HEADER_BYTES);
        Ok(true)
    }

    fn take_placed(&mut self, through: u64) -> Result<(), Failure> {
        let mut any = false;
        while let Some(pending) = self.pending.front().filter(|pending| pending.op <= through) {
            if !matches!(pending.kind, Kind::Write) {
                break;
            }
            let (op, bytes) = (pending.op, pending.bytes);
            self.pending.pop_front();
            self.pending_bytes -= bytes;
            self.complete(op, Ok(Outcome::Placed));
            any = op == through;
        }
        if any {
            Ok(())
        } else {
            Err(out_of_step("writes", through))
        }
    }

    /// Records the length of the part whose bytes follow the header.
    fn begin_part(&mut self, op: u64, part: usize, last: bool) -> Result<(), Failure> {
        let Some(Pending { op: front, kind, .. }) = self.pending.front_mut() else {
            return Err(out_of_step("a read", op));
        };
        if let Kind::Read {
            len,
            bounded: true,
            filled,
            ..
        } = kind
            && last
        {
            *len = (*len).min(*filled + part);
        }
        let (Kind::Read { len, filled, .. } | Kind::Fill { len, filled }) = kind else {
            return Err(out_of_step("a read", op));
        };
        let end = *filled + part;
        // Empty parts are refused except as the last one: a target could otherwise keep this side
        // busy with them for ever.
        if *front != op || end > *len || last != (end == *len) || (part == 0 && !last) {
            return Err(out_of_step("a read", op));
        }
        if let Kind::Read { len, into, .. } = kind
            && into.len() < *len
        {
            // If memory is short, the connection fails here instead of the allocation aborting the
            // process. The margin is for the allocator's padding.
            if Vec::<u8>::new().try_reserve_exact(*len + *len / 16).is_err() {
                return Err(Failure::lost(&std::io::ErrorKind::OutOfMemory.into()));
            }
            *into = vec![0; *len];
        }
        if part == 0 {
            self.finish_read(last);
        } else {
            self.part = Some(Part { left: part, last });
        }
        Ok(())
    }

    fn copy_part(&mut self, count: usize, sink: &mut Sink<'_>) -> Result<(), Failure> {
        let place = match self.pending.front_mut() {
            Some(Pending {
                kind: Kind::Read { filled, into, .. },
                ..
            }) => into.get_mut(*filled..*filled + count),
            _ => sink.next(count),
        };
        let place = place.ok_or_else(|| Failure::Protocol("payload that nobody asked for".into()))?;
        place.copy_from_slice(&self.inbox.bytes()[..count]);
        self.inbox.consume(count);
        self.advance_part(count, sink);
        Ok(())
    }

    fn advance_part(&mut self, count: usize, sink: &mut Sink<'_>) {
        match self.pending.front_mut().map(|pending| &mut pending.kind) {
            Some(Kind::Read { filled, .. }) => *filled += count,
            Some(Kind::Fill { filled, .. }) => {
                *filled += count;
                sink.advance(count);
            }
            _ => {}
        }
        let Some(part) = &mut self.part else { return };
        part.left -= count;
        if part.left == 0 {
            let last = part.last;
            self.part = None;
            self.finish_read(last);
        }
    }

    fn finish_read(&mut self, last: bool) {
        if !last {
            return;
        }
        if let Some(Pending { op, kind, bytes }) = self.pending.pop_front() {
            self.pending_bytes -= bytes;
            let bytes = match kind {
                Kind::Read { into, .. } => into,
                _ => Vec::new(),
            };
            self.complete(op, Ok(Outcome::Read(bytes)));
        }
    }

    fn finish(&mut self, op: u64) -> Result<Pending, Failure> {
        match self.pending.pop_front() {
            Some(pending) if pending.op == op => {
                self.pending_bytes -= pending.bytes;
                Ok(pending)
            }
            _ => Err(out_of_step("an operation", op)),
        }
    }

    fn complete(&mut self, op: u64, result: Result<Outcome, Refusal>) {
        self.ready.push(Completion { op: OpId(op), result });
    }
}

fn out_of_step(what: &str, op: u64) -> Failure {
    Failure::Protocol(format!("an answer to {what} numbered {op} that was not next"))
}
