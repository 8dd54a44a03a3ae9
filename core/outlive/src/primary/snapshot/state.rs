//! A state that is being saved, in chunks with a checksum each.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::io::IoSlice;
use std::ops::Range;
use std::thread;

use bytes::Bytes;
use outlive_layout::checksum::Checksum;

use crate::primary::bounds::{LARGE_STATE_BYTES, SNAPSHOT_CHUNK_BYTES};

/// Smaller parts are copied together, so that a chunk never has many.
const PART_BYTES: usize = 16 << 10;
/// Most parts of a chunk. Of two neighbours, one is large. Those at both ends can belong to other
/// chunks, too.
const MOST_PARTS: usize = 2 * SNAPSHOT_CHUNK_BYTES / PART_BYTES + 2;
/// Room for the parts of a chunk.
pub(in crate::primary) type Slices<'a> = [IoSlice<'a>; MOST_PARTS];

pub(in crate::primary) fn no_slices<'a>() -> Slices<'a> {
    [IoSlice::new(&[]); MOST_PARTS]
}

/// A range of the bytes of these slices.
pub(in crate::primary) fn part_of<'a>(
    slices: &'a [IoSlice<'a>],
    range: Range<usize>,
) -> Cow<'a, [IoSlice<'a>]> {
    if range.len() == slices.iter().map(|slice| slice.len()).sum::<usize>() {
        return Cow::Borrowed(slices);
    }
    let mut before = 0;
    let cut = |slice: &'a IoSlice<'a>| {
        let [start, end] = [range.start, range.end].map(|at| at.saturating_sub(before).min(slice.len()));
        before += slice.len();
        (start < end).then(|| IoSlice::new(&slice[start..end]))
    };
    slices.iter().filter_map(cut).collect()
}

/// The state that is being saved. A chunk's checksum is computed when it is first needed.
pub(in crate::primary) struct State {
    /// In order. None is empty.
    parts: Vec<Part>,
    len: usize,
    sums: Vec<OnceCell<Checksum>>,
    /// Chunks whose checksum was computed ahead of time.
    ahead: usize,
    /// Its memory could change.
    is_lent: bool,
}

#[derive(Clone)]
struct Part {
    /// Bytes before it.
    before: usize,
    bytes: Bytes,
}

impl State {
    /// A state that is the concatenation of these parts.
    pub(in crate::primary) fn new(parts: impl IntoIterator<Item = Bytes>) -> Self {
        let (parts, len) = joined(parts);
        let sums = (0..len.div_ceil(SNAPSHOT_CHUNK_BYTES))
            .map(|_| OnceCell::new())
            .collect();
        Self {
            parts,
            len,
            sums,
            ahead: 0,
            is_lent: false,
        }
    }

    /// Marks the memory as one that could change.
    pub(super) fn lent(mut self) -> Self {
        self.is_lent = true;
        self
    }

    pub(in crate::primary) fn is_lent(&self) -> bool {
        self.is_lent
    }

    /// The same memory, whose checksums are computed anew.
    pub(super) fn unsummed(&self) -> Self {
        Self {
            parts: self.parts.clone(),
            sums: vec![OnceCell::new(); self.chunks()],
            ahead: 0,
            ..*self
        }
    }

    /// Whether a lent chunk differs from what was summed.
    pub(in crate::primary) fn has_changed(&self, index: usize) -> bool {
        let now = || self.parts_of(index).fold(Checksum::unseeded(), Checksum::with);
        self.is_lent && self.sum(index).value() != now().value()
    }

    /// Bytes of the whole state.
    pub(in crate::primary) fn len(&self) -> usize {
        self.len
    }

    /// Number of chunks.
    pub(in crate::primary) fn chunks(&self) -> usize {
        self.sums.len()
    }

