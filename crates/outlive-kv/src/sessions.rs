//! The replies that a [proxy](crate::proxy) may still need, so that it can repeat what was in
//! flight.
//!
//! Each client of a proxy that has written has a session. A command's number is its *position*: the
//! offset of its end in the client's stream. The member's connection puts a [`Tag`] before a
//! request whose reply must survive a takeover:
//!
//! ```text
//! outlive.once TAG COMMAND ARGUMENT…       runs the command, and keeps its reply
//! outlive.once TAG outlive.replied REPLY   keeps the reply of a step, whose effects come before it
//! outlive.once TAG                         notes that the step ran, but its reply was too large
//! outlive.sessions CHANGE                  any other [`Change`] of the table
//! outlive.kept SESSION                     reads a session's replies
//! ```
//!
//! A reply stays until the proxy has acknowledged it, and no other session can displace it. The
//! table is part of the replicated state. [`Holders`] is not.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::commands::{Call, Handler};
use crate::error::CommandError;
use crate::request::{encode, length_of_head, prefixed};

mod holders;
mod scripts;

pub(crate) use holders::Holders;
use scripts::Scripts;

pub(crate) const ONCE: &str = "outlive.once";
pub(crate) const CHANGE: &str = "outlive.sessions";
pub(crate) const KEPT: &str = "outlive.kept";

/// The reply to a request whose connection no longer holds its session. No client sees it.
pub(crate) const SUPERSEDED: &[u8] = b"-SUPERSEDED\r\n";

/// Most bytes of one session's replies. A connection waits for acknowledgements long before, so
/// only a few very large replies can reach this. Beyond it, a session notes only that a command
/// ran.
const MAX_SESSION_BYTES: usize = 64 << 20;

/// Replies that their proxy has are dropped by an entry of their own if they take this much.
/// Smaller ones stay until the client's next write.
pub(crate) const WORTH_RELEASING_BYTES: usize = 128;

/// Identifies a client of a proxy, which draws it at random.
pub(crate) type SessionId = [u8; 8];

/// A command's position, and its reply unless that was too large.
pub(crate) type Kept = (u64, Option<Bytes>);

/// Identifies one command of a session.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tag {
    pub session: SessionId,
    /// Which of the proxy's connections for this client has carried the command.
    pub link: u32,
    pub position: u64,
    /// The proxy has all replies up to so many bytes before `position`.
    pub unacknowledged: u64,
    /// The command is the plain form of a blocking pop, whose reply begins with the key.
    pub adds_key: bool,
}

/// A change of the table that belongs to no command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Change {
    Open {
        session: SessionId,
        /// The primary adds the sessions that no proxy has claimed for a long time. They end.
        abandoned: Vec<SessionId>,
    },
    /// The proxy has all replies up to this position.
    Acknowledge(SessionId, u64),
    Close(SessionId),
    /// A session has run or loaded the script with this source.
    AddScript(Bytes),
    FlushScripts,
}

/// All sessions. A clone shares their replies, and serves as a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sessions {
    table: BTreeMap<SessionId, Arc<Session>>,
    pub scripts: Scripts,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Replies", into = "Replies")]
struct Session {
    replies: Replies,
    bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Replies {
    /// The proxy has all replies up to this position.
    pub acknowledged: u64,
    /// In the order of their positions.
    pub unacknowledged: VecDeque<Kept>,
}

impl Sessions {
    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty() && self.scripts.is_empty()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = SessionId> {
        self.table.keys().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// `None` if there is no such session.
    pub(crate) fn kept(&self, session: &SessionId) -> Option<&Replies> {
        self.table.get(session).map(|session| &session.replies)
    }

    /// The bytes of the replies that this change would drop.
    pub(crate) fn freed_by(&self, change: &Change) -> usize {
        let (session, position) = match change {
            Change::Acknowledge(session, position) => (session, *position),
            Change::Close(session) => (session, u64::MAX),
            _ => return 0,
        };
        let kept = self.kept(session).into_iter().flat_map(|it| &it.unacknowledged);
        let dropped = kept.take_while(|(at, _)| *at <= position);
        dropped.flat_map(|(_, reply)| reply).map(Bytes::len).sum()
    }

    /// Records that a command has run, and drops the replies that its tag acknowledges.
    pub(crate) fn keep(&mut self, tag: &Tag, reply: Option<&[u8]>) {
        let Some(session) = self.table.get_mut(&tag.session).map(Arc::make_mut) else {
            return;
        };
        session.acknowledge(tag.position.saturating_sub(tag.unacknowledged));
        let reply = reply.filter(|reply| session.bytes + reply.len() <= MAX_SESSION_BYTES);
        session.bytes += reply.map_or(0, <[u8]>::len);
        let reply = reply.map(Bytes::copy_from_slice);
        session.replies.unacknowledged.push_back((tag.position, reply));
    }

    pub(crate) fn change(&mut self, change: Change) {
        match change {
            Change::Open { session, abandoned } => {
                abandoned.iter().for_each(|id| drop(self.table.remove(id)));
                self.table.entry(session).or_default();
            }
            Change::Acknowledge(session, position) => {
                if let Some(session) = self.table.get_mut(&session) {
                    Arc::make_mut(session).acknowledge(position);
                }
            }
            Change::Close(session) => drop(self.table.remove(&session)),
            Change::AddScript(source) => self.scripts.add(source),
            Change::FlushScripts => self.scripts = Scripts::default(),
        }
    }
}

impl Session {
    fn acknowledge(&mut self, position: u64) {
        self.replies.acknowledged = self.replies.acknowledged.max(position);
        while let Some((_, reply)) = self
            .replies
            .unacknowledged
            .pop_front_if(|(at, _)| *at <= position)
        {
            self.bytes -= reply.map_or(0, |reply| reply.len());
        }
    }
}

impl From<Replies> for Session {
    fn from(replies: Replies) -> Self {
        let lengths = replies
            .unacknowledged
            .iter()
            .filter_map(|(_, reply)| Some(reply.as_ref()?.len()));
        let bytes = lengths.sum();
        Self { replies, bytes }
    }
}

impl From<Session> for Replies {
    fn from(session: Session) -> Self {
        session.replies
    }
}

impl Tag {
    const MAX_BYTES: usize = 34;

