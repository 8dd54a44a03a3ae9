//! The state of one save: what was posted, what the unit has confirmed, and the next step. No
//! operation is posted here.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use outlive_fabric::verbs::Lender;
use outlive_layout::checksum::{Behind, Checksum};
use outlive_layout::{ExtentMap, Geometry, RegionWrite, SealedSnapshot, SnapshotPlan};

use crate::primary::bounds::{
    FLUSHES_IN_FLIGHT, PIECE_CHUNKS_STREAMED, SAVE_ATTEMPTS, SECTIONED_BYTES, SNAPSHOT_STEPS_IN_FLIGHT,
};
use crate::primary::snapshot::pace::Pace;
use crate::primary::snapshot::payload::{CHANGED, ChunkPool, Payload};
use crate::primary::snapshot::pieces::Pieces;
use crate::{Error, Level, Result};

/// The result and the progress of a save, shared with its commit.
#[derive(Debug, Default)]
pub(in crate::primary) struct Ending {
    /// The unit's incarnation that confirmed the snapshot, or why the save failed.
    pub(in crate::primary) outcome: OnceLock<Result<u64>>,
    /// Payload bytes of the confirmed chunks.
    pub(in crate::primary) written: AtomicU64,
    /// The caller has got a commit, and has neither seen its outcome nor withdrawn it.
    is_untold: AtomicBool,
}

impl Ending {
    /// For the save's commit, which is to tell the outcome.
    pub(in crate::primary) fn for_commit(self: &Arc<Self>) -> Arc<Self> {
        self.is_untold.store(true, Ordering::Relaxed);
        Arc::clone(self)
    }

