//! The clients. Each has one request in progress, and repeats it at other members until it is
//! answered.

use crate::machine::Ask;
use crate::{CallError, Request, SessionId};

use super::random::Random;
use super::tally;
use super::{Bug, MEMBERS};

/// Number of requests that each client makes.
const REQUESTS: u64 = 24;

pub(super) struct Client {
    pub(super) id: usize,
    session: Option<SessionId>,
    /// Number of the session's latest request.
    number: u64,
    pub(super) doing: Doing,
    done: u64,
    /// Increased with each message. It tells the answer to the latest read from those to earlier
    /// ones.
    pub(super) attempt: u64,
    /// The member that it asks.
    pub(super) target: usize,
    /// The latest that any client had seen when this request was first sent. For a read: when it
    /// was last sent.
    pub(super) floor: Seen,
    pub(super) asked_again: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doing {
    Opening,
    /// An addition under the session.
    Adding(u64),
    /// A read under the session.
    NumberedRead,
    Reading,
    Finished,
}

/// A point in the history that a client has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) sum: u64,
    pub(super) at_ms: u64,
}

/// The meaning of an answer for the client.
#[derive(Debug)]
pub(super) enum Heard {
    /// The reply to the request.
    Reply(Vec<u8>),
    /// The session is open.
    Opened,
    /// The client must ask again.
    Again,
    /// The session was evicted. The request may have been carried out.
    Evicted,
}

impl Client {
    pub(super) fn new(id: usize, random: &mut Random) -> Self {
        Self {
            id,
            session: None,
            number: 0,
            doing: Doing::Opening,
            done: 0,
            attempt: 0,
            target: random.index(2),
            floor: Seen::default(),
            asked_again: false,
        }
    }

    /// Chooses the next request.
    pub(super) fn next(&mut self, random: &mut Random, seen: Seen) {
        self.asked_again = false;
        self.floor = seen;
        if self.done == REQUESTS {
            self.doing = Doing::Finished;
            return;
        }
        if self.session.is_none() {
            self.number = 0;
            self.doing = Doing::Opening;
            return;
        }
        if random.chance(150) {
            // The client may still have a connection to any member, whatever its role is now.
            self.target = random.index(MEMBERS);
        }
        self.done += 1;
        self.doing = match random.between(0, 10) {
            0..=5 => {
                self.number += 1;
                // Every request adds a different number, which identifies it in the journal.
                Doing::Adding(1 + self.id as u64 + 16 * self.done)
            }
            6 => {
                self.number += 1;
                Doing::NumberedRead
            }
            _ => Doing::Reading,
        };
    }

    /// The message for the current request.
    pub(super) fn ask(&mut self, bug: Bug, seen: Seen) -> Option<Ask> {
        self.attempt += 1;
        let numbered = |body: Vec<u8>| match (bug, self.session) {
            (Bug::NotOnce, _) | (_, None) => Request::plain(body),
            (_, Some(session)) => Request::numbered(session, self.number, body),
        };
        let ask = match self.doing {
            // Each message asks for a different session, as each call of the library does.
            Doing::Opening => Ask::OpenSession(self.session_of(self.attempt)),
            Doing::Adding(number) => Ask::Request(numbered(tally::add(number))),
            Doing::NumberedRead => Ask::Request(numbered(tally::read())),
            Doing::Reading => {
                self.floor = seen;
                // Both requests return the sum.
                let body = if self.attempt.is_multiple_of(8) {
                    tally::trim()
                } else {
                    tally::read()
                };
                Ask::Request(Request::plain(body))
            }
            Doing::Finished => return None,
        };
        Some(ask)
    }

    /// Whether an answer to `attempt` still counts. For a read, only the latest does. For a request
    /// that is carried out once, any does.
    pub(super) fn expects(&self, attempt: u64, first: u64) -> bool {
        match self.doing {
            Doing::Reading => attempt == self.attempt,
            Doing::Finished => false,
            _ => attempt > first,
        }
    }

    fn session_of(&self, attempt: u64) -> SessionId {
        SessionId(u128::from(self.id as u64) << 64 | u128::from(attempt))
    }

    pub(super) fn hear(&mut self, attempt: u64, answer: Result<Vec<u8>, CallError>) -> Result<Heard, String> {
        match (answer, self.doing) {
            (Ok(_), Doing::Opening) => {
                self.session = Some(self.session_of(attempt));
                Ok(Heard::Opened)
            }
            (Ok(reply), _) => Ok(Heard::Reply(reply)),
            (Err(error), _) if error.is_retryable() => Ok(Heard::Again),
            (Err(CallError::Failed { .. }), Doing::Reading) => Ok(Heard::Again),
            (Err(CallError::UnknownSession { .. }), _) => {
                self.session = None;
                Ok(Heard::Evicted)
            }
            (Err(error), doing) => Err(format!("client {} doing {doing:?} was told: {error}", self.id)),
        }
    }
}
