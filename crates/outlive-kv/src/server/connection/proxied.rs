//! A connection whose client came through a [proxy](crate::proxy).
//!
//! After a takeover, the proxy sends again what was not answered. A write must not run twice, and a
//! read must not see a write that came after it. So **a write runs only when the reply of every
//! earlier command is acknowledged, or kept by the session.** A client that waits for each reply
//! meets that rule without delay, and its reads need no journal entry. In a pipeline, the reads
//! that follow a write are kept, so that the next write need not wait either.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use outlive_pair::Request;

use super::Reader;
use crate::commands::blocking::{Blocking, Family};
use crate::link::{Attach, Note, WINDOW_BYTES};
use crate::reply::Reply;
use crate::request::{ProtocolError, encode, length};
use crate::server::answer::Answer;
use crate::server::link::Unchunked;
use crate::server::replies::{Doubt, Due, Owed};
use crate::server::{auth, failure};
use crate::sessions::{Change, KEPT, Kept, Replies, Tag, unpack};

/// Most reads that a session keeps after one write. Further ones cost no journal entry, and the
/// next write waits for one round trip instead.
const MAX_KEPT_READS: u32 = 256;

const SESSION_LOST: &str = "OUTCOMEUNKNOWN The pair no longer has the session of this client, so the command may \
    or may not have been carried out.";
const REPLY_TOO_LARGE: &str = "REPLYFORGOTTEN The command was carried out, but its reply was too large to keep \
    for a takeover.";
const NOT_REPEATED: &str = "REPLYFORGOTTEN The command has changed nothing, and its reply was lost in a takeover. \
    It is not repeated, because later commands have been carried out.";

/// What a connection knows of its proxy's session.
pub(super) struct Proxied {
    pub(super) attach: Attach,
    session: Session,
    /// The replies that the session had when this link first needed it.
    kept: VecDeque<Kept>,
    /// The position of the last of them. Nothing before it may run again.
    last_kept: u64,
    /// The position of the last command whose reply the session may lack.
    last_unkept: u64,
    last_write: u64,
    /// The number of reads that were kept since that write.
    kept_reads: u32,
    /// The session keeps the reply of the current command.
    pub(super) is_keeping: bool,
    /// The commands that restore the connection, as the proxy has them.
    pub(super) settings: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq)]
enum Session {
    None,
    /// An earlier link has opened it, and this one has not read it yet.
    Unread,
    Open,
    /// It was abandoned, or the pair was restored from a backup.
    Lost,
}

/// What the client gets in place of running a command, and whether the connection continues.
type Instead = (Owed, bool);
/// Ends the link without a reply, so that the proxy sends the command again.
const LEAVE: Instead = (Owed::Refused(1), false);

impl Proxied {
    /// Whether the next read runs without the session, so that it can join others.
    pub(super) fn skips_reads(&self, answered: u64) -> bool {
        matches!(self.session, Session::None | Session::Open)
            && self.kept.is_empty()
            && !self.keeps_reads(answered)
    }

    fn keeps_reads(&self, answered: u64) -> bool {
        self.last_write > answered && self.last_unkept <= answered && self.kept_reads < MAX_KEPT_READS
    }

    /// The reply to a command that an earlier link has carried, unless it may run now.
    fn recall(&mut self, position: u64) -> Option<Vec<u8>> {
        let error = |text: &str| Reply::Error(text.into()).to_vec();
        while self.kept.pop_front_if(|(at, _)| *at < position).is_some() {}
        match self.kept.pop_front_if(|(at, _)| *at == position) {
            Some((_, reply)) => Some(reply.map_or_else(|| error(REPLY_TOO_LARGE), Vec::from)),
            None if self.session == Session::Lost => Some(error(SESSION_LOST)),
            None => (position < self.last_kept).then(|| error(NOT_REPEATED)),
        }
    }

    fn resume_wait(&self, command: &mut Blocking, position: u64) {
        if let Some((wait, waited_ms)) = self
            .attach
            .wait
            .as_ref()
            .filter(|(wait, _)| wait.position == position)
        {
            command.resume(Duration::from_millis(*waited_ms), &wait.stream_ids);
        }
    }
}

