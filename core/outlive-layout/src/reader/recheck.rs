//! Checks that a restarted unit still has the sets before a follower's cursor.
//!
//! A power cut may take any set that was only placed, also one before a set that survives. A writer
//! that continued behind such a gap would leave a journal that cannot be read. So the follower
//! walks from the newest snapshot to its cursor again, in steps between its reads. A takeover does
//! the rest, except for the sets that the region itself shows to be persistent.

use super::{Cursor, Reader, start_of};
use crate::bounds::{FOLLOW_CHUNK_BYTES, VERIFY_STEP_BYTES};
use crate::journal::JournalPosition;
use crate::{ReadError, Source};

/// The check in one incarnation of the unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recheck {
    incarnation: u64,
    /// The journal is whole up to here.
    place: JournalPosition,
    /// The sets from here on were read in this incarnation.
    end: JournalPosition,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Open,
    Whole,
    /// A set was missing while the cursor was at this logical offset. An owner that reconnects
    /// sends its uncommitted sets again, so the walk continues when the cursor has moved.
    Stalled(u64),
}

impl Cursor {
    /// Notes that the unit is in this incarnation, and that sets were read in an earlier one. They
    /// are [verified](Reader::verify_step) again, and so is the snapshot.
    pub fn recheck_in(&mut self, incarnation: u64) {
        if self
            .recheck
            .as_ref()
            .is_none_or(|it| it.incarnation != incarnation)
        {
            self.snapshot = None;
            self.recheck = Some(Box::new(Recheck {
                incarnation,
                place: start_of(None),
                end: self.place,
                verdict: Verdict::Open,
            }));
        }
    }

    /// Whether a step of the check can get further.
    pub(super) fn is_recheck_due(&self) -> bool {
        self.recheck.as_ref().is_some_and(|it| match it.verdict {
            Verdict::Open => true,
            Verdict::Whole => false,
            Verdict::Stalled(logical) => logical != self.logical(),
        })
    }
}

impl Reader {
    /// Ends the [check](Cursor::recheck_in) of a region whose writer is fenced, and whose head was
    /// read since. Returns whether a recovery may start at `cursor`.
    ///
    /// `behind` takes a sequence. It returns the logical offset behind that set or an earlier one,
    /// if the follower remembers any.
    ///
    /// # Errors
    /// Errors of the source.
    pub fn finish_recheck<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &mut Cursor,
        behind: impl FnOnce(u64) -> Option<u64>,
    ) -> Result<bool, ReadError<S::Error>> {
        if let Some(check) = cursor.recheck.as_mut().filter(|it| it.verdict == Verdict::Open) {
            let from = check.place.logical.max(self.newest.logical);
            if check.end.logical.saturating_sub(from) > VERIFY_STEP_BYTES.into()
                && cursor.place.begin != cursor.place.logical
                && let Some(place) = self.persistent_before(source, &cursor.place, behind)?
                && place.logical > from
            {
                (check.place, check.end) = (place, cursor.place);
            }
        }
        self.recheck(source, cursor, u64::MAX)?;
        Ok(cursor
            .recheck
            .as_ref()
            .is_none_or(|it| it.verdict == Verdict::Whole))
    }

    /// Continues the check for about `bytes` of the journal.
    pub(super) fn recheck<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &mut Cursor,
        bytes: u64,
    ) -> Result<(), ReadError<S::Error>> {
        let (start, read) = (self.newest, cursor.logical());
        let Some(check) = cursor.recheck.as_mut().filter(|it| it.verdict != Verdict::Whole) else {
            return Ok(());
        };
        let decide = |is_whole| {
            if is_whole {
                Verdict::Whole
            } else {
                Verdict::Stalled(read)
            }
        };
        if start.logical >= check.end.logical {
            let has_passed = check.end.logical < read && start.logical <= read;
            check.verdict = decide(has_passed || start.is_snapshot_at(&check.end));
            return Ok(());
        }
        if start.logical >= check.place.logical {
            check.place = start;
        }
        let until = check.place.logical.saturating_add(bytes).min(check.end.logical);
        self.journal.forget();
        match check.verdict {
            Verdict::Open => self.journal.expect(until.saturating_sub(check.place.logical)),
            _ => self.journal.set_chunk(FOLLOW_CHUNK_BYTES),
        }
        while check.place.logical < until
            && let Ok(header) = self.journal.step(source, &check.place)?
        {
            check.place.pass(&header);
        }
        check.verdict = match (until..check.end.logical).contains(&check.place.logical) {
            true => Verdict::Open,
            false => decide(check.place.is_behind_set_of(&check.end)),
        };
        Ok(())
    }

    /// A position before the last set at `end`, up to which no power cut can have left a gap.
    ///
    /// Only floors in the region count. What the follower knows of commits may be newer than the
    /// medium, if that is a copy.
    fn persistent_before<S: Source>(
        &self,
        source: &mut S,
        end: &JournalPosition,
        behind: impl FnOnce(u64) -> Option<u64>,
    ) -> Result<Option<JournalPosition>, ReadError<S::Error>> {
        let last = self.journal.header_at(source, end.begin)?;
        let floors = last
            .map(|it| (it.generation, it.floor))
            .into_iter()
            .chain(self.committed());
        let floor = floors.filter(|it| it.0 == end.generation).map(|it| it.1).max();
        // Before its first commit, an owner repeats the floor of its predecessor, which may have
        // committed at level *placed*.
        let records = self.records();
        let owner = records.of(end.generation).filter(|it| it.is_persistent());
        let floor = floor.filter(|floor| owner.is_some_and(|it| *floor >= it.epoch().after));
        let Some(logical) = floor.and_then(behind).map(|logical| logical.min(end.begin)) else {
            return Ok(None);
        };
        Ok(self.journal.header_at(source, logical)?.map(|next| {
            JournalPosition::behind_snapshot(logical, next.generation, next.sequence.saturating_sub(1), 0)
        }))
    }
}
