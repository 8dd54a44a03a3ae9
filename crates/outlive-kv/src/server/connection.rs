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
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, watch};

use self::proxied::Proxied;
use super::link::Link;
use super::peer::{Face, Peer};
use super::queued::QueuedRun;
use super::replies::{self, Due, Owed};
use super::shared::Shared;
use super::tls::{self, Input};
use super::{arrival, auth, backpressure, role};
use crate::channels::Mail;
use crate::error::CommandError;
use crate::link::{Mark, Note};
use crate::presence::Presence;
use crate::reply::Reply;
use crate::request::Framer;
use crate::series::MAX_READS;

mod blocked;
mod commands;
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
                return self.forward_last(&mut buffer).await;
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
        self.push(last).await?;
        self.note(vec![Note::End]).await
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
