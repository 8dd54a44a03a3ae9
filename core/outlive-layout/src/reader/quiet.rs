//! How a follower learns from a few bytes that there is nothing to follow.

use super::{Cursor, Reader};
use crate::control::CONTROL_BYTES;
use crate::finding::HeaderFault;
use crate::geometry::CONTROL_OFFSETS;
use crate::head::at;
use crate::heartbeat::FLOOR_OFFSET;
use crate::journal::JournalPosition;
use crate::seal::SEAL_BYTES;
use crate::{ReadError, Source};

/// The part of a floor record before its time, which changes with each heartbeat.
const COMMITS_BYTES: usize = 32;

/// An offset in a region's data, and the bytes that a follower has found there.
pub type Sign = (u64, Vec<u8>);

/// What a follower's [signs](Reader::signs) reveal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// A set at the cursor, and any commit, snapshot or owner that a heartbeat has named.
    Commits,
    /// Also a snapshot or a growth that no heartbeat has named yet.
    Head,
}

/// A place where a follower found nothing new.
#[derive(Debug)]
pub(super) struct Quiet {
    place: JournalPosition,
    geometry: u64,
}

impl Reader {
    /// The bytes from which the last [`follow`](Self::follow) concluded that nothing follows
    /// `cursor`, or `None` if it did not. While they are unchanged, nothing in `scope` is new.
    pub fn signs(&self, cursor: &Cursor, scope: Scope) -> Option<&[Sign]> {
        self.quiet_for(cursor).map(|_| match scope {
            Scope::Commits => &self.signs[..2],
            Scope::Head => &self.signs[..],
        })
    }

    /// Whether the journal at `cursor` is unchanged since the last [`follow`](Self::follow) found
    /// nothing there. Costs one read of one header. `false` means that the caller should follow,
    /// not that there is a new set.
    ///
    /// `true` covers only the header at this place. A new set there is noticed. A snapshot, a
    /// growth of the region, damage, an overrun, or another history with the same bytes there is
    /// not. A follower that polls with this method must therefore still call `follow` at regular
    /// intervals.
    ///
    /// # Errors
    /// Errors of the source.
    pub fn is_quiet<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &Cursor,
    ) -> Result<bool, ReadError<S::Error>> {
        if self.quiet_for(cursor).is_none() {
            return Ok(false);
        }
        let header = self.journal.read_header(source, cursor.place.logical)?;
        Ok(header.is_some_and(|header| self.signs[0].1 == header))
    }

    /// The signs at `place`, where a walk has ended, if any new set there must change its header.
    /// `None` for a valid header whose payload is still in flight: that header stays the same when
    /// the set becomes complete. Also `None` for a header in two extents.
    pub(super) fn quiet_at<S: Source>(
        &mut self,
        source: &mut S,
        place: JournalPosition,
    ) -> Result<Option<Quiet>, ReadError<S::Error>> {
        let Some(header) = self.journal.buffered_header(&place) else {
            return Ok(None);
        };
        // This reads nothing: the walk's last step was made on the same buffer.
        let may_get_whole = match self.journal.step(source, &place)? {
            Ok(_) | Err(HeaderFault::Payload { .. }) => true,
            Err(_) => false,
        };
        if may_get_whole || self.journal.locate(place.logical).1 < header.len() as u64 {
            return Ok(None);
        }
        self.note_signs(place, &header);
        let geometry = self.geometry().sequence;
        Ok(Some(Quiet { place, geometry }))
    }

    fn note_signs(&mut self, place: JournalPosition, header: &[u8]) {
        let (geometry, head) = (self.journal.geometry(), &self.head_bytes);
        let in_head = |offset, len: usize| (offset, &at(head, offset)[..len]);
        let commits = [
            (self.journal.offset(place.logical), header),
            in_head(FLOOR_OFFSET, COMMITS_BYTES),
        ];
        let controls = CONTROL_OFFSETS.map(|offset| in_head(offset, CONTROL_BYTES));
        let seals = (0..geometry.slots).map(|slot| in_head(geometry.seal_offset(slot), SEAL_BYTES));
        let found = commits.into_iter().chain(controls).chain(seals);
        self.signs.resize_with(found.clone().count(), Sign::default);
        for (sign, (offset, bytes)) in self.signs.iter_mut().zip(found) {
            sign.0 = offset;
            bytes.clone_into(&mut sign.1);
        }
    }

    fn quiet_for(&self, cursor: &Cursor) -> Option<&Quiet> {
        let here = (cursor.place, self.geometry().sequence);
        self.quiet
            .as_ref()
            .filter(|quiet| (quiet.place, quiet.geometry) == here)
    }
}
