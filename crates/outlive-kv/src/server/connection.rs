//! One client's connection: reads commands and sends the replies in the same order.
//!
//! The reading side passes each command to the pair without waiting for the previous reply. All
//! commands that a client pipelines therefore share a group commit. The writing side awaits the
//! replies in order (`replies.rs`). A bounded queue connects the two sides. If a client sends
//! commands but does not read its replies, the queue fills and the server stops executing them
//! (`backpressure.rs`). This bounds the memory per client.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use outlive_pair::{CallError, Request};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, watch};

use self::proxied::Proxied;
use super::answer::Answer;
use super::link::Link;
use super::peer::{Face, Peer};
use super::queued::QueuedRun;
use super::replies::{self, Doubt, Due, Owed, Unanswered};
use super::resp3::Shape;
use super::shared::Shared;
use super::tls::{self, Input};
use super::{
    arrival, auth, backpressure, failure, info, local, multi, pipeline, proxies, role, sentinel, subscribe,
};
use crate::channels::Mail;
use crate::commands::blocking::Blocking;
use crate::commands::{Args, Call, Command, Handler, unknown};
use crate::error::CommandError;
use crate::link::{Mark, Note};
use crate::presence::Presence;
use crate::reply::Reply;
use crate::request::{Framer, length_of_head, prefixed, words};
use crate::series::MAX_READS;
use crate::sessions::SUPERSEDED;

mod blocked;
mod marks;
mod messages;
mod oversize;
mod proxied;

/// Commands of one client in progress. A deeper pipeline gains nothing: commands already share
/// commits at a much smaller depth. Each command may hold a large reply that the client does not
/// read. As many again may be in series.
const MAX_PIPELINE: usize = 128;
/// Most bytes per read.
const READ_BYTES: usize = 64 << 10;
/// After a longer request, the connection frees its input buffer.
const KEPT_BYTES: usize = 1 << 20;

/// Longest request of a client that has not given the password. `AUTH` and `HELLO` need far less.
const MAX_UNKNOWN_BYTES: usize = 16 << 10;

/// Idle time before the kernel sends TCP keepalive probes. Without them, a client whose host
/// vanished would hold its place for ever. Redis's default.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(300);

/// Serves one client until it disconnects, breaks the protocol, or has to look for another member.
pub(super) async fn run(
    stream: TcpStream,
    address: SocketAddr,
    face: Face,
    shared: Arc<Shared>,
    mut stopped: watch::Receiver<bool>,
) {
    // Disable Nagle's algorithm: replies are already combined here.
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
    let local_address = stream.local_addr().unwrap_or(address);
    let (input, output) = stream.into_split();
    let presence = Presence::new(input);
    let opened = tokio::select! {
        biased;
        opened = tls::open(presence.clone(), output, shared.tls.as_ref()) => opened,
        // A silent client must not delay a planned stop.
        _ = stopped.wait_for(|stopped| *stopped) => return,
    };
    let (input, output) = match opened {
        Ok(opened) => opened,
        Err(error) => return tracing::debug!(client = %address, %error, "no handshake"),
    };
    shared.stats.connections.add(1);
    let (owe, owed) = mpsc::channel(MAX_PIPELINE);
    let link = Arc::new(Link::default());
    let writing = tokio::spawn(replies::write(output, owed, shared.clone(), link.clone()));
    let mut peer = shared.clients.enter(address, local_address, face);
    peer.standing.was_served = role::is_primary(&shared.role());
    let (id, kill) = (peer.id, peer.handle.kill.clone());
    let mut reader = Reader {
        input,
        waker: None,
        owe,
        queued: QueuedRun::default(),
        in_series: Arc::new(Semaphore::new(MAX_PIPELINE)),
        peer,
        stopped: stopped.clone(),
        dismissals: shared.dismissals.subscribe(),
        is_leaving: false,
        presence,
        link: link.clone(),
        proxied: None,
        shared: shared.clone(),
    };
    // The reader's end closes the queue of replies. The writer sends the remaining ones, then
    // closes the connection.
    let reading = tokio::spawn(async move { reader.run().await });
    let tasks = [reading.abort_handle(), writing.abort_handle()];
    let served = async {
        if let Ok(Err(error)) = reading.await {
            tracing::debug!(client = %address, %error, "connection lost");
            if error.kind() == io::ErrorKind::TimedOut {
                link.expel(&shared);
                writing.abort();
            }
        }
        let _ = writing.await;
    };
    // This task sleeps meanwhile, so no command pays for the check.
    tokio::select! {
        biased;
        () = kill.notified() => {
            link.expel(&shared);
            tasks.iter().for_each(|task| task.abort());
        }
        () = served => {}
    }
    shared.clients.leave(id);
    link.leave(&shared).await;
    // Keep `stopped` until here: the server waits until every connection has dropped its receiver.
    drop(stopped);
}

