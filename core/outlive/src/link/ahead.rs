//! Prefetching: reads that are made in one round trip, before the caller needs them.
//!
//! A takeover knows what it will read first, and its link serves repeated reads from the prefetched
//! bytes. This is only allowed while the region has no writer: the former owner is fenced, and the
//! new one has not begun. Any other reader takes them as a [`Batch`], and knows how old they are.

use std::time::{Duration, Instant};

use outlive_fabric::{Completion, Endpoint, FabricError, Outcome, RemoteKey};
use outlive_layout::checksum::Checksum;
use outlive_layout::geometry::{BLOCK_BYTES, SEALS_OFFSET};
use outlive_layout::{Batch, Cursor, Reader};

/// Offset and length of some bytes.
pub(super) type Range = (u64, u32);

/// What a reader reads first.
#[derive(Clone, Debug, Default)]
pub(crate) struct FirstReads {
    pub(crate) reads: Vec<Range>,
    /// A range that may hold only zeroes.
    pub(crate) blank: Option<Range>,
}

/// The bytes that were read.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    pieces: Vec<(u64, Vec<u8>)>,
    blank: Option<(Range, bool)>,
    pub(crate) took: Duration,
}

impl FirstReads {
    /// For a backup that has read up to this cursor.
    pub(crate) fn behind(reader: &Reader, cursor: &Cursor) -> Self {
        let (reads, blank) = reader.first_reads(cursor);
        Self::new(reads, blank)
    }

    pub(super) fn new(reads: [(u64, u64); 2], blank: (u64, u64)) -> Self {
        let range = |(offset, len)| Some((offset, u32::try_from(len).ok()?));
        Self {
            reads: reads.into_iter().filter_map(range).collect(),
            blank: range(blank),
        }
    }

    /// The head of a region with so many slots.
    pub(crate) fn head(slots: u32) -> Self {
        let len = u32::try_from(SEALS_OFFSET + u64::from(slots) * BLOCK_BYTES);
        Self::of(len.into_iter().map(|len| (0, len)).collect())
    }

    pub(super) fn of(reads: Vec<Range>) -> Self {
        Self { reads, blank: None }
    }

    /// Makes the reads, if there are any. A range that the unit refuses is left out: a later read
    /// of it gets the error.
    pub(crate) fn fetch(
        &self,
        endpoint: &mut dyn Endpoint,
        key: RemoteKey,
    ) -> Result<Option<Box<ReadAhead>>, FabricError> {
        if self.reads.is_empty() {
            return Ok(None);
        }
        let begun = Instant::now();
        let most = endpoint.max_op_bytes();
        let mut posted = Vec::new();
        for (offset, len) in self.reads.iter().filter(|(_, len)| *len <= most) {
            posted.push((endpoint.post_read(key, *offset, *len)?, *offset));
        }
        let mut summed = None;
        if let Some((offset, len)) = self.blank.filter(|(_, len)| (1..=most).contains(len)) {
            summed = Some((endpoint.post_checksum(key, offset, len)?, (offset, len)));
        }
        endpoint.flush()?;
        let blank = summed.map(|(_, (_, len))| Checksum::of_zeroes(len.into()).value());
        let mut ahead = ReadAhead::default();
        let mut completions = Vec::new();
        while endpoint.outstanding() > 0 {
            endpoint.wait(&mut completions, super::OPERATION_TIMEOUT)?;
            for Completion { op, result } in completions.drain(..) {
                match result {
                    Ok(Outcome::Read(bytes)) => {
                        let read = posted.iter().find(|(posted, _)| *posted == op);
                        ahead.pieces.extend(read.map(|(_, offset)| (*offset, bytes)));
                    }
                    Ok(Outcome::Checksum(sum)) => {
                        let range = summed.filter(|(posted, _)| *posted == op);
                        ahead.blank = range.map(|(_, range)| (range, Some(sum) == blank));
                    }
                    _ => {}
                }
            }
        }
        ahead.took = begun.elapsed();
        Ok(Some(Box::new(ahead)))
    }
}

impl ReadAhead {
    /// Adds the answers to `asked`, which has its blank range directly behind its last read.
    /// `None` stands for a refusal.
    pub(crate) fn extend(&mut self, asked: &FirstReads, mut answers: Vec<Option<Outcome>>) {
        if let ([.., Some(Outcome::Read(bytes)), Some(Outcome::Checksum(sum))], Some((_, len))) =
            (&mut answers[..], asked.blank)
            && *sum == Checksum::of_zeroes(len.into()).value()
        {
            bytes.resize(bytes.len() + len as usize, 0);
        }
        for ((offset, _), answer) in asked.reads.iter().zip(answers) {
            if let Some(Outcome::Read(bytes)) = answer {
                self.pieces.push((*offset, bytes));
            }
        }
    }

    /// `None` unless both reads were made.
    pub(super) fn into_batch(self) -> Option<Batch> {
        let [(_, first), (_, second)] = self.pieces.try_into().ok()?;
        Some(Batch {
            pieces: [first, second],
            is_blank: self.blank.is_some_and(|(_, is_blank)| is_blank),
        })
    }

    /// These bytes, if they were read.
    pub(crate) fn bytes(&self, offset: u64, len: usize) -> Option<&[u8]> {
        self.pieces.iter().find_map(|(start, bytes)| {
            let from = usize::try_from(offset.checked_sub(*start)?).ok()?;
            bytes.get(from..)?.get(..len)
        })
    }

    /// Whether the unit has answered so many reads.
    pub(super) fn has_pieces(&self, count: usize) -> bool {
        self.pieces.len() == count
    }

    /// Copies these bytes, if they were read.
    pub(crate) fn read(&self, offset: u64, into: &mut [u8]) -> bool {
        let found = self.bytes(offset, into.len());
        if let Some(found) = found {
            into.copy_from_slice(found);
        }
        found.is_some()
    }

    /// Whether the range holds only zeroes, if that is known.
    pub(crate) fn is_blank(&self, offset: u64, len: u64) -> Option<bool> {
        if let Some(bytes) = self.bytes(offset, usize::try_from(len).ok()?) {
            return Some(bytes.iter().all(|byte| *byte == 0));
        }
        let (range, is_blank) = self.blank?;
        (u64::from(range.1) == len && range.0 == offset).then_some(is_blank)
    }
}
