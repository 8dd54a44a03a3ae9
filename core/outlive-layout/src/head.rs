//! A region's head: control block, heartbeat and seals, fetched in one read.

use crate::annex::{ANNEX_OFFSET, Annex};
use crate::control::{CONTROL_BYTES, ControlBlock, MAPPED_BYTES};
use crate::geometry::{BLOCK_BYTES, CONTROL_OFFSETS, HEARTBEAT_OFFSET, MAX_SLOTS, MIN_SLOTS, SEALS_OFFSET};
use crate::heartbeat::{FLOOR_BYTES, FLOOR_OFFSET, WORD_OFFSET};
use crate::pin::{self, PIN_BYTES, PIN_OFFSET};
use crate::seal::{SEAL_BYTES, Seal, SealState};
use crate::source::is_unreadable;
use crate::{ExtentMap, FloorRecord, ReadError, RegionId, Source};

/// Length of the heartbeat word.
const WORD_BYTES: u64 = 8;

/// The decoded head. Its parts may be from different moments, because a writer can be active during
/// the read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// Region id and geometry.
    pub control: ControlBlock,
    /// The heartbeat word.
    pub heartbeat: u64,
    /// The floor record, if it verifies.
    pub floor: Option<FloorRecord>,
    /// Whether the floor record is neither empty nor valid.
    pub floor_broken: bool,
    /// State of each slot's seal block. An unreadable one counts as broken.
    pub seals: Vec<SealState>,
    /// Pieces that the device cannot read, as offset and length. They count as damaged.
    pub unreadable: Vec<(u64, u64)>,
}

impl Head {
    /// Reads the head of `region`, whose data is `data_len` bytes long.
    ///
    /// # Errors
    /// [`ReadError::NotACheckpoint`] if no copy of the control block verifies; errors of the
    /// source. An unreadable piece is an error only if the head cannot be used without it.
    pub fn read<S: Source>(
        source: &mut S,
        region: RegionId,
        data_len: u64,
    ) -> Result<Self, ReadError<S::Error>> {
        Self::with_bytes(source, region, data_len).map(|(head, _)| head)
    }

    /// Like [`read`](Self::read), and also returns the map for the geometry's addresses.
    ///
    /// # Errors
    /// As there.
    pub fn with_map<S: Source>(
        source: &mut S,
        region: RegionId,
        data_len: u64,
    ) -> Result<(Self, ExtentMap), ReadError<S::Error>> {
        let (head, bytes) = Self::with_bytes(source, region, data_len)?;
        Ok((head, ExtentMap::decode(region, data_len, &bytes)))
    }

    /// Reads the valid seals with their annexes, newest first, and the pinned sequences.
    #[expect(clippy::type_complexity, reason = "taken apart immediately")]
    pub(crate) fn read_snapshots<S: Source>(
        source: &mut S,
        region: RegionId,
        data_len: u64,
    ) -> Result<(Vec<(Seal, Annex)>, Vec<u64>), ReadError<S::Error>> {
        let (head, bytes) = Self::with_bytes(source, region, data_len)?;
        let with_annex = |seal: &Seal| {
            let offset = head.control.geometry.seal_offset(seal.slot) + ANNEX_OFFSET;
            (seal.clone(), Annex::of(region, seal, at(&bytes, offset)))
        };
        let stored = head.snapshots().into_iter().map(with_annex).collect();
        Ok((stored, head.pinned(region, &bytes)))
    }

    /// Reads the head, and also returns its bytes.
    pub(crate) fn with_bytes<S: Source>(
        source: &mut S,
        region: RegionId,
        data_len: u64,
    ) -> Result<(Self, Vec<u8>), ReadError<S::Error>> {
        let least = SEALS_OFFSET + u64::from(MIN_SLOTS) * BLOCK_BYTES;
        if data_len < least {
            return Err(ReadError::NotACheckpoint);
        }
        let mut raw = RawHead::default();
        raw.extend(source, least)?;
        if let Some(newer) = ControlBlock::newer_version(region, &raw.bytes) {
            return Err(ReadError::Newer(newer));
        }
        let Some(control) = ControlBlock::decode(region, data_len, &raw.bytes) else {
            let control = |piece: &Piece| piece.0 < HEARTBEAT_OFFSET;
            let failure = raw.failure.filter(|_| raw.unreadable.iter().any(control));
            return Err(failure.unwrap_or(ReadError::NotACheckpoint));
        };
        debug_assert!(control.geometry.slots <= MAX_SLOTS, "checked when it was decoded");
        raw.extend(source, control.geometry.head_len())?;
        let RawHead {
            bytes, unreadable, ..
        } = raw;
        Ok((Self::decode(region, control, &bytes, unreadable), bytes))
    }