struct Reader {
    input: Input,
    /// See [`arrival::in_order`].
    waker: Option<Waker>,
    owe: mpsc::Sender<Due>,
    queued: QueuedRun,
    /// A permit for each read of a series, which takes only one place in `owe`.
    in_series: Arc<Semaphore>,
    peer: Peer,
    presence: Presence,
    link: Arc<Link>,
    /// `None` unless a proxy has attached this connection.
    proxied: Option<Box<Proxied>>,
    shared: Arc<Shared>,
    stopped: watch::Receiver<bool>,
    dismissals: watch::Receiver<()>,
    /// The connection ends after the commands that have arrived.
    is_leaving: bool,
}

/// What an idle connection waits for.
enum Next {
    /// This many bytes from the client; none if it has disconnected.
    Read(usize),
    /// The first of a subscriber's mail.
    Mail(Option<Mail>),
    /// The server stops, or is not the primary any more.
    Leave,
    /// A proxy has acknowledged replies.
    Receipt,
}

impl Reader {
    async fn run(&mut self) -> io::Result<()> {
        let (mut framer, mut buffer) = (Framer::default(), BytesMut::new());
        let (owe, mut packed) = (self.owe.clone(), None);
        loop {
            loop {
                match packed
                    .take()
                    .map_or_else(|| framer.next(&mut buffer), |it| Ok(Some(it)))
                {
                    Ok(Some(request)) => {
                        if request.len() > KEPT_BYTES {
                            buffer = BytesMut::from(&buffer[..]);
                        }
                        if self.peer.subscriptions.is_some() {
                            // What was published before a command comes before its reply.
                            self.forward(None, &mut buffer).await?;
                        }
                        self.await_room(&mut buffer).await?;
                        // Take a place in the queue first. Once a command is passed on, its reply
                        // must be sent even if the queue is closed meanwhile.
                        let Ok(place) = owe.reserve().await else {
                            return Ok(());
                        };
                        let (due, goes_on) = self.carry_out(self.fitted(request), &mut buffer).await;
                        if buffer.is_empty() {
                            self.peer.show();
                        }
                        if let Some(due) = due.and_then(|due| self.queued.merge(due)) {
                            place.send(due);
                        }
                        if !goes_on {
                            return Ok(());
                        }
                    }
                    Ok(None)
                        if buffer.len() > MAX_UNKNOWN_BYTES && !auth::is_given(&self.shared, &self.peer) =>
                    {
                        return self.end_with(CommandError::NoAuthentication.to_string()).await;
                    }
                    Ok(None) => break,
                    Err(error) => {
                        let Some(passed) = Box::pin(self.pass_over(&error, &mut buffer)).await else {
                            return self.end_with(error.to_string()).await;
                        };
                        framer = Framer::default();
                        self.await_room(&mut buffer).await?;
                        match passed {
                            Ok(deletion) => packed = Some(deletion),
                            Err(why) => self.refuse(why, &buffer).await?,
                        }
                    }
                }
            }
            if self.is_leaving {
                return self.forward(None, &mut buffer).await;
            }
            if self.is_stream_complete() {
                return self.note(vec![Note::End]).await;
            }
            match self.next(&mut buffer).await? {
                Next::Read(0) if !self.is_stream_complete() => return Ok(()),
                Next::Read(_) => {}
                Next::Receipt => self.release_bulky().await,
                Next::Mail(mail) => self.forward(mail, &mut buffer).await?,
                Next::Leave => {
                    // Answer what has already arrived. A client that gets no reply could not know
                    // whether its command was executed.
                    read_now(&mut self.input, &mut buffer).await;
                    self.is_leaving = true;
                }
            }
        }
    }

    /// Answers a request that was too long to keep.
    async fn refuse(&mut self, why: String, buffer: &BytesMut) -> io::Result<()> {
        let mut due = Due::from(Owed::Now(Reply::Error(why).to_vec()));
        due.is_muted = self.peer.take_muted();
        match self.mark(due, Vec::new(), buffer) {
            Some(due) => self.push(due).await,
            None => Ok(()),
        }
    }