    /// The words before a tagged command.
    pub(crate) fn words(&self) -> [Bytes; 2] {
        [ONCE.into(), pack(self).into()]
    }

    /// Puts the tag before an encoded request.
    pub(crate) fn before(&self, request: &[u8]) -> Vec<u8> {
        let (words, head_bytes) = length_of_head(request);
        let mut room = [0; Self::MAX_BYTES];
        let tag = postcard::to_slice(self, &mut room).expect("it has room for any tag");
        prefixed(&[ONCE.as_bytes(), tag], words, &request[head_bytes..])
    }

    /// Takes a call of `outlive.once` apart.
    pub(crate) fn split<'a>(whole: &Call<'a>) -> Result<(Self, Option<Call<'a>>), CommandError> {
        let (tag, words) = whole.args().split_first().ok_or(CommandError::Syntax)?;
        let call = (!words.is_empty()).then(|| Call::resolve(words)).transpose()?;
        match call.is_some_and(|call| matches!(call.command.handler, Handler::Once)) {
            true => Err(CommandError::Syntax),
            false => Ok((unpack(tag)?, call)),
        }
    }
}

impl Change {
    pub(crate) fn words(&self) -> [Bytes; 2] {
        [CHANGE.into(), pack(self).into()]
    }

    pub(crate) fn request(&self) -> Bytes {
        encode(&self.words())
    }
}

pub(crate) fn pack(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, Vec::with_capacity(Tag::MAX_BYTES))
        .expect("a vector takes any number of bytes")
}

pub(crate) fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CommandError> {
    postcard::from_bytes(bytes).or(Err(CommandError::Syntax))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(session: u8, position: u64, acknowledged: u64) -> Tag {
        Tag {
            session: [session; 8],
            link: 0,
            position,
            unacknowledged: position - acknowledged,
            adds_key: false,
        }
    }

    fn opened(ids: impl IntoIterator<Item = u8>) -> Sessions {
        let mut sessions = Sessions::default();
        for id in ids {
            let (session, abandoned) = ([id; 8], vec![]);
            sessions.change(Change::Open { session, abandoned });
        }
        sessions
    }

    fn positions(sessions: &Sessions, session: u8) -> Vec<(u64, bool)> {
        let kept = sessions
            .kept(&[session; 8])
            .expect("a session")
            .unacknowledged
            .iter();
        kept.map(|(position, reply)| (*position, reply.is_some()))
            .collect()
    }

    #[test]
    fn a_reply_stays_until_it_is_acknowledged_whatever_other_sessions_keep() {
        let (mut sessions, large) = (opened(1..=3), vec![0; MAX_SESSION_BYTES]);
        (1..=1000).for_each(|position| sessions.keep(&tag(1, position, 0), Some(b":1\r\n")));
        (2..=3).for_each(|other| sessions.keep(&tag(other, 1, 0), Some(&large)));
        assert_eq!(positions(&sessions, 1).len(), 1000);
        sessions.keep(&tag(1, 1001, 999), Some(b":1\r\n"));
        assert_eq!(positions(&sessions, 1), [(1000, true), (1001, true)]);
        sessions.change(Change::Acknowledge([1; 8], 1001));
        assert_eq!(positions(&sessions, 1), []);
        sessions.change(Change::Close([1; 8]));
        assert_eq!(sessions.kept(&[1; 8]), None);
    }

    #[test]
    fn beyond_its_bound_a_session_notes_only_that_a_command_ran() {
        let (mut sessions, large) = (opened([1]), vec![0; MAX_SESSION_BYTES]);
        sessions.keep(&tag(1, 1, 0), Some(&large));
        let mut restored: Sessions = unpack(&pack(&sessions)).expect("what was saved");
        assert!(restored == sessions);
        restored.keep(&tag(1, 2, 0), Some(b"x"));
        restored.keep(&tag(1, 3, 1), Some(b"x"));
        assert_eq!(positions(&restored, 1), [(2, false), (3, true)]);
    }
}
