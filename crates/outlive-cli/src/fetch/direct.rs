//! Reads of a region's layout for which the library has no call.

use outlive::{DirectRead, SetKind};
use outlive_layout::{Annex, Cursor, ReadError, Reader, Seal, SetHeader, Source};

use super::{BATCH_BYTES, Item, Stash, WINDOW_BYTES, failed};
use crate::scratch::{buffer, index};

const NS_PER_MS: u64 = 1_000_000;

type Read<T, S> = Result<T, ReadError<<S as Source>::Error>>;

/// Reads a snapshot into a stash. All its windows are one read, so that the mirrors are surveyed
/// for damage only once.
pub(super) struct Snapshot<'a, 'b> {
    /// `None`: the newest one.
    pub(super) sequence: Option<u64>,
    pub(super) stash: &'a mut Stash<'b>,
    /// The stash's end before the first attempt.
    pub(super) start: u64,
}

pub(super) enum Found {
    Whole(Item),
    Nothing,
    Overwritten,
}

impl DirectRead for Snapshot<'_, '_> {
    /// The error is that of the stash.
    type Found = outlive::Result<Found>;

    fn read<S: Source>(&mut self, reader: &mut Reader, source: &mut S) -> Read<Self::Found, S> {
        let seal = match self.sequence {
            None => reader.newest_seal(source)?,
            Some(wanted) => reader
                .head(source)?
                .snapshots()
                .into_iter()
                .find(|it| it.sequence == wanted)
                .cloned(),
        };
        let Some(seal) = seal else {
            return Ok(self.stash.truncate(self.start).map(|()| Found::Nothing));
        };
        // The seal's own checksum is enough for a single window.
        let annex = match seal.length <= WINDOW_BYTES {
            true => Some(Annex::of(reader.region(), &seal, &[])),
            false => reader
                .snapshots(source)?
                .into_iter()
                .find(|it| it.0 == seal)
                .map(|it| it.1),
        };
        match annex {
            Some(annex) => match self.copy(reader, source, &(seal, annex)) {
                Ok(read) => read.map(Ok),
                Err(error) => Ok(Err(error)),
            },
            None => Ok(Ok(Found::Overwritten)),
        }
    }
}

impl Snapshot<'_, '_> {
    fn copy<S: Source>(
        &mut self,
        reader: &mut Reader,
        source: &mut S,
        sealed: &(Seal, Annex),
    ) -> outlive::Result<Read<Found, S>> {
        let item = Item {
            kind: SetKind::Snapshot,
            generation: sealed.0.generation,
            sequence: sealed.0.sequence,
            unix_ms: sealed.0.time_ns / NS_PER_MS,
            bytes: sealed.0.length,
        };
        self.stash.truncate(self.start)?;
        self.stash.push(&item, &[])?;
        let mut window = buffer(item.bytes.min(WINDOW_BYTES)).map_err(failed)?;
        for offset in (0..item.bytes).step_by(index(WINDOW_BYTES)) {
            window.truncate(index(item.bytes - offset));
            match reader.read_ranges(source, sealed, &mut [(offset, &mut window[..])]) {
                Ok(()) => self.stash.extend(&item, &window)?,
                Err(ReadError::NoSuchSet { .. }) => return Ok(Ok(Found::Overwritten)),
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(Found::Whole(item)))
    }
}

/// Reads on where the journal seems to end. A set that looks torn there may be damaged, and intact
/// in another mirror. [`ReadError::NoSuchSet`] makes the library ask those, and is the result if
/// the set is torn in all of them.
pub(super) struct BeyondEnd(pub(super) Cursor);

impl DirectRead for BeyondEnd {
    type Found = (Vec<(Item, Vec<u8>)>, Cursor);

    fn read<S: Source>(&mut self, reader: &mut Reader, source: &mut S) -> Read<Self::Found, S> {
        let (mut sets, mut cursor) = (Vec::new(), self.0.clone());
        let is_wanted = |kind| {
            matches!(
                kind,
                outlive_layout::SetKind::Update | outlive_layout::SetKind::Clear
            )
        };
        reader.follow_some(
            source,
            &mut cursor,
            BATCH_BYTES,
            is_wanted,
            |header: &SetHeader, payload: &[u8]| {
                let item = Item {
                    kind: header.kind.into(),
                    generation: header.generation,
                    sequence: header.sequence,
                    unix_ms: header.time_ns / NS_PER_MS,
                    bytes: header.length,
                };
                sets.push((item, payload.to_vec()));
            },
        )?;
        if sets.is_empty() && reader.ends_torn(source, &cursor)? {
            let sequence = cursor.sequence() + 1;
            return Err(ReadError::NoSuchSet { sequence });
        }
        Ok((sets, cursor))
    }
}

/// Verifies all that the region keeps, and finds the last of the sets that the function accepts.
pub(super) struct Last<'a>(pub(super) &'a dyn Fn(&Item) -> bool);

impl DirectRead for Last<'_> {
    type Found = Option<Item>;

    fn read<S: Source>(&mut self, reader: &mut Reader, source: &mut S) -> Read<Self::Found, S> {
        let mut last = None::<Item>;
        reader.scrub(source, &mut |set| {
            let item = Item {
                bytes: set.length,
                ..Item::from(&outlive::Set::from(set.clone()))
            };
            if (self.0)(&item) && last.is_none_or(|last| last.sequence < item.sequence) {
                last = Some(item);
            }
        })?;
        Ok(last)
    }
}