    /// Answers bytes after which the stream cannot be read.
    async fn end_with(&mut self, why: String) -> io::Result<()> {
        // The link may have ended in the middle of a request that is only too long.
        if self.proxied.is_some() && self.is_leaving {
            return Ok(());
        }
        let mut last = Due::from(Owed::Now(Reply::Error(why).to_vec()));
        last.is_muted = self.peer.take_muted();
        last.mark = self.proxied.as_ref().and(Due::notes(vec![Note::End]).mark);
        self.push(last).await
    }

    async fn push(&mut self, mut due: Due) -> io::Result<()> {
        if self.proxied.is_some() {
            due.mark.get_or_insert_with(Mark::default);
        }
        self.queued = QueuedRun::default();
        Ok(self.owe.send(due).await.or(Err(io::ErrorKind::BrokenPipe))?)
    }

    /// Waits until another command or series can be in progress.
    async fn await_room(&mut self, buffer: &mut BytesMut) -> io::Result<()> {
        if self.owe.capacity() > 0 && self.in_series.available_permits() >= MAX_READS as usize {
            return Ok(());
        }
        let most = match auth::is_given(&self.shared, &self.peer) {
            true => backpressure::MAX_AHEAD_BYTES,
            false => MAX_UNKNOWN_BYTES,
        };
        let room = async {
            (
                self.owe.reserve().await,
                self.in_series.acquire_many(MAX_READS).await,
            )
        };
        let before = buffer.len();
        tokio::select! {
            biased;
            _ = room => {}
            error = backpressure::read_ahead(&mut self.input, buffer, most) => return Err(error),
        }
        self.shared.stats.input_bytes.add(buffer.len() - before);
        Ok(())
    }

    async fn next(&mut self, buffer: &mut BytesMut) -> io::Result<Next> {
        let subscriptions = self.peer.subscriptions.as_mut();
        let follows_primary =
            self.peer.face == Face::Member && subscriptions.as_ref().is_none_or(|it| it.needs_primary());
        let (is_subscriber, awaits_receipt) = (subscriptions.is_some(), self.proxied.is_some());
        let refused_since = self.peer.standing.refused_since().filter(|_| follows_primary);
        // The buffer grows with the bytes that arrive, not with the length that the client
        // announces.
        buffer.reserve(READ_BYTES / 4);
        let mut input = (&mut self.input).take(READ_BYTES as u64);
        let read = pin!(input.read_buf(buffer));
        let read = arrival::in_order(self.peer.id, &mut self.waker, read);
        tokio::select! {
            read = read => read.inspect(|bytes| self.shared.stats.input_bytes.add(*bytes)).map(Next::Read),
            _ = self.stopped.wait_for(|stopped| *stopped) => Ok(Next::Leave),
            _ = self.dismissals.changed(), if follows_primary => Ok(Next::Leave),
            () = self.shared.await_turning_away(refused_since) => Ok(Next::Leave),
            mail = async { subscriptions?.inbox.recv().await }, if is_subscriber => Ok(Next::Mail(mail)),
            () = self.link.receipt.notified(), if awaits_receipt => Ok(Next::Receipt),
        }
    }

    /// Reads ahead while a command waits, until anything happens.
    async fn await_more(&mut self, buffer: &mut BytesMut) {
        let next = self.next(buffer).await;
        self.note_while_waiting(next, buffer).await;
    }

    async fn note_while_waiting(&mut self, next: io::Result<Next>, buffer: &mut BytesMut) {
        match next {
            Ok(Next::Read(0) | Next::Leave) | Err(_) => self.is_leaving = true,
            Ok(Next::Read(_)) => {}
            Ok(Next::Receipt) => self.release_bulky().await,
            Ok(Next::Mail(mail)) => self.is_leaving |= self.forward(mail, buffer).await.is_err(),
        }
    }

