//! Sets that are not committed yet, kept so that they can be written again after a lost connection.
//!
//! Their bytes lie in reused blocks, in the order in which they will lie in the journal. Keeping a
//! set therefore costs one copy and no allocation, and adjacent sets can be sent as one write. An
//! RDMA adapter sends to all mirrors from these blocks.

use std::collections::VecDeque;
use std::ops::Range;

use outlive_fabric::verbs::{Block, Buffer, SpareBlocks};
use outlive_layout::SetPlan;
use outlive_layout::set::{SET_ALIGN, SET_HEADER_BYTES};

/// What is between a set and the next one.
const PADDING: [u8; 8] = [0; 8];
const _: () = assert!(PADDING.len() as u64 == SET_ALIGN);

/// A kept write, without its bytes. A set is one write; the wrap mark before it, which sends
/// readers to the start of the journal's ring, is another.
#[derive(Clone, Copy, Debug)]
pub(in crate::primary) struct KeptWrite {
    /// Index of the set that it belongs to.
    pub(in crate::primary) index: u64,
    /// Index of the last set that is complete once this is written.
    through: u64,
    pub(in crate::primary) sequence: u64,
    /// The journal's head behind that set.
    pub(in crate::primary) head: u64,
    /// Its address, which the channel translates.
    offset: u64,
    bytes: usize,
    /// Its block, counted from the first one that was ever used, and its offset there.
    block: u64,
    at: usize,
}

/// Writes that may have to be sent again, oldest first.
#[derive(Debug, Default)]
pub(in crate::primary) struct ResendBuffer {
    writes: VecDeque<KeptWrite>,
    blocks: VecDeque<Block>,
    /// The number of the first of them.
    first_block: u64,
    bytes: usize,
    spare: SpareBlocks,
}

/// One contiguous write to the region: a set, a wrap mark, or several adjacent ones. A set that
/// is not kept yet has three pieces: header, payload and padding.
#[derive(Clone, Copy, Debug)]
pub(in crate::primary) struct SetWrite<'a> {
    pub(in crate::primary) offset: u64,
    pub(in crate::primary) parts: [&'a [u8]; 3],
    /// The memory of the parts, if an adapter may borrow it.
    pub(in crate::primary) buffers: &'a [Buffer],
    /// Index of the first set that it has bytes of.
    pub(in crate::primary) first: u64,
    /// Index of the last set that is complete once this is written.
    pub(in crate::primary) through: u64,
}

impl ResendBuffer {
    pub(in crate::primary) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Bytes that are kept.
    pub(in crate::primary) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(in crate::primary) fn back(&self) -> Option<&KeptWrite> {
        self.writes.back()
    }

    /// Keeps a planned set, behind which the journal's head is `head`. Returns how many bytes are
    /// written for it.
    pub(in crate::primary) fn push(
        &mut self,
        index: u64,
        plan: &SetPlan,
        payload: &[u8],
        head: u64,
    ) -> usize {
        let (wrap, set) = SetWrite::of(index, plan, payload);
        let mut keep = |write: &SetWrite<'_>| {
            let bytes = write.len();
            if self.blocks.back().is_none_or(|last| last.room() < bytes) {
                self.blocks.push_back(self.spare.take(bytes));
            }
            let last = self.blocks.len() - 1;
            let block = &mut self.blocks[last];
            let at = block.len();
            let parts = write.parts.iter().filter(|part| !part.is_empty());
            parts.for_each(|part| block.append(part));
            self.bytes += bytes;
            self.writes.push_back(KeptWrite {
                index,
                through: write.through,
                sequence: plan.sequence,
                head,
                offset: write.offset,
                bytes,
                block: self.first_block + last as u64,
                at,
            });
            bytes
        };
        wrap.as_ref().map_or(0, &mut keep) + keep(&set)
    }

    /// Drops every set up to that index. Returns the last of them.
    pub(super) fn pop_through(&mut self, index: u64) -> Option<KeptWrite> {
        let count = self.writes.partition_point(|write| write.index <= index);
        self.bytes -= self.writes.range(..count).map(|write| write.bytes).sum::<usize>();
        let last = self.writes.drain(..count).next_back()?;
        while self
            .writes
            .front()
            .is_none_or(|oldest| oldest.block > self.first_block)
            && let Some(block) = self.blocks.pop_front()
        {
            self.first_block += 1;
            self.spare.give_back(block);
        }
        Some(last)
    }

    /// The writes for the sets from index `first` on, in order. Adjacent ones in one block are
    /// merged, up to `most` bytes.
    pub(in crate::primary) fn writes_since(
        &self,
        first: u64,
        most: usize,
    ) -> impl Iterator<Item = SetWrite<'_>> {
        let older = self.writes.partition_point(|write| write.index < first);
        let mut newer = self.writes.range(older..).peekable();
        std::iter::from_fn(move || {
            let begin = newer.next()?;
            let (mut len, mut through) = (begin.bytes, begin.through);
            while let Some(next) = newer.next_if(|next| {
                next.block == begin.block
                    && next.offset == begin.offset + len as u64
                    && len + next.bytes <= most
            }) {
                len += next.bytes;
                through = next.through;
            }
            let block = &self.blocks[usize::try_from(begin.block - self.first_block).expect("it is kept")];
            Some(SetWrite {
                offset: begin.offset,
                parts: [&block[begin.at..begin.at + len], &[], &[]],
                buffers: block.buffers(),
                first: begin.index,
                through,
            })
        })
    }
}

