//! The connection to the unit, and the operations in flight on it.
//!
//! Operations complete in the order in which they were posted, so a queue of what each was for is
//! all the bookkeeping there is.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::time::Instant;

use outlive_fabric::verbs::Buffer;
use outlive_fabric::{FabricError, OpId};
use outlive_layout::ExtentMap;

use crate::link::{Link, LinkError};
use crate::primary::commit::resend_buffer::SetWrite;

type Posted = std::result::Result<(), LinkError>;

/// What an operation in flight is for.
#[derive(Debug)]
pub(in crate::primary) enum Op {
    /// A part of a set that is not its last.
    SetPart,
    /// Once it completes, every set up to this index is written.
    Sets(u64),
    /// Flushes every set up to this index.
    Persist(u64),
    Snapshot(SnapshotStep),
    /// Asks for the checksum of the next bytes of the snapshot that a takeover left unverified.
    Inherited {
        len: u32,
    },
    Confirm,
    Heartbeat,
}

/// What an operation of a snapshot is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::primary) enum SnapshotStep {
    /// Writes a seal, or zeros over one.
    Seal,
    /// Flushes everything but the payload that was posted before it, journal sets included.
    Persist {
        covers: u64,
    },
    /// Flushes only what [`Seal`](Self::Seal) has written.
    FlushSeal,
    /// Writes a chunk of the payload.
    Write,
    /// Flushes a piece of the payload.
    Flush {
        posted: Instant,
        /// Chunks that are persistent with it.
        through: usize,
    },
    /// Asks the unit for the checksum of what it holds of this chunk, in one extent.
    Checksum {
        chunk: usize,
        len: u32,
        is_last: bool,
    },
    ReadSeal,
}

/// See the module. Without a connection nothing is posted, and that is no error: everything is
/// posted again once there is another one.
pub(in crate::primary) struct Channel {
    /// `None` while the connection is lost.
    pub(in crate::primary) link: Option<Link>,
    in_flight: VecDeque<(OpId, Op)>,
}

impl Channel {
    pub(in crate::primary) fn new(link: Link) -> Self {
        Self {
            link: Some(link),
            in_flight: VecDeque::new(),
        }
    }

    /// Whether nothing is in flight.
    pub(in crate::primary) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Takes the connection. The outcome of what was in flight is unknown.
    pub(in crate::primary) fn part(&mut self) -> Option<Link> {
        self.in_flight.clear();
        self.link.take()
    }

    /// The operation that has completed, which must be the oldest one.
    pub(in crate::primary) fn completed(&mut self, id: OpId) -> std::result::Result<Op, LinkError> {
        match self.in_flight.pop_front() {
            Some((posted, op)) if posted == id => Ok(op),
            Some(_) => Err(broken("a completion out of order")),
            None => Err(broken("a completion of nothing")),
        }
    }

    /// Writes sets, in as many operations as the unit's longest one and the extents require.
    pub(in crate::primary) fn write_sets(&mut self, write: &SetWrite<'_>, map: &ExtentMap) -> Posted {
        let most = self.link.as_ref().map_or(1, |link| link.endpoint.max_op_bytes()) as usize;
        let mut at = 0;
        while at < write.len() {
            let (offset, len) = map.locate(write.offset + at as u64, most.min(write.len() - at) as u64);
            let end = at + usize::try_from(len).expect("an operation");
            let op = match end == write.len() {
                true => Op::Sets(write.through),
                false => Op::SetPart,
            };
            let parts = write.part(at..end).map(IoSlice::new);
            self.write_from(offset, &parts, write.buffers, op)?;
            at = end;
        }
        Ok(())
    }

    pub(in crate::primary) fn write(&mut self, offset: u64, parts: &[IoSlice<'_>], op: Op) -> Posted {
        self.write_from(offset, parts, &[], op)
    }

    /// Whether an adapter sends from the buffers of a write, without a copy.
    pub(in crate::primary) fn borrows(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.endpoint.borrows())
    }

    pub(in crate::primary) fn write_from(
        &mut self,
        offset: u64,
        parts: &[IoSlice<'_>],
        buffers: &[Buffer],
        op: Op,
    ) -> Posted {
        // Heartbeats need not survive a loss of power, and a snapshot's payload has flushes of its
        // own. Both are far from the journal, and would widen the range of each flush.
        let is_flushed = !matches!(op, Op::Heartbeat | Op::Snapshot(SnapshotStep::Write));
        self.post(op, |link| {
            let id = link
                .endpoint
                .post_write_from(link.data.key, offset, parts, buffers)?;
            if is_flushed {
                let len: usize = parts.iter().map(|part| part.len()).sum();
                link.unpersisted.wrote(offset, len as u64);
            }
            Ok(id)
        })
    }

    pub(in crate::primary) fn read(&mut self, offset: u64, len: u32, op: Op) -> Posted {
        self.post(op, |link| link.endpoint.post_read(link.data.key, offset, len))
    }

    pub(in crate::primary) fn checksum(&mut self, offset: u64, len: u32, op: Op) -> Posted {
        self.post(op, |link| link.endpoint.post_checksum(link.data.key, offset, len))
    }

    /// Flushes everything that was written since the last flush.
    pub(in crate::primary) fn flush(&mut self, op: Op) -> Posted {
        self.post(op, Link::post_persist)
    }

    /// Flushes that range and nothing else.
    pub(in crate::primary) fn flush_range(&mut self, range: Range<u64>, op: Op) -> Posted {
        let len = range.end - range.start;
        self.post(op, |link| {
            link.endpoint.post_persist(link.data.key, range.start, len)
        })
    }

    /// Sends what was posted now, and not with the next poll.
    pub(in crate::primary) fn send(&mut self) -> Posted {
        self.link
            .as_mut()
            .map_or(Ok(()), |link| Ok(link.endpoint.flush()?))
    }

    fn post(
        &mut self,
        op: Op,
        act: impl FnOnce(&mut Link) -> std::result::Result<OpId, FabricError>,
    ) -> Posted {
        if let Some(link) = self.link.as_mut() {
            let id = act(link)?;
            self.in_flight.push_back((id, op));
        }
        Ok(())
    }
}

/// A unit that breaks the protocol is treated as lost.
pub(in crate::primary) fn broken(what: &str) -> LinkError {
    LinkError::Lost(FabricError::Protocol(what.to_owned()))
}
