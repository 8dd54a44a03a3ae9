//! How the chunks of a streamed snapshot reach the engine.

use outlive_layout::checksum::Checksum;

use super::{Engine, SnapshotRun};
use crate::primary::snapshot::payload::{Chunk, Destination, Payload};
use crate::{Error, Result};

impl Engine {
    /// The offset from which the rewinding snapshot `number` needs bytes, once it has room for
    /// them. The inner `None` means that the save has ended.
    pub(in crate::primary) fn wanted_offset(&mut self, number: u64) -> Option<Option<u64>> {
        let has_ended = self.ended.is_some();
        let Some(run) = self.stream(number).filter(|_| !has_ended) else {
            return Some(None);
        };
        (run.has_room() && !run.payload.is_complete()).then(|| Some(run.payload.len() as u64))
    }

    /// Takes the bytes at `offset` of the rewinding snapshot `number`, unless it has started over
    /// since it [wanted](Self::wanted_offset) them.
    pub(in crate::primary) fn supply(&mut self, number: u64, offset: u64, chunk: Chunk, sum: Checksum) {
        if let Some(run) = self.stream(number)
            && run.payload.len() as u64 == offset
            && let Payload::Streamed(stream) = &mut run.payload
        {
            if offset + chunk.len() as u64 == run.plan.length() {
                stream.complete();
            }
            stream.push(chunk, sum, Destination::Payload);
        }
        self.turn();
    }

    /// Takes the next chunk of the streamed snapshot `number`. Returns `None` if there is no room
    /// for it.
    pub(in crate::primary) fn take_chunk(
        &mut self,
        number: u64,
        next: &mut Option<(Chunk, Checksum, Destination)>,
    ) -> Option<Result<()>> {
        if let Some(error) = &self.ended {
            return Some(Err(error.clone()));
        }
        let Some(run) = self.stream(number) else {
            return Some(Err(Error::Closed));
        };
        let has_room = run.has_room();
        let Payload::Streamed(stream) = &mut run.payload else {
            return Some(Err(Error::Closed));
        };
        if !has_room {
            return None;
        }
        if let Some((chunk, sum, place)) = next.take() {
            stream.push(chunk, sum, place);
        }
        Some(Ok(()))
    }

    /// The streamed snapshot `number` has all its chunks.
    pub(in crate::primary) fn complete_stream(&mut self, number: u64) {
        if let Some(Payload::Streamed(stream)) = self.stream(number).map(|run| &mut run.payload) {
            stream.complete();
        }
        self.turn();
    }

    /// Abandons the streamed snapshot `number`, after the operations in flight have completed.
    pub(in crate::primary) fn abandon_stream(&mut self, number: u64) {
        if let Some(run) = self.stream(number) {
            (run.is_abandoned, run.broken) = (true, true);
        }
        self.turn();
    }

    pub(in crate::primary) fn stream(&mut self, number: u64) -> Option<&mut SnapshotRun> {
        // Only one save runs at a time, so the current one is the last that was begun.
        let is_last = self.saves.begun == number;
        self.saves.run.as_mut().filter(|_| is_last)
    }
}