impl Reader {
    /// Turns this connection into a link. `buffer` has the first chunks.
    pub(super) fn attach(&mut self, attach: Attach, buffer: &mut BytesMut) {
        let input = std::mem::replace(&mut self.input, Box::new(tokio::io::empty()));
        self.input = Box::new(Unchunked::new(input, buffer.split(), self.link.clone()));
        self.link.id.get_or_init(|| (attach.session, attach.link));
        self.link.received.store(attach.first, Relaxed);
        self.link.answered.store(attach.answered, Relaxed);
        self.shared.local.holders.claim(attach.session, attach.link);
        (self.peer.is_proxied, self.peer.standing.was_served) = (true, true);
        if attach.is_watching {
            self.peer.transaction.spoil_watch(&self.shared.watches);
        }
        self.peer.is_renewing = attach.has_moved && attach.first < attach.restored;
        self.proxied = Some(Box::new(Proxied {
            session: if attach.has_session {
                Session::Unread
            } else {
                Session::None
            },
            attach,
            kept: VecDeque::new(),
            last_kept: 0,
            last_unkept: 0,
            last_write: 0,
            kept_reads: 0,
            is_keeping: false,
            settings: Vec::new(),
        }));
        self.adopt_session();
    }

    /// Lets this link close the session of an earlier one when the client leaves. That is a write,
    /// so it needs the password.
    pub(super) fn adopt_session(&mut self) {
        if self.proxied().session == Session::Unread && auth::is_given(&self.shared, &self.peer) {
            self.link.has_session.store(true, Relaxed);
        }
    }

    /// The position of the command that was last taken from `buffer`.
    pub(super) fn position(&self, buffer: &BytesMut) -> u64 {
        self.link.received.load(Relaxed) - buffer.len() as u64
    }

    /// Whether the proxy's client has gone, and all that it has sent was read.
    pub(super) fn is_stream_complete(&self) -> bool {
        self.proxied.as_ref().is_some_and(|proxied| {
            self.link.has_left.load(Relaxed) || proxied.attach.end == Some(self.link.received.load(Relaxed))
        })
    }

    /// Makes sure that a command takes effect once: returns what to do, or the reply that it had.
    pub(super) async fn number(&mut self, answer: Answer, buffer: &mut BytesMut) -> Result<Answer, Instead> {
        let is_write = match &answer {
            Answer::Read(_) | Answer::Series(..) | Answer::Watch(_) => false,
            Answer::Exec(exec) => exec.has_write && exec.request.is_some(),
            Answer::Block(command) => command.family != Family::Stream(None),
            Answer::Send(..) | Answer::Numbered(..) => true,
            _ => return Ok(answer),
        };
        let position = self.position(buffer);
        if matches!(self.proxied().session, Session::Unread | Session::Lost) {
            Box::pin(self.resume(position)).await?;
        }
        match (self.proxied().recall(position), &answer) {
            (None, _) => {}
            // The client has read under this watch, at an earlier primary.
            (Some(_), Answer::Watch(_)) => {
                self.peer.transaction.spoil_watch(&self.shared.watches);
                return Ok(Answer::Now(Reply::OK));
            }
            // Its own number makes it safe to repeat.
            (Some(_), Answer::Numbered(..)) => {}
            (Some(reply), _) => return Err((Owed::Now(reply), true)),
        }
        if matches!(answer, Answer::Block(_)) && self.proxied().attach.end.is_some() {
            return Err((Owed::Now(Vec::new()), false));
        }
        if is_write && !self.may_write() {
            Box::pin(self.prepare_write(buffer)).await?;
        }
        Ok(self.tag(answer, position, is_write))
    }

    /// Lets the session keep the reply if the rule needs that.
    fn tag(&mut self, answer: Answer, position: u64, is_write: bool) -> Answer {
        let answered = self.link.answered.load(Relaxed);
        let is_bulky = self.link.bulky_until.load(Relaxed) > answered;
        let proxied = self.proxied();
        let tag = (is_write || proxied.keeps_reads(answered) && !is_bulky).then(|| Tag {
            session: proxied.attach.session,
            link: proxied.attach.link,
            position,
            unacknowledged: position.saturating_sub(answered),
            adds_key: false,
        });
        let tagged = |tag: Tag, body: &[u8]| Request::plain(tag.before(body));
        let (answer, is_kept) = match (answer, tag) {
            (answer @ Answer::Watch(_), _) => return answer,
            // If it times out, there is no entry that could keep the reply.
            (Answer::Block(mut command), tag) => {
                command.tag = tag.filter(|_| is_write);
                proxied.resume_wait(&mut command, position);
                (Answer::Block(command), false)
            }
            (Answer::Read(request), Some(tag)) => (Answer::Read(tagged(tag, &request.body)), true),
            (Answer::Send(request, doubt), Some(tag)) => {
                (Answer::Send(tagged(tag, &request.body), doubt), true)
            }
            (Answer::Exec(mut exec), Some(tag)) if exec.request.is_some() => {
                exec.request = exec.request.map(|request| tag.before(&request));
                (Answer::Exec(exec), true)
            }
            (answer, _) => (answer, false),
        };
        proxied.is_keeping = is_kept || is_write;
        match (is_kept, is_write) {
            (false, _) => proxied.last_unkept = position,
            (true, true) => (proxied.last_write, proxied.kept_reads) = (position, 0),
            (true, false) => proxied.kept_reads += 1,
        }
        answer
    }

