//! What the proxy knows of one client: the bytes that a new primary would need again, and what the
//! members have said about its connection. This module knows no socket and reads no clock.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::{Buf, BytesMut};

use crate::link::{Attach, Chunk, Frame, Note, ORIGIN, VERSION, WINDOW_BYTES, Wait};
use crate::request::{Framer, encode};
use crate::sessions::{SessionId, pack, unpack};

/// Most bytes of one chunk. Each header brings the member the latest acknowledgement.
const CHUNK_BYTES: usize = 64 << 10;
/// The proxy stops reading from a client while this much is not sent.
const MAX_UNSENT_BYTES: u64 = 256 << 10;

pub(super) struct Tape {
    /// The client's stream from `kept_from` on.
    pub bytes: BytesMut,
    kept_from: u64,
    /// A new link begins here.
    settled: u64,
    answered: u64,
    /// Any link may have carried the stream up to here.
    sent: u64,
    /// The client has closed its sending half.
    pub has_gone: bool,
    /// A member has ended the client's connection.
    pub is_ended: bool,
    /// The request in progress may be too long to keep, so its beginning may be dropped.
    may_forget: bool,
    session: SessionId,
    has_session: bool,
    is_watching: bool,
    settings: Vec<u8>,
    subscriptions: BTreeSet<Vec<u8>>,
    wait: Option<(Wait, Instant)>,
    /// The number of links so far.
    links: u32,
    /// The generation of the last primary that has accepted a link.
    generation: Option<u64>,
    link: Link,
}

/// What belongs to the latest link.
#[derive(Default)]
struct Link {
    generation: u64,
    /// The position of the next byte to send.
    next: u64,
    /// The tape's `sent` before this link.
    sent_before: u64,
    asked: u32,
    receipts: u32,
    /// The member has been told that the client has gone.
    knows_end: bool,
    /// The member has said that it has no further message.
    is_complete: bool,
}

/// The commands without a reply.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Unanswered {
    /// A member may have received these.
    pub sent: usize,
    pub unsent: usize,
}

/// A member has sent something that no member sends.
#[derive(Debug)]
pub(super) struct Malformed;

impl Tape {
    pub(super) fn new(session: SessionId) -> Self {
        Self {
            bytes: BytesMut::new(),
            kept_from: ORIGIN,
            settled: ORIGIN,
            answered: ORIGIN,
            sent: ORIGIN,
            has_gone: false,
            is_ended: false,
            may_forget: false,
            session,
            has_session: false,
            is_watching: false,
            settings: Vec::new(),
            subscriptions: BTreeSet::new(),
            wait: None,
            links: 0,
            generation: None,
            link: Link {
                next: ORIGIN,
                ..Link::default()
            },
        }
    }

    fn end(&self) -> u64 {
        self.kept_from + self.bytes.len() as u64
    }

    pub(super) fn is_answered(&self) -> bool {
        self.answered == self.end()
    }

    /// Whether the client has been served before, and expects nothing now.
    pub(super) fn is_idle(&self) -> bool {
        self.generation.is_some() && self.is_answered() && self.subscriptions.is_empty()
    }

    /// Whether the latest link may still owe a subscriber messages.
    pub(super) fn awaits_messages(&self) -> bool {
        !self.subscriptions.is_empty() && !self.link.is_complete && !self.has_gone
    }

    /// Whether no member has seen any command of the client.
    pub(super) fn is_new(&self) -> bool {
        self.generation.is_none() && self.sent == ORIGIN
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.settled < self.answered
    }

    pub(super) fn can_resume(&self) -> bool {
        self.kept_from <= self.settled
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= WINDOW_BYTES
    }

    /// Whether the proxy should read from the client.
    pub(super) fn has_room(&mut self) -> bool {
        if self.is_full() && self.may_forget {
            self.drop_until(self.link.next);
        }
        !self.has_gone && !self.is_full() && self.end() - self.link.next < MAX_UNSENT_BYTES
    }

    /// Whether the link must be replaced, because the client has gone before its replies came. The
    /// end of the link keeps a waiting client from taking anything, and the next one gets what is
    /// left.
    pub(super) fn has_outlived_link(&self) -> bool {
        self.has_gone && !self.link.knows_end && !self.is_answered() && self.can_resume()
    }

