//! How the heartbeat block stores a region's lineage.
//!
//! Each owner writes one record before its first set, and leaves that of the region's present
//! state alone. A record counts only once its owner has written more than its takeover set. So an
//! owner that only reads adds no epoch, and a state that is written back counts when it is there.

use std::ops::Range;

use super::{Epoch, Lineage, MAX_EPOCHS};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::geometry::{HEARTBEAT_OFFSET, SEALS_OFFSET};
use crate::record::Format;
use crate::{RegionId, RegionWrite};

const RECORD: Format = Format {
    magic: *b"OutlvLIN",
    version: 1,
    seed: HEARTBEAT_OFFSET,
};
const ORIGINAL: Format = Format {
    magic: *b"OutlvORG",
    ..RECORD
};
const COPIER: Format = Format {
    magic: *b"OutlvCPY",
    ..RECORD
};
/// Whole sectors are written, so that one write cannot tear another.
const SECTOR_BYTES: usize = 512;
const RECORD_BYTES: usize = 3 * SECTOR_BYTES;
const EPOCH_BYTES: usize = 32;
/// Where the two records are in the region's data.
pub const RECORDS: Range<u64> = SEALS_OFFSET - 2 * RECORD_BYTES as u64..SEALS_OFFSET;
const _: () = assert!((3 + MAX_EPOCHS) * EPOCH_BYTES <= RECORD_BYTES);

const IS_PERSISTENT: u8 = 1;
const IS_PARTIAL: u8 = 2;
const WRITES_BACK: u8 = 4;

/// What one owner has recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Which of the two places it has.
    index: usize,
    /// The owner's epoch, without sets.
    epoch: Epoch,
    /// What the state includes with the epoch's first set.
    past: Lineage,
    /// Generation and sequence at which the state that the owner has found ends.
    found: (u64, u64),
    /// Whether `past` has more than the region had.
    writes_back: bool,
    is_persistent: bool,
}

/// The records of a region that verify.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records([Option<Record>; 2]);

/// The state of another region that was last copied into this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Original {
    /// That region.
    pub region: RegionId,
    /// The last epoch of that state.
    pub end: Epoch,
}

/// The last owner that has filled this region as the copy of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copier {
    /// That other region.
    pub original: RegionId,
    /// The owner's generation. The sets of later generations are no copies.
    pub generation: u64,
}

impl Records {
    /// Decodes the bytes that begin at [`RECORDS`].
    pub fn decode(region: RegionId, bytes: &[u8]) -> Self {
        Self([0, 1].map(|index| {
            let fields = |decoder: &mut Decoder<'_>| Record::decode(index, decoder);
            RECORD.unseal(region, bytes.get(index * RECORD_BYTES..)?, fields)
        }))
    }

    /// The lineage of the region's state up to the set with this generation and sequence.
    pub fn lineage(&self, end: (u64, u64)) -> Lineage {
        let own = |end: (u64, u64)| match end {
            (0, _) => Some(Lineage::default()),
            (generation, sequence) => self.of(generation)?.lineage(sequence),
        };
        let as_found_later = || {
            let later = self.0.iter().flatten().filter(|it| it.epoch.generation >= end.0);
            let next = later.min_by_key(|it| it.epoch.generation)?;
            match next.writes_back {
                true => own(end.min(next.found)),
                false => Some(next.past.up_to(end)),
            }
        };
        own(end).or_else(as_found_later).unwrap_or_else(Lineage::unknown)
    }

    /// The record of the owner with this generation.
    pub fn of(&self, generation: u64) -> Option<&Record> {
        self.0
            .iter()
            .flatten()
            .find(|it| it.epoch.generation == generation)
    }

    /// The record for a new owner of a region whose last set is at `end`.
    pub fn next(&self, end: (u64, u64), epoch: Epoch, is_persistent: bool) -> Record {
        let past = self.lineage(end);
        let found = match past.last() {
            Some(last) => (last.generation, last.last),
            None if past.is_partial => end,
            None => (0, 0),
        };
        let needed = self.of(found.0).or_else(|| self.of(end.0));
        Record {
            index: needed.map_or(0, |needed| 1 - needed.index),
            epoch,
            past,
            found,
            writes_back: false,
            is_persistent,
        }
    }
}

impl Record {
    /// For an owner whose first set will replace the region's state with the state `held`.
    #[must_use]
    pub fn writing_back(self, held: &Lineage) -> Self {
        Self {
            past: self.past.joined(held),
            writes_back: true,
            ..self
        }
    }

