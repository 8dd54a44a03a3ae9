//! The format of the redo log. It consists of entries, which are bytes with their offset on the
//! medium. Entries are stored in batches and in notes.
//!
//! A *batch* is a sequence of whole blocks. Batches follow each other in a ring, and none wraps
//! around its end. A batch is written only once the previous one is persistent. So a power loss can
//! tear only the last batch, which was not acknowledged yet. A *note* is only placed, in a ring of
//! its own. All notes survive the unit's process, but a power loss may destroy any of them.
//!
//! A batch that moves the start of the log is written twice.
//!
//! Every entry has a sequence. If two entries hold the same byte, the one with the higher sequence
//! is right.

use std::iter;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::superblock::BLOCK;

/// Length of a block in memory.
pub(super) const BLOCK_BYTES: usize = 4096;
const _: () = assert!(BLOCK_BYTES as u64 == BLOCK);
/// Blocks of the longest batch. Larger writes are flushed in place.
pub(super) const BATCH_BLOCKS: usize = 65;
/// Copies of the label at the end of the medium.
pub(super) const LABELS: u64 = 2;

/// Most blocks in a ring.
const MOST_BLOCKS: u64 = 1 << 16;
/// Bound for numbers and sequences. Counting never reaches it, so a higher value means damage.
const LAST_NUMBER: u64 = 1 << 62;

const LABEL_MAGIC: [u8; 8] = *b"OutlvRDO";
const BATCH_MAGIC: [u8; 8] = *b"OutlvRDB";
const NOTE_MAGIC: [u8; 4] = *b"OLRN";
const VERSION: u32 = 1;
/// Alignment of entries and notes.
const ALIGN: usize = 8;

/// A block at an aligned address, which a device takes without a copy.
#[derive(Clone, FromBytes, IntoBytes, KnownLayout, Immutable)]
#[repr(C, align(4096))]
struct Block([u8; BLOCK_BYTES]);

/// Marks a medium with a redo log and describes its layout: batches, then notes, then the copies of
/// the label. A medium that grows gets a new log, with a new label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    /// Random, and known only to the unit, so that a client cannot place bytes that pass for an
    /// entry.
    pub(super) id: [u8; 16],
    /// Length of the medium's data, which lies before the log.
    pub(super) data_len: u64,
    /// Blocks for batches.
    pub(super) batches: u64,
    /// Blocks for notes.
    pub(super) notes: u64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawLabel {
    magic: [u8; 8],
    version: U32,
    crc: U32,
    id: [u8; 16],
    data_len: U64,
    batches: U64,
    notes: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawBatch {
    magic: [u8; 8],
    version: U32,
    /// Checksum of the log's ID and the whole batch, with this field zero.
    crc: U32,
    number: U64,
    /// Number of the oldest live batch.
    first: U64,
    /// The lowest live sequence.
    since: U64,
    /// Length in bytes, including this header.
    len: U64,
}

/// The header of logged bytes.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawEntry {
    sequence: U64,
    at: U64,
    len: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawNote {
    magic: [u8; 4],
    /// Checksum of the log's ID, the entry and its bytes.
    crc: U32,
    entry: RawEntry,
}

const HEADER_BYTES: usize = size_of::<RawBatch>();
const ENTRY_BYTES: usize = size_of::<RawEntry>();
const NOTE_BYTES: usize = size_of::<RawNote>();
const _: () = assert!((HEADER_BYTES | ENTRY_BYTES | NOTE_BYTES).is_multiple_of(ALIGN));

/// Logged bytes and their offset on the medium.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) sequence: u64,
    pub(super) at: u64,
    pub(super) bytes: &'a [u8],
}

/// The live content of a log.
#[derive(Debug)]
pub(super) struct Found<'a> {
    /// Oldest first.
    pub(super) entries: Vec<Entry<'a>>,
    /// Number of the newest batch, or 0 if there is none.
    pub(super) number: u64,
    /// The block after it.
    pub(super) head: u64,
    /// The highest sequence used, as far as the log shows.
    pub(super) sequence: u64,
    /// Whether all live batches were found. If not, persistent data is damaged.
    pub(super) whole: bool,
}