    /// Begins a link to the primary of this generation, and writes its first bytes.
    pub(super) fn attach(&mut self, pair: &str, generation: u64, now: Instant, to: &mut BytesMut) {
        let renewals = self.subscriptions.iter().flatten();
        let restoring: Vec<u8> = self.settings.iter().chain(renewals).copied().collect();
        let waited_ms = |since: Instant| u64::try_from((now - since).as_millis()).unwrap_or(u64::MAX);
        let attach = Attach {
            pair: pair.to_owned(),
            generation,
            session: self.session,
            link: self.links,
            has_session: self.has_session,
            first: self.settled - restoring.len() as u64,
            restored: self.settled,
            answered: self.answered,
            sent: self.sent,
            end: self.has_gone.then(|| self.end()),
            is_watching: self.is_watching,
            has_moved: self.generation != Some(generation),
            wait: self.wait.clone().map(|(wait, since)| (wait, waited_ms(since))),
        };
        self.links += 1;
        self.link = Link {
            generation,
            next: self.settled,
            sent_before: self.sent,
            knows_end: self.has_gone,
            ..Link::default()
        };
        to.extend_from_slice(&encode(&[
            b"OUTLIVE",
            &b"ATTACH"[..],
            VERSION.as_bytes(),
            &pack(&attach),
        ]));
        self.chunk(restoring.len(), false).write(to);
        to.extend_from_slice(&restoring);
    }

    /// The member has accepted the link. Returns the number of commands that it gets for the second
    /// time.
    pub(super) fn accept(&mut self) -> usize {
        self.generation = Some(self.link.generation);
        self.count(self.link.sent_before).sent
    }

    /// The member has refused the link, so it has carried out nothing of it.
    pub(super) fn refuse(&mut self) {
        self.sent = self.link.sent_before;
    }

    /// Writes the next chunk, if there is anything to say.
    pub(super) fn send(&mut self, to: &mut BytesMut) {
        let from = self.offset(self.link.next);
        let bytes = CHUNK_BYTES.min(self.bytes.len() - from);
        let is_last = self.has_gone && bytes == 0 && !self.link.knows_end && !self.has_outlived_link();
        if bytes > 0 || is_last || self.link.receipts != self.link.asked {
            self.link.receipts = self.link.asked;
            self.link.knows_end |= is_last;
            self.chunk(bytes, is_last).write(to);
            to.extend_from_slice(&self.bytes[from..from + bytes]);
            self.link.next += bytes as u64;
            self.sent = self.sent.max(self.link.next);
        }
    }

    fn chunk(&self, bytes: usize, is_last: bool) -> Chunk {
        Chunk {
            bytes: u32::try_from(bytes).expect("subscriptions are bounded"),
            answered: self.answered,
            receipts: self.link.receipts,
            is_last,
        }
    }

    /// Moves the replies of all whole frames from `input` to `output`. Returns whether there was a
    /// frame.
    pub(super) fn receive(
        &mut self,
        input: &mut BytesMut,
        output: &mut BytesMut,
        now: impl Fn() -> Instant,
    ) -> Result<bool, Malformed> {
        let before = input.len();
        while let Some(frame) = Frame::peek(input) {
            if frame.position != 0 && !(self.answered < frame.position && frame.position <= self.link.next) {
                return Err(Malformed);
            }
            input.advance(Frame::HEADER_BYTES);
            let (notes_bytes, reply_bytes) = (
                frame.notes_bytes as usize,
                usize::try_from(frame.reply_bytes).or(Err(Malformed))?,
            );
            let notes: Vec<Note> = match notes_bytes {
                0 => Vec::new(),
                _ => unpack(&input[..notes_bytes]).or(Err(Malformed))?,
            };
            if frame.position != 0 {
                (self.answered, self.wait, self.may_forget) = (frame.position, None, false);
            }
            if frame.position != 0 && frame.is_settled {
                (self.settled, self.is_watching) = (frame.position, frame.is_watching);
                self.drop_until(frame.position);
            }
            notes.into_iter().for_each(|note| self.note(note, &now));
            self.link.is_complete |= frame.is_last;
            input.advance(notes_bytes);
            if reply_bytes > CHUNK_BYTES && output.is_empty() {
                // The rest moves instead, so that the reply's memory is freed with it.
                *output = input.split_to(reply_bytes);
                *input = BytesMut::from(&input[..]);
            } else {
                output.extend_from_slice(&input[..reply_bytes]);
                input.advance(reply_bytes);
            }
        }
        Ok(input.len() < before)
    }

    fn note(&mut self, note: Note, now: impl Fn() -> Instant) {
        match note {
            Note::Settings(commands) => self.settings = commands,
            Note::Subscribed(command) => drop(self.subscriptions.insert(command)),
            Note::Unsubscribed(command) => drop(self.subscriptions.remove(&command)),
            Note::UnsubscribedAll => self.subscriptions.clear(),
            Note::Session(is_open) => self.has_session = is_open,
            Note::Waits(wait) => drop(self.wait.get_or_insert_with(|| (wait, now()))),
            Note::Ask => self.link.asked = self.link.asked.wrapping_add(1),
            Note::Overlong => self.may_forget = true,
            Note::End => self.is_ended = true,
        }
    }