    pub(in crate::primary) fn mark_told(&self) {
        self.is_untold.store(false, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Invalidates the slot's old seal, durably, before the first byte of its payload is
    /// overwritten.
    Invalidate,
    /// Writes and checks the payload. The seal is published only after all of it is confirmed.
    Payload,
    /// Writes the annex, if the snapshot needs one, and reads it back.
    Annex,
    /// Writes the seal and reads it back. Only a verified snapshot frees the journal before it.
    Publish,
    /// Removes the seal of a snapshot that does not verify, so that readers find the snapshot
    /// before it instead of damage.
    Withdraw,
}

/// The saves of a primary. Only one runs at a time.
#[derive(Default)]
pub(in crate::primary) struct Saves {
    /// The current save.
    pub(in crate::primary) run: Option<SnapshotRun>,
    /// Number of saves that were begun, which is also the number of the last one.
    pub(super) begun: u64,
    pub(super) done: u64,
    /// That of the last save, which makes up for all before it.
    pub(super) last: Arc<Ending>,
    /// What the last save that ended has found out about the device.
    pub(super) pieces: Pieces,
    /// Free bytes of the journal when the last save began.
    free_at_begin: u64,
    /// A pause is due, so no more of the payload is posted.
    pub(in crate::primary) is_held: bool,
    pub(in crate::primary) pool: ChunkPool,
}

impl Saves {
    /// Begins a save. No other may be running. Returns the save's number. `is_shared`: sets are
    /// being appended, which would wait for a large first piece.
    pub(in crate::primary) fn begin(
        &mut self,
        mut run: SnapshotRun,
        is_shared: bool,
        journal_free: u64,
    ) -> u64 {
        self.free_at_begin = journal_free;
        let before = std::mem::take(&mut self.pieces);
        if !is_shared {
            run.pieces = before.for_next_save();
        }
        self.last = Arc::clone(&run.ending);
        self.run = Some(run);
        self.begun += 1;
        self.begun
    }

    /// Whether appends have taken half the journal's room since the save began. Only its end makes
    /// new room, so a save that still gave way to them would soon stop them altogether.
    pub(in crate::primary) fn is_urgent(&self, journal_free: u64) -> bool {
        journal_free < self.free_at_begin / 2
    }

    /// Whether a save that is [held](Self::is_held) has come to rest, or there is none.
    pub(in crate::primary) fn rests(&self) -> bool {
        self.run
            .as_ref()
            .is_none_or(|run| run.phase == Phase::Payload && run.in_flight == 0)
    }

    /// Why the last save has failed, if its caller does not know that.
    pub(in crate::primary) fn untold_failure(&self) -> Option<Error> {
        let failure = self.last.outcome.get()?.clone().err();
        failure.filter(|_| self.last.is_untold.load(Ordering::Relaxed))
    }

    /// Number of saves that have ended.
    pub(in crate::primary) fn done(&self) -> u64 {
        self.done
    }
}

/// One save.
pub(in crate::primary) struct SnapshotRun {
    pub(super) plan: SnapshotPlan,
    /// Dropped before the payload, which then finds that it alone has its memory.
    pub(super) lender: Lender,
    pub(super) payload: Payload,
    label: String,
    pub(in crate::primary) is_pinned: bool,
    pub(super) phase: Phase,
    pub(super) begun: bool,
    pub(super) in_flight: usize,
    pub(super) chunks: Chunks,
    /// The unit's checksum of the first extents of a chunk that lies in several.
    first_extents: Option<Checksum>,
    pub(in crate::primary) pace: Pace,
    pub(super) pieces: Pieces,
    pub(super) flushes_in_flight: usize,
    /// The last step was a write. Writes and checks alternate, so that the unit checks one chunk
    /// while the next one arrives.
    pub(super) wrote: bool,
    /// Checksum of the payload, once the snapshot is sealed.
    pub(super) checksum: Checksum,
    pub(super) sealed: Option<SealedSnapshot>,
    /// The annex or the seal, as it was read back.
    pub(super) read_back: Vec<u8>,
    /// The snapshot will not verify: the unit holds other bytes than were sent, its device cannot
    /// read them, or the snapshot is no longer wanted.
    pub(super) broken: bool,
    /// The unit no longer holds chunks that were written over an earlier connection.
    pub(super) has_lost: bool,
    /// The caller has dropped the payload's writer.
    pub(super) is_abandoned: bool,
    /// The payload is lent, and was not approved yet.
    pub(super) awaits_approval: bool,
    /// Why the snapshot is no longer wanted, if its commit is to say that.
    pub(super) withdrawn: Option<String>,
    pub(in crate::primary) began: Instant,
    pub(super) attempts: Attempts,
    pub(super) ending: Arc<Ending>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PayloadStep {
    Write,
    Flush,
    Check,
}

/// How many chunks have passed each step, counted from the first chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Chunks {
    pub(super) written: usize,
    /// Covered by a posted flush.
    pub(super) flushed: usize,
    /// Persistent, or written if the medium cannot persist.
    pub(super) committed: usize,
    /// The unit was asked for their checksum.
    pub(super) checked: usize,
    /// The unit's checksum was right.
    verified: usize,
    /// Written over an earlier connection.
    pub(super) earlier: usize,
}

impl Chunks {
    /// Committed and verified.
    fn confirmed(&self) -> usize {
        self.committed.min(self.verified)
    }
}

/// Counts the connections that a save has lost.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    /// Highest number of confirmed chunks so far.
    pub(super) furthest: usize,
    /// Connections lost since then.
    pub(super) fruitless: u32,
}

impl Attempts {
    /// Counts a connection that was lost after `confirmed` chunks. Returns whether to try another
    /// one.
    pub(super) fn lost(&mut self, confirmed: usize) -> bool {
        if confirmed > self.furthest {
            (self.furthest, self.fruitless) = (confirmed, 0);
        }
        self.fruitless += 1;
        self.fruitless < SAVE_ATTEMPTS
    }
}

impl SnapshotRun {
    pub(in crate::primary) fn new(
        plan: SnapshotPlan,
        payload: Payload,
        label: String,
        ending: Arc<Ending>,
    ) -> Self {
        Self {
            checksum: plan.checksum(),
            awaits_approval: matches!(&payload, Payload::Whole(state) if state.is_lent()),
            withdrawn: None,
            first_extents: None,
            pace: Pace::expecting(plan.length()),
            plan,
            lender: Lender::default(),
            payload,
            label,
            is_pinned: false,
            phase: Phase::Invalidate,
            begun: false,
            in_flight: 0,
            chunks: Chunks::default(),
            pieces: Pieces::default(),
            flushes_in_flight: 0,
            wrote: false,
            sealed: None,
            read_back: Vec::new(),
            broken: false,
            has_lost: false,
            is_abandoned: false,
            began: Instant::now(),
            attempts: Attempts::default(),
            ending,
        }
    }

    /// The connection is lost, and the outcome of the operations in flight is unknown. They can be
    /// repeated over the next connection, in the same slot and with the same sequence. Returns
    /// whether to do that.
    pub(in crate::primary) fn interrupt(&mut self) -> bool {
        self.leave_link();
        self.attempts.lost(self.chunks.confirmed())
    }