impl Label {
    /// The block that holds the label.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut raw = RawLabel {
            magic: LABEL_MAGIC,
            version: VERSION.into(),
            crc: U32::ZERO,
            id: self.id,
            data_len: self.data_len.into(),
            batches: self.batches.into(),
            notes: self.notes.into(),
        };
        raw.crc = crc32c::crc32c(raw.as_bytes()).into();
        let mut block = raw.as_bytes().to_vec();
        block.resize(BLOCK_BYTES, 0);
        block
    }

    /// Decodes a label from a block, if it holds one.
    pub(super) fn decode(block: &[u8]) -> Option<Self> {
        let (mut raw, _) = RawLabel::read_from_prefix(block).ok()?;
        let crc = std::mem::take(&mut raw.crc).get();
        let valid =
            raw.magic == LABEL_MAGIC && raw.version.get() == VERSION && crc == crc32c::crc32c(raw.as_bytes());
        let label = Self {
            id: raw.id,
            data_len: raw.data_len.get(),
            batches: raw.batches.get(),
            notes: raw.notes.get(),
        };
        (valid && label.is_sound()).then_some(label)
    }

    /// Whether the rings are large enough for their content, and small enough to be read in one
    /// piece.
    fn is_sound(&self) -> bool {
        let blocks = 2 * BATCH_BLOCKS as u64..=MOST_BLOCKS;
        blocks.contains(&self.batches) && (1..=MOST_BLOCKS).contains(&self.notes)
    }

    /// Bytes of batches and notes together.
    pub(super) fn log_bytes(&self) -> u64 {
        (self.batches + self.notes) * BLOCK
    }

    /// Offset of the notes on the medium.
    pub(super) fn notes_start(&self) -> u64 {
        self.data_len + self.batches * BLOCK
    }

    /// Length of the whole medium.
    pub(super) fn media_len(&self) -> Option<u64> {
        let blocks = self.batches.checked_add(self.notes)?.checked_add(LABELS)?;
        self.data_len.checked_add(blocks.checked_mul(BLOCK)?)
    }
}

/// A batch that is being built. Its memory is reused for the next one.
pub(super) struct Batch {
    blocks: Vec<Block>,
    len: usize,
}

impl Default for Batch {
    fn default() -> Self {
        Self::new()
    }
}

impl Batch {
    pub(super) fn new() -> Self {
        Self {
            blocks: vec![Block([0; BLOCK_BYTES]); BATCH_BLOCKS],
            len: HEADER_BYTES,
        }
    }

    /// Starts the next batch.
    pub(super) fn clear(&mut self) {
        self.len = HEADER_BYTES;
    }

    /// Bytes that still fit as one more entry.
    pub(super) fn room(&self) -> u64 {
        let room = BATCH_BLOCKS * BLOCK_BYTES - self.len;
        room.saturating_sub(ENTRY_BYTES) as u64
    }

    /// Adds an entry of `len` bytes for offset `at`. The caller copies the bytes into the returned
    /// slice. There must be [`room`](Self::room) for them.
    pub(super) fn push(&mut self, sequence: u64, at: u64, len: usize) -> &mut [u8] {
        let begin = self.len + ENTRY_BYTES;
        let header = self.len..begin;
        self.len = (begin + len).next_multiple_of(ALIGN);
        let bytes = self.blocks.as_mut_slice().as_mut_bytes();
        bytes[header].copy_from_slice(raw_entry(sequence, at, len).as_bytes());
        &mut bytes[begin..begin + len]
    }

    /// Length in blocks.
    pub(super) fn blocks(&self) -> u64 {
        self.len.div_ceil(BLOCK_BYTES) as u64
    }

    /// The whole blocks to write, after [`seal`](Self::seal).
    pub(super) fn sealed(&self) -> &[u8] {
        &self.blocks.as_slice().as_bytes()[..self.len.next_multiple_of(BLOCK_BYTES)]
    }