    pub(super) fn unanswered(&self) -> Unanswered {
        self.count(self.sent)
    }

    /// Counts the whole commands without a reply, which were sent if they end by `sent`.
    fn count(&self, sent: u64) -> Unanswered {
        if !self.can_resume() {
            return Unanswered { sent: 1, unsent: 0 };
        }
        let mut rest = BytesMut::from(&self.bytes[self.offset(self.answered)..]);
        let (mut framer, mut count) = (Framer::default(), Unanswered::default());
        while let Ok(Some(_)) = framer.next(&mut rest) {
            match self.end() - rest.len() as u64 <= sent {
                true => count.sent += 1,
                false => count.unsent += 1,
            }
        }
        count
    }

    fn offset(&self, position: u64) -> usize {
        usize::try_from(position.saturating_sub(self.kept_from)).expect("it is in memory")
    }

    fn drop_until(&mut self, position: u64) {
        self.bytes.advance(self.offset(position));
        self.kept_from = self.kept_from.max(position);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::link::Mark;
    use crate::request::words;

    /// Attaches the tape, and returns what the member learns and the stream that follows.
    fn attached(tape: &mut Tape, now: Instant) -> (Attach, String) {
        let mut sent = BytesMut::new();
        tape.attach("jobs", 1, now, &mut sent);
        tape.send(&mut sent);
        let command = Framer::default()
            .next(&mut sent)
            .expect("a command")
            .expect("whole");
        let mut stream = Vec::new();
        while let Some(chunk) = Chunk::peek(&sent) {
            sent.advance(Chunk::HEADER_BYTES);
            stream.extend(sent.split_to(chunk.bytes as usize));
        }
        let attach = unpack(words(&command).expect("words")[3]).expect("an attach");
        (attach, String::from_utf8(stream).expect("text"))
    }

    fn answer(
        tape: &mut Tape,
        now: Instant,
        bytes: u64,
        is_settled: bool,
        notes: Vec<Note>,
    ) -> Result<bool, Malformed> {
        let position = if bytes == 0 { 0 } else { ORIGIN + bytes };
        let (mark, mut input) = (
            Mark {
                position,
                is_settled,
                notes,
                ..Mark::default()
            },
            BytesMut::new(),
        );
        Frame::begin(&mark, 0, &mut input);
        tape.receive(&mut input, &mut BytesMut::new(), || now)
    }

    #[test]
    fn a_new_link_restores_the_settings_and_repeats_from_the_open_transaction_on() {
        let (mut tape, now) = (Tape::new([1; 8]), Instant::now());
        tape.bytes.extend_from_slice(b"SELECT 2\nMULTI\nINCR n\nEXEC\n");
        attached(&mut tape, now);
        answer(&mut tape, now, 9, true, vec![Note::Settings("SELECT 2\n".into())]).expect("a frame");
        answer(&mut tape, now, 15, false, vec![]).expect("a frame");
        tape.bytes.extend_from_slice(b"GET n\nGE");
        assert_eq!(tape.unanswered(), Unanswered { sent: 2, unsent: 1 });
        let (attach, stream) = attached(&mut tape, now);
        assert_eq!(stream, "SELECT 2\nMULTI\nINCR n\nEXEC\nGET n\nGE");
        let positions = [attach.first, attach.restored, attach.answered, attach.sent];
        assert_eq!(positions, [0, 9, 15, 27].map(|bytes| ORIGIN + bytes));
        assert!(
            answer(&mut tape, now, 15, true, vec![]).is_err()
                && answer(&mut tape, now, 99, true, vec![]).is_err()
        );
    }

    #[test]
    fn a_wait_goes_on_from_its_beginning_over_any_number_of_links() {
        let (mut tape, began) = (Tape::new([1; 8]), Instant::now());
        tape.bytes.extend_from_slice(b"BLPOP k 9\n");
        let wait = Wait {
            position: ORIGIN + 10,
            stream_ids: vec![],
        };
        for seconds in 0..3 {
            let now = began + Duration::from_secs(seconds);
            let waited_ms = attached(&mut tape, now)
                .0
                .wait
                .map_or(0, |(_, waited_ms)| waited_ms);
            assert_eq!(waited_ms, 1000 * seconds);
            answer(&mut tape, now, 0, false, vec![Note::Waits(wait.clone())]).expect("a frame");
        }
    }
}
