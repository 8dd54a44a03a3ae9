//! For a reader that copies snapshots and journal separately, and never holds a whole state.

use super::{Cursor, MAX_ATTEMPTS, Payloads, Reader, start_of};
use crate::set::SET_HEADER_BYTES;
use crate::{ReadError, Seal, SetHeader, Source};

impl Cursor {
    /// A cursor behind a snapshot, or at the journal's beginning.
    pub fn behind(snapshot: Option<&Seal>) -> Self {
        Self::new(start_of(snapshot), None)
    }

    /// Notes that the caller has read and verified all of this snapshot, which then needs no
    /// [steps](Reader::verify_step).
    pub fn note_verified(&mut self, snapshot: &Seal) {
        self.snapshot = self.snapshot.max(Some(snapshot.order()));
    }
}

impl Reader {
    /// The newest snapshot's seal. Its payload is not verified.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] if a newer seal was lost; [`ReadError::Busy`]; errors of the source.
    pub fn newest_seal<S: Source>(&mut self, source: &mut S) -> Result<Option<Seal>, ReadError<S::Error>> {
        let usual = std::mem::replace(&mut self.payloads, Payloads::Skipped);
        let found = (0..MAX_ATTEMPTS).find_map(|_| self.newest_snapshot(source, false).transpose());
        self.payloads = usual;
        let attempts = MAX_ATTEMPTS;
        Ok(found.ok_or(ReadError::Busy { attempts })??.0)
    }

    /// The earliest cursor from which the journal still leads to the newest snapshot.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn oldest_cursor<S: Source>(&mut self, source: &mut S) -> Result<Cursor, ReadError<S::Error>> {
        let head = self.head(source)?;
        Ok(Cursor::new(self.oldest_start(source, &head)?, None))
    }

    /// The time in nanoseconds of the last set before `cursor`, if the region still has a set
    /// there; 0 at the journal's beginning. On an older copy of a medium, generations and sequences
    /// are used again, and only the time tells two sets apart.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn time_before<S: Source>(
        &mut self,
        source: &mut S,
        cursor: &Cursor,
    ) -> Result<Option<u64>, ReadError<S::Error>> {
        let (place, head) = (cursor.place, self.head(source)?);
        if place == start_of(None) {
            return Ok(Some(0));
        }
        if place.begin == place.logical {
            let mut seals = head.snapshots().into_iter();
            let seal = seals.find(|seal| start_of(Some(seal)) == place);
            return Ok(seal.map(|seal| seal.time_ns));
        }
        if self.geometry().ring_room(place.begin) < SET_HEADER_BYTES as u64 {
            return Ok(None);
        }
        let bytes = self.journal.read_header(source, place.begin)?;
        let header = bytes.and_then(|bytes| SetHeader::decode_at(self.region, place.begin, &bytes).ok());
        Ok(header.map(|header| header.time_ns))
    }
}