    /// Writes the header and the checksum.
    pub(super) fn seal(&mut self, id: [u8; 16], number: u64, first: u64, since: u64) {
        let header = RawBatch {
            magic: BATCH_MAGIC,
            version: VERSION.into(),
            crc: U32::ZERO,
            number: number.into(),
            first: first.into(),
            since: since.into(),
            len: (self.len as u64).into(),
        };
        let end = self.len.next_multiple_of(BLOCK_BYTES);
        let bytes = &mut self.blocks.as_mut_slice().as_mut_bytes()[..end];
        bytes[..HEADER_BYTES].copy_from_slice(header.as_bytes());
        let crc = batch_checksum(id, header, &bytes[..self.len]);
        bytes[std::mem::offset_of!(RawBatch, crc)..][..4].copy_from_slice(&crc.to_le_bytes());
    }
}

/// Length of a note that holds `len` bytes.
pub(super) fn note_bytes(len: usize) -> usize {
    (NOTE_BYTES + len).next_multiple_of(ALIGN)
}

/// Builds a note in the reused buffer `note`. It holds `len` bytes for offset `at`, which `fill`
/// copies in.
pub(super) fn note<E>(
    note: &mut Vec<u8>,
    id: [u8; 16],
    (sequence, at, len): (u64, u64, usize),
    fill: impl FnOnce(&mut [u8]) -> Result<(), E>,
) -> Result<(), E> {
    note.clear();
    note.resize(note_bytes(len), 0);
    let (header, bytes) = note.split_at_mut(NOTE_BYTES);
    let bytes = &mut bytes[..len];
    fill(bytes)?;
    let entry = raw_entry(sequence, at, len);
    let raw = RawNote {
        magic: NOTE_MAGIC,
        crc: note_checksum(id, &entry, bytes).into(),
        entry,
    };
    header.copy_from_slice(raw.as_bytes());
    Ok(())
}

/// Reads the live content of a log from the blocks of its batches and of its notes.
pub(super) fn read<'a>(batches: &'a [u8], notes: &'a [u8], id: [u8; 16]) -> Found<'a> {
    let mut logged: Vec<Logged<'_>> = Vec::new();
    let mut block = 0;
    while block < batches.len() / BLOCK_BYTES {
        match Logged::decode(batches, block, id) {
            Some(batch) => {
                block = batch.end;
                logged.push(batch);
            }
            None => block += 1,
        }
    }
    logged.sort_unstable_by_key(|batch| (batch.header.number.get(), batch.end));
    let newest = logged.last().map(|batch| (batch.header, batch.end as u64));
    let (number, first, since, head) = newest.map_or((0, 1, 0, 0), |(header, end)| {
        (header.number.get(), header.first.get(), header.since.get(), end)
    });
    logged.retain(|batch| batch.header.number.get() >= first);
    // A batch that moves the start of the log is there twice.
    logged.dedup_by_key(|batch| batch.header.number);
    let whole = (first..=number).eq(logged.iter().map(|batch| batch.header.number.get()));
    let mut entries: Vec<Entry<'_>> = logged
        .iter()
        .flat_map(Logged::entries)
        .chain(noted(notes, id))
        .collect();
    let sequence = entries
        .iter()
        .map(|entry| entry.sequence)
        .max()
        .unwrap_or(0)
        .max(since);
    entries.retain(|entry| entry.sequence >= since);
    entries.sort_unstable_by_key(|entry| entry.sequence);
    Found {
        entries,
        number,
        head,
        sequence,
        whole,
    }
}

/// A valid batch in the log.
struct Logged<'a> {
    header: RawBatch,
    /// The block after it.
    end: usize,
    bytes: &'a [u8],
}

impl<'a> Logged<'a> {
    /// Decodes the batch that starts at this block of the log, if there is a valid one.
    fn decode(log: &'a [u8], block: usize, id: [u8; 16]) -> Option<Self> {
        let bytes = log.get(block * BLOCK_BYTES..)?;
        let (header, _) = RawBatch::read_from_prefix(bytes).ok()?;
        if header.magic != BATCH_MAGIC || header.version.get() != VERSION {
            return None;
        }
        let bytes = bytes.get(..usize::try_from(header.len.get()).ok()?)?;
        let counts = [header.number, header.first, header.since];
        let whole = bytes.len() >= HEADER_BYTES
            && counts.iter().all(|count| count.get() < LAST_NUMBER)
            && header.crc.get() == batch_checksum(id, header, bytes);
        whole.then(|| Self {
            header,
            end: block + bytes.len().div_ceil(BLOCK_BYTES),
            bytes,
        })
    }