    fn may_write(&mut self) -> bool {
        let (answered, bulky_until) = (
            self.link.answered.load(Relaxed),
            self.link.bulky_until.load(Relaxed),
        );
        let proxied = self.proxied();
        proxied.session == Session::Open && proxied.last_unkept.max(bulky_until) <= answered
    }

    /// Opens the session if need be, and waits until the proxy has every earlier reply. The proxy
    /// must know of the session before its first write, or a missing session would prove nothing.
    async fn prepare_write(&mut self, buffer: &mut BytesMut) -> Result<(), Instead> {
        let mut notes = vec![Note::Ask];
        if self.proxied().session == Session::None {
            let (session, abandoned) = (self.proxied().attach.session, Vec::new());
            self.call(Change::Open { session, abandoned }.request().into())
                .await?;
            self.proxied().session = Session::Open;
            self.link.has_session.store(true, Relaxed);
            notes.insert(0, Note::Session(true));
        }
        self.link.asked.fetch_add(1, Relaxed);
        self.note(notes).await.or(Err(LEAVE))?;
        // The writing side may ask too, and the receipts do not say for which request they are.
        while self.link.receipts.load(Relaxed) != self.link.asked.load(Relaxed) {
            if self.is_leaving || buffer.len() > 2 * WINDOW_BYTES {
                return Err(LEAVE);
            }
            self.await_more(buffer).await;
        }
        Ok(())
    }

    /// Reads the session's replies. If it is gone, tells the proxy so once no command is in doubt.
    async fn resume(&mut self, position: u64) -> Result<(), Instead> {
        if self.proxied().session == Session::Unread {
            let request = encode(&[KEPT.as_bytes(), &self.proxied().attach.session]);
            let reply = self.call(request.into()).await.or(Err(LEAVE))?;
            let limits = (ProtocolError::BulkLength, ProtocolError::BulkLengthTooBig);
            let (_, start) = length(&reply, 0, limits).ok().flatten().ok_or(LEAVE)?;
            let kept: Option<Replies> = unpack(&reply[start..]).or(Err(LEAVE))?;
            let proxied = self.proxied();
            // A later link has come and gone, and the session no longer knows all that it has run.
            if kept
                .as_ref()
                .is_some_and(|kept| kept.acknowledged > proxied.attach.answered)
            {
                return Err(LEAVE);
            }
            proxied.session = if kept.is_some() {
                Session::Open
            } else {
                Session::Lost
            };
            proxied.kept = kept.unwrap_or_default().unacknowledged;
            proxied.last_kept = proxied.kept.back().map_or(0, |(position, _)| *position);
        }
        if self.proxied().session == Session::Lost && position > self.proxied().attach.sent {
            self.proxied().session = Session::None;
            self.link.has_session.store(false, Relaxed);
            self.note(vec![Note::Session(false)]).await.or(Err(LEAVE))?;
        }
        Ok(())
    }

    /// Lets the session drop large replies as soon as the proxy has them, and not only at its next
    /// write.
    pub(super) async fn release_bulky(&mut self) {
        let (answered, until) = (self.link.answered.load(Relaxed), &self.link.bulky_until);
        let is_due = |until: u64| (1..=answered).contains(&until).then_some(0);
        if until.fetch_update(Relaxed, Relaxed, is_due).is_ok() {
            let change = Change::Acknowledge(self.proxied().attach.session, answered);
            drop(self.shared.member.send(Request::plain(change.request())).await);
        }
    }

    /// Asks the pair on behalf of the current command, which fails if this does.
    async fn call(&mut self, request: Vec<u8>) -> Result<Vec<u8>, Instead> {
        match self.shared.member.call(Request::plain(request)).await {
            Ok(reply) if reply.starts_with(b"-") => Err((Owed::Now(reply), true)),
            Ok(reply) => Ok(reply),
            Err(error) if self.is_ended_by(&error, Doubt::Disconnect) => Err(LEAVE),
            Err(error) => Err((Owed::Now(failure::reply(error).to_vec()), true)),
        }
    }

    /// Sends notes that belong to no reply, if this connection is a link.
    pub(super) async fn note(&mut self, notes: Vec<Note>) -> std::io::Result<()> {
        match self.proxied {
            Some(_) => self.push(Due::notes(notes)).await,
            None => Ok(()),
        }
    }

    fn proxied(&mut self) -> &mut Proxied {
        self.proxied.as_mut().expect("only a link has a session")
    }
}
