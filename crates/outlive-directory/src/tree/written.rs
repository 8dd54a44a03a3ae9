//! Checksums of what was written to a file since the last snapshot.
//!
//! The next snapshot reads these bytes from the host's disk, maybe months later, and then replaces
//! the journal that has them intact. So it verifies them first.

use std::collections::BTreeMap;
use std::ops::Range;

/// One span for each chunk: the last write to it, with those that it has continued. That is all of
/// the chunk for programs that write pages or append.
#[derive(Clone, Debug, Default)]
pub(crate) struct Written(BTreeMap<u64, Span>);

/// Bytes within a chunk.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    start: usize,
    end: usize,
    /// A CRC-32C, since an append can continue that.
    sum: u32,
}

/// A span that holds more than the bytes of a write.
pub(crate) struct Around {
    /// Its bytes before those of the write.
    pub(crate) before: usize,
    pub(crate) length: usize,
    pub(crate) sum: u32,
}

impl Written {
    pub(super) fn note(&mut self, mut offset: u64, mut bytes: &[u8], chunk_bytes: u64) {
        let length = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        while !bytes.is_empty() {
            let start = length(offset % chunk_bytes);
            let (piece, rest) = bytes.split_at(bytes.len().min(length(chunk_bytes) - start));
            let span = self.0.entry(offset / chunk_bytes).or_default();
            if span.end != start {
                (span.start, span.sum) = (start, 0);
            }
            (span.end, span.sum) = (start + piece.len(), crc32c::crc32c_append(span.sum, piece));
            (offset, bytes) = (offset + piece.len() as u64, rest);
        }
    }

    /// The span of which a write of so many bytes would change only a part.
    pub(crate) fn around(&self, offset: u64, bytes: usize, chunk_bytes: u64) -> Option<Around> {
        let Span { start, end, sum } = *self.0.get(&(offset / chunk_bytes))?;
        let before = usize::try_from(offset % chunk_bytes).ok()?.checked_sub(start)?;
        let length = end - start;
        (bytes < length && before + bytes <= length).then_some(Around { before, length, sum })
    }

    /// Forgets chunks that were cleared in whole or in part.
    pub(super) fn forget(&mut self, chunks: Range<u64>) {
        self.0.extract_if(chunks, |_, _| true).for_each(drop);
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(u64) -> bool) {
        self.0.retain(|chunk, _| is_needed(*chunk));
    }

    /// Whether a whole chunk lacks what was written to it.
    pub(crate) fn contradicts(&self, chunk: u64, bytes: &[u8]) -> bool {
        let span = self.0.get(&chunk);
        span.is_some_and(|span| bytes.get(span.start..span.end).map(crc32c::crc32c) != Some(span.sum))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_writes_verify_and_appends_are_covered_in_whole() {
        let (mut file, mut written) = ([0; 64], Written::default());
        for step in 0..2000_usize {
            let (offset, is_append) = if step < 12 {
                (5 * step, true)
            } else {
                (step * 37 % 44, false)
            };
            let bytes = vec![step.to_le_bytes()[0] | 1; if is_append { 5 } else { step % 21 }];
            file[offset..][..bytes.len()].copy_from_slice(&bytes);
            written.note(offset as u64, &bytes, 16);
            let is_damaged = |file: &[u8]| {
                (0..)
                    .zip(file.chunks(16))
                    .any(|(at, it)| written.contradicts(at, it))
            };
            assert!(!is_damaged(&file), "{step}");
            for at in if is_append { 0 } else { offset }..offset + bytes.len() {
                let mut rotten = file;
                rotten[at] ^= 4;
                assert!(is_damaged(&rotten), "{step} {at}");
            }
        }
    }
}
