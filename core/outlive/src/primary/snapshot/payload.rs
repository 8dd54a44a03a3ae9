//! The payload of a save: a state in memory, or one that is still being written.

mod chunk;

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;

use outlive_fabric::verbs::{Buffer, Lender};
use outlive_layout::checksum::{Behind, Checksum};
use outlive_layout::{Annex, ExtentMap};

pub(in crate::primary) use self::chunk::{Chunk, ChunkPool};
use super::state::{Slices, State};
use crate::primary::bounds::SNAPSHOT_CHUNK_BYTES;

/// Why a save of changed memory fails.
pub(in crate::primary) const CHANGED: &str =
    "its memory changed while it was sent; save a copy, or wait for the commit before changing it";

/// The payload of a snapshot, in chunks.
pub(in crate::primary) enum Payload {
    Whole(State),
    Streamed(Stream),
}

/// A state that arrives chunk by chunk. Only chunks that the unit has not confirmed are kept.
#[derive(Default)]
pub(in crate::primary) struct Stream {
    /// The chunks that the unit has not confirmed.
    kept: VecDeque<Chunk>,
    sent: Vec<Sent>,
    len: usize,
    is_complete: bool,
    /// Its source can be asked for all of it again.
    rewinds: bool,
}

/// Where a chunk belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::primary) enum Destination {
    /// Behind the earlier chunks of the snapshot's payload.
    Payload,
    /// At this offset of the region's data, outside of the snapshot.
    RawPart(u64),
}

/// What remains of a chunk after it was confirmed.
struct Sent {
    sum: Checksum,
    destination: Destination,
    /// Payload bytes before it.
    before: usize,
    len: usize,
}

impl Payload {
    /// Bytes so far.
    pub(in crate::primary) fn len(&self) -> usize {
        match self {
            Self::Whole(state) => state.len(),
            Self::Streamed(stream) => stream.len,
        }
    }

    /// Chunks so far.
    pub(in crate::primary) fn chunks(&self) -> usize {
        match self {
            Self::Whole(state) => state.chunks(),
            Self::Streamed(stream) => stream.sent.len(),
        }
    }

    /// Payload bytes in the first `count` chunks.
    pub(in crate::primary) fn bytes_in(&self, count: usize) -> u64 {
        let bytes = match self {
            Self::Whole(state) => state.len().min(count * SNAPSHOT_CHUNK_BYTES),
            Self::Streamed(stream) => stream.sent.get(count).map_or(stream.len, |sent| sent.before),
        };
        bytes as u64
    }

    /// Where a chunk lies in the region's data, if the payload has the address `payload`.
    pub(in crate::primary) fn ranges<'a>(
        &self,
        index: usize,
        payload: u64,
        map: &'a ExtentMap,
    ) -> impl Iterator<Item = Range<u64>> + use<'a> {
        let in_raw_part = match self {
            Self::Streamed(stream)
                if let Sent {
                    destination: Destination::RawPart(offset),
                    len,
                    ..
                } = stream.sent[index] =>
            {
                Some(offset..offset + len as u64)
            }
            _ => None,
        };
        map.ranges(payload + self.bytes_in(index)..payload + self.bytes_in(index + 1))
            .chain(in_raw_part)
    }

    /// Whether all chunks have arrived.
    pub(in crate::primary) fn is_complete(&self) -> bool {
        match self {
            Self::Whole(_) => true,
            Self::Streamed(stream) => stream.is_complete,
        }
    }

    /// Whether the payload can be sent again from the beginning.
    pub(in crate::primary) fn can_start_over(&self) -> bool {
        matches!(
            self,
            Self::Whole(_) | Self::Streamed(Stream { rewinds: true, .. })
        )
    }

    /// Goes back to the beginning, if it [can](Self::can_start_over).
    pub(in crate::primary) fn start_over(&mut self) {
        if let Self::Streamed(stream @ Stream { rewinds: true, .. }) = self {
            *stream = Stream::rewinding();
        }
    }

    /// The bytes of a chunk, which must not be [confirmed](Self::confirmed) yet. The slices are put
    /// into `room`.
    pub(in crate::primary) fn chunk<'a, 'r>(
        &'a self,
        index: usize,
        room: &'r mut Slices<'a>,
    ) -> &'r [IoSlice<'a>] {
        match self {
            Self::Whole(state) => state.chunk(index, room),
            Self::Streamed(stream) => {
                room[0] = IoSlice::new(&stream.kept[index - stream.confirmed()]);
                &room[..1]
            }
        }
    }

    /// The memory of that [chunk](Self::chunk), for an adapter to borrow.
    pub(in crate::primary) fn buffers<'a>(&'a self, index: usize, lender: &'a mut Lender) -> &'a [Buffer] {
        match self {
            Self::Whole(state) => lender.lend(state.ranges_of(index)),
            Self::Streamed(stream) => stream.kept[index - stream.confirmed()].buffers(),
        }
    }

    /// The checksum of a single chunk.
    pub(in crate::primary) fn sum(&self, index: usize) -> &Checksum {
        match self {
            Self::Whole(state) => state.sum(index),
            Self::Streamed(stream) => &stream.sent[index].sum,
        }
    }

    /// The unit has confirmed the first `count` chunks.
    pub(in crate::primary) fn confirmed(&mut self, count: usize) {
        if let Self::Streamed(stream) = self {
            let more = count.saturating_sub(stream.confirmed());
            stream.kept.drain(..more).for_each(Chunk::recycle);
        }
    }

    /// As [`State::run_ahead`]. A stream's chunks come with their checksums.
    pub(in crate::primary) fn run_ahead(&mut self) {
        if let Self::Whole(state) = self {
            state.run_ahead();
        }
    }

    /// Extends `checksum` by the whole payload.
    pub(in crate::primary) fn checksum(&self, mut checksum: Checksum) -> Checksum {
        let behind_chunk = Behind::new(SNAPSHOT_CHUNK_BYTES);
        for (number, sum) in self.sums().enumerate() {
            match self.len() - number * SNAPSHOT_CHUNK_BYTES {
                SNAPSHOT_CHUNK_BYTES.. => checksum.append(&sum, &behind_chunk),
                last => checksum.append(&sum, &Behind::new(last)),
            }
        }
        checksum
    }

    /// The annex for the whole payload.
    pub(in crate::primary) fn annex(&self, label: &str) -> Annex {
        let sums: Vec<_> = self.sums().collect();
        Annex::new(label, self.len() as u64, SNAPSHOT_CHUNK_BYTES as u64, &sums)
    }

    /// The checksums of the chunks, without those that go to the raw part.
    fn sums(&self) -> impl Iterator<Item = Checksum> {
        let is_payload = move |index: &usize| match self {
            Self::Whole(_) => true,
            Self::Streamed(stream) => stream.sent[*index].destination == Destination::Payload,
        };
        (0..self.chunks())
            .filter(is_payload)
            .map(|index| *self.sum(index))
    }
}

