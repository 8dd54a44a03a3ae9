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
use crate::server::answer::Answer;
use crate::server::link::{Unchunked, read_session};
use crate::server::replies::{Doubt, Due, Owed, Unanswered};
use crate::server::{auth, failure};
use crate::sessions::{Change, Kept, Tag};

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
    /// See [`Due::kept`], for the current command.
    pub(super) keeps: Option<u64>,
    /// The commands that restore the connection, once this link has sent them.
    pub(super) settings: Option<Vec<u8>>,
    /// What the last mark has said.
    pub(super) is_watching: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Session {
    None,
    /// An earlier link has opened it, or may have, and this one has not read it yet.
    Unread,
    Open,
    /// A full pair has refused it, so writes run without. The proxy takes it for open, and would
    /// find it lost.
    Refused,
    /// It was abandoned, or the pair was restored from a backup.
    Lost,
}

/// What the client gets in place of running a command, and whether the connection continues.
type Instead = (Owed, bool);
/// A position that every proxy has passed.
const KNOWN: u64 = 1;
/// Ends the link without a reply, so that the proxy sends the command again.
const LEAVE: Instead = (Owed::Refused(1), false);

impl Proxied {
    /// Whether the next read runs without the session, so that it can join others.
    pub(super) fn skips_reads(&self, answered: u64) -> bool {
        !matches!(self.session, Session::Unread | Session::Lost)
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
        self.peer.is_renewing = attach.first < attach.restored;
        self.proxied = Some(Box::new(Proxied {
            session: match attach.has_session || attach.sent > attach.answered {
                true => Session::Unread,
                false => Session::None,
            },
            attach,
            kept: VecDeque::new(),
            last_kept: 0,
            last_unkept: 0,
            last_write: 0,
            kept_reads: 0,
            keeps: None,
            settings: None,
            is_watching: false,
        }));
        self.adopt_session();
    }

    /// Lets this link release and close the session of an earlier one. Those are writes, so they
    /// need the password.
    pub(super) fn adopt_session(&mut self) {
        let is_allowed = auth::is_given(&self.shared, &self.peer);
        let (link, Some(proxied)) = (&self.link, &self.proxied) else {
            return;
        };
        if is_allowed
            && proxied.attach.has_session
            && proxied.session == Session::Unread
            && link.session_known_at.swap(KNOWN, Relaxed) == 0
        {
            link.bulky_until.store(proxied.attach.answered, Relaxed);
            link.receipt.notify_one();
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
            // The end of this member's role has spoilt the watch, and a successor may renew it.
            Answer::Exec(exec) if exec.request.is_none() && !self.holds_session() => return Err(LEAVE),
            Answer::Close(_) if self.link.has_unknown_session() => {
                Box::pin(self.await_receipt(Vec::new(), buffer)).await?;
                self.link.session_known_at.store(KNOWN, Relaxed);
                return Ok(answer);
            }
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
            (Some(reply), _) => {
                self.proxied().keeps = Some(0);
                return Err((Owed::Now(reply), true));
            }
        }
        if matches!(answer, Answer::Block(_)) && self.proxied().attach.end.is_some() {
            return Err((Owed::Now(Vec::new()), false));
        }
        if is_write && !self.may_write() {
            Box::pin(self.prepare_write(position, buffer)).await?;
        }
        Ok(self.tag(answer, position, is_write))
    }