    /// The owner's epoch, without sets.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether the owner's commits survive a power cut.
    pub fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    /// The lineage up to the owner's set with this sequence. `None` before its first one.
    pub fn lineage(&self, last: u64) -> Option<Lineage> {
        (last > self.epoch.after).then(|| {
            let mut lineage = self.past.clone();
            lineage.epochs.push(Epoch { last, ..self.epoch });
            lineage.bounded()
        })
    }

    /// The write that stores it.
    pub fn write(&self, region: RegionId) -> RegionWrite {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let flags = flag(self.is_persistent, IS_PERSISTENT)
            | flag(self.past.is_partial, IS_PARTIAL)
            | flag(self.writes_back, WRITES_BACK);
        let bytes = in_sectors(&RECORD, region, |encoder| {
            encoder.u8(flags).u64(self.found.0).u64(self.found.1);
            self.epoch.encode(encoder);
            encoder.count(self.past.epochs.len());
            self.past.epochs.iter().for_each(|epoch| epoch.encode(encoder));
        });
        (RECORDS.start + (self.index * RECORD_BYTES) as u64, bytes)
    }

    fn decode(index: usize, decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        let flags = decoder.u8("the flags")?;
        let found = (decoder.u64("a generation")?, decoder.u64("a sequence")?);
        let epoch = Epoch::decode(decoder)?;
        let count = decoder.count(EPOCH_BYTES, "the epochs")?;
        let epochs: Vec<_> = (0..count)
            .map(|_| Epoch::decode(decoder))
            .collect::<Result<_, _>>()?;
        if count > MAX_EPOCHS || !epochs.iter().chain([&epoch]).is_sorted_by_key(|it| it.generation) {
            return Err(DecodeError::Invalid("the epochs"));
        }
        let is_partial = flags & IS_PARTIAL != 0;
        Ok(Self {
            index,
            epoch,
            past: Lineage { epochs, is_partial },
            found,
            writes_back: flags & WRITES_BACK != 0,
            is_persistent: flags & IS_PERSISTENT != 0,
        })
    }
}

impl Original {
    /// Where it is in the copy's data.
    pub(crate) const OFFSET: u64 = HEARTBEAT_OFFSET + SECTOR_BYTES as u64;

    /// The write that stores it in the region `copy`.
    pub fn write(&self, copy: RegionId) -> RegionWrite {
        let fields = |encoder: &mut Encoder| self.end.encode(encoder.bytes(&self.region.0));
        (Self::OFFSET, in_sectors(&ORIGINAL, copy, fields))
    }

    pub(crate) fn decode(copy: RegionId, bytes: &[u8]) -> Option<Self> {
        ORIGINAL.unseal(copy, bytes, |decoder| {
            Ok(Self {
                region: RegionId(decoder.array("the region")?),
                end: Epoch::decode(decoder)?,
            })
        })
    }
}

impl Copier {
    /// Where it is in the copy's data: behind the floor record, in the same sector.
    pub(crate) const OFFSET: u64 = HEARTBEAT_OFFSET + SECTOR_BYTES as u64 / 2;

    /// The write that stores it in the region `copy`.
    pub fn write(&self, copy: RegionId) -> RegionWrite {
        let bytes = COPIER.seal(copy, |encoder| {
            encoder.bytes(&self.original.0).u64(self.generation);
        });
        (Self::OFFSET, bytes)
    }

    pub(crate) fn decode(copy: RegionId, bytes: &[u8]) -> Option<Self> {
        COPIER.unseal(copy, bytes, |decoder| {
            Ok(Self {
                original: RegionId(decoder.array("the region")?),
                generation: decoder.u64("a generation")?,
            })
        })
    }
}

impl Epoch {
    fn encode(&self, encoder: &mut Encoder) {
        encoder
            .u64(self.id)
            .u64(self.generation)
            .u64(self.after)
            .u64(self.last);
    }

    fn decode(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: decoder.u64("an epoch")?,
            generation: decoder.u64("a generation")?,
            after: decoder.u64("a sequence")?,
            last: decoder.u64("a sequence")?,
        })
    }
}

/// A sealed record, filled up to whole sectors.
fn in_sectors(format: &Format, region: RegionId, fields: impl FnOnce(&mut Encoder)) -> Vec<u8> {
    let mut bytes = format.seal(region, fields);
    bytes.resize(bytes.len().next_multiple_of(SECTOR_BYTES), 0);
    bytes
}
