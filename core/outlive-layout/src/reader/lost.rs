//! Snapshots with lost seals: decides whether data was lost with them.

use super::{Reader, start_of};
use crate::finding::{Finding, HeaderFault};
use crate::head::Head;
use crate::recovery::names_this_place;
use crate::source::{BEFORE_LOOKING_AGAIN, LOOKS_AT_UNREADABLE};
use crate::{ReadError, Source};

impl Reader {
    /// Reads the head. Retries a few times if the device cannot read a piece of it.
    pub(crate) fn head_looked_at<S: Source>(&mut self, source: &mut S) -> Result<Head, ReadError<S::Error>> {
        let mut head = self.head(source)?;
        for _ in 1..LOOKS_AT_UNREADABLE {
            if head.unreadable.is_empty() {
                break;
            }
            source.pause(BEFORE_LOOKING_AGAIN);
            head = self.head(source)?;
        }
        Ok(head)
    }

    /// Reports a snapshot that the floor record names but no seal does.
    pub(super) fn lost_finding(&self, head: &Head) -> Option<Finding> {
        let floor = head.lost_snapshot()?;
        Some(Finding::SnapshotLost {
            sequence: floor,
            offset: self.geometry().seal_offset(0),
            newest: head.newest_snapshot().map_or(0, |seal| seal.sequence),
        })
    }

    /// Reports an unreadable seal that may have belonged to the newest snapshot.
    pub(super) fn lost_seal_finding<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
    ) -> Result<Option<Finding>, ReadError<S::Error>> {
        let Some(slot) = head.unreadable_seal() else {
            return Ok(None);
        };
        for look in 0..LOOKS_AT_UNREADABLE {
            if look > 0 {
                // An active writer may leave the journal's end incomplete for a moment.
                source.pause(BEFORE_LOOKING_AGAIN);
            }
            if self.is_whole_without_unreadable_seals(source, head)? {
                return Ok(None);
            }
        }
        Ok(Some(Finding::SealLost {
            slot,
            offset: self.geometry().seal_offset(slot),
            newest: head.newest_snapshot().map_or(0, |seal| seal.sequence),
        }))
    }

    /// Whether the journal is complete from the newest valid seal to its end, and no committed set
    /// is known behind that end. If so, no data was lost with the unreadable seals, whichever
    /// snapshots they belonged to. A newer snapshot would matter only if it had freed journal space
    /// that was reused since. The new sets would then have overwritten first of all the place where
    /// this snapshot's journal begins.
    fn is_whole_without_unreadable_seals<S: Source>(
        &mut self,
        source: &mut S,
        head: &Head,
    ) -> Result<bool, ReadError<S::Error>> {
        let mut place = start_of(head.newest_snapshot());
        let start = place.logical;
        let mut floor = head.best_floor();
        self.journal.forget();
        let fault = loop {
            match self.journal.step(source, &place)? {
                Ok(header) => {
                    floor = floor.max(header.floor);
                    place.pass(&header);
                }
                Err(fault) => break fault,
            }
        };
        let beyond = self.journal.scan(source, &place, u64::MAX)?;
        self.journal.forget();
        let unusable = matches!(
            fault,
            HeaderFault::Unreadable
                | HeaderFault::UnreadablePayload { .. }
                | HeaderFault::Version(_)
                | HeaderFault::Shape(_)
        );
        let begun = names_this_place(&fault, &place) || matches!(fault, HeaderFault::Payload { .. });
        let whole_begin = place.logical > start || !begun && beyond.sets == 0;
        let whole_end = !unusable && !beyond.given_up;
        Ok(whole_end && whole_begin && floor.max(beyond.floor) <= place.sequence)
    }
}
