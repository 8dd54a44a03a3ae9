//! Reads ranges of a snapshot into the caller's memory, and verifies them.
//!
//! A checksum covers a whole [section](crate::annex). The source sums the bytes of a section that
//! the caller does not want, so they need not cross the network.

use std::ops::Range;

use super::Reader;
use crate::checksum::Checksum;
use crate::finding::PayloadFault;
use crate::{Annex, ReadError, Seal, Source};

/// Shorter ranges and gaps are read through a buffer of this size, so that many small ones share a
/// round trip.
const BUFFER_BYTES: u64 = 128 << 10;

impl Reader {
    /// Fills each buffer with a snapshot's bytes from its offset on. After an error their content
    /// is not valid.
    ///
    /// # Errors
    /// [`ReadError::NoSuchSet`] if the snapshot was overwritten meanwhile; [`ReadError::Corrupt`];
    /// errors of the source.
    ///
    /// # Panics
    /// Unless the ranges lie inside the snapshot, in ascending order and without overlaps.
    pub fn read_ranges<S: Source>(
        &mut self,
        source: &mut S,
        (seal, annex): &(Seal, Annex),
        mut ranges: &mut [(u64, &mut [u8])],
    ) -> Result<(), ReadError<S::Error>> {
        while let Some((count, sections)) = first_run(annex, ranges) {
            let (payload, geometry) = (self.geometry().slot_offset(seal.slot), self.geometry().sequence);
            let summed =
                Pass::over(&mut self.map().over(source), payload, &sections).fill(&mut ranges[..count]);
            let fault = match summed {
                Ok(sum) if sum == annex.sum(sections.clone()) => {
                    ranges = &mut ranges[count..];
                    continue;
                }
                Ok(_) => PayloadFault::Checksum,
                Err(error) if S::is_unreadable(&error) => PayloadFault::Unreadable,
                Err(source) => {
                    let (offset, len) = (payload + sections.start, sections.end - sections.start);
                    return Err(ReadError::Source { offset, len, source });
                }
            };
            // A writer invalidates the seal before it overwrites the payload.
            let is_kept = self.head(source)?.snapshots().contains(&seal);
            if is_kept && self.geometry().sequence != geometry {
                // The region has grown.
                continue;
            }
            return Err(match is_kept {
                true => ReadError::Corrupt {
                    finding: self.snapshot_finding(seal, fault),
                },
                false => ReadError::NoSuchSet {
                    sequence: seal.sequence,
                },
            });
        }
        Ok(())
    }
}

/// The number of leading ranges whose sections are adjacent, and these sections.
fn first_run(annex: &Annex, ranges: &[(u64, &mut [u8])]) -> Option<(usize, Range<u64>)> {
    let mut widened = ranges
        .iter()
        .map(|(at, into)| annex.widened(*at..at + into.len() as u64));
    let (mut count, mut run) = (1, widened.next()?);
    for next in widened {
        if next.start > run.end {
            break;
        }
        (count, run.end) = (count + 1, next.end);
    }
    Some((count, run))
}

/// One pass over adjacent sections, which sums each of their bytes once.
struct Pass<'a, S> {
    source: &'a mut S,
    /// Offset of the payload in the region. All other offsets count from there.
    payload: u64,
    /// The bytes that are not summed yet.
    left: Range<u64>,
    /// The bytes right before `left`, if they were read through the buffer.
    buffer: Vec<u8>,
    checksum: Checksum,
}

impl<'a, S: Source> Pass<'a, S> {
    fn over(source: &'a mut S, payload: u64, sections: &Range<u64>) -> Self {
        Self {
            source,
            payload,
            left: sections.clone(),
            buffer: Vec::new(),
            checksum: Checksum::unseeded(),
        }
    }

    /// Fills the ranges, and returns the checksum of the sections.
    fn fill(mut self, ranges: &mut [(u64, &mut [u8])]) -> Result<u32, S::Error> {
        for (offset, into) in ranges {
            assert!(
                *offset + into.len() as u64 <= self.left.end,
                "inside the snapshot"
            );
            self.skip_to(*offset)?;
            let mut done = self.copy_buffered(*offset, into);
            if (1..BUFFER_BYTES).contains(&((into.len() - done) as u64)) {
                self.refill()?;
                done += self.copy_buffered(*offset + done as u64, &mut into[done..]);
            }
            if done < into.len() {
                let (at, rest) = (self.payload + self.left.start, &mut into[done..]);
                self.source.read_summed(at, rest, &mut self.checksum)?;
                self.passed(rest.len() as u64);
            }
        }
        self.skip_to(self.left.end)?;
        Ok(self.checksum.value())
    }

    /// Sums the bytes up to `offset`, and perhaps some more, which are then in the buffer.
    fn skip_to(&mut self, offset: u64) -> Result<(), S::Error> {
        let (at, gap) = (
            self.payload + self.left.start,
            offset.saturating_sub(self.left.start),
        );
        if gap >= BUFFER_BYTES && self.source.sum(at, gap, &mut self.checksum)? {
            self.passed(gap);
        }
        while self.left.start < offset {
            self.refill()?;
        }
        Ok(())
    }

    /// Copies what the buffer has from `offset` on, and returns how much that is.
    fn copy_buffered(&self, offset: u64, into: &mut [u8]) -> usize {
        let ahead = usize::try_from(self.left.start - offset).expect("64 bits");
        let count = ahead.min(into.len());
        into[..count].copy_from_slice(&self.buffer[self.buffer.len() - ahead..][..count]);
        count
    }

    fn refill(&mut self) -> Result<(), S::Error> {
        let len = BUFFER_BYTES.min(self.left.end - self.left.start);
        self.buffer.resize(usize::try_from(len).expect("a buffer"), 0);
        let at = self.payload + self.left.start;
        self.left.start += len;
        self.source.read_summed(at, &mut self.buffer, &mut self.checksum)
    }

    /// Records that `len` bytes were summed without the buffer.
    fn passed(&mut self, len: u64) {
        self.left.start += len;
        self.buffer.clear();
    }
}