    /// Executes one command, and with a read those that follow it in `buffer`. Returns the reply,
    /// and whether the connection continues.
    async fn carry_out(&mut self, request: Bytes, buffer: &mut BytesMut) -> (Option<Due>, bool) {
        let words = words(&request).expect("the framer returns only requests");
        let answer = self.answer(&request, &words, buffer);
        let mut answer = answer.unwrap_or_else(|error| Answer::Now(error.into()));
        if let Answer::Now(Reply::Error(_)) = answer {
            let local = local::find(words[0]).map(|command| command.name);
            self.peer.command = local.or_else(|| Some(Command::find(words[0])?.name));
        }
        // The reply to `HELLO 3` is already in RESP3.
        let shape = self.peer.resp3.then(|| match &mut answer {
            Answer::Exec(exec) => std::mem::replace(&mut exec.shape, Shape::Plain),
            _ => Shape::of(&words),
        });
        let is_muted = self.peer.take_muted() && !matches!(answer, Answer::Messages(_));
        let (mut notes, was_proxied) = (Vec::new(), self.proxied.is_some());
        let answer = match was_proxied {
            true => {
                notes = marks::subscriptions(&answer);
                self.number(answer, buffer).await
            }
            false => Ok(answer),
        };
        let (owed, goes_on) = match answer {
            Ok(answer) => self.owe_for(answer, buffer).await,
            Err(instead) => instead,
        };
        let command = self.peer.command;
        let due = Due {
            shape,
            command,
            is_muted,
            ..owed.into()
        };
        if !was_proxied {
            return (Some(due), goes_on);
        }
        let mut due = self.mark(due, notes, buffer);
        if let Some(mark) = due
            .as_mut()
            .and_then(|due| due.mark.as_mut())
            .filter(|_| !goes_on)
        {
            mark.notes.push(Note::End);
        }
        (due, goes_on)
    }

    async fn owe_for(&mut self, answer: Answer, buffer: &mut BytesMut) -> (Owed, bool) {
        let now = |reply: Reply| Owed::Now(reply.to_vec());
        let owed = match answer {
            Answer::Now(reply) => now(reply),
            Answer::Close(reply) => return (now(reply), false),
            // Boxed, because its future would make that of every command larger.
            Answer::Block(command) => return Box::pin(self.block(command, buffer)).await,
            Answer::Messages(messages) => Owed::Now(messages.iter().flat_map(Reply::to_vec).collect()),
            Answer::Dismiss => Owed::Refused(1),
            Answer::Send(request, doubt) => self.send(request, 1, doubt, ()).await,
            Answer::Read(request) => self.send(request, 1, Doubt::Tell, ()).await,
            Answer::Numbered(request, watch) => self.send(request, 1, Doubt::Tell, watch).await,
            Answer::Series(request, reads) => {
                let permits = self.in_series.clone().acquire_many_owned(reads).await;
                self.send(request, reads as usize, Doubt::Tell, permits).await
            }
            Answer::Exec(exec) => match exec.request {
                Some(request) => {
                    self.send(Request::plain(request), 1, Doubt::Tell, exec.watch)
                        .await
                }
                None => now(Reply::NilArray),
            },
            Answer::Watch(keys) => self.watch(keys).await,
            Answer::OpenSession => match self.shared.member.open_session().await {
                Ok(id) => {
                    self.peer.session = Some(id);
                    now(Reply::bulk(id.to_string()))
                }
                Err(error) if self.proxied.is_some() && self.is_ended_by(&error, Doubt::Tell) => {
                    Owed::Refused(1)
                }
                Err(error) => now(failure::reply(error)),
            },
            Answer::Claim(known) => tokio::select! {
                claim = proxies::claim(&self.shared, known) => now(claim),
                _ = self.stopped.wait_for(|stopped| *stopped) => return (Owed::Refused(1), false),
            },
            Answer::Attach(attach) => {
                self.attach(*attach, buffer);
                now(Reply::OK)
            }
            Answer::Info(sections) => now(info::reply(&self.shared, self.peer.face, &sections).await),
            Answer::Sentinel(words) => now(sentinel::reply(&self.shared, self.peer.face, &words)
                .await
                .unwrap_or_else(Reply::from)),
        };
        (owed, true)
    }