    /// Prepares to continue after the confirmed chunks, over another connection.
    pub(in crate::primary) fn leave_link(&mut self) {
        let confirmed = self.chunks.confirmed();
        // Chunks of an earlier connection that are still in doubt are not sent again, since a
        // stream no longer has them. The unit is asked about the rest of them.
        self.start_behind(confirmed.max(self.chunks.earlier));
        self.check_behind(confirmed);
        // Start with small pieces again, so that some chunks are confirmed even if no connection
        // lasts.
        self.pieces = Pieces::default();
    }

    /// The unit has a new incarnation, and may have lost confirmed chunks. So it is asked about
    /// them again.
    pub(in crate::primary) fn doubt(&mut self) {
        self.check_behind(0);
    }

    fn check_behind(&mut self, confirmed: usize) {
        (self.chunks.checked, self.chunks.verified) = (confirmed, confirmed);
    }

    /// Restarts at the first phase. The payload continues after the first `confirmed` chunks.
    pub(super) fn start_behind(&mut self, confirmed: usize) {
        (self.sealed, self.first_extents) = (None, None);
        self.read_back.clear();
        (self.broken, self.has_lost) = (self.is_abandoned, false);
        self.in_flight = 0;
        self.flushes_in_flight = 0;
        self.chunks = Chunks {
            written: confirmed,
            flushed: confirmed,
            committed: confirmed,
            checked: confirmed,
            verified: confirmed,
            earlier: confirmed,
        };
        self.enter(Phase::Invalidate);
    }

    pub(in crate::primary) fn fail(self, error: Error) {
        // Cannot fail: a run ends only once.
        let _ = self.ending.outcome.set(Err(error));
    }

    /// Whether all of the payload is confirmed.
    pub(super) fn is_sent(&self) -> bool {
        self.payload.is_complete() && self.chunks.confirmed() == self.payload.chunks()
    }

    fn piece_chunks(&self) -> usize {
        match self.payload {
            Payload::Whole(_) => self.pieces.chunks(),
            Payload::Streamed(_) => self.pieces.chunks().min(PIECE_CHUNKS_STREAMED),
        }
    }

    /// Whether a streamed payload may keep another chunk in memory.
    pub(super) fn has_room(&self) -> bool {
        let most = self.piece_chunks() + SNAPSHOT_STEPS_IN_FLIGHT;
        matches!(&self.payload, Payload::Streamed(stream) if stream.kept() < most)
    }

    pub(super) fn needs_annex(&self) -> bool {
        self.is_pinned || !self.label.is_empty() || self.payload.len() > SECTIONED_BYTES
    }

    /// The write of the annex, once the payload is complete.
    pub(super) fn annex(&self) -> RegionWrite {
        let annex = self.payload.annex(&self.label);
        match self.is_pinned {
            true => self.plan.annex_and_pin(&annex),
            false => self.plan.annex(&annex),
        }
    }

    /// Whether the unit holds the complete snapshot: every chunk of the payload, and the seal.
    pub(super) fn is_whole(&self) -> bool {
        let sealed = self.sealed.as_ref();
        !self.broken && sealed.is_some_and(|sealed| sealed.verify(&self.read_back, &self.checksum))
    }

    /// The unit has answered with the checksum of the next `len` bytes of a chunk.
    pub(super) fn summed(&mut self, chunk: usize, (found, len): (u32, u32), is_last: bool) {
        let found = Checksum::from_value(found);
        let joined = self.first_extents.take().map_or(found, |mut before| {
            before.append(&found, &Behind::new(len as usize));
            before
        });
        match is_last {
            true => self.checked(chunk, joined.value()),
            false => self.first_extents = Some(joined),
        }
    }

    /// The unit holds bytes with this checksum in the place of a chunk.
    fn checked(&mut self, chunk: usize, found: u32) {
        if found == self.payload.sum(chunk).value() {
            if !self.broken && !self.has_lost {
                self.chunks.verified = chunk + 1;
                self.confirm();
            }
        } else if !self.broken && matches!(&self.payload, Payload::Whole(state) if state.has_changed(chunk)) {
            self.withdraw(CHANGED);
        } else if chunk < self.chunks.earlier && self.payload.can_start_over() {
            self.has_lost = true;
        } else {
            self.broken = true;
        }
    }

    /// Ends the save without a seal, once the operations in flight have completed.
    pub(super) fn withdraw(&mut self, reason: &str) {
        (self.is_abandoned, self.broken) = (true, true);
        self.withdrawn.get_or_insert_with(|| reason.to_owned());
    }

