//! What a [proxy](crate::proxy) and a member say to each other. A *link* is one connection between
//! them, and carries the stream of one client.
//!
//! The proxy does not parse that stream. The member says up to which position it has answered, and
//! what a successor must know of the connection. After a takeover, the proxy hands that to the new
//! primary, and sends the rest of the stream again.
//!
//! A link begins with the command `OUTLIVE ATTACH VERSION ATTACH`, whose reply is `+OK` or an
//! error. Then the proxy sends [`Chunk`]s, and the member [`Frame`]s. `docs/internals/proxy.md` has
//! their layout.

use bytes::{Buf, BufMut};
use serde::{Deserialize, Serialize};

use crate::sessions::{SessionId, pack};

/// The version of everything in this file.
pub(crate) const VERSION: &str = "1";

/// The position at which a client's stream begins. The commands that restore a connection take the
/// positions before the repeated bytes, and no connection needs as many as this.
pub(crate) const ORIGIN: u64 = 1 << 30;

/// Most bytes of a client that a proxy keeps: the longest transaction, as much again that a member
/// reads ahead, and what is in transit.
pub(crate) const WINDOW_BYTES: usize = 48 << 20;

/// How the error begins with which a member refuses a client that it has disconnected on purpose.
pub(crate) const EXPELLED: &str = "EXPELLED";
/// How the error begins with which a member says that it is not the primary that the proxy expects.
pub(crate) const MOVED: &str = "READONLY";

/// What a proxy knows of its client when it opens a link.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Attach {
    pub pair: String,
    /// The generation of the primary that the proxy expects.
    pub generation: u64,
    pub session: SessionId,
    /// Counts the links of this client.
    pub link: u32,
    /// Whether the proxy has heard that the pair has opened the session.
    pub has_session: bool,
    /// The position of the link's first byte.
    pub first: u64,
    /// The commands up to here restore the connection. The client's own bytes follow.
    pub restored: u64,
    /// The client has the replies up to here.
    pub answered: u64,
    /// Earlier links may have carried the stream up to here.
    pub sent: u64,
    /// The position at which the stream ends, if the client has closed its sending half.
    pub end: Option<u64>,
    /// The client has watched keys over an earlier link, so its transaction must abort unless
    /// the restoring commands renew that watch.
    pub is_watching: bool,
    /// The last link led to another primary. Only members of 0.4.0 need to know.
    pub has_moved: bool,
    /// The command that was waiting, and for how many milliseconds.
    pub wait: Option<(Wait, u64)>,
}

/// A blocking command that waits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Wait {
    pub position: u64,
    /// The ids after which it reads streams, with each `$` replaced.
    pub stream_ids: Vec<Vec<u8>>,
}

/// The header before a piece of the client's stream.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Chunk {
    pub bytes: u32,
    /// The proxy has the replies up to this position.
    pub answered: u64,
    /// The number of [`Note::Ask`] that it has received over this link.
    pub receipts: u32,
    /// The client has left, and no further chunk follows. Such a chunk has no bytes.
    pub is_last: bool,
}

impl Chunk {
    pub(crate) const HEADER_BYTES: usize = 17;

    pub(crate) fn write(&self, to: &mut impl BufMut) {
        to.put_u32_le(self.bytes);
        to.put_u64_le(self.answered);
        to.put_u32_le(self.receipts);
        to.put_u8(self.is_last.into());
    }

    /// `None` if the header is incomplete.
    pub(crate) fn peek(mut bytes: &[u8]) -> Option<Self> {
        (bytes.len() >= Self::HEADER_BYTES).then(|| Self {
            bytes: bytes.get_u32_le(),
            answered: bytes.get_u64_le(),
            receipts: bytes.get_u32_le(),
            is_last: bytes.get_u8() != 0,
        })
    }
}

/// What the proxy learns with a reply or a message. It takes a frame whole or not at all.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Mark {
    /// The position of the command that is answered; 0 for a message, or for notes alone.
    pub position: u64,
    /// A successor can begin after this command. That is not so inside a transaction, for example.
    pub is_settled: bool,
    /// The client watches keys after this command.
    pub is_watching: bool,
    /// The member has sent a subscriber all messages of its time as primary.
    pub is_last: bool,
    pub notes: Vec<Note>,
}

