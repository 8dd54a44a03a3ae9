//! Operations that were carried out but not yet answered. They form a group commit.
//!
//! All operations that were received together are answered together, in order. Small adjacent
//! writes are staged and placed with one call, which for a file is one system call instead of many.
//! Persists wait until all received writes are placed, and then share one flush per key.

use super::memory::Memory;
use crate::{PersistMethod, Refusal, RemoteKey};

/// Staged bytes are placed at the latest at this size. A larger copy gains nothing.
const STAGE_BYTES: usize = 64 << 10;
/// Answers are sent at the latest when the batch holds this many, so that the initiator's window
/// moves on.
const MAX_ANSWERS: usize = 1024;
/// Answers are sent at the latest when this many bytes were placed.
const MAX_PLACED_BYTES: u64 = 8 << 20;
/// Answers are sent at the latest after this many writes. Empty writes would otherwise never fill a
/// batch, and if the batch is refused, each write needs its own answer.
const MAX_WRITES: usize = 16 << 10;

/// An answer that is ready to send, in the order of operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ready {
    /// Covers every unanswered write up to this number.
    Placed {
        through: u64,
    },
    Persistent {
        op: u64,
        method: PersistMethod,
    },
    Refused {
        op: u64,
        refusal: Refusal,
    },
}

enum Pending {
    /// `staged`: the bytes are in the stage and not placed yet.
    Writes {
        first: u64,
        last: u64,
        staged: bool,
    },
    Persist(Persist),
    Refused {
        op: u64,
        refusal: Refusal,
    },
}

#[derive(Clone, Copy)]
struct Persist {
    op: u64,
    key: RemoteKey,
    offset: u64,
    end: u64,
}

/// A write whose bytes have all arrived.
pub(super) struct SmallWrite<'a> {
    pub(super) op: u64,
    pub(super) key: RemoteKey,
    pub(super) offset: u64,
    pub(super) bytes: &'a [u8],
    /// No further operation has arrived that could be combined with it.
    pub(super) is_last: bool,
}

#[derive(Default)]
pub(super) struct Batch {
    pending: Vec<Pending>,
    stage: Vec<u8>,
    /// The end of the staged range. A write that begins here, under the same key, continues it.
    stage_end: Option<(RemoteKey, u64)>,
    /// Entries from here on may be staged.
    staged_from: usize,
    /// The result of the persists of each key. Reused between batches to avoid allocations.
    persisted: Vec<(Persist, Result<(), Refusal>)>,
    persists: usize,
    writes: usize,
    placed_bytes: u64,
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the batch contains a persist. A flush is expensive, so it is worth receiving more
    /// operations first.
    pub(super) fn awaits_persist(&self) -> bool {
        self.persists > 0
    }

    pub(super) fn is_full(&self) -> bool {
        self.pending.len() >= MAX_ANSWERS
            || self.writes >= MAX_WRITES
            || self.placed_bytes >= MAX_PLACED_BYTES
    }

    /// Adds a small write.
    pub(super) fn write(&mut self, memory: &mut Memory<'_>, write: &SmallWrite<'_>) {
        let SmallWrite {
            op,
            key,
            offset,
            bytes,
            ..
        } = *write;
        let continues =
            self.stage_end == Some((key, offset)) && self.stage.len() + bytes.len() <= STAGE_BYTES;
        if !continues {
            self.place_staged(memory);
        }
        let mut taken = memory.exposure.check_write(key, offset, bytes.len() as u64);
        let is_alone = write.is_last && self.stage_end.is_none();
        if is_alone {
            taken = taken.and_then(|()| memory.write(key, offset, bytes));
        }
        if let Err(refusal) = taken {
            self.refuse(memory, op, refusal);
            return;
        }
        if is_alone {
            self.placed(op, bytes.len() as u64);
            return;
        }
        if self.stage_end.is_none() {
            self.staged_from = self.pending.len();
        }
        self.stage.extend_from_slice(bytes);
        // Cannot overflow: the range was checked.
        self.stage_end = Some((key, offset + bytes.len() as u64));
        self.push_write(op, true);
    }

    /// Records a write that the caller has placed.
    pub(super) fn placed(&mut self, op: u64, len: u64) {
        self.placed_bytes += len;
        self.push_write(op, false);
    }

    pub(super) fn refuse(&mut self, memory: &mut Memory<'_>, op: u64, refusal: Refusal) {
        self.place_staged(memory);
        self.pending.push(Pending::Refused { op, refusal });
    }

    /// Adds a persist. Refuses it immediately if its range or the rights do not allow it.
    pub(super) fn persist(
        &mut self,
        memory: &mut Memory<'_>,
        op: u64,
        key: RemoteKey,
        offset: u64,
        len: u64,
    ) {
        match memory.exposure.check_persist(key, offset, len) {
            Err(refusal) => self.refuse(memory, op, refusal),
            Ok(()) => {
                let end = offset.saturating_add(len);
                self.pending
                    .push(Pending::Persist(Persist { op, key, offset, end }));
                self.persists += 1;
            }
        }
    }