    fn entries(&self) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let mut rest = &self.bytes[HEADER_BYTES..];
        iter::from_fn(move || {
            let (entry, behind) = RawEntry::read_from_prefix(rest).ok()?;
            let entry = whole_entry(entry, behind)?;
            rest = behind
                .get(entry.bytes.len().next_multiple_of(ALIGN)..)
                .unwrap_or_default();
            Some(entry)
        })
    }
}

/// All valid notes. A power loss may destroy any of their pages, so the search does not rely on the
/// previous note.
fn noted(notes: &[u8], id: [u8; 16]) -> impl Iterator<Item = Entry<'_>> {
    let mut at = 0;
    iter::from_fn(move || {
        while let Some(rest) = notes.get(at..).filter(|rest| rest.len() >= NOTE_BYTES) {
            if let Some(entry) = decode_note(rest, id) {
                at += note_bytes(entry.bytes.len());
                return Some(entry);
            }
            at += ALIGN;
        }
        None
    })
}

fn decode_note(bytes: &[u8], id: [u8; 16]) -> Option<Entry<'_>> {
    if !bytes.starts_with(&NOTE_MAGIC) {
        return None;
    }
    let (note, behind) = RawNote::read_from_prefix(bytes).ok()?;
    let entry = whole_entry(note.entry, behind)?;
    (note.crc.get() == note_checksum(id, &note.entry, entry.bytes)).then_some(entry)
}

fn raw_entry(sequence: u64, at: u64, len: usize) -> RawEntry {
    RawEntry {
        sequence: sequence.into(),
        at: at.into(),
        len: (len as u64).into(),
    }
}

fn whole_entry(entry: RawEntry, behind: &[u8]) -> Option<Entry<'_>> {
    (entry.sequence.get() < LAST_NUMBER).then_some(())?;
    Some(Entry {
        sequence: entry.sequence.get(),
        at: entry.at.get(),
        bytes: behind.get(..usize::try_from(entry.len.get()).ok()?)?,
    })
}

fn batch_checksum(id: [u8; 16], mut header: RawBatch, bytes: &[u8]) -> u32 {
    header.crc = U32::ZERO;
    let parts = [&id[..], header.as_bytes(), &bytes[HEADER_BYTES..]];
    parts.into_iter().fold(0, crc32c::crc32c_append)
}

