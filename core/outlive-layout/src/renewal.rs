//! Rewrites unreadable blocks in the journal's free space before the next writer reaches them.
//!
//! A partial write to such a block fails if the device must first read the rest of the block.

use std::ops::Range;

use crate::geometry::BLOCK_BYTES;
use crate::journal::{Journal, JournalPosition};
use crate::unread::{self, LINE_BYTES};
use crate::{ReadError, RegionWrite, Source};

/// Whole-block writes that replace the unreadable blocks between `place` and `tail` of the next
/// lap. The journal from `tail` to `place` must already have been read. If a block overlaps that
/// part, its readable bytes are kept.
pub(crate) fn renewals<S: Source>(
    source: &mut S,
    journal: &Journal,
    place: &JournalPosition,
    tail: u64,
) -> Result<Vec<RegionWrite>, ReadError<S::Error>> {
    let (geometry, map) = (journal.geometry(), journal.map());
    let end = geometry.size.max(geometry.ring_end()).max(map.end());
    let free = geometry.ring_len.saturating_sub(place.logical - tail);
    let room = geometry.ring_room(place.logical);
    let at = geometry.journal_offset(place.logical);
    let to_the_end = at..at + free.min(room);
    let from_the_start = geometry.ring_start..geometry.ring_start + free.saturating_sub(room);
    let mut renewals = Vec::new();
    for part in map.ranges(to_the_end).chain(map.ranges(from_the_start)) {
        for (offset, len) in unread::scan(source, part)?.ranges {
            renewals.push(renewal(source, offset..offset + len, end)?);
        }
    }
    Ok(renewals)
}

/// Zeroes for the `lost` range, together with the readable bytes around it in the same blocks.
/// The last block may be cut off at `end`.
fn renewal<S: Source>(
    source: &mut S,
    lost: Range<u64>,
    end: u64,
) -> Result<RegionWrite, ReadError<S::Error>> {
    let from = lost.start / BLOCK_BYTES * BLOCK_BYTES;
    let to = lost.end.next_multiple_of(BLOCK_BYTES).min(end);
    let mut bytes = vec![0; index(to - from)];
    for line in lines(from..lost.start).chain(lines(lost.end..to)) {
        let into = &mut bytes[index(line.start - from)..index(line.end - from)];
        match source.read_at(line.start, into) {
            Ok(()) => {}
            Err(error) if S::is_unreadable(&error) => into.fill(0),
            Err(source) => {
                return Err(ReadError::Source {
                    offset: line.start,
                    len: line.end - line.start,
                    source,
                });
            }
        }
    }
    Ok((from, bytes))
}

/// Splits a range at line boundaries.
fn lines(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let first = range.start / LINE_BYTES;
    (first..range.end.div_ceil(LINE_BYTES))
        .map(move |line| (line * LINE_BYTES).max(range.start)..((line + 1) * LINE_BYTES).min(range.end))
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a few blocks")
}
