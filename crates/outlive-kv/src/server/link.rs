//! The member's end of a [link](crate::link): what the reading and the writing side share, and the
//! client's stream without the proxy's headers.

use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use outlive_pair::Request;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::sync::Notify;

use super::shared::Shared;
use super::tls::Input;
use crate::link::{Chunk, Mark, Note};
use crate::sessions::{Change, SessionId};

/// Most bytes per read.
const READ_BYTES: usize = 16 << 10;

/// The state of a connection that a proxy has attached. It stays blank for any other connection.
#[derive(Default)]
pub(super) struct Link {
    /// The client's session, and the number of this link.
    pub(super) id: OnceLock<(SessionId, u32)>,
    pub(super) has_session: AtomicBool,
    /// The position up to which the stream has been read.
    pub(super) received: AtomicU64,
    /// The proxy has the replies up to this position.
    pub(super) answered: AtomicU64,
    /// The writing side has sent many kept replies up to this position, or else this is 0. The next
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
    /// Asks for a receipt of this reply, before the session keeps much more.
    pub(super) fn ask_about(&self, mark: &mut Mark) {
        self.bulky_until.store(mark.position, Relaxed);
        self.asked.fetch_add(1, Relaxed);
        mark.notes.insert(0, Note::Ask);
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
            && self.has_session.load(Relaxed)
        {
            // If this fails, the session is abandoned later.
            let close = Request::plain(Change::Close(*session).request());
            drop(shared.member.send(close).await);
        }
    }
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
