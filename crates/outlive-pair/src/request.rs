//! Requests to a member, and the errors that it returns.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Size limit of a caller's key.
pub(crate) const MAX_KEY_BYTES: usize = 255;

/// Identifies a client session: 128 random bits, issued by the pair and never reused.
///
/// Printed and parsed as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(pub u128);

/// One request to the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The client session, and this request's number in it, counted from 1 without gaps. A numbered
    /// request is carried out once, however often it is sent and whichever member is primary. A
    /// request without a number is carried out each time it is sent.
    pub session: Option<(SessionId, u64)>,
    /// The bytes for the service.
    pub body: Vec<u8>,
}

impl Request {
    /// A request without a session. It is carried out each time it is sent.
    pub fn plain(body: impl Into<Vec<u8>>) -> Self {
        Self {
            session: None,
            body: body.into(),
        }
    }

    /// A request that is carried out at most once.
    pub fn numbered(session: SessionId, number: u64, body: impl Into<Vec<u8>>) -> Self {
        Self {
            session: Some((session, number)),
            body: body.into(),
        }
    }
}

/// Why a call has no reply from the service.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError {
    /// This member is not primary. It did **not** carry out the request.
    #[error("not primary{}", primary.as_ref().map(|at| format!("; the primary is {at}")).unwrap_or_default())]
    NotPrimary {
        /// Advertised address of the primary, if known.
        primary: Option<String>,
    },
    /// This member lost its role while the request was in progress. The request **may** have been
    /// carried out. Send it to the new primary with the same key, or session and number.
    #[error(
        "the primary changed meanwhile; the outcome is unknown, send the request again under its session or key"
    )]
    OutcomeUnknown {
        /// Advertised address of the new primary, if known.
        primary: Option<String>,
    },
    /// The session was never opened, or was evicted because of the bound on sessions. This call did
    /// not carry out the request, but an earlier one may have.
    #[error("unknown session {session}: it was never opened, or it was evicted")]
    UnknownSession {
        /// The session of the request.
        session: SessionId,
    },
    /// The number does not follow the session's last one. The request was not carried out.
    #[error("request {number} is out of order: the session's next is {expected}")]
    OutOfOrder {
        /// The number of the request.
        number: u64,
        /// The number that the session's next request must have.
        expected: u64,
    },
    /// The request was carried out earlier, and its reply is no longer remembered. It was not
    /// carried out again.
    #[error("request {number} was carried out, but its reply is no longer remembered")]
    ReplyForgotten {
        /// The number of the request.
        number: u64,
    },
    /// The request exceeds the size limit of a set in the pair's journal. It was not carried out.
    #[error("the request has {bytes} bytes; at most {limit_bytes} fit")]
    TooLarge {
        /// Length of the request.
        bytes: usize,
        /// The limit.
        limit_bytes: usize,
    },
    /// The pair has no room for the request, which was not carried out. Reads still are. If the
    /// state is too large, so are requests that only make it smaller.
    #[error("the pair is full: {why}")]
    Full {
        /// Why there is no room.
        why: String,
    },
    /// The pair's region is missing. This member keeps the pair's state until the region is back or
    /// an operator decides. The request was not carried out.
    #[error("the pair cannot serve: {why}")]
    RegionMissing {
        /// What is missing, and what an operator can do.
        why: String,
    },
    /// The service panicked. The request was not carried out, and the state is as before. The
    /// session's next request takes the same number.
    #[error("the service has failed, so the request has changed nothing and its number stays free: {why}")]
    Failed {
        /// The message of the panic.
        why: String,
    },
    /// The member has stopped. The request was not carried out.
    #[error("the member has stopped: {why}")]
    Stopped {
        /// The reason.
        why: String,
    },
    /// The key has been used with another command. This one was not carried out.
    #[error("the key has been used with another command; give each command a key of its own")]
    KeyReused,
    /// The key is empty or too long. The command was not carried out.
    #[error("a key must have 1 to {MAX_KEY_BYTES} bytes, and this one has {bytes}")]
    BadKey {
        /// Length of the key.
        bytes: usize,
    },
    /// A reader cannot go on without a gap. Its next event was dropped, or its id is not one of
    /// this state, because a restore has taken that event back.
    #[error(
        "a reader cannot go on behind event {after}, which is too old or was taken back by a restore (the pair has events from behind {dropped} to {last}); read the new events, and query the state"
    )]
    EventsGone {
        /// The id behind which the reader wanted to go on.
        after: u64,
        /// The id of the last event that was dropped.
        dropped: u64,
        /// The id of the newest event.
        last: u64,
    },
}

impl CallError {
    /// Whether the same request may succeed if it is sent again, to the named primary if there is
    /// one.
    pub fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::NotPrimary { .. }
                | Self::OutcomeUnknown { .. }
                | Self::Full { .. }
                | Self::RegionMissing { .. }
        )
    }
}

/// The text is not a session id.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("a session id is 32 hexadecimal digits")]
pub struct ParseSessionIdError;

impl FromStr for SessionId {
    type Err = ParseSessionIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ParseSessionIdError);
        }
        u128::from_str_radix(text, 16)
            .map(Self)
            .map_err(|_| ParseSessionIdError)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_id_survives_its_text() {
        let id = SessionId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("".parse::<SessionId>(), Err(ParseSessionIdError));
        assert_eq!(
            "+123456789abcdef0011223344556677".parse::<SessionId>(),
            Err(ParseSessionIdError)
        );
        assert_eq!(
            "0123456789abcdef00112233445566778".parse::<SessionId>(),
            Err(ParseSessionIdError)
        );
    }
}
