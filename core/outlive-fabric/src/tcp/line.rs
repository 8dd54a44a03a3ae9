//! The socket of an admitted connection, which other threads service while the connection's thread
//! waits for the medium.
//!
//! A flush of a slow disk takes seconds, and so may a store into a file that is being flushed.
//! Meanwhile the waiting thread can neither receive nor send. Its initiator would consider the
//! target dead, and readers of the region would consider the initiator dead. So the thread releases
//! the line while it accesses the medium ([`Attended::leave`]), at the cost of an uncontended lock.
//! Other threads then
//!
//! - receive ahead of it, so that the initiator's window stays open and its signs of life are
//!   counted ([`Line::read_ahead`]);
//! - send the initiator a keepalive ([`Line::send_keepalive`]), and arrival reports if it has asked
//!   for them.
//!
//! Only the connection's thread carries out operations that were received ahead, in order.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::{Deref, DerefMut};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::arrivals::{Report, Reporter};
use super::frame::Answer;
use super::read_ahead::ReadAhead;
use super::socket::Received;
use super::wire::Wire;
use crate::wait::{Interest, Wake};

/// The size of the pieces in which data is received ahead.
const PIECE_BYTES: usize = 64 << 10;
/// The most that is received ahead on one connection: an initiator's whole
/// [window](super::ConnectOptions::window_bytes), so that a correct initiator is never blocked.
const MOST_AHEAD: usize = 32 << 20;
/// The most that is received ahead on all connections of a listener: enough for eight that save at
/// the same time. The data of further ones stays in the system's buffers.
const MOST_AHEAD_OF_ALL: usize = 8 * MOST_AHEAD;

/// See the module.
pub(super) struct Line {
    pub(super) wire: Wire,
    /// Received ahead, and not yet consumed by the connection's thread, except for the first
    /// `taken` bytes of the first piece.
    ahead: VecDeque<Vec<u8>>,
    taken: usize,
    /// Changes whenever something arrives.
    received: Arc<AtomicU64>,
    /// Bytes that have arrived since the handshake.
    received_bytes: u64,
    /// Present once the initiator has asked for arrival reports.
    reporter: Option<Reporter>,
    shared: Arc<ReadAhead>,
    /// The rest of a message that the socket accepted only in part.
    unsent: Vec<u8>,
    /// Whether the initiator supports [keepalives](Answer::AtWork).
    understands: bool,
    /// How often the thread has left the line.
    left: u64,
    /// That count when the thread was last seen busy, and how often it was seen busy with it.
    seen_busy: (u64, u32),
}

impl Line {
    pub(super) fn new(
        wire: Wire,
        understands: bool,
        received: Arc<AtomicU64>,
        shared: Arc<ReadAhead>,
    ) -> Self {
        Self {
            wire,
            ahead: VecDeque::new(),
            taken: 0,
            received_bytes: 0,
            reporter: None,
            received,
            shared,
            unsent: Vec::new(),
            understands,
            left: 0,
            seen_busy: (0, 0),
        }
    }

    /// Receives once, without waiting. Returns data that was received ahead first.
    pub(super) fn receive(&mut self, into: &mut [u8]) -> io::Result<Received> {
        let Some(first) = self.ahead.front() else {
            let received = self.wire.receive(into);
            if let Ok(Received::Bytes(count)) = received {
                self.note_received(count);
            }
            return received;
        };
        let there = &first[self.taken..];
        let count = there.len().min(into.len());
        into[..count].copy_from_slice(&there[..count]);
        self.taken += count;
        if self.taken == first.len() {
            self.drop_first();
        }
        Ok(Received::Bytes(count))
    }

    /// Sends as much of `parts` as the socket accepts now, which may be 0.
    pub(super) fn send(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.push()? {
            self.wire.send(parts)
        } else {
            Ok(0)
        }
    }