    fn answer(
        &mut self,
        request: &[u8],
        words: Args<'_>,
        buffer: &mut BytesMut,
    ) -> Result<Answer, CommandError> {
        if self.peer.standing.is_dismissed() {
            return Ok(Answer::Dismiss);
        }
        if !auth::admits(&self.shared, &self.peer, words) {
            return Err(CommandError::NoAuthentication);
        }
        subscribe::admits(&self.peer, words[0])?;
        let local = local::find(words[0]);
        if self.peer.transaction.is_open() && !local.is_some_and(|command| command.is_immediate) {
            return multi::queue(&self.shared, &mut self.peer, words, local.is_some());
        }
        if let Some(command) = local {
            self.peer.command = Some(command.name);
            return command.answer(&self.shared, &mut self.peer, words);
        }
        if self.peer.face == Face::Sentinel {
            return Err(unknown(words[0], &words[1..]));
        }
        let call = Call::resolve(words)?;
        let command = call.command;
        if command.is_internal() {
            return Err(unknown(words[0], &words[1..]));
        }
        self.peer.command = Some(command.name);
        // A request that is too long, or has a prefix such as `outlive.in`, does not wait.
        if request.len() <= self.shared.max_request_bytes
            && call.words.len() == words.len()
            && let Some(blocking) = Blocking::parse(&call)?
        {
            return Ok(Answer::Block(blocking));
        }
        if command.is_plain_read()
            && self.peer.muted == 0
            && (self.proxied.as_ref()).is_none_or(|it| it.skips_reads(self.link.answered.load(Relaxed)))
            && let Some(series) = pipeline::take_series(&self.shared, &self.peer, (request, words), buffer)
        {
            return Ok(series);
        }
        let address = command.address(self.peer.database, self.peer.resp3);
        let request = match address.is_empty() {
            true => Request::plain(request),
            false => Request::plain(prefixed(
                &address,
                words.len(),
                &request[length_of_head(request).1..],
            )),
        };
        Ok(match command.handler {
            Handler::Read(_) => Answer::Read(request),
            Handler::Step(_) => Answer::Send(request, Doubt::Disconnect),
            _ => Answer::Send(request, Doubt::Tell),
        })
    }

    /// Whether the connection ends in place of this error. A proxy gets no error that a repetition
    /// at the next primary would avoid.
    fn is_ended_by(&self, error: &CallError, doubt: Doubt) -> bool {
        self.peer.standing.is_ended_by(error) || self.doubt(doubt).hides(error)
    }

    fn doubt(&self, usual: Doubt) -> Doubt {
        if self.proxied.is_some() {
            Doubt::Disconnect
        } else {
            usual
        }
    }

    /// Begins to watch keys. Later commands wait until the primary reports their changes.
    async fn watch(&mut self, keys: Vec<Bytes>) -> Owed {
        let (shared, database) = (&self.shared, self.peer.database);
        let transaction = &mut self.peer.transaction;
        let request = match transaction.watch(&shared.watches, database, &keys, shared.max_request_bytes) {
            Ok(request) => request,
            Err(error) => return Owed::Now(Reply::from(error).to_vec()),
        };
        match shared.member.call(Request::plain(request)).await {
            Ok(_) => self.peer.transaction.confirm(database, keys),
            Err(error) if self.is_ended_by(&error, Doubt::Tell) => return Owed::Refused(1),
            Err(error) => return Owed::Now(failure::reply(error).to_vec()),
        }
        Owed::Now(Reply::OK.to_vec())
    }

    /// Passes a request with so many commands to the pair, and keeps `held` until it is answered.
    async fn send(
        &mut self,
        request: Request,
        commands: usize,
        doubt: Doubt,
        held: impl Send + 'static,
    ) -> Owed {
        let reply = match self.shared.member.send(request).await {
            Ok(reply) => reply,
            Err(error) if self.is_ended_by(&error, doubt) => return Owed::Refused(commands),
            Err(error) => return Owed::Now(failure::bytes(Err(error), commands)),
        };
        self.shared.further_reads.add(commands - 1);
        self.peer.standing.was_served = true;
        let (standing, doubt, is_proxied) = (
            self.peer.standing.clone(),
            self.doubt(doubt),
            self.proxied.is_some(),
        );
        let later = async move {
            let outcome = reply.await;
            drop(held);
            match outcome {
                Err(error) if standing.is_ended_by(&error) => Err(Unanswered::Refused),
                Err(error) if doubt.hides(&error) => Err(Unanswered::Unknown),
                Ok(reply) if is_proxied && reply == SUPERSEDED => Err(Unanswered::Refused),
                outcome => Ok(failure::bytes(outcome, commands)),
            }
        };
        Owed::Later(commands, Box::pin(later))
    }
}

/// Reads what has already arrived, without waiting. An error shows at the next read or write.
async fn read_now(input: &mut Input, buffer: &mut BytesMut) {
    let mut read = pin!(input.read_buf(buffer));
    poll_fn(|context| {
        let _ = read.as_mut().poll(context);
        Poll::Ready(())
    })
    .await;
}
