//! How an initiator asks the target of a [cache](super::cache) to copy and persist its writes.
//!
//! The initiator writes each *request* into a ring at the target. The request for a write goes
//! ahead of the payload, so the target knows every range that may have changed, even if the
//! initiator dies. A *doorbell* follows the payload, and says that the requests up to a number can
//! be carried out. An *answer* gives the result of the requests up to a number. Doorbells and
//! answers are messages on the queue pair. See `docs/internals/protocol.md` for their bytes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use zerocopy::IntoBytes;
use zerocopy::little_endian::U64;

use super::sys::chain::Local;
use super::sys::domain::Purpose;
use super::sys::{Queue, Registration};
use crate::mapping::Mapping;
use crate::tcp::reason::{self, MAX_REASON_BYTES};
use crate::{Refusal, RemoteKey};

/// The most unanswered requests. Each side has as many buffers for messages, so none is lacking.
pub(super) const SLOTS: u32 = 512;
/// The key under which an offer lists the ring.
pub(super) const RING_KEY: RemoteKey = RemoteKey(0);
pub(super) const RING_BYTES: usize = RING.end();

/// Number, kind, key, offset and length.
type RawRequest = [U64; 5];
const WRITE: u64 = 1;
const PERSIST: u64 = 2;
/// The last request that is answered, and the length of the reason that follows.
type RawAnswer = [U64; 2];

const RING: Area = Area {
    start: 0,
    slot_bytes: size_of::<RawRequest>(),
};
const DOORBELLS: Area = Area {
    start: RING.end(),
    slot_bytes: size_of::<U64>(),
};
const ANSWERS: Area = Area {
    start: DOORBELLS.end(),
    slot_bytes: size_of::<RawAnswer>() + MAX_REASON_BYTES as usize,
};
/// Only a completion frees places in the send queue, but each one wakes the target's thread.
const ANSWERS_PER_COMPLETION: u64 = 64;

/// What the target is to do with a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) kind: RequestKind,
    pub(crate) key: RemoteKey,
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Write,
    Persist,
}

/// The result of all unanswered requests up to a number.
pub(crate) struct Answer {
    pub(crate) through: u64,
    pub(crate) result: Result<(), Refusal>,
}

/// The requests of one connection. They are numbered from 1.
pub(crate) struct Ring {
    mapping: Arc<Mapping>,
    answered: AtomicU64,
    times_found_full: AtomicU64,
}

/// One side's memory for requests and messages. It must outlive the queue pair.
pub(super) struct Mailbox {
    memory: Registration,
    ring: Arc<Ring>,
    incoming: Area,
    sent: u64,
    taken: u64,
}

/// A part of a mailbox, whose slots are used in turn.
#[derive(Clone, Copy)]
struct Area {
    start: usize,
    slot_bytes: usize,
}

impl Area {
    const fn end(self) -> usize {
        self.start + SLOTS as usize * self.slot_bytes
    }

    fn at(self, number: u64) -> usize {
        self.start + usize::try_from(number % u64::from(SLOTS)).expect("less than a u32") * self.slot_bytes
    }
}

impl Ring {
    fn new() -> io::Result<Self> {
        Ok(Self {
            mapping: Arc::new(Mapping::anonymous(ANSWERS.end())?),
            answered: AtomicU64::new(0),
            times_found_full: AtomicU64::new(0),
        })
    }

    /// The memory whose first [`RING_BYTES`] are the ring.
    pub(super) fn mapping(&self) -> &Arc<Mapping> {
        &self.mapping
    }

    /// The request with this number, if it has arrived. Its range is not checked.
    pub(super) fn get(&self, number: u64) -> Option<Request> {
        let mut raw = RawRequest::default();
        self.mapping.load(RING.at(number), raw.as_mut_bytes());
        let [found, kind, key, offset, len] = raw.map(U64::get);
        let kind = match kind {
            WRITE => RequestKind::Write,
            PERSIST => RequestKind::Persist,
            _ => return None,
        };
        (found == number).then_some(Request {
            kind,
            key: RemoteKey(key),
            offset,
            len,
        })
    }

    /// The requests that have arrived after the one with this number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = Request> {
        (number + 1..=number + u64::from(SLOTS)).map_while(|number| self.get(number))
    }

    /// A count that grows while the initiator makes requests. It also grows while the ring is full,
    /// because a live initiator is silent then.
    pub(crate) fn signs_of_life(&self) -> u64 {
        let answered = self.answered.load(Relaxed);
        let waiting = self.after(answered).count() as u64;
        let is_full = waiting == u64::from(SLOTS);
        answered + waiting + self.times_found_full.fetch_add(is_full.into(), Relaxed)
    }

    fn put(&self, number: u64, request: Request) {
        let kind = match request.kind {
            RequestKind::Write => WRITE,
            RequestKind::Persist => PERSIST,
        };
        let raw: RawRequest = [number, kind, request.key.0, request.offset, request.len].map(U64::new);
        self.mapping.store(RING.at(number), raw.as_bytes());
    }
}