fn note_checksum(id: [u8; 16], entry: &RawEntry, bytes: &[u8]) -> u32 {
    let parts = [&id[..], entry.as_bytes(), bytes];
    parts.into_iter().fold(0, crc32c::crc32c_append)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ID: [u8; 16] = [7; 16];

    type Owned = (u64, u64, Vec<u8>);

    fn batch(number: u64, first: u64, since: u64, entries: &[Owned]) -> Vec<u8> {
        let mut batch = Batch::new();
        for (sequence, at, bytes) in entries {
            assert!(batch.room() >= bytes.len() as u64);
            batch.push(*sequence, *at, bytes.len()).copy_from_slice(bytes);
        }
        let blocks = usize::try_from(batch.blocks()).unwrap();
        batch.seal(ID, number, first, since);
        let sealed = batch.sealed().to_vec();
        assert_eq!(sealed.len(), blocks * BLOCK_BYTES);
        sealed
    }

    fn noted(entries: &[Owned]) -> Vec<u8> {
        let (mut notes, mut one) = (Vec::new(), Vec::new());
        for (sequence, at, bytes) in entries {
            let fill = |into: &mut [u8]| {
                into.copy_from_slice(bytes);
                Ok::<_, !>(())
            };
            let Ok(()) = note(&mut one, ID, (*sequence, *at, bytes.len()), fill);
            notes.extend_from_slice(&one);
        }
        notes
    }

    fn owned(found: &Found<'_>) -> Vec<Owned> {
        found
            .entries
            .iter()
            .map(|entry| (entry.sequence, entry.at, entry.bytes.to_vec()))
            .collect()
    }

    proptest! {
        #[test]
        fn what_was_logged_and_noted_is_found(
            entries in prop::collection::vec((any::<u32>(), prop::collection::vec(any::<u8>(), 0..6000)), 0..9),
            flipped in any::<prop::sample::Index>(),
        ) {
            let entries = entries.into_iter().enumerate();
            let entries: Vec<Owned> = entries.map(|(order, (at, bytes))| (order as u64 + 3, at.into(), bytes)).collect();
            let (notes, logged): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(|entry| entry.0 % 3 == 0);
            let (mut log, mut notes) = (batch(5, 5, 3, &logged), noted(&notes));
            let found = read(&log, &notes, ID);
            prop_assert_eq!(owned(&found), entries.clone());
            prop_assert!(found.whole && found.number == 5 && found.sequence == entries.len().max(1) as u64 + 2);
            prop_assert!(read(&log, &notes, [8; 16]).entries.is_empty(), "of another log");
            let len = usize::try_from(u64::from_le_bytes(log[40..48].try_into().unwrap())).unwrap();
            log[flipped.index(len)] ^= 1;
            prop_assert_eq!(read(&log, &[], ID).number, 0, "damaged");
            if !notes.is_empty() {
                let at = flipped.index(notes.len());
                let count = read(&[], &notes, ID).entries.len();
                notes[at / 8 * 8..][..8].fill(0xee);
                // Damage in the padding destroys no note, so the count may stay the same.
                prop_assert!(read(&[], &notes, ID).entries.len() + 1 >= count);
            }
        }

        #[test]
        fn any_bytes_are_searched_without_panic(mut log in prop::collection::vec(any::<u8>(), 0..3 * BLOCK_BYTES)) {
            prop_assert!(read(&log, &log, ID).entries.is_empty());
            if log.len() >= HEADER_BYTES {
                log[..8].copy_from_slice(&BATCH_MAGIC);
                log[8..12].copy_from_slice(&VERSION.to_le_bytes());
            }
            prop_assert!(read(&log, &[], ID).entries.is_empty());
            if log.len() >= NOTE_BYTES {
                log[..4].copy_from_slice(&NOTE_MAGIC);
            }
            prop_assert!(read(&[], &log, ID).entries.is_empty());
            prop_assert_eq!(Label::decode(&log), None);
        }
    }

    #[test]
    fn the_newest_says_which_ones_count_and_none_of_them_may_be_missing() {
        let some = |sequence: u64| vec![(sequence, 1, vec![1; 5000])];
        let log = [
            batch(7, 6, 60, &some(70)),
            batch(8, 6, 65, &[]),
            batch(5, 3, 30, &some(50)),
            batch(6, 3, 30, &some(60)),
            batch(8, 6, 65, &[]),
        ];
        let notes = noted(&[(64, 2, vec![1]), (65, 3, vec![2]), (71, 4, vec![3])]);
        let read = |log: &[Vec<u8>]| {
            let log = log.concat();
            let found = read(&log, &notes, ID);
            let sequences: Vec<_> = found.entries.iter().map(|entry| entry.sequence).collect();
            (sequences, found.whole, found.sequence, found.head)
        };
        assert_eq!(read(&log), (vec![65, 70, 71], true, 71, 8));
        assert_eq!(read(&log[..3]), (vec![65, 70, 71], false, 71, 3), "6 is missing");
        assert_eq!(read(&[]), (vec![64, 65, 71], true, 71, 0));
    }

    #[test]
    fn a_label_is_read_as_it_was_written() {
        let label = Label {
            id: ID,
            data_len: 1 << 30,
            batches: 4096,
            notes: 100,
        };
        let mut block = label.encode();
        assert_eq!(Label::decode(&block), Some(label));
        assert_eq!(label.media_len(), Some((1 << 30) + 4198 * BLOCK));
        block[40] ^= 1;
        assert_eq!(Label::decode(&block), None);
    }
}
