//! Moves bytes between a client, its [`Tape`] and the link to the primary.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use outlive_proto::events;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::time::{Sleep, sleep};

use super::dial::Stream;
use super::tape::Tape;
use crate::link::Frame;
use crate::server::{Input, Output};

/// Least room for a read.
const READ_BYTES: usize = 16 << 10;
/// An empty buffer with more room is freed, so that idle clients take little memory.
const KEPT_BYTES: usize = 20 << 10;
/// The proxy stops reading from the member while the client has left this much unread.
const MAX_UNREAD_BYTES: usize = 1 << 20;
/// The same in a transaction. Libraries send all of it before they read, and a member lets 8
/// million `QUEUED` replies wait.
const MAX_UNREAD_QUEUED_BYTES: usize = 80 << 20;
/// The same while a former primary sends its last messages: a subscriber's whole backlog there, and
/// what the sockets hold.
const MAX_DRAINED_BYTES: usize = 64 << 20;
/// Longest reply to `OUTLIVE ATTACH`.
const MAX_GREETING_BYTES: usize = 4 << 10;
/// A client that takes no reply for this long is disconnected, if its commands fill the tape or its
/// connection is to end anyway. A member waits as long.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// A client's connection.
pub(super) struct Client {
    pub tape: Tape,
    input: Input,
    output: Output,
    pub replies: Outgoing,
    /// Runs while the proxy can do nothing but wait for the client to read.
    stall: Option<Pin<Box<Sleep>>>,
}

/// A link to a member.
pub(super) struct Link {
    stream: Box<dyn Stream>,
    input: BytesMut,
    pub chunks: Outgoing,
    pub is_accepted: bool,
    /// The member has sent a frame.
    pub has_served: bool,
    /// The commands that it gets for the second time, until they are counted.
    pub repeated: usize,
    /// The client reads so slowly that the member may hold more for it.
    pub has_backlog: bool,
}

/// Bytes on their way into a socket.
#[derive(Default)]
pub(super) struct Outgoing {
    pub bytes: BytesMut,
    needs_flush: bool,
    /// A write has failed. Further bytes are dropped.
    is_broken: bool,
}

/// Why a link carries nothing more.
pub(super) enum Stop {
    /// The client's connection ends.
    Ended,
    /// The member has refused the link with this error.
    Refused(String),
    Lost,
}

impl Client {
    pub(super) fn new(tape: Tape, input: Input, output: Output) -> Self {
        Self {
            tape,
            input,
            output,
            replies: Outgoing::default(),
            stall: None,
        }
    }

