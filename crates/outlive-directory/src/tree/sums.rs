//! Checksums of what each chunk of a file holds. No system call is made here.
//!
//! The host's disk may return other bytes than it was given, maybe months later. Neither the
//! program nor a snapshot may get those, since both would replace the region's intact copy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::change::is_zero;
use crate::chunks::{Chunk, sum};

#[derive(Clone, Debug)]
pub(crate) struct Sums {
    /// The chunks in the last snapshot that this host knows. `None` for a file that was found in a
    /// directory, until it is first saved.
    saved: Option<Arc<[Chunk]>>,
    /// The chunks that were written since.
    written: BTreeMap<u64, Span>,
}

/// The beginning of a chunk, which is followed by zeros.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Span {
    end: usize,
    /// A CRC-32C, since an append can continue that.
    sum: u32,
}

/// What a chunk must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    Saved(Chunk),
    Written(Span),
    Unknown,
}

impl Expected {
    pub(super) const ZEROS: Self = Self::Written(Span { end: 0, sum: 0 });

    /// `bytes` are a whole chunk, filled up with zeros.
    pub(crate) fn admits(&self, bytes: &[u8]) -> bool {
        match *self {
            Self::Saved(chunk) => sum(bytes) == chunk.sum,
            Self::Written(Span { end, sum }) => {
                let (written, rest) = bytes.split_at(end);
                crc32c::crc32c(written) == sum && is_zero(rest)
            }
            Self::Unknown => true,
        }
    }
}

impl Default for Sums {
    fn default() -> Self {
        Self {
            saved: Some(Arc::default()),
            written: BTreeMap::new(),
        }
    }
}

impl Sums {
    /// The chunks that the last snapshot has.
    pub(crate) fn saved(&self) -> &[Chunk] {
        self.saved.as_deref().unwrap_or_default()
    }

    pub(super) fn in_snapshot(&self, index: u64) -> Expected {
        let Some(saved) = &self.saved else {
            return Expected::Unknown;
        };
        let found = saved.binary_search_by_key(&index, |chunk| chunk.index);
        found.map_or(Expected::ZEROS, |at| Expected::Saved(saved[at]))
    }

    pub(super) fn since_snapshot(&self, index: u64) -> Option<Expected> {
        self.written.get(&index).copied().map(Expected::Written)
    }

    /// The checksum that a write of `piece` within a chunk goes on from, if the chunk's other bytes
    /// need not be read for that. So many bytes of the chunk are within the file.
    fn start_of(&self, index: u64, piece: &Range<usize>, filled: usize) -> Option<u32> {
        if piece.start == 0 && piece.end >= filled {
            return Some(0);
        }
        let span = self.written.get(&index).filter(|span| span.end == piece.start);
        span.map(|span| span.sum)
    }

    /// The chunks whose other bytes must be read to sum up a write to a file of this size.
    pub(super) fn edges(&self, bytes: Range<u64>, size: u64, chunk_bytes: u64) -> Vec<u64> {
        let is_edge = |(index, piece): &(u64, Range<usize>)| {
            self.start_of(*index, piece, filled(*index, size, chunk_bytes))
                .is_none()
        };
        pieces(bytes, chunk_bytes)
            .filter(is_edge)
            .map(|(index, _)| index)
            .collect()
    }

    /// Takes in a write to a file of this size. Its [edges](Self::edges) become unknown.
    pub(super) fn note(&mut self, offset: u64, mut bytes: &[u8], size: u64, chunk_bytes: u64) {
        for (index, piece) in pieces(offset..offset + bytes.len() as u64, chunk_bytes) {
            let (written, rest) = bytes.split_at(piece.len());
            bytes = rest;
            match self.start_of(index, &piece, filled(index, size, chunk_bytes)) {
                Some(start) => {
                    let (end, sum) = (piece.end, crc32c::crc32c_append(start, written));
                    self.written.insert(index, Span { end, sum });
                }
                None => _ = self.written.remove(&index),
            }
        }
    }

    /// A chunk holds these bytes, and zeros after them.
    pub(super) fn set(&mut self, index: u64, bytes: &[u8]) {
        let (end, sum) = (bytes.len(), crc32c::crc32c(bytes));
        self.written.insert(index, Span { end, sum });
    }

    /// Forgets chunks that were cleared in whole or in part.
    pub(super) fn forget(&mut self, chunks: Range<u64>) {
        self.written.extract_if(chunks, |_, _| true).for_each(drop);
    }

    /// Goes on from another snapshot, which lacks the chunks for which `is_later` holds.
    pub(super) fn rebase(&mut self, saved: Option<Arc<[Chunk]>>, is_later: impl Fn(u64) -> bool) {
        self.saved = saved;
        self.written.retain(|index, _| is_later(*index));
    }
}

/// How many bytes of a chunk are within a file of this size.
pub(crate) fn filled(index: u64, size: u64, chunk_bytes: u64) -> usize {
    length(size.saturating_sub(index * chunk_bytes).min(chunk_bytes))
}

/// The part of these bytes of a file that lies in one chunk, counted from that chunk's start.
pub(crate) fn within(index: u64, bytes: &Range<u64>, chunk_bytes: u64) -> Range<usize> {
    filled(index, bytes.start, chunk_bytes)..filled(index, bytes.end, chunk_bytes)
}

fn pieces(bytes: Range<u64>, chunk_bytes: u64) -> impl Iterator<Item = (u64, Range<usize>)> {
    let touched = bytes.start / chunk_bytes..bytes.end.div_ceil(chunk_bytes);
    let pieces = touched.map(move |index| (index, within(index, &bytes, chunk_bytes)));
    pieces.filter(|(_, piece)| !piece.is_empty())
}

/// The length of a buffer for so many bytes of a file.
pub(crate) fn length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