impl Mark {
    /// Whether the client's connection ends here.
    pub(crate) fn ends(&self) -> bool {
        self.notes.contains(&Note::End)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// These commands restore the password, protocol, database, names, watch and cursor.
    Settings(Vec<u8>),
    /// The command that renews a subscription.
    Subscribed(Vec<u8>),
    /// That command is no longer needed.
    Unsubscribed(Vec<u8>),
    UnsubscribedAll,
    /// Whether the pair has a session for the client.
    Session(bool),
    Waits(Wait),
    /// The member asks for a receipt.
    Ask,
    /// The request or transaction in progress may be longer than the proxy can keep.
    Overlong,
    /// The client's connection ends here.
    End,
}

/// The header before the notes and the bytes of a reply.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Frame {
    pub position: u64,
    pub reply_bytes: u64,
    pub notes_bytes: u32,
    pub is_settled: bool,
    pub is_watching: bool,
    pub is_last: bool,
}

impl Frame {
    pub(crate) const HEADER_BYTES: usize = 21;

    /// Writes all of a frame except its reply.
    pub(crate) fn begin(mark: &Mark, reply_bytes: usize, to: &mut impl BufMut) {
        let notes = if mark.notes.is_empty() {
            Vec::new()
        } else {
            pack(&mark.notes)
        };
        to.put_u64_le(mark.position);
        to.put_u64_le(reply_bytes as u64);
        to.put_u32_le(u32::try_from(notes.len()).expect("subscriptions are bounded"));
        to.put_u8(u8::from(mark.is_settled) | u8::from(mark.is_watching) << 1 | u8::from(mark.is_last) << 2);
        to.put_slice(&notes);
    }

    /// `None` unless the whole frame has arrived.
    pub(crate) fn peek(bytes: &[u8]) -> Option<Self> {
        Self::header(bytes).filter(|frame| frame.lacks(bytes) == 0)
    }

    /// How much of the first frame has not arrived, once its header has.
    pub(crate) fn lacking_bytes(bytes: &[u8]) -> usize {
        Self::header(bytes).map_or(0, |frame| frame.lacks(bytes))
    }

    /// How many bytes of this frame are missing from `bytes`, which begin with its header.
    fn lacks(&self, bytes: &[u8]) -> usize {
        let body_bytes = self.reply_bytes.saturating_add(self.notes_bytes.into());
        let body_bytes = usize::try_from(body_bytes).unwrap_or(usize::MAX);
        body_bytes.saturating_sub(bytes.len() - Self::HEADER_BYTES)
    }

    fn header(mut bytes: &[u8]) -> Option<Self> {
        (bytes.len() >= Self::HEADER_BYTES).then_some(())?;
        let (position, reply_bytes) = (bytes.get_u64_le(), bytes.get_u64_le());
        let (notes_bytes, flags) = (bytes.get_u32_le(), bytes.get_u8());
        Some(Self {
            position,
            reply_bytes,
            notes_bytes,
            is_settled: flags & 1 != 0,
            is_watching: flags & 2 != 0,
            is_last: flags & 4 != 0,
        })
    }
}

/// A member's answer to `OUTLIVE PRIMARY`, on one line so that a proxy needs no parser for replies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Claim {
    /// The generation in which the member is primary; 0 if it is not.
    pub generation: u64,
    pub has_password: bool,
    pub pair: String,
}

impl Claim {
    pub(crate) fn to_line(&self) -> String {
        format!("{} {} {}", self.generation, self.has_password, self.pair)
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.splitn(3, ' ');
        Some(Self {
            generation: fields.next()?.parse().ok()?,
            has_password: fields.next()?.parse().ok()?,
            pair: fields.next()?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_the_documented_one_and_a_part_of_a_frame_is_none() {
        let mark = Mark {
            position: 7,
            is_settled: true,
            is_watching: true,
            is_last: false,
            notes: vec![Note::Ask],
        };
        let mut bytes = Vec::new();
        Frame::begin(&mark, 5, &mut bytes);
        bytes.extend(b"+OK\r\n");
        assert_eq!(
            bytes,
            b"\x07\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\0\0\0\x03\x01\x06+OK\r\n"
        );
        assert!((0..bytes.len()).all(|len| Frame::peek(&bytes[..len]).is_none()));
        assert!(Frame::peek(&bytes).is_some_and(|frame| frame.position == 7 && frame.is_watching));
        assert_eq!(Frame::lacking_bytes(&bytes[..bytes.len() - 3]), 3);
        assert_eq!(Frame::peek(&[0xff; 100]), None);

        let (chunk, mut bytes) = (
            Chunk {
                bytes: 1,
                answered: 2,
                receipts: 3,
                is_last: true,
            },
            Vec::new(),
        );
        chunk.write(&mut bytes);
        assert_eq!(bytes, b"\x01\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x01");
        assert_eq!(Chunk::peek(&bytes), Some(chunk));
    }
}
