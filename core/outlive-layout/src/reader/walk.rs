//! Walks the journal while a writer may be active, and decides why the walk stops.

use super::{MAX_ATTEMPTS, Reader, corrupt_finding, refuse_newer, start_of};
use crate::bounds::NEAR_SCAN_BYTES;
use crate::finding::HeaderFault;
use crate::head::Head;
use crate::journal::JournalPosition;
use crate::source::BEFORE_LOOKING_AGAIN;
use crate::{ReadError, Seal, SetHeader, Source, bugs};

/// Why a walk ended.
pub(super) enum Stop {
    End,
    Full,
    Overrun(Seal),
    Diverged { common: u64, generation: u64 },
}

/// Whether a reader's place is part of a newer generation's history.
enum History {
    /// It is.
    Same,
    /// It is not.
    Other { common: u64 },
}

/// Start of a walk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A snapshot, which is part of the region's own history.
    Snapshot,
    /// A reader's cursor. The sets before it may have been lost since.
    Cursor,
}

enum Verdict {
    Again,
    Stop(Stop),
}

impl Reader {
    /// Walks from `place` until no set follows or `visit` returns false. In the latter case `place`
    /// stays in front of the refused set.
    pub(super) fn walk<S: Source>(
        &mut self,
        source: &mut S,
        place: &mut JournalPosition,
        visit: &mut dyn FnMut(&SetHeader, &[u8]) -> bool,
    ) -> Result<Stop, ReadError<S::Error>> {
        self.journal.forget();
        // Reset the read size, which an earlier walk may have raised.
        self.journal.set_chunk(NEAR_SCAN_BYTES);
        self.walk_from(source, place, Origin::Snapshot, visit)
    }

    pub(super) fn walk_from<S: Source>(
        &mut self,
        source: &mut S,
        place: &mut JournalPosition,
        origin: Origin,
        visit: &mut (impl FnMut(&SetHeader, &[u8]) -> bool + ?Sized),
    ) -> Result<Stop, ReadError<S::Error>> {
        let mut attempts = 0;
        let mut entered = place.generation;
        loop {
            match self.journal.step(source, place)? {
                Ok(header) if origin == Origin::Cursor && header.generation > entered => {
                    if let Some(stop) = self.enter(source, place, &header)? {
                        return Ok(stop);
                    }
                    entered = header.generation;
                }
                Ok(header) => {
                    attempts = 0;
                    if !visit(&header, self.journal.payload(&header)) {
                        return Ok(Stop::Full);
                    }
                    place.pass(&header);
                }
                Err(fault) => match self.judge(source, place, fault, origin)? {
                    Verdict::Again if attempts < MAX_ATTEMPTS => attempts += 1,
                    Verdict::Again => return Err(ReadError::Busy { attempts }),
                    Verdict::Stop(stop) => return Ok(stop),
                },
            }
        }
    }

