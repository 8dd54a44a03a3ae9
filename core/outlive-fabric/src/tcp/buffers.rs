//! Buffers between a socket and the frames. Each reserves its full capacity at creation, but
//! touches only as much memory as it has needed so far, because most connections are quiet. They
//! take a twelfth of the memory.

use std::io::{self, IoSlice};

use super::line::Line;
use super::socket::Received;

/// The size of an inbox's first receive. The size grows when that much arrives in one receive.
const FIRST_BYTES: usize = 8 << 10;

/// Bytes that arrived and were not yet consumed.
pub(super) struct Inbox {
    /// Never longer than its first capacity.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl Inbox {
    pub(super) fn new(capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.resize(FIRST_BYTES.min(capacity), 0);
        Self {
            bytes,
            start: 0,
            end: 0,
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[self.start..self.end]
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start == self.end
    }

    pub(super) fn consume(&mut self, count: usize) {
        assert!(count <= self.end - self.start, "only what is there is consumed");
        self.start += count;
        if self.is_empty() {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Receives once, at most `most` bytes, because the bytes after them belong elsewhere. Moves an
    /// unfinished frame to the front if it is in the way. Callers leave at most one frame, shorter
    /// than the buffer.
    pub(super) fn receive_up_to(
        &mut self,
        receive: impl FnOnce(&mut [u8]) -> io::Result<Received>,
        most: usize,
    ) -> io::Result<Received> {
        if self.start > self.bytes.len() / 2 || self.end == self.bytes.len() {
            self.bytes.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.end == self.bytes.len() {
            return Ok(Received::Nothing);
        }
        let end = self.end.saturating_add(most).min(self.bytes.len());
        let received = receive(&mut self.bytes[self.end..end])?;
        if let Received::Bytes(count) = received {
            self.end += count;
        }
        if self.end == self.bytes.len() {
            let more = (2 * self.end).min(self.bytes.capacity());
            self.bytes.resize(more, 0);
        }
        Ok(received)
    }
}

/// Answers that are not sent yet.
pub(super) struct Outbox {
    /// Never longer than its first capacity.
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl Outbox {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(capacity),
            start: 0,
            end: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start == self.end
    }

    pub(super) fn room(&self) -> usize {
        self.bytes.capacity() - self.end
    }

    /// Appends `count` bytes for the caller to fill. Panics if there is no room.
    pub(super) fn append(&mut self, count: usize) -> &mut [u8] {
        assert!(count <= self.room(), "callers make room first");
        let begin = self.end;
        self.end += count;
        if self.end > self.bytes.len() {
            self.bytes.resize(self.end, 0);
        }
        &mut self.bytes[begin..self.end]
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.append(bytes.len()).copy_from_slice(bytes);
    }

    /// Removes the last `count` bytes, none of which was sent.
    pub(super) fn take_back(&mut self, count: usize) {
        self.end -= count;
    }

    /// Sends as much as the socket accepts now, which may be 0.
    pub(super) fn send(&mut self, line: &mut Line) -> io::Result<usize> {
        let sent = line.send(&[IoSlice::new(&self.bytes[self.start..self.end])])?;
        self.start += sent;
        if self.is_empty() {
            (self.start, self.end) = (0, 0);
        }
        Ok(sent)
    }
}
