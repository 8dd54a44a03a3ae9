//! Writes a snapshot into a slot, phase by phase, between the appends.
//!
//! A flush takes longer the more was written since the last one, and the unit answers nothing
//! meanwhile. So the payload is made persistent in [pieces](crate::primary::snapshot::pieces) while
//! it is sent, and no flush grows with the state. Chunks are *confirmed* in order: a confirmed
//! chunk is as durable as the medium allows, and the unit's checksum shows that it holds the chunk
//! as it was sent. After a lost connection a save continues after the confirmed chunks.

mod approving;
mod run;
mod streams;

use std::io::IoSlice;
use std::ops::Range;
use std::time::Instant;

use outlive_fabric::Outcome;

pub(in crate::primary) use self::run::{Ending, Saves, SnapshotRun};

use self::run::{PayloadStep, Phase};
use super::Engine;
use crate::link::LinkError;
use crate::primary::bounds::{SAVE_ATTEMPTS, SHARED_STEPS_IN_FLIGHT, SNAPSHOT_STEPS_IN_FLIGHT};
use crate::primary::connection::channel::{Op, SnapshotStep, broken};
use crate::primary::snapshot::pieces::Company;
use crate::primary::snapshot::state::{no_slices, part_of};
use crate::{Error, Level};

impl Engine {
    /// Posts what remains to be posted in the current phase of the snapshot.
    pub(in crate::primary) fn advance_snapshot(&mut self) -> std::result::Result<(), LinkError> {
        // Usually there is no save, and a run is too large to move for nothing.
        if self.saves.run.is_none() {
            return Ok(());
        }
        while let Some(mut run) = self.saves.run.take() {
            let phase = run.phase;
            let result = self.post_phase(&mut run);
            if result.is_err() || run.in_flight > 0 {
                self.saves.run = Some(run);
                return result;
            }
            // A phase may have nothing to do, like the payload phase of an empty snapshot.
            self.saves.run = self.next_phase(run);
            if self.saves.run.as_ref().is_some_and(|run| run.phase == phase) {
                // The save waits for more of the payload.
                break;
            }
        }
        Ok(())
    }

    fn post_phase(&mut self, run: &mut SnapshotRun) -> std::result::Result<(), LinkError> {
        match run.phase {
            Phase::Invalidate if !run.begun => {
                self.footprint.note_save(run.plan.journal_start());
                let (offset, bytes) = run.plan.invalidate();
                self.post_seal(run, offset, &bytes)?;
                if self.snapshot_level == Level::Placed {
                    // A connection places its writes in order, so the payload need not wait for
                    // this one.
                    run.enter(Phase::Payload);
                    self.post_payload(run)?;
                }
            }
            Phase::Payload if !run.broken && !run.has_lost && !self.saves.is_held => {
                self.post_payload(run)?
            }
            Phase::Annex if !run.begun => {
                let (offset, bytes) = run.annex();
                self.post_and_read_back(run, offset, &bytes)?;
            }
            Phase::Publish if !run.begun => {
                run.checksum = run.payload.checksum(run.plan.checksum());
                run.plan.set_length(run.payload.len() as u64);
                let sealed = run.plan.seal(&run.checksum);
                let (offset, bytes) = sealed.publish();
                run.sealed = Some(sealed);
                self.post_and_read_back(run, offset, &bytes)?;
            }
            Phase::Withdraw if !run.begun => {
                let (offset, bytes) = run.plan.invalidate();
                self.post_seal(run, offset, &bytes)?;
            }
            _ => {}
        }
        run.begun = true;
        Ok(())
    }

    /// Bytes of the journal that appends can still take.
    pub(in crate::primary) fn journal_free(&self) -> u64 {
        let usage = self.writer.usage();
        usage.capacity.saturating_sub(usage.used)
    }

    fn company_of(&self, run: &SnapshotRun) -> Company {
        match self.appends_go_on() {
            _ if run.pace.has_braked() => Company::CrowdedAppends,
            true if self.saves.is_urgent(self.journal_free()) => Company::CrowdedAppends,
            true => Company::Appends,
            false => Company::None,
        }
    }

    fn post_payload(&mut self, run: &mut SnapshotRun) -> std::result::Result<(), LinkError> {
        let most = match self.company_of(run) {
            Company::Appends => SHARED_STEPS_IN_FLIGHT,
            Company::None | Company::CrowdedAppends => SNAPSHOT_STEPS_IN_FLIGHT,
        };
        while run.in_flight < most
            && let Some(step) = run.next_step(self.snapshot_level)
        {
            match step {
                PayloadStep::Write => self.post_chunk(run)?,
                PayloadStep::Flush => self.post_piece_flush(run)?,
                PayloadStep::Check => self.post_check(run)?,
            }
            run.wrote = step == PayloadStep::Write;
        }
        if run.chunks.written == run.payload.chunks() {
            // The unit sums the last chunks while this side does.
            self.channel.send()?;
            run.payload.run_ahead();
        }
        Ok(())
    }