    /// Places the staged bytes. Must be called before any other access to memory.
    pub(super) fn place_staged(&mut self, memory: &mut Memory<'_>) {
        let Some((key, end)) = self.stage_end.take() else {
            return;
        };
        let result = memory.write(key, end - self.stage.len() as u64, &self.stage);
        self.placed_bytes += self.stage.len() as u64;
        self.stage.clear();
        match result {
            Ok(()) => self.mark_placed(),
            Err(refusal) => self.refuse_staged(&refusal),
        }
    }

    /// Places, persists, and appends every answer in order to `answers`. The batch is empty
    /// afterwards.
    pub(super) fn finish(
        &mut self,
        memory: &mut Memory<'_>,
        method: Option<PersistMethod>,
        answers: &mut Vec<Ready>,
    ) {
        self.place_staged(memory);
        self.carry_out_persists(memory);
        for pending in self.pending.drain(..) {
            answers.push(match pending {
                Pending::Writes { last, .. } => Ready::Placed { through: last },
                Pending::Refused { op, refusal } => Ready::Refused { op, refusal },
                Pending::Persist(Persist { op, key, .. }) => {
                    let mut persisted = self.persisted.iter();
                    let outcome = persisted
                        .find(|(cover, _)| cover.key == key)
                        .map(|(_, outcome)| outcome);
                    match (outcome, method) {
                        (Some(Err(refusal)), _) => Ready::Refused {
                            op,
                            refusal: refusal.clone(),
                        },
                        (Some(Ok(())), Some(method)) => Ready::Persistent { op, method },
                        _ => Ready::Refused {
                            op,
                            refusal: Refusal::NotPersistent,
                        },
                    }
                }
            });
        }
        self.persists = 0;
        self.writes = 0;
        self.placed_bytes = 0;
    }

    /// Issues one persist per key, over the union of all requested ranges.
    fn carry_out_persists(&mut self, memory: &mut Memory<'_>) {
        self.persisted.clear();
        if self.persists == 0 {
            return;
        }
        for pending in &self.pending {
            let Pending::Persist(persist) = pending else {
                continue;
            };
            let mut covers = self.persisted.iter_mut();
            match covers.find(|(cover, _)| cover.key == persist.key) {
                None => self.persisted.push((*persist, Err(Refusal::NotPersistent))),
                Some((cover, _)) => {
                    cover.offset = cover.offset.min(persist.offset);
                    cover.end = cover.end.max(persist.end);
                }
            }
        }
        for (cover, outcome) in &mut self.persisted {
            *outcome = memory.persist(cover.key, cover.offset, cover.end - cover.offset);
        }
    }

    fn push_write(&mut self, op: u64, now_staged: bool) {
        self.writes += 1;
        if let Some(Pending::Writes { last, staged, .. }) = self.pending.last_mut()
            && *staged == now_staged
        {
            *last = op;
        } else {
            self.pending.push(Pending::Writes {
                first: op,
                last: op,
                staged: now_staged,
            });
        }
    }

    /// Marks all staged writes as placed. Merges them with the writes before, so that any pattern
    /// of writes costs one entry.
    fn mark_placed(&mut self) {
        for pending in &mut self.pending[self.staged_from..] {
            if let Pending::Writes { staged, .. } = pending {
                *staged = false;
            }
        }
        if let [
            ..,
            Pending::Writes { last: before, .. },
            Pending::Writes { last, .. },
        ] = self.pending.as_mut_slice()
        {
            *before = *last;
            self.pending.pop();
        }
    }

    fn refuse_staged(&mut self, refusal: &Refusal) {
        let mut kept = Vec::with_capacity(self.pending.len());
        for pending in self.pending.drain(..) {
            match pending {
                Pending::Writes {
                    first,
                    last,
                    staged: true,
                } => {
                    kept.extend((first..=last).map(|op| Pending::Refused {
                        op,
                        refusal: refusal.clone(),
                    }));
                }
                other => kept.push(other),
            }
        }
        self.pending = kept;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::sync::Arc;

    use super::super::connection::TcpConnection;
    use super::super::line::Attended;
    use super::super::wire::Wire;
    use crate::testing::{self, KEY};
    use crate::{ConnectionId, Rights};

    #[test]
    fn writes_of_nothing_fill_a_batch_too() {
        let table = testing::Memory::new(4096, false).table(&[(KEY, Rights::ReadWrite)]);
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let connection = TcpConnection::new(ConnectionId(1), "a test".into()).expect("a descriptor");
        let line = connection.line(Wire::Plain(stream), false, &Arc::default());
        let memory = &mut Memory::new(table, Attended::new(&line), &connection);
        let mut batch = Batch::default();
        batch.persist(memory, 1, KEY, 0, 0);
        let mut op = 1;
        while !batch.is_full() {
            op += 1;
            assert!(op <= 1 << 20, "a batch that never fills is never answered");
            let nothing = SmallWrite {
                op,
                key: KEY,
                offset: 0,
                bytes: &[],
                is_last: op % 2 == 0,
            };
            batch.write(memory, &nothing);
        }
        batch.finish(memory, Some(PersistMethod::TargetFlush), &mut Vec::new());
        assert!(!batch.is_full());
    }
}