impl Stream {
    /// A stream whose source can be asked for all of it again.
    pub(super) fn rewinding() -> Self {
        Self {
            rewinds: true,
            ..Self::default()
        }
    }

    /// Adds the next chunk. All chunks of the payload except the last have the full size.
    pub(in crate::primary) fn push(&mut self, chunk: Chunk, sum: Checksum, destination: Destination) {
        self.sent.push(Sent {
            sum,
            destination,
            before: self.len,
            len: chunk.len(),
        });
        if destination == Destination::Payload {
            self.len += chunk.len();
        }
        self.kept.push_back(chunk);
    }

    /// Marks the payload as complete.
    pub(in crate::primary) fn complete(&mut self) {
        self.is_complete = true;
    }

    /// Chunks in memory.
    pub(in crate::primary) fn kept(&self) -> usize {
        self.kept.len()
    }

    fn confirmed(&self) -> usize {
        self.sent.len() - self.kept.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::primary::snapshot::state::no_slices;

    #[test]
    fn a_stream_has_the_checksum_of_the_whole_also_of_what_it_no_longer_keeps() {
        for length in [0, 1, SNAPSHOT_CHUNK_BYTES, 3 * SNAPSHOT_CHUNK_BYTES + 7] {
            let bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
            let mut stream = Stream::default();
            for chunk in bytes.chunks(SNAPSHOT_CHUNK_BYTES) {
                let sum = Checksum::unseeded().with(chunk);
                stream.push(chunk.to_vec().into(), sum, Destination::RawPart(7));
                stream.push(chunk.to_vec().into(), sum, Destination::Payload);
            }
            let mut payload = Payload::Streamed(stream);
            let count = payload.chunks();
            payload.confirmed(count / 2);
            if count > 0 {
                let begin = (count / 2 - 1) * SNAPSHOT_CHUNK_BYTES;
                let room = &mut no_slices();
                assert_eq!(*payload.chunk(count - 1, room)[0], bytes[begin..]);
                let last = 100 + begin as u64..100 + length as u64;
                let ranges = |index| {
                    payload
                        .ranges(index, 100, &ExtentMap::default())
                        .collect::<Vec<_>>()
                };
                assert_eq!(ranges(count - 1), [last]);
                assert_eq!(ranges(count - 2)[0].start, 7);
                assert_eq!(payload.bytes_in(count - 1), begin as u64);
            }
            assert_eq!(payload.bytes_in(count), length as u64);
            let whole = Checksum::unseeded().with(b"seed").with(&bytes).value();
            assert_eq!(
                payload.checksum(Checksum::unseeded().with(b"seed")).value(),
                whole
            );
        }
    }
}
