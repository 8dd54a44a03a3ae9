//! Operations that wait for room at the adapter, so that their posts need not wait.

use std::collections::VecDeque;

use super::super::connect::DEPTH;
use super::super::offer::MAX_RANGES;
use super::writes::{BORROWING_SOURCES, Source};
use super::{MAX_OP_BYTES, VerbsEndpoint};
use crate::{Endpoint, FabricError, OpId, RemoteKey};

/// The operations that the adapter does not have yet, in the order of posting.
#[derive(Default)]
pub(super) struct Held {
    ops: VecDeque<HeldOp>,
    /// The sum of the bytes to write.
    bytes: u64,
}

pub(super) enum HeldOp {
    Write(RemoteKey, u64, Vec<Source<'static>>),
    Read(RemoteKey, u64, u32),
    Checksum(RemoteKey, u64, u32),
    Persist(RemoteKey, u64, u64),
}

impl Held {
    pub(super) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.ops.len()
    }

    /// Copies what the writes have borrowed from a caller.
    pub(super) fn end_loans(&mut self) {
        for op in &mut self.ops {
            if let HeldOp::Write(_, _, sources) = op {
                sources.iter_mut().for_each(Source::end_loan);
            }
        }
    }
}

impl HeldOp {
    /// The bytes of staging memory that it needs.
    fn staged(&self) -> usize {
        match self {
            Self::Write(_, _, sources) => sources.iter().map(Source::staged).sum(),
            Self::Read(_, _, len) | Self::Checksum(_, _, len) => *len as usize,
            Self::Persist(..) => 0,
        }
    }

    /// The bytes that it writes.
    fn written(&self) -> u64 {
        match self {
            Self::Write(_, _, sources) => sources.iter().map(|source| source.len() as u64).sum(),
            _ => 0,
        }
    }
}

impl VerbsEndpoint {
    /// Whether an operation with `staged` bytes must be held, because its post would have to wait
    /// or because earlier operations are held.
    pub(super) fn must_hold(&self, staged: usize) -> bool {
        self.keeps_unsent && !(self.held.is_empty() && self.has_room(staged))
    }

    fn has_room(&self, staged: usize) -> bool {
        // A read or write is cut only where a range ends, and around what it borrows. Its request
        // takes another place.
        let queued = self.posted - self.ended + (MAX_RANGES + BORROWING_SOURCES + 1) as u64;
        queued < u64::from(DEPTH)
            && self.has_window()
            // A longer operation is refused, and stages nothing.
            && self.staging.has_room(staged.min(MAX_OP_BYTES as usize))
    }

    /// Keeps an operation until there is room. Waits only if the window is full.
    pub(super) fn hold(&mut self, op: HeldOp) -> Result<OpId, FabricError> {
        self.check_alive()?;
        let written = op.written();
        while self.in_flight() + self.held.len() >= self.options.window_ops.max(1)
            || (self.held.bytes > 0 && self.held.bytes + written > self.options.window_bytes)
        {
            self.exchange()?;
        }
        self.held.ops.push_back(op);
        self.held.bytes += written;
        // Without a read after them, the writes before this operation would never make room.
        self.cover()?;
        Ok(OpId(self.last_op + self.held.len() as u64))
    }

    /// Posts the held operations that there is room for. Returns whether there were any.
    pub(super) fn release(&mut self) -> Result<bool, FabricError> {
        // Taken, so that the posts below are not held again.
        let mut held = std::mem::take(&mut self.held);
        let before = held.len();
        let mut posted = Ok(OpId(0));
        while posted.is_ok()
            && let Some(op) = held.ops.pop_front_if(|op| self.has_room(op.staged()))
        {
            held.bytes -= op.written();
            posted = match op {
                HeldOp::Write(key, offset, sources) => self.write(key, offset, sources),
                HeldOp::Read(key, offset, len) => self.post_read(key, offset, len),
                HeldOp::Checksum(key, offset, len) => self.post_checksum(key, offset, len),
                HeldOp::Persist(key, offset, len) => self.post_persist(key, offset, len),
            };
        }
        let any = held.len() < before;
        self.held = held;
        posted?;
        if any {
            self.cover()?;
            // Refused operations are finished already.
            self.deliver_finished();
        }
        Ok(any)
    }
}