impl Mailbox {
    pub(super) fn of_initiator(queue: &mut Queue) -> io::Result<Self> {
        Self::new(queue, ANSWERS)
    }

    pub(super) fn of_target(queue: &mut Queue) -> io::Result<Self> {
        Self::new(queue, DOORBELLS)
    }

    fn new(queue: &mut Queue, incoming: Area) -> io::Result<Self> {
        let ring = Arc::new(Ring::new()?);
        let memory = Registration::new(queue.domain(), &ring.mapping, (0, ANSWERS.end()), Purpose::Local)?;
        for number in 0..SLOTS.into() {
            queue.receive_into(memory.local(incoming.at(number), incoming.slot_bytes))?;
        }
        Ok(Self {
            memory,
            ring,
            incoming,
            sent: 0,
            taken: 0,
        })
    }

    pub(super) fn ring(&self) -> &Arc<Ring> {
        &self.ring
    }

    /// Encodes a request. Returns its bytes, and their offset in the target's ring.
    pub(super) fn stage_request(&self, number: u64, request: Request) -> (Local, u64) {
        self.ring.put(number, request);
        (
            self.memory.local(RING.at(number), RING.slot_bytes),
            RING.at(number) as u64,
        )
    }

    /// Notes a doorbell for the queue's next submission. It `reports` its completion.
    pub(super) fn send_doorbell(&mut self, queue: &mut Queue, through: u64, reports: u64) {
        queue.send(self.stage(DOORBELLS, &through.to_le_bytes(), &[]), Some(reports));
    }

    /// Notes an answer for the queue's next submission.
    pub(super) fn send_answer(&mut self, queue: &mut Queue, answer: &Answer) {
        let reason = answer
            .result
            .as_ref()
            .err()
            .map(reason::encode)
            .unwrap_or_default();
        let head: RawAnswer = [answer.through, reason.len() as u64].map(U64::new);
        let message = self.stage(ANSWERS, head.as_bytes(), &reason);
        queue.send(
            message,
            self.sent.is_multiple_of(ANSWERS_PER_COMPLETION).then_some(0),
        );
        self.ring.answered.store(answer.through, Relaxed);
    }

    /// The next doorbell that the queue has seen.
    pub(super) fn take_doorbell(&mut self, queue: &mut Queue) -> io::Result<Option<u64>> {
        let mut bytes = [0; DOORBELLS.slot_bytes];
        Ok(self.take(queue, &mut bytes)?.then(|| u64::from_le_bytes(bytes)))
    }

    /// The next answer that the queue has seen.
    pub(super) fn take_answer(&mut self, queue: &mut Queue) -> io::Result<Option<Answer>> {
        let mut words = [U64::ZERO; ANSWERS.slot_bytes / size_of::<U64>()];
        if !self.take(queue, words.as_mut_bytes())? {
            return Ok(None);
        }
        let [through, len, rest @ ..] = &words;
        let reason = usize::try_from(len.get())
            .ok()
            .and_then(|len| rest.as_bytes().get(..len));
        let result = match reason.ok_or(io::ErrorKind::InvalidData)? {
            [] => Ok(()),
            reason => Err(reason::decode(reason).map_err(io::Error::other)?),
        };
        Ok(Some(Answer {
            through: through.get(),
            result,
        }))
    }

    fn stage(&mut self, area: Area, head: &[u8], body: &[u8]) -> Local {
        let at = area.at(self.sent);
        self.sent += 1;
        self.ring.mapping.store(at, head);
        self.ring.mapping.store(at + head.len(), body);
        self.memory.local(at, head.len() + body.len())
    }

    /// Copies the next message, if there is one, and gives its buffer back to the adapter.
    fn take(&mut self, queue: &mut Queue, into: &mut [u8]) -> io::Result<bool> {
        if self.taken == queue.received() {
            return Ok(false);
        }
        let at = self.incoming.at(self.taken);
        self.taken += 1;
        self.ring.mapping.load(at, into);
        queue.receive_into(self.memory.local(at, self.incoming.slot_bytes))?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_at(offset: u64) -> Request {
        Request {
            kind: RequestKind::Write,
            key: RemoteKey(7),
            offset,
            len: 3,
        }
    }

    #[test]
    fn requests_of_an_earlier_lap_are_not_found_again() {
        let ring = Ring::new().unwrap();
        assert_eq!(ring.after(0).count(), 0);
        (1..=600).for_each(|number| ring.put(number, write_at(number)));
        assert!(ring.after(500).eq((501..=600).map(write_at)));
        assert_eq!((ring.get(1), ring.get(601)), (None, None));
    }

    #[test]
    fn an_initiator_lives_while_it_asks_or_cannot_ask() {
        let ring = Ring::new().unwrap();
        ring.put(1, write_at(0));
        assert_eq!([ring.signs_of_life(), ring.signs_of_life()], [1, 1]);
        (2..=SLOTS.into()).for_each(|number| ring.put(number, write_at(0)));
        assert_ne!(ring.signs_of_life(), ring.signs_of_life());
    }
}