    /// The bytes of a chunk, to be sent. The slices are put into `room`.
    ///
    /// A large state is not in the processor's cache. Its chunk is summed now, so that it is
    /// fetched from memory once, for the checksum and for sending. A lent chunk is summed now, too,
    /// so that a change can be told from damage at the unit.
    pub(in crate::primary) fn chunk<'a, 'r>(
        &'a self,
        index: usize,
        room: &'r mut Slices<'a>,
    ) -> &'r [IoSlice<'a>] {
        if self.len >= LARGE_STATE_BYTES || self.is_lent {
            self.sum(index);
        }
        let mut count = 0;
        for (slice, part) in room.iter_mut().zip(self.parts_of(index)) {
            *slice = IoSlice::new(part);
            count += 1;
        }
        &room[..count]
    }

    /// The checksum of a single chunk.
    pub(in crate::primary) fn sum(&self, index: usize) -> &Checksum {
        self.sums[index].get_or_init(|| self.parts_of(index).fold(Checksum::unseeded(), Checksum::with))
    }

    /// Computes the checksum of one more chunk ahead of time, for a caller that has nothing else to
    /// do.
    pub(in crate::primary) fn run_ahead(&mut self) {
        if self.ahead < self.chunks() {
            self.sum(self.ahead);
            self.ahead += 1;
        }
    }

    fn parts_of(&self, index: usize) -> impl Iterator<Item = &[u8]> {
        self.ranges_of(index).map(|(part, range)| &part[range])
    }

    /// The parts that a chunk has bytes of, and which bytes.
    pub(super) fn ranges_of(&self, index: usize) -> impl Iterator<Item = (&Bytes, Range<usize>)> {
        let begin = index * SNAPSHOT_CHUNK_BYTES;
        let end = self.len.min(begin + SNAPSHOT_CHUNK_BYTES);
        let first = self
            .parts
            .partition_point(|part| part.before + part.bytes.len() <= begin);
        let parts = self.parts[first..]
            .iter()
            .take_while(move |part| part.before < end);
        parts.map(move |part| {
            let until = part.bytes.len().min(end - part.before);
            (&part.bytes, begin.saturating_sub(part.before)..until)
        })
    }
}

impl Drop for State {
    /// Freeing the memory takes a tenth of the time that sending it takes, so another thread frees
    /// a large state. If the caller has kept a handle, that becomes the only one again immediately.
    fn drop(&mut self) {
        if self.len >= LARGE_STATE_BYTES && self.parts.iter().all(|part| part.bytes.is_unique()) {
            let parts = std::mem::take(&mut self.parts);
            let thread = thread::Builder::new().name("outlive-state".into());
            // Without a thread, the memory is freed here.
            let _ = thread.spawn(move || drop(parts));
        }
    }
}

/// Copies small parts together. Also returns how many bytes there are.
fn joined(parts: impl IntoIterator<Item = Bytes>) -> (Vec<Part>, usize) {
    let (mut joined, mut len) = (Vec::new(), 0);
    let mut add = |bytes: Bytes| {
        if !bytes.is_empty() {
            let before = len;
            len += bytes.len();
            joined.push(Part { before, bytes });
        }
    };
    let mut small = Vec::new();
    let mut parts = parts.into_iter().peekable();
    while let Some(part) = parts.next() {
        // Alone, a small part is no reason for a copy.
        let is_alone = small.is_empty() && parts.peek().is_none();
        if part.len() < PART_BYTES && !is_alone {
            small.extend_from_slice(&part);
            continue;
        }
        add(std::mem::take(&mut small).into());
        add(part);
    }
    add(small.into());
    (joined, len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::primary::snapshot::payload::Payload;

    #[test]
    fn chunks_have_the_checksum_of_the_whole_and_all_memory_is_given_back() {
        for length in [
            0,
            1,
            SNAPSHOT_CHUNK_BYTES,
            SNAPSHOT_CHUNK_BYTES + 7,
            LARGE_STATE_BYTES + 7,
        ] {
            let bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
            let whole = Checksum::unseeded().with(b"seed").with(&bytes).value();
            for part_bytes in [length.max(1), PART_BYTES - 1, PART_BYTES, 300_000] {
                let parts = bytes.chunks(part_bytes).map(Bytes::copy_from_slice);
                let kept: Vec<_> = parts.collect();
                let state = State::new(kept.iter().cloned());
                let mut room = no_slices();
                let mut chunks = Vec::new();
                for index in 0..state.chunks() {
                    let slices = state.chunk(index, &mut room).iter();
                    chunks.extend(slices.flat_map(|slice| slice.iter().copied()));
                }
                assert_eq!((state.len(), &chunks), (length, &bytes));
                let payload = Payload::Whole(state);
                assert_eq!(
                    payload.checksum(Checksum::unseeded().with(b"seed")).value(),
                    whole
                );
                drop(payload);
                assert!(kept.iter().all(Bytes::is_unique), "{length} bytes are still used");
            }
        }
    }

    #[test]
    fn a_chunk_never_has_more_parts_than_there_is_room_for() {
        let part = Bytes::from_static(&[1; 100]);
        let large = Bytes::from_static(&[2; PART_BYTES]);
        for small in [1, 2] {
            let parts = (0..10_000).flat_map(|_| {
                let small = std::iter::repeat_n(part.clone(), small);
                small.chain([large.clone()])
            });
            let state = State::new(parts);
            for index in 0..state.chunks() {
                let parts = state.parts_of(index).count();
                assert!(parts <= MOST_PARTS, "{parts}");
            }
        }
    }
}