    /// Reads from the client and writes to it while there is no link, until `is_done`.
    pub(super) fn poll_alone(
        &mut self,
        context: &mut Context<'_>,
        is_done: impl Fn(&Tape) -> bool,
    ) -> Poll<()> {
        while self.read(context) | self.write(context) {}
        if is_done(&self.tape) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    pub(super) fn poll_linked(&mut self, context: &mut Context<'_>, link: &mut Link) -> Poll<Stop> {
        loop {
            let mut has_moved = self.read(context);
            if link.is_accepted && self.tape.has_outlived_link() {
                return Poll::Ready(Stop::Lost);
            }
            if link.chunks.bytes.len() < READ_BYTES && !link.chunks.is_broken {
                self.tape.send(&mut link.chunks.bytes);
            }
            has_moved |= link.chunks.poll(context, &mut link.stream);
            let most = if self.tape.is_in_transaction() {
                MAX_UNREAD_QUEUED_BYTES
            } else {
                MAX_UNREAD_BYTES
            };
            // The last frames of a broken link may say why.
            if self.replies.bytes.len() < most || link.chunks.is_broken {
                match read(context, &mut link.stream, &mut link.input) {
                    Poll::Ready(Ok(1..)) => has_moved = true,
                    Poll::Ready(_) => return Poll::Ready(Stop::Lost),
                    Poll::Pending => link.has_backlog &= !link.input.is_empty(),
                }
                if let Err(stop) = self.receive(link) {
                    return Poll::Ready(stop);
                }
            } else {
                link.has_backlog = true;
            }
            if !(self.write(context) | has_moved) {
                return self
                    .poll_stall(context, self.tape.is_full())
                    .map(|()| Stop::Ended);
            }
        }
    }

    /// Takes the next bytes of a former primary, however slowly the client reads.
    pub(super) fn poll_drain(
        &mut self,
        context: &mut Context<'_>,
        link: &mut Link,
    ) -> Poll<Result<(), Stop>> {
        while self.write(context) {}
        if self.replies.bytes.len() >= MAX_DRAINED_BYTES {
            return Poll::Ready(Err(Stop::Lost));
        }
        read(context, &mut link.stream, &mut link.input).map(|read| match read {
            Ok(1..) => self.receive(link),
            _ => Err(Stop::Lost),
        })
    }

    /// Sends the last replies.
    pub(super) fn poll_close(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.write(context) {}
        if self.stall.as_ref().is_some_and(|stall| stall.is_elapsed())
            || self.replies.bytes.is_empty() && Pin::new(&mut self.output).poll_shutdown(context).is_ready()
        {
            return Poll::Ready(());
        }
        self.poll_stall(context, true)
    }

    fn read(&mut self, context: &mut Context<'_>) -> bool {
        if !self.tape.has_room() {
            return false;
        }
        let Poll::Ready(read) = read(context, &mut self.input, &mut self.tape.bytes) else {
            return false;
        };
        self.tape.has_gone = !matches!(read, Ok(1..));
        true
    }

    fn write(&mut self, context: &mut Context<'_>) -> bool {
        let has_moved = self.replies.poll(context, &mut self.output);
        self.tape.has_gone |= self.replies.is_broken;
        self.stall.take_if(|_| has_moved);
        has_moved
    }

    fn receive(&mut self, link: &mut Link) -> Result<(), Stop> {
        if !link.is_accepted {
            let Some(end) = memchr::memchr(b'\n', &link.input) else {
                return (link.input.len() <= MAX_GREETING_BYTES)
                    .then_some(())
                    .ok_or(Stop::Lost);
            };
            let line = link.input.split_to(end + 1);
            if let Some(error) = line.strip_prefix(b"-") {
                self.tape.refuse();
                return Err(Stop::Refused(
                    String::from_utf8_lossy(error.trim_ascii_end()).into(),
                ));
            }
            (link.is_accepted, link.repeated) = (true, self.tape.accept());
        }
        let received = self
            .tape
            .receive(&mut link.input, &mut self.replies.bytes, Instant::now);
        link.has_served |= received.or(Err(Stop::Lost))?;
        // A long reply then takes few reads, and is not moved while it grows.
        if let lacking @ 1.. = Frame::lacking_bytes(&link.input) {
            link.input.reserve(lacking.min(MAX_UNREAD_BYTES) + READ_BYTES);
        }
        if self.tape.is_ended {
            Err(Stop::Ended)
        } else {
            Ok(())
        }
    }

    fn poll_stall(&mut self, context: &mut Context<'_>, is_stalled: bool) -> Poll<()> {
        if !is_stalled {
            self.stall = None;
            return Poll::Pending;
        }
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(GIVE_UP_AFTER)));
        stall.as_mut().poll(context).map(|()| {
            tracing::warn!(
                target: events::TARGET,
                "a client is disconnected, because it leaves its replies unread: use shorter pipelines"
            );
        })
    }
}

impl Link {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            chunks: Outgoing::default(),
            is_accepted: false,
            has_served: false,
            repeated: 0,
            has_backlog: false,
        }
    }
}

impl Outgoing {
    /// Writes what the socket takes. Returns whether that was anything.
    fn poll(&mut self, context: &mut Context<'_>, socket: &mut (impl AsyncWrite + Unpin)) -> bool {
        let before = self.bytes.len();
        if before > 0 && !self.is_broken {
            match Pin::new(&mut *socket).poll_write(context, &self.bytes) {
                Poll::Ready(Ok(written @ 1..)) => {
                    self.bytes.advance(written);
                    self.needs_flush = true;
                }
                Poll::Ready(_) => self.is_broken = true,
                Poll::Pending => {}
            }
        }
        // TLS keeps the last bytes until it is told that no more follow soon.
        if self.needs_flush
            && let Poll::Ready(flushed) = Pin::new(socket).poll_flush(context)
        {
            self.needs_flush = false;
            self.is_broken |= flushed.is_err();
        }
        if self.is_broken {
            self.bytes.clear();
        }
        shrink(&mut self.bytes);
        self.bytes.len() < before
    }
}

fn read(
    context: &mut Context<'_>,
    socket: &mut (impl AsyncRead + Unpin),
    to: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    shrink(to);
    to.reserve(READ_BYTES);
    pin!(socket.read_buf(to)).poll(context)
}

fn shrink(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(KEPT_BYTES) {
        *buffer = BytesMut::new();
    }
}
