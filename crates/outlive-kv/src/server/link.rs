//! The member's end of a [link](crate::link): what the reading and the writing side share, and the
//! client's stream without the proxy's headers.

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use outlive_pair::{Member, Request};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::sync::Notify;

use super::shared::Shared;
use super::tls::Input;
use crate::link::{Chunk, Note};
use crate::reply::Head;
use crate::request::encode;
use crate::sessions::{Change, KEPT, Replies, SessionId, unpack};

/// Most bytes per read.
const READ_BYTES: usize = 16 << 10;

/// The state of a connection that a proxy has attached. It stays blank for any other connection.
#[derive(Default)]
pub(super) struct Link {
    /// The client's session, and the number of this link.
    pub(super) id: OnceLock<(SessionId, u32)>,
    /// The proxy knows of the session once it has the reply at this position. 0: there is none.
    pub(super) session_known_at: AtomicU64,
    /// The position up to which the stream has been read.
    pub(super) received: AtomicU64,
    /// The proxy has the replies up to this position.
    pub(super) answered: AtomicU64,
    /// The writing side has asked for a receipt of this position, or else this is 0. The next
    /// write waits until they are acknowledged.
    pub(super) bulky_until: AtomicU64,
    /// The number of receipts that were asked for, and that the proxy has sent.
    pub(super) asked: AtomicU32,
    pub(super) receipts: AtomicU32,
    pub(super) receipt: Notify,
    /// The proxy has said that the client has left.
    pub(super) has_left: AtomicBool,
    /// The proxy was told that the client's connection ends.
    pub(super) is_ended: AtomicBool,
}

impl Link {
    /// Asks for a receipt of the replies up to this position, so that the session can drop them.
    pub(super) fn ask_about(&self, position: u64) -> Note {
        self.bulky_until.store(position, Relaxed);
        self.asked.fetch_add(1, Relaxed);
        Note::Ask
    }

    /// Whether there is a session of which the proxy may not have heard. If that were closed, a
    /// later link would take its writes for new ones.
    pub(super) fn has_unknown_session(&self) -> bool {
        self.session_known_at.load(Relaxed) > self.answered.load(Relaxed)
    }

    /// Keeps the proxy from resuming a client that this member disconnects without a last word.
    pub(super) fn expel(&self, shared: &Shared) {
        if let Some((session, _)) = self.id.get() {
            shared.local.holders.expel(*session);
            self.is_ended.store(true, Relaxed);
        }
    }

    /// Gives up the session, and closes it unless the client may go on over another link.
    pub(super) async fn leave(&self, shared: &Shared) {
        let Some((session, link)) = self.id.get() else {
            return;
        };
        if shared.local.holders.release(session, *link)
            && self.is_ended.load(Relaxed)
            && self.session_known_at.load(Relaxed) > 0
            && !self.has_unknown_session()
        {
            close(&shared.member, *session).await;
        }
    }
}

/// Reads a session's replies. The outer `None` is a failure.
pub(super) async fn read_session(member: &Member, session: &SessionId) -> Option<Option<Replies>> {
    let request = Request::plain(encode(&[KEPT.as_bytes(), session]));
    let reply = member.call(request).await.ok()?;
    let head = Head::of(&reply).filter(|head| head.sign == b'$')?;
    unpack(&reply[head.bytes..]).ok()
}

/// Closes the session of an expelled client, if [`Link::leave`] could not and the proxy's next
/// attempt shows that it may go.
pub(super) async fn close_expelled(member: Member, session: SessionId, is_known: bool) {
    let kept = read_session(&member, &session).await.flatten();
    if kept.is_some_and(|kept| is_known || kept.unacknowledged.is_empty()) {
        close(&member, session).await;
    }
}

/// If this fails, the session is abandoned later.
async fn close(member: &Member, session: SessionId) {
    drop(
        member
            .send(Request::plain(Change::Close(session).request()))
            .await,
    );
}

/// Reads the client's stream out of the proxy's chunks.
pub(super) struct Unchunked {
    input: Input,
    buffer: BytesMut,
    /// The bytes that the current chunk still has.
    left: usize,
    link: Arc<Link>,
}

impl Unchunked {
    /// `buffer` has the bytes that were read from `input` already.
    pub(super) fn new(input: Input, buffer: BytesMut, link: Arc<Link>) -> Self {
        Self {
            input,
            buffer,
            left: 0,
            link,
        }
    }

    fn begin(&mut self, chunk: Chunk) {
        self.buffer.advance(Chunk::HEADER_BYTES);
        self.left = chunk.bytes as usize;
        self.link.answered.store(chunk.answered, Relaxed);
        self.link.has_left.store(chunk.is_last, Relaxed);
        if self.link.receipts.load(Relaxed) != chunk.receipts {
            self.link.receipts.store(chunk.receipts, Relaxed);
            self.link.receipt.notify_one();
        }
    }
}

impl AsyncRead for Unchunked {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while !this.link.has_left.load(Relaxed) {
            if this.left > 0 && !this.buffer.is_empty() {
                let bytes = this.left.min(this.buffer.len()).min(to.remaining());
                to.put_slice(&this.buffer[..bytes]);
                this.buffer.advance(bytes);
                this.left -= bytes;
                this.link.received.fetch_add(bytes as u64, Relaxed);
                break;
            }
            if let Some(chunk) = Chunk::peek(&this.buffer) {
                this.begin(chunk);
                continue;
            }
            this.buffer.reserve(READ_BYTES);
            if ready!(pin!(this.input.read_buf(&mut this.buffer)).poll(context))? == 0 {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