    fn post_chunk(&mut self, run: &mut SnapshotRun) -> std::result::Result<(), LinkError> {
        let index = run.chunks.written;
        let mut room = no_slices();
        let bytes = run.payload.chunk(index, &mut room);
        run.chunks.written += 1;
        if self.snapshot_level == Level::Placed {
            // At this level the write is also the commit.
            (run.chunks.flushed, run.chunks.committed) = (run.chunks.written, run.chunks.written);
        }
        let ranges = run.ranges(index, self.writer.map());
        let buffers = match self.channel.borrows() {
            true => run.payload.buffers(index, &mut run.lender),
            false => &[],
        };
        let mut done = 0;
        for range in ranges {
            let len = usize::try_from(range.end - range.start).expect("a chunk");
            self.footprint.note_unsealed(range.clone());
            run.in_flight += 1;
            run.pace.note_written(len as u64);
            let part = part_of(bytes, done..done + len);
            self.channel
                .write_from(range.start, &part, buffers, Op::Snapshot(SnapshotStep::Write))?;
            done += len;
        }
        Ok(())
    }

    /// Flushes only this piece, so that the flush costs little more than the piece. Its chunks need
    /// not be neighbours.
    fn post_piece_flush(&mut self, run: &mut SnapshotRun) -> std::result::Result<(), LinkError> {
        let chunks =
            (run.chunks.flushed..run.chunks.written).flat_map(|index| run.ranges(index, self.writer.map()));
        let piece = chunks
            .reduce(|all, one| all.start.min(one.start)..all.end.max(one.end))
            .unwrap_or_default();
        run.in_flight += 1;
        run.flushes_in_flight += 1;
        run.chunks.flushed = run.chunks.written;
        let (posted, through) = (Instant::now(), run.chunks.written);
        self.channel
            .flush_range(piece, Op::Snapshot(SnapshotStep::Flush { posted, through }))
    }

    /// Asks the unit for the checksum of a chunk.
    fn post_check(&mut self, run: &mut SnapshotRun) -> std::result::Result<(), LinkError> {
        let chunk = run.chunks.checked;
        run.chunks.checked += 1;
        let mut ranges = run.ranges(chunk, self.writer.map()).peekable();
        while let Some(Range { start, end }) = ranges.next() {
            let (len, is_last) = (
                u32::try_from(end - start).expect("a chunk"),
                ranges.peek().is_none(),
            );
            run.in_flight += 1;
            self.channel.checksum(
                start,
                len,
                Op::Snapshot(SnapshotStep::Checksum { chunk, len, is_last }),
            )?;
        }
        Ok(())
    }

    fn post_and_read_back(
        &mut self,
        run: &mut SnapshotRun,
        offset: u64,
        bytes: &[u8],
    ) -> std::result::Result<(), LinkError> {
        self.post_seal(run, offset, bytes)?;
        let len = u32::try_from(bytes.len()).expect("less than a block");
        self.channel
            .read(offset, len, Op::Snapshot(SnapshotStep::ReadSeal))?;
        run.in_flight += 1;
        Ok(())
    }

    /// Writes to the seal's block. Makes it persistent if the medium can.
    fn post_seal(
        &mut self,
        run: &mut SnapshotRun,
        offset: u64,
        bytes: &[u8],
    ) -> std::result::Result<(), LinkError> {
        run.in_flight += 1;
        self.channel
            .write(offset, &[IoSlice::new(bytes)], Op::Snapshot(SnapshotStep::Seal))?;
        if self.snapshot_level == Level::Placed {
            return Ok(());
        }
        run.in_flight += 1;
        if self.level == Level::Placed {
            // Commits wait behind this flush, so it leaves the journal to the unit.
            let written = offset..offset + bytes.len() as u64;
            return self
                .channel
                .flush_range(written, Op::Snapshot(SnapshotStep::FlushSeal));
        }
        let covers = self.window.posted();
        self.post_flush(Op::Snapshot(SnapshotStep::Persist { covers }))
    }