    /// A flush has made the first `through` chunks persistent.
    pub(super) fn flushed(&mut self, through: usize) {
        self.chunks.committed = through;
        self.flushes_in_flight -= 1;
        self.confirm();
    }

    fn confirm(&mut self) {
        let confirmed = self.chunks.confirmed();
        self.payload.confirmed(confirmed);
        let written = self.payload.bytes_in(confirmed);
        self.ending.written.store(written, Ordering::Relaxed);
    }

    /// Where a chunk lies in the region's data.
    pub(super) fn ranges<'a>(
        &self,
        index: usize,
        map: &'a ExtentMap,
    ) -> impl Iterator<Item = Range<u64>> + use<'a> {
        self.payload.ranges(index, self.plan.payload_offset(), map)
    }

    /// The region was expanded. What is written stays where it is, under other addresses.
    pub(in crate::primary) fn follow(&mut self, geometry: &Geometry) {
        self.plan.follow(geometry);
    }

    /// The next step of the payload that can be posted now, if any.
    pub(super) fn next_step(&self, level: Level) -> Option<PayloadStep> {
        let chunks = &self.chunks;
        let unflushed = chunks.written - chunks.flushed;
        let piece_is_whole = level == Level::Persistent && unflushed >= self.piece_chunks();
        let may_write = chunks.written < self.payload.chunks() && !piece_is_whole;
        // A check does not wait for the flush: right after the write, the chunk is still in the
        // cache of the unit's processor.
        if chunks.checked < chunks.written && (self.wrote || !may_write) {
            Some(PayloadStep::Check)
        } else if may_write {
            Some(PayloadStep::Write)
        } else if (piece_is_whole || (unflushed > 0 && self.payload.is_complete()))
            && self.flushes_in_flight < FLUSHES_IN_FLIGHT
        {
            Some(PayloadStep::Flush)
        } else {
            None
        }
    }

    pub(super) fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.begun = false;
    }
}

#[cfg(test)]
mod tests {
    use outlive_layout::slots::{SlotCheck, SlotState};
    use outlive_layout::{Geometry, RegionId, ResumePoint, Writer};

    use super::*;
    use crate::primary::snapshot::payload::{Destination, Stream};

    fn save_of_three_chunks() -> SnapshotRun {
        let empty = |slot| SlotState {
            slot,
            seal: None,
            check: SlotCheck::Empty,
        };
        let point = ResumePoint {
            geometry: Geometry::new(1 << 20, 2, 0).expect("it fits"),
            newest_control_copy: 0,
            head: 0,
            tail: 0,
            generation: 0,
            last_sequence: 0,
            next_sequence: 1,
            floor: 0,
            recorded_snapshot: 0,
            slots: vec![empty(0), empty(1)],
        };
        let (mut writer, _) = Writer::resume(RegionId([7; 16]), &point, 1, 0).expect("room");
        let plan = writer.begin_snapshot(0, 0).expect("a free slot");
        let mut stream = Stream::default();
        for byte in 0..3 {
            let sum = Checksum::unseeded().with(&[byte]);
            stream.push(vec![byte].into(), sum, Destination::Payload);
        }
        SnapshotRun::new(plan, Payload::Streamed(stream), String::new(), Arc::default())
    }

    #[test]
    fn a_save_is_urgent_once_appends_have_taken_half_of_the_room_that_it_found() {
        let mut saves = Saves::default();
        for free in [1 << 30, 1000] {
            saves.begin(save_of_three_chunks(), true, free);
            let urgent = [free, free / 2, free / 2 - 1].map(|left| saves.is_urgent(left));
            assert_eq!(urgent, [false, false, true]);
        }
    }

    #[test]
    fn a_connection_that_is_lost_while_chunks_are_in_doubt_takes_none_back() {
        let mut run = save_of_three_chunks();
        let sum = |run: &SnapshotRun, chunk| run.payload.sum(chunk).value();
        for chunk in 0..3 {
            run.checked(chunk, sum(&run, chunk));
        }
        assert_eq!(run.chunks.confirmed(), 0, "none is flushed");
        run.flushes_in_flight = 1;
        run.flushed(2);
        assert!(run.interrupt());
        // The unit was restarted, and is lost again after its first answer.
        run.doubt();
        run.checked(0, sum(&run, 0));
        assert!(run.interrupt());
        let room = &mut crate::primary::snapshot::state::no_slices();
        assert_eq!(*run.payload.chunk(run.chunks.written, room)[0], [2]);
        assert_eq!((run.chunks.checked, run.chunks.confirmed()), (1, 1));
    }
}