impl Clone for ResendBuffer {
    fn clone(&self) -> Self {
        Self {
            writes: self.writes.clone(),
            blocks: self.blocks.clone(),
            spare: SpareBlocks::default(),
            ..*self
        }
    }
}

impl<'a> SetWrite<'a> {
    /// The writes for a planned set, which borrow its payload: the wrap mark, if the set needs one,
    /// and the set.
    pub(in crate::primary) fn of(index: u64, plan: &'a SetPlan, payload: &'a [u8]) -> (Option<Self>, Self) {
        let wrap = plan.wrap.as_ref().map(|wrap| Self {
            offset: wrap.offset,
            parts: [&wrap.header, &[], &[]],
            buffers: &[],
            first: index,
            through: index - 1,
        });
        let set = Self {
            offset: plan.offset,
            parts: [&plan.header, payload, padding(payload.len())],
            buffers: &[],
            first: index,
            through: index,
        };
        (wrap, set)
    }

    pub(in crate::primary) fn len(&self) -> usize {
        self.parts.iter().map(|part| part.len()).sum()
    }

    /// A range of its bytes.
    pub(in crate::primary) fn part(&self, range: Range<usize>) -> [&'a [u8]; 3] {
        pieces(self.parts, range)
    }

    /// Whether `bytes` are exactly its bytes.
    pub(in crate::primary) fn is(&self, bytes: &[u8]) -> bool {
        let mut rest = bytes;
        let begins = |part: &&[u8]| {
            rest.strip_prefix(*part).is_some_and(|behind| {
                rest = behind;
                true
            })
        };
        self.parts.iter().all(begins) && rest.is_empty()
    }
}

/// What pads a payload of that length up to the next set.
fn padding(length: usize) -> &'static [u8] {
    let end = (SET_HEADER_BYTES + length) % PADDING.len();
    &PADDING[..(PADDING.len() - end) % PADDING.len()]
}

/// A range of consecutive pieces.
fn pieces(parts: [&[u8]; 3], range: Range<usize>) -> [&[u8]; 3] {
    let mut begin = 0;
    parts.map(|part| {
        let within = |at: usize| at.saturating_sub(begin).min(part.len());
        let piece = &part[within(range.start)..within(range.end)];
        begin += part.len();
        piece
    })
}

#[cfg(test)]
mod tests {
    use outlive_layout::{HeaderWrite, SetKind};

    use super::*;

    const MOST: usize = 1000;

    fn plan(sequence: u64, offset: u64, wrap: Option<u64>, length: usize) -> SetPlan {
        let mark = u8::try_from(sequence % 251).unwrap();
        SetPlan {
            sequence,
            kind: SetKind::Update,
            wrap: wrap.map(|offset| HeaderWrite {
                offset,
                header: [!mark; SET_HEADER_BYTES],
            }),
            offset,
            header: [mark; SET_HEADER_BYTES],
            length: length as u64,
        }
    }

    /// Sets of many lengths, so that blocks fill up and are reused, and the region's journal wraps.
    #[test]
    fn what_is_written_is_what_was_kept() {
        let mut kept = ResendBuffer::default();
        let mut region = vec![0_u8; 20_000];
        let (mut offset, mut merged, mut whole) = (0, 0, 0);
        for index in 1..=8_000_u64 {
            let length = usize::try_from(index * 37 % 301).unwrap();
            let payload = vec![u8::try_from(index % 256).unwrap(); length];
            let wraps = offset + 700 > region.len();
            let wrap = wraps.then_some(offset as u64);
            offset = if wraps { 0 } else { offset };
            let plan = plan(index, offset as u64, wrap, length);
            kept.push(index, &plan, &payload, index);
            offset += (SET_HEADER_BYTES + length).next_multiple_of(8);
            if index % 7 > 0 {
                continue;
            }
            for write in kept.writes_since(whole + 1, MOST) {
                let begin = usize::try_from(write.offset).unwrap();
                let end = begin + write.len();
                assert!(write.len() <= MOST && write.first == whole + 1);
                region[begin..end].copy_from_slice(&write.parts.concat());
                assert!(write.is(&region[begin..end]) && !write.is(&region[begin..end - 1]));
                assert_eq!(write.part(30..50).concat(), region[begin + 30..begin + 50]);
                merged += u64::from(write.through > write.first);
                whole = write.through;
            }
            assert_eq!(whole, index);
            let body = &region[offset - (SET_HEADER_BYTES + length).next_multiple_of(8)..offset];
            let expected = [&plan.header[..], &payload, padding(length)].concat();
            assert_eq!(body, expected);
            let last = kept.pop_through(index - 3).unwrap();
            assert_eq!((last.index, kept.writes[0].index), (index - 3, index - 2));
        }
        assert!(merged > 2000, "only {merged} writes had more than one set");
        let all: usize = kept.writes_since(0, MOST).map(|write| write.len()).sum();
        assert_eq!(all, kept.bytes());
    }
}