    /// A set of a newer generation follows at `place`. Checks that this generation continued from
    /// the sets that the reader saw. They may have been lost, and other sets of the same length may
    /// have replaced them.
    fn enter<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
        header: &SetHeader,
    ) -> Result<Option<Stop>, ReadError<S::Error>> {
        // The new generation took over directly from the reader's generation. This alone is not
        // enough, and neither is finding the reader's last set in place: a wrap does not overwrite
        // the bytes that it skips.
        let took_over = header.predecessor == place.generation && header.continues >= place.sequence;
        if took_over && self.journal.still_holds(source, place)? {
            return Ok(None);
        }
        let head = self.head(source)?;
        if let Some(stop) = overtaken(&head, place) {
            return Ok(Some(stop));
        }
        let generation = header.generation;
        Ok(match self.reconcile(source, &head, place)? {
            History::Same => None,
            History::Other { common } => Some(Stop::Diverged { common, generation }),
        })
    }

    /// Decides why no valid set follows at `place`.
    fn judge<S: Source>(
        &mut self,
        source: &mut S,
        place: &JournalPosition,
        fault: HeaderFault,
        origin: Origin,
    ) -> Result<Verdict, ReadError<S::Error>> {
        let beyond = self.journal.scan_buffered(place);
        let geometry = self.geometry().sequence;
        let head = self.head_at_end(source, place)?;
        if self.geometry().sequence != geometry {
            return Ok(Verdict::Again);
        }
        let floor = head.best_floor().max(beyond.floor);
        let generation = head.generation().max(beyond.generation);
        let other_history = origin == Origin::Cursor && generation > place.generation;
        let sealed_beyond = is_no_end(&fault);
        if floor <= place.sequence && overtaken(&head, place).is_none() && !other_history && !sealed_beyond {
            return Ok(Verdict::Stop(Stop::End));
        }
        if bugs::is_made("no-second-look") && floor > place.sequence {
            refuse_newer(&fault)?;
            let finding = corrupt_finding(&self.journal, place, floor, fault);
            return Err(ReadError::Corrupt { finding });
        }
        // A committed set should be here, or the place was overwritten. The buffer may be older
        // than the head, so read the journal again, and then the seals again.
        if fault.is_unreadable() {
            source.pause(BEFORE_LOOKING_AGAIN);
        }
        self.journal.forget();
        let fault = match self.journal.step(source, place)? {
            Ok(_) => return Ok(Verdict::Again),
            Err(fault) => fault,
        };
        let head = self.head(source)?;
        if self.geometry().sequence != geometry {
            return Ok(Verdict::Again);
        }
        if let Some(stop) = overtaken(&head, place) {
            return Ok(Verdict::Stop(stop));
        }
        // Ask again on each attempt until the newer generation's takeover set is passed. While that
        // set is in flight, it can for a moment complete a torn set in the same place.
        if other_history && let History::Other { common } = self.reconcile(source, &head, place)? {
            let generation = head.generation().max(generation);
            return Ok(Verdict::Stop(Stop::Diverged { common, generation }));
        }
        if floor > place.sequence || is_no_end(&fault) {
            refuse_newer(&fault)?;
            let finding = corrupt_finding(&self.journal, place, floor, fault);
            return Err(ReadError::Corrupt { finding });
        }
        Ok(Verdict::Stop(Stop::End))
    }

    /// Called when a newer generation owns the region. Walks its history from the newest snapshot
    /// to see whether it passes through `place`, the position of a reader of an older generation.
    /// If the history ends before `place`, the sets that the reader saw there are lost, whether or
    /// not the newer generation's takeover set is already written.
    fn reconcile<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
        place: &JournalPosition,
    ) -> Result<History, ReadError<S::Error>> {
        let newest = start_of(head.newest_snapshot());
        let mut at = newest;
        let mut common = at.sequence;
        self.journal.forget();
        while at.logical < place.logical {
            match self.journal.step(source, &at)? {
                Ok(header) => {
                    at.pass(&header);
                    if header.generation <= place.generation {
                        common = header.sequence;
                    }
                }
                Err(_) => break,
            }
        }
        self.journal.forget();
        // The newest snapshot may begin exactly at the reader's position. It belongs to the same
        // history only if the generation matches, too. The sequence alone proves nothing, because a
        // later generation can reuse the sequence of a lost set.
        let begins_here = newest.logical == place.logical && newest.generation == place.generation;
        Ok(if at == *place || begins_here {
            History::Same
        } else {
            History::Other {
                common: common.min(before(place)),
            }
        })
    }

    /// Start for a walk over all stored sets: the journal's beginning, or the end of the oldest
    /// snapshot from which the journal still leads to the newest snapshot. Otherwise the end of the
    /// newest snapshot.
    pub(super) fn oldest_start<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
    ) -> Result<JournalPosition, ReadError<S::Error>> {
        let seals = head.snapshots();
        let newest = start_of(seals.first().copied());
        for seal in std::iter::once(None).chain(seals.iter().skip(1).rev().copied().map(Some)) {
            let start = start_of(seal);
            let mut place = start;
            self.journal.forget();
            while place.logical < newest.logical {
                match self.journal.step(source, &place)? {
                    Ok(header) => place.pass(&header),
                    Err(_) => break,
                }
            }
            if place.logical == newest.logical {
                return Ok(start);
            }
        }
        Ok(newest)
    }
}

/// Whether a crash cannot have caused this fault, so that the damaged set may have been
/// acknowledged: a sealed header with impossible values, or a read error of the device.
pub(crate) fn is_no_end(fault: &HeaderFault) -> bool {
    matches!(
        fault,
        HeaderFault::Version(_)
            | HeaderFault::Shape(_)
            | HeaderFault::Unreadable
            | HeaderFault::UnreadablePayload { .. }
    )
}

/// Why a reader at `place` cannot continue there: a snapshot covers the place, so its space may
/// have been reused. `None` if no snapshot does.
fn overtaken(head: &Head, place: &JournalPosition) -> Option<Stop> {
    let newest = head.newest_snapshot()?;
    if !head.covers(place.logical) {
        return None;
    }
    Some(if newest.sequence > place.sequence {
        Stop::Overrun(newest.clone())
    } else {
        // A later generation reused these sequences, so the sets that the reader saw are lost.
        Stop::Diverged {
            common: newest.sequence.min(before(place)),
            generation: newest.generation,
        }
    })
}

/// Highest sequence that a reader at `place` can share with a history that has lost the reader's
/// last set.
fn before(place: &JournalPosition) -> u64 {
    place.sequence.saturating_sub(1)
}
