//! Writes that are placed while their payload arrives: directly from the socket, or through the
//! inbox in whole pieces.

use std::io;

use super::{INBOX_BYTES, Server, Step, lost};
use crate::tcp::frame::OP_HEADER_BYTES;
use crate::{CloseReason, Refusal, RemoteKey};

/// The most that one direct receive takes, so that a stop is noticed soon.
const DIRECT_STEP_BYTES: u64 = 1 << 20;
/// A payload that goes through the inbox is placed in aligned pieces of this size, however it
/// arrives. For a write that ends inside a block, a file first reads that block from the device
/// unless it is cached.
const PIECE_BYTES: u64 = INBOX_BYTES as u64;
/// The most that is received into the inbox between large writes: the headers of the operations
/// that may come between two of them. The payload of the next large write can then be received
/// directly into its destination.
const BETWEEN_LARGE_BYTES: usize = 5 * OP_HEADER_BYTES;

/// A large write whose payload is still arriving.
pub(super) struct Body {
    op: u64,
    key: RemoteKey,
    offset: u64,
    len: u64,
    left: u64,
    /// Set if the write was refused: the rest of its payload is received and discarded.
    refusal: Option<Refusal>,
}

impl Body {
    /// Bytes up to the end of the present piece, or of the write.
    fn left_of_piece(&self) -> usize {
        let left = self.left.min(PIECE_BYTES - self.offset % PIECE_BYTES);
        usize::try_from(left).expect("bounded by PIECE_BYTES")
    }
}

impl Server<'_> {
    pub(super) fn begin_large_write(&mut self, op: u64, key: RemoteKey, offset: u64, len: u64) {
        self.among_large = true;
        self.batch.place_staged(&mut self.memory);
        self.body = Some(Body {
            op,
            key,
            offset,
            len,
            left: len,
            refusal: self.memory.exposure.check_write(key, offset, len).err(),
        });
    }

    /// How many bytes the inbox may take now.
    pub(super) fn most_to_receive(&self) -> usize {
        match &self.body {
            Some(body) => body.left_of_piece().saturating_sub(self.inbox.bytes().len()),
            None if self.among_large => BETWEEN_LARGE_BYTES,
            None => usize::MAX,
        }
    }

    /// Places the next piece from the inbox, or its beginning if the rest can be received directly.
    /// Returns false if more must arrive first.
    pub(super) fn place_from_inbox(&mut self) -> bool {
        let Some(body) = &mut self.body else { return false };
        let count = body.left_of_piece().min(self.inbox.bytes().len());
        if count == 0 || (self.is_buffered && count < body.left_of_piece()) {
            return false;
        }
        if body.refusal.is_none() {
            let bytes = &self.inbox.bytes()[..count];
            body.refusal = self.memory.write(body.key, body.offset, bytes).err();
        }
        self.inbox.consume(count);
        self.advance_body(count as u64);
        true
    }

    /// Receives once, directly into the memory. Returns whether anything had arrived, or `None` if
    /// the payload has to go through the inbox.
    pub(super) fn receive_direct(&mut self) -> Step<Option<bool>> {
        let Some(body) = self.body.as_mut().filter(|body| body.refusal.is_none()) else {
            return Ok(None);
        };
        let step = body.left.min(DIRECT_STEP_BYTES);
        let received = match self.memory.line.direct() {
            Some(socket) => self.memory.exposure.receive(body.key, body.offset, step, socket),
            None => Ok(None),
        };
        self.is_buffered = matches!(received, Ok(None));
        match received {
            Err(refusal) => {
                body.refusal = Some(refusal);
                Ok(None)
            }
            Ok(None) => Ok(None),
            Ok(Some(Ok(0))) => Err(CloseReason::Closed),
            Ok(Some(Ok(count))) => {
                self.memory.line.note_received(count);
                self.advance_body(count as u64);
                Ok(Some(true))
            }
            Ok(Some(Err(error))) => match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Ok(Some(false)),
                _ => Err(lost(error)),
            },
        }
    }

    fn advance_body(&mut self, count: u64) {
        let Some(body) = &mut self.body else { return };
        body.left = body.left.saturating_sub(count);
        body.offset = body.offset.wrapping_add(count);
        if let Some(body) = self.body.take_if(|body| body.left == 0) {
            match body.refusal {
                Some(refusal) => self.batch.refuse(&mut self.memory, body.op, refusal),
                None => self.batch.placed(body.op, body.len),
            }
        }
    }
}