    /// Decodes the rest of a head that has this control block.
    pub(crate) fn decode(
        region: RegionId,
        control: ControlBlock,
        bytes: &[u8],
        unreadable: Vec<Piece>,
    ) -> Self {
        let word = at(bytes, WORD_OFFSET)
            .first_chunk()
            .map_or(0, |word| u64::from_le_bytes(*word));
        let seals = (0..control.geometry.slots)
            .map(|slot| {
                let offset = control.geometry.seal_offset(slot);
                if unreadable.iter().any(|piece| piece.0 == offset) {
                    return SealState::Broken;
                }
                Seal::decode(region, &control.geometry, slot, at(bytes, offset))
            })
            .collect();
        let record = at(bytes, FLOOR_OFFSET);
        let floor = FloorRecord::decode(region, record);
        let record_empty = record.iter().take(FLOOR_BYTES).all(|byte| *byte == 0);
        Self {
            control,
            heartbeat: word,
            floor,
            floor_broken: floor.is_none() && !record_empty,
            seals,
            unreadable,
        }
    }

    /// The sequences of the snapshots that are pinned in the head's `bytes`.
    pub(crate) fn pinned(&self, region: RegionId, bytes: &[u8]) -> Vec<u64> {
        let is_pinned = |seal: &&Seal| {
            let offset = self.control.geometry.seal_offset(seal.slot) + PIN_OFFSET;
            pin::is_pinned(region, seal, at(bytes, offset))
        };
        self.sealed()
            .filter(is_pinned)
            .map(|seal| seal.sequence)
            .collect()
    }

    /// The first slot whose seal the device cannot read.
    pub(crate) fn unreadable_seal(&self) -> Option<u32> {
        (0..self.control.geometry.slots)
            .find(|slot| self.is_unreadable(self.control.geometry.seal_offset(*slot)))
    }

    /// Whether the device cannot read the piece at `offset`.
    pub(crate) fn is_unreadable(&self, offset: u64) -> bool {
        self.unreadable.iter().any(|piece| piece.0 == offset)
    }

    /// The valid seals, in slot order.
    pub(crate) fn sealed(&self) -> impl DoubleEndedIterator<Item = &Seal> {
        self.seals.iter().filter_map(|state| match state {
            SealState::Sealed(seal) => Some(seal),
            SealState::Empty | SealState::Broken => None,
        })
    }

    /// The valid seals, newest first.
    pub fn snapshots(&self) -> Vec<&Seal> {
        let mut seals: Vec<_> = self.sealed().collect();
        seals.sort_by_key(|seal| std::cmp::Reverse(seal.order()));
        seals
    }

    /// The newest valid seal.
    pub fn newest_snapshot(&self) -> Option<&Seal> {
        // On a tie the first slot wins, as in `snapshots`.
        self.sealed().rev().max_by_key(|seal| seal.order())
    }

    /// Whether some snapshot's journal begins behind this logical offset.
    pub(crate) fn covers(&self, logical: u64) -> bool {
        self.sealed().any(|seal| seal.journal_start > logical)
    }

    /// Highest journal sequence that the head proves to be committed.
    pub fn best_floor(&self) -> u64 {
        let record = self.floor.map_or(0, |record| record.floor);
        self.sealed().map(|seal| seal.floor).fold(record, u64::max)
    }

    /// Highest generation in the floor record and the seals.
    pub fn generation(&self) -> u64 {
        let record = self.floor.map_or(0, |record| record.generation);
        self.sealed().map(|seal| seal.generation).fold(record, u64::max)
    }

    /// Sequence of a snapshot that was verified once and has lost its seal, if no newer snapshot
    /// exists.
    pub fn lost_snapshot(&self) -> Option<u64> {
        let record = self.floor?;
        let newest = self.newest_snapshot().map_or((0, 0), Seal::order);
        (record.generation >= newest.0 && record.snapshot > newest.1).then_some(record.snapshot)
    }
}