    /// Lets the session keep the reply if the rule needs that.
    fn tag(&mut self, answer: Answer, position: u64, is_write: bool) -> Answer {
        let answered = self.link.answered.load(Relaxed);
        let is_bulky = self.link.bulky_until.load(Relaxed) > answered;
        let proxied = self.proxied();
        let is_wanted = is_write || proxied.keeps_reads(answered) && !is_bulky;
        let tag = (is_wanted && proxied.session == Session::Open).then(|| Tag {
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
        proxied.keeps = tag.filter(|_| is_kept || is_write).map(|_| answered);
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

    fn holds_session(&mut self) -> bool {
        let Attach { session, link, .. } = self.proxied().attach;
        self.shared.local.holders.holds(&session, link)
    }

    /// Opens the session if need be, and waits until the proxy has every earlier reply.
    async fn prepare_write(&mut self, position: u64, buffer: &mut BytesMut) -> Result<(), Instead> {
        let (session, abandoned) = (self.proxied().attach.session, Vec::new());
        let open = Request::plain(Change::Open { session, abandoned }.request());
        // A repeated write may have been stopped by a refusal, which only a wait would show.
        let may_go_ahead = position > self.proxied().attach.sent;
        match self.proxied().session {
            Session::None if may_go_ahead => {
                self.open_ahead(open, position).await?;
                if self.may_write() {
                    return Ok(());
                }
                self.await_receipt(Vec::new(), buffer).await
            }
            Session::None => {
                self.open(open).await?;
                self.await_receipt(vec![Note::Session(true)], buffer).await
            }
            // The writes without a session must be answered before one exists.
            Session::Refused => {
                self.await_receipt(Vec::new(), buffer).await?;
                self.open(open).await
            }
            _ => self.await_receipt(Vec::new(), buffer).await,
        }
    }

    /// Sends the opening without waiting, so that it shares a commit with the write, and no other
    /// client overtakes that. If it is refused, so is the write, and the link ends.
    async fn open_ahead(&mut self, open: Request, position: u64) -> Result<(), Instead> {
        let opened = self.shared.member.send(open).await.or(Err(LEAVE))?;
        let mut due = Due::notes(vec![Note::Session(true)]);
        let outcome = async move {
            let is_open = opened.await.is_ok_and(|reply| reply.starts_with(b"+"));
            is_open.then(Vec::new).ok_or(Unanswered::Refused)
        };
        due.owed = Owed::Later(0, Box::pin(outcome));
        self.push(due).await.or(Err(LEAVE))?;
        self.note_open(position);
        Ok(())
    }

    async fn open(&mut self, open: Request) -> Result<(), Instead> {
        let reply = match self.shared.member.call(open).await {
            Err(error) if self.is_ended_by(&error, Doubt::Disconnect) => return Err(LEAVE),
            outcome => failure::bytes(outcome, 1),
        };
        match &reply[..] {
            [b'+', ..] => self.note_open(KNOWN),
            // It may still take the write, if that frees anything.
            full if full.starts_with(b"-OOM") => self.proxied().session = Session::Refused,
            _ => return Err((Owed::Now(reply), true)),
        }
        Ok(())
    }

    /// The proxy will know of the session when it has the reply at this position.
    fn note_open(&mut self, position: u64) {
        self.proxied().session = Session::Open;
        // The stream of a client that has gone goes to no further link.
        let known_at = self.proxied().attach.end.map_or(position, |_| KNOWN);
        self.link.session_known_at.store(known_at, Relaxed);
    }

    /// Sends these notes, and waits until the proxy has them and every earlier reply.
    async fn await_receipt(&mut self, mut notes: Vec<Note>, buffer: &mut BytesMut) -> Result<(), Instead> {
        notes.push(Note::Ask);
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
            let session = self.proxied().attach.session;
            let kept = read_session(&self.shared.member, &session).await.ok_or(LEAVE)?;
            let proxied = self.proxied();
            // A later link has come and gone, and the session no longer knows all that it has run.
            if kept
                .as_ref()
                .is_some_and(|kept| kept.acknowledged > proxied.attach.answered)
            {
                return Err(LEAVE);
            }
            let (exists, was_known) = (kept.is_some(), proxied.attach.has_session);
            proxied.kept = kept.unwrap_or_default().unacknowledged;
            proxied.last_kept = proxied.kept.back().map_or(0, |(position, _)| *position);
            match (exists, was_known) {
                (true, true) => proxied.session = Session::Open,
                (false, true) => proxied.session = Session::Lost,
                (false, false) => proxied.session = Session::None,
                (true, false) => {
                    self.note_open(position);
                    self.note(vec![Note::Session(true)]).await.or(Err(LEAVE))?;
                }
            }
        }
        if self.proxied().session == Session::Lost && position > self.proxied().attach.sent {
            self.proxied().session = Session::None;
            self.link.session_known_at.store(0, Relaxed);
            self.note(vec![Note::Session(false)]).await.or(Err(LEAVE))?;
        }
        Ok(())
    }

    /// Lets the session drop large replies as soon as the proxy has them, and not only at its next
    /// write.
    pub(super) async fn release_bulky(&mut self) {
        let (answered, until) = (self.link.answered.load(Relaxed), &self.link.bulky_until);
        let is_due = |until: u64| (1..=answered).contains(&until).then_some(0);
        if let Ok(position) = until.try_update(Relaxed, Relaxed, is_due) {
            let change = Change::Acknowledge(self.proxied().attach.session, position);
            drop(self.shared.member.send(Request::plain(change.request())).await);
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