    /// Handles the completion of one of the snapshot's operations.
    pub(in crate::primary) fn snapshot_step(
        &mut self,
        step: SnapshotStep,
        outcome: Outcome,
    ) -> std::result::Result<(), LinkError> {
        let Some(mut run) = self.saves.run.take() else {
            return Ok(());
        };
        run.in_flight -= 1;
        match (step, outcome) {
            (SnapshotStep::Seal | SnapshotStep::Write, Outcome::Placed)
            | (SnapshotStep::Persist { .. } | SnapshotStep::FlushSeal, Outcome::Persistent(_)) => {}
            (SnapshotStep::Flush { posted, through }, Outcome::Persistent(_)) => {
                run.flushed(through);
                let company = self.company_of(&run);
                run.pieces.flushed(posted.elapsed(), company);
            }
            (SnapshotStep::ReadSeal, Outcome::Read(bytes)) => run.read_back = bytes,
            (SnapshotStep::Checksum { chunk, len, is_last }, Outcome::Checksum(found)) => {
                run.summed(chunk, (found, len), is_last);
            }
            _ => {
                self.saves.run = Some(run);
                return Err(broken("a completion of another kind"));
            }
        }
        self.saves.run = self.next_phase(run);
        Ok(())
    }

    /// The unit's device cannot read back what was written. That counts like wrong bytes: the
    /// snapshot does not verify.
    pub(in crate::primary) fn snapshot_unreadable(&mut self) {
        if let Some(mut run) = self.saves.run.take() {
            run.in_flight -= 1;
            run.broken = true;
            self.saves.run = self.next_phase(run);
        }
    }

    /// The connection is lost. The save continues over the next one, unless too many were lost
    /// without progress.
    pub(in crate::primary) fn interrupt_snapshot(&mut self, address: &str, why: &str) {
        let Some(mut run) = self.saves.run.take() else {
            return;
        };
        if run.interrupt() {
            self.saves.run = Some(run);
            return;
        }
        let (written, total) = (run.payload.bytes_in(run.attempts.furthest), run.payload.len());
        tracing::warn!(region = self.name, written, total, why, "a save is given up");
        self.writer.snapshot_failed();
        self.footprint.forget_unsealed();
        self.saves.done += 1;
        let tried = run.began.elapsed();
        run.fail(Error::Unreachable {
            what: "the unit",
            address: address.to_owned(),
            tried,
            reason: format!(
                "{SAVE_ATTEMPTS} connections in a row were lost while a snapshot was saved, with {written} of {total} bytes written; \
                 the last one: {why}"
            ),
        });
    }

    /// Enters the next phase if the current one is done. Returns `None` when the save has ended.
    fn next_phase(&mut self, mut run: SnapshotRun) -> Option<SnapshotRun> {
        loop {
            if !run.begun || run.in_flight > 0 {
                return Some(run);
            }
            match run.phase {
                Phase::Invalidate => run.enter(Phase::Payload),
                Phase::Payload if run.broken => {
                    // Nothing was sealed, so there is no seal to remove.
                    self.finish_snapshot(&run);
                    return None;
                }
                Phase::Payload if run.has_lost => {
                    if run.attempts.lost(0) {
                        run.payload.start_over();
                        run.start_behind(0);
                        return Some(run);
                    }
                    run.broken = true;
                }
                Phase::Payload if !run.is_sent() || run.awaits_approval => return Some(run),
                Phase::Payload if run.needs_annex() => run.enter(Phase::Annex),
                Phase::Annex if run.broken || run.read_back != run.annex().1 => {
                    self.finish_snapshot(&run);
                    return None;
                }
                Phase::Payload | Phase::Annex => run.enter(Phase::Publish),
                Phase::Publish if self.lacks_copies() => return Some(run),
                Phase::Publish => {
                    if let Some(sealed) = &run.sealed {
                        self.writer.snapshot_committed(sealed);
                    }
                    if run.is_whole() {
                        self.finish_snapshot(&run);
                        return None;
                    }
                    run.enter(Phase::Withdraw);
                }
                Phase::Withdraw => {
                    self.finish_snapshot(&run);
                    return None;
                }
            }
        }
    }

    fn finish_snapshot(&mut self, run: &SnapshotRun) {
        let outcome = match &run.sealed {
            Some(sealed) if run.is_whole() => {
                self.writer.snapshot_verified(sealed);
                self.writer.note_pin(sealed.sequence(), run.is_pinned);
                Ok(self.incarnations.current())
            }
            _ => {
                self.writer.snapshot_failed();
                let region = self.name.clone();
                Err(match run.withdrawn.clone() {
                    Some(reason) => Error::Withdrawn { region, reason },
                    None => Error::Corrupt {
                        region,
                        sequence: run.plan.sequence(),
                        offset: self.writer.map().offset(run.plan.payload_offset()),
                    },
                })
            }
        };
        // Cannot fail: a run ends only once.
        let _ = run.ending.outcome.set(outcome);
        self.saves.pieces = run.pieces;
        self.footprint.forget_unsealed();
        self.saves.done += 1;
    }
}