/// The bytes from `offset` on; empty if the head is shorter.
pub(crate) fn at(bytes: &[u8], offset: u64) -> &[u8] {
    usize::try_from(offset)
        .ok()
        .and_then(|offset| bytes.get(offset..))
        .unwrap_or_default()
}

/// Offset and length of the used part of a block in the head.
type Piece = (u64, u64);

/// The head's bytes, with zeroes in place of unreadable pieces.
struct RawHead<E: std::error::Error + 'static> {
    bytes: Vec<u8>,
    unreadable: Vec<Piece>,
    /// The device's first error.
    failure: Option<ReadError<E>>,
}

impl<E: std::error::Error + 'static> Default for RawHead<E> {
    fn default() -> Self {
        Self {
            bytes: Vec::new(),
            unreadable: Vec::new(),
            failure: None,
        }
    }
}

impl<E: std::error::Error + 'static> RawHead<E> {
    /// Extends the bytes to `len`. Tries one read first. If the device cannot read some of it,
    /// reads piece by piece, so that one unreadable piece does not affect the others.
    fn extend<S: Source<Error = E>>(&mut self, source: &mut S, len: u64) -> Result<(), ReadError<E>> {
        let from = self.bytes.len();
        let to = usize::try_from(len).expect("a head has at most 67 blocks");
        if to <= from {
            return Ok(());
        }
        self.bytes.resize(to, 0);
        match read(source, from as u64, &mut self.bytes[from..]) {
            Err(error) if is_unreadable::<S>(&error) => self.failure.get_or_insert(error),
            outcome => return outcome,
        };
        self.bytes[from..].fill(0);
        for (offset, len) in pieces(from as u64, to as u64) {
            let start = usize::try_from(offset).expect("within the head");
            let into = &mut self.bytes[start..][..usize::try_from(len).expect("less than a block")];
            match read(source, offset, into) {
                Err(error) if is_unreadable::<S>(&error) => {
                    into.fill(0);
                    self.unreadable.push((offset, len));
                }
                outcome => outcome?,
            }
        }
        // An unreadable pin is no reason to rewrite its block, which may have a valid seal. An
        // unreadable extent map counts as a damaged one.
        let blocks = (SEALS_OFFSET.max(from as u64)..len).step_by(index(BLOCK_BYTES));
        let pins = blocks.map(|block| (block + PIN_OFFSET, PIN_BYTES));
        let has_map =
            |copy: &u64| from == 0 && ControlBlock::stored_len(at(&self.bytes, *copy)) == MAPPED_BYTES;
        let maps = CONTROL_OFFSETS.into_iter().filter(has_map);
        let maps: Vec<_> = maps
            .map(|copy| (copy + CONTROL_BYTES as u64, MAPPED_BYTES - CONTROL_BYTES))
            .collect();
        for (offset, len) in pins.chain(maps) {
            let into = &mut self.bytes[index(offset)..][..len];
            match read(source, offset, into) {
                Err(error) if is_unreadable::<S>(&error) => into.fill(0),
                outcome => outcome?,
            }
        }
        Ok(())
    }
}

/// The used pieces of the blocks between two block boundaries.
fn pieces(from: u64, to: u64) -> impl Iterator<Item = Piece> {
    let control = CONTROL_OFFSETS.map(|offset| (offset, CONTROL_BYTES as u64));
    let heartbeat = [(WORD_OFFSET, WORD_BYTES), (FLOOR_OFFSET, FLOOR_BYTES as u64)];
    let seals = (SEALS_OFFSET..to)
        .step_by(index(BLOCK_BYTES))
        .map(|offset| (offset, SEAL_BYTES as u64));
    let all = control.into_iter().chain(heartbeat).chain(seals);
    all.filter(move |(offset, _)| (from..to).contains(offset))
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("within the head")
}

fn read<S: Source>(source: &mut S, offset: u64, into: &mut [u8]) -> Result<(), ReadError<S::Error>> {
    let len = into.len() as u64;
    source
        .read_at(offset, into)
        .map_err(|source| ReadError::Source { offset, len, source })
}
