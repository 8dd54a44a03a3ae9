//! A reader's position as bytes, so that a restarted reader process can continue there.
//!
//! The position is not part of the region. The reader stores it together with the result of the
//! sets that it has applied.

use thiserror::Error;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::checksum::Checksum;
use crate::journal::JournalPosition;
use crate::lineage::{Epoch, Lineage};
use crate::set::SET_ALIGN;
use crate::writer::LAST_NUMBER;
use crate::{Cursor, RegionId};

/// Length of an encoded position.
pub const POSITION_BYTES: usize = size_of::<RawPosition>();
/// First bytes of an encoded position.
pub const POSITION_MAGIC: [u8; 8] = *b"OutlvPOS";
/// Version of the encoding.
pub const POSITION_VERSION: u32 = 1;

/// A reader's position in a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The region.
    pub region: RegionId,
    /// The id of the last set's epoch. If that is not known, the unit's incarnation during which
    /// all sets up to this position were read. Earlier releases take an epoch for an incarnation
    /// that has passed.
    pub incarnation: u64,
    /// The cursor behind the last set that was read.
    pub cursor: Cursor,
    /// Generation and sequence of the newest snapshot that was seen; zeroes if there was none.
    pub snapshot: (u64, u64),
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawPosition {
    magic: [u8; 8],
    version: U32,
    crc: U32,
    region: [u8; 16],
    incarnation: U64,
    generation: U64,
    sequence: U64,
    /// Logical journal offsets of the last set that was read, and of the next one.
    begin: U64,
    logical: U64,
    snapshot_generation: U64,
    snapshot_sequence: U64,
}

const _: () = assert!(size_of::<RawPosition>() == 88);

/// Why bytes are not a valid position.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PositionError {
    /// The bytes are something else, or truncated.
    #[error("these bytes are not a reader's position")]
    NotOne,
    /// Written in another version of the encoding.
    #[error("the position has version {found}; this is {POSITION_VERSION}")]
    Version {
        /// The version that was found.
        found: u32,
    },
    /// The checksum or a value is wrong.
    #[error("the position is damaged")]
    Damaged,
}

impl Cursor {
    /// What to store of `read`, the lineage up to this cursor: the id of its last epoch. `None` if
    /// the cursor is not in that epoch.
    pub fn epoch_in(&self, read: &Lineage) -> Option<u64> {
        let last = read.last()?;
        (last.generation == self.generation()).then_some(last.id)
    }

    /// The lineage up to this cursor, as far as a stored [id](Self::epoch_in) shows it.
    pub fn lineage_from(&self, id: u64) -> Lineage {
        Lineage::ending_with((id & Epoch::ID_BIT != 0).then_some(Epoch {
            id,
            generation: self.generation(),
            after: 0,
            last: self.sequence(),
        }))
    }
}

impl Position {
    /// Encodes the position.
    pub fn encode(&self) -> [u8; POSITION_BYTES] {
        let JournalPosition {
            logical,
            generation,
            sequence,
            begin,
            ..
        } = self.cursor.place;
        let mut raw = RawPosition {
            magic: POSITION_MAGIC,
            version: POSITION_VERSION.into(),
            crc: 0.into(),
            region: self.region.0,
            incarnation: self.incarnation.into(),
            generation: generation.into(),
            sequence: sequence.into(),
            begin: begin.into(),
            logical: logical.into(),
            snapshot_generation: self.snapshot.0.into(),
            snapshot_sequence: self.snapshot.1.into(),
        };
        raw.crc = crc(&raw).into();
        let mut bytes = [0; POSITION_BYTES];
        bytes.copy_from_slice(raw.as_bytes());
        bytes
    }

    /// Decodes a position.
    ///
    /// # Errors
    /// [`PositionError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, PositionError> {
        let raw = RawPosition::ref_from_bytes(bytes).map_err(|_| PositionError::NotOne)?;
        if raw.magic != POSITION_MAGIC {
            return Err(PositionError::NotOne);
        }
        if raw.version.get() != POSITION_VERSION {
            let found = raw.version.get();
            return Err(PositionError::Version { found });
        }
        let place = JournalPosition {
            logical: raw.logical.get(),
            generation: raw.generation.get(),
            sequence: raw.sequence.get(),
            begin: raw.begin.get(),
            time_ns: 0,
        };
        // Writers never use higher numbers. With this limit, later arithmetic cannot overflow.
        let possible = place.begin <= place.logical
            && [place.logical, place.generation, place.sequence]
                .iter()
                .all(|number| *number < LAST_NUMBER)
            && place.logical.is_multiple_of(SET_ALIGN);
        if raw.crc.get() != crc(raw) || !possible {
            return Err(PositionError::Damaged);
        }
        Ok(Self {
            region: RegionId(raw.region),
            incarnation: raw.incarnation.get(),
            // The stored snapshot counts as unverified: the next reader must verify it again.
            cursor: Cursor::new(place, None),
            snapshot: (raw.snapshot_generation.get(), raw.snapshot_sequence.get()),
        })
    }
}

fn crc(raw: &RawPosition) -> u32 {
    let from = std::mem::offset_of!(RawPosition, region);
    Checksum::unseeded().with(&raw.as_bytes()[from..]).value()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position() -> Position {
        let place = JournalPosition {
            logical: 4096,
            generation: 3,
            sequence: 17,
            begin: 4000,
            time_ns: 0,
        };
        Position {
            region: RegionId([7; 16]),
            incarnation: 2,
            cursor: Cursor::new(place, None),
            snapshot: (2, 9),
        }
    }

    #[test]
    fn a_position_survives_its_bytes_and_no_changed_bit() {
        let bytes = position().encode();
        assert_eq!(Position::decode(&bytes), Ok(position()));
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes;
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(Position::decode(&changed).is_err(), "bit {bit}");
        }
        assert_eq!(Position::decode(&bytes[1..]), Err(PositionError::NotOne));
    }
}