    /// The socket, if payload may be copied directly between it and memory.
    pub(super) fn direct(&self) -> Option<BorrowedFd<'_>> {
        let is_clear = self.ahead.is_empty() && self.unsent.is_empty();
        self.wire.direct().filter(|_| is_clear)
    }

    /// As [`Wire::await_ready`].
    pub(super) fn await_ready(
        &mut self,
        interest: Interest,
        wake: Option<&Wake>,
        timeout: Option<Duration>,
    ) -> io::Result<bool> {
        if interest.wants_input() && !self.ahead.is_empty() {
            return Ok(true);
        }
        self.wire.await_ready(interest, wake, timeout)
    }

    /// Records that something arrived from the initiator.
    pub(super) fn note_received(&mut self, bytes: usize) {
        self.received_bytes += bytes as u64;
        // Only the thread that holds the line writes this counter, so no update is lost.
        let received = self.received.load(Ordering::Relaxed);
        self.received.store(received + 1, Ordering::Relaxed);
    }

    /// Receives data that has arrived while the connection's thread is busy.
    pub(super) fn read_ahead(&mut self) {
        loop {
            if self.ahead.len() * PIECE_BYTES >= MOST_AHEAD || !self.has_room() {
                // The buffers are full, so the initiator cannot deliver more. Count this as a sign
                // of life: its silence is not its fault.
                self.note_received(0);
                return;
            }
            let Some(last) = self.ahead.back_mut() else { return };
            let len = last.len();
            last.resize(PIECE_BYTES, 0);
            // The connection's own thread will meet the end or the error again, and handles it.
            let received = match self.wire.receive(&mut last[len..]) {
                Ok(Received::Bytes(count)) => count,
                Ok(Received::Nothing | Received::End) | Err(_) => 0,
            };
            last.truncate(len + received);
            if last.is_empty() {
                self.drop_last();
            }
            if received == 0 {
                return;
            }
            self.note_received(received);
        }
    }

    /// The initiator has asked for arrival reports.
    pub(super) fn begin_reports(&mut self) {
        self.reporter.get_or_insert_with(|| Reporter::new(Instant::now()));
    }

    /// The arrival report, if one is due. It may be sent only if the connection is not being
    /// stopped after this call. `may_lag`: more than the thread has taken may wait in the socket.
    pub(super) fn due_report(&mut self, may_lag: bool) -> Option<Report> {
        let (reporter, now) = (self.reporter.as_mut()?, Instant::now());
        if (may_lag || !self.ahead.is_empty()) && reporter.begin_drain(now) {
            self.read_ahead();
        }
        self.reporter.as_mut()?.report(self.received_bytes, now)
    }

    /// Sends a keepalive, as far as the socket accepts the message now.
    pub(super) fn send_keepalive(&mut self) {
        if self.understands {
            self.send_between(&Answer::AtWork.encode());
        }
    }

    /// Sends a message while the thread is busy, unless the socket has not accepted the last one.
    pub(super) fn send_between(&mut self, message: &[u8]) {
        if self.unsent.is_empty() {
            self.unsent.extend_from_slice(message);
        }
        // The connection's own thread will meet the error, and handles it.
        let _ = self.push();
    }

    /// How often the thread has left the line.
    pub(super) fn left(&self) -> u64 {
        self.left
    }

    /// Records that the thread is busy. Returns for how many calls in a row it has been, without a
    /// return in between.
    pub(super) fn note_busy(&mut self) -> u32 {
        let (left, times) = self.seen_busy;
        let before = if left == self.left { times } else { 0 };
        self.seen_busy = (self.left, before.saturating_add(1));
        self.seen_busy.1
    }

    /// Sends the rest of the pending message. Returns whether all of it was sent.
    fn push(&mut self) -> io::Result<bool> {
        while !self.unsent.is_empty() {
            let count = self.wire.send(&[IoSlice::new(&self.unsent)])?;
            if count == 0 {
                return Ok(false);
            }
            self.unsent.drain(..count);
        }
        Ok(true)
    }

    /// Ensures that the last piece has room. Adds a new piece if it is full and memory allows it.
    fn has_room(&mut self) -> bool {
        if self.ahead.back().is_some_and(|last| last.len() < PIECE_BYTES) {
            return true;
        }
        let mut piece = Vec::new();
        if piece.try_reserve_exact(PIECE_BYTES).is_err() {
            return false;
        }
        if self.shared.pieces.fetch_add(1, Ordering::Relaxed) * PIECE_BYTES >= MOST_AHEAD_OF_ALL {
            self.shared.pieces.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        self.ahead.push_back(piece);
        true
    }

    fn drop_first(&mut self) {
        self.taken = 0;
        if self.ahead.pop_front().is_some() {
            self.shared.pieces.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn drop_last(&mut self) {
        if self.ahead.pop_back().is_some() {
            self.shared.pieces.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.shared.pieces.fetch_sub(self.ahead.len(), Ordering::Relaxed);
    }
}

/// A line held by its connection's thread.
pub(super) struct Attended<'a> {
    line: &'a Mutex<Line>,
    held: Option<MutexGuard<'a, Line>>,
    shared: Arc<ReadAhead>,
}

impl<'a> Attended<'a> {
    pub(super) fn new(line: &'a Mutex<Line>) -> Self {
        let held = lock(line);
        Self {
            line,
            shared: Arc::clone(&held.shared),
            held: Some(held),
        }
    }

    /// Releases the line to other threads during `work`, which may take long. No message may be
    /// partly sent at this point.
    pub(super) fn leave<T>(&mut self, work: impl FnOnce() -> T) -> T {
        self.left += 1;
        let _absence = self.shared.absence();
        self.held = None;
        let done = work();
        self.held = Some(lock(self.line));
        done
    }
}

fn lock(line: &Mutex<Line>) -> MutexGuard<'_, Line> {
    line.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Deref for Attended<'_> {
    type Target = Line;

    fn deref(&self) -> &Line {
        self.held.as_ref().expect("held, but inside of `leave`")
    }
}

impl DerefMut for Attended<'_> {
    fn deref_mut(&mut self) -> &mut Line {
        self.held.as_mut().expect("held, but inside of `leave`")
    }
}
