//! A link as the source from which the layout reads a region.

use std::panic::resume_unwind;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use outlive_fabric::{OpId, Outcome, Refusal, pages};
use outlive_layout::checksum::{Behind, Checksum};
use outlive_layout::{Batch, Source};

use super::{CHUNKS_IN_FLIGHT, FirstReads, Link, LinkError, broken};

/// A shorter range is read, and not summed by the unit: both take one round trip.
pub(super) const LEAST_SUMMED_BYTES: u64 = 128 << 10;
/// Reads of at least this size have a thread for their checksum. It processes one part while the
/// next one arrives.
const LARGE_READ_BYTES: usize = 2 * PART_BYTES;
/// The smallest part, and the largest number of parts. Between two parts the connection is idle for
/// a round trip.
const PART_BYTES: usize = 4 << 20;
const PARTS: usize = 8;

impl Link {
    /// Takes the checksums that have arrived.
    fn take_sums(
        &mut self,
        sums: &mut Vec<(OpId, Checksum)>,
        refused: &mut Option<Refusal>,
    ) -> Result<(), LinkError> {
        for completion in self.next_completions()? {
            match completion.result {
                Ok(Outcome::Checksum(sum)) => sums.push((completion.op, Checksum::from_value(sum))),
                Ok(_) => return Err(broken("an answer of another kind")),
                Err(refusal) => *refused = Some(refusal),
            }
        }
        Ok(())
    }
}

impl Source for Link {
    type Error = LinkError;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), LinkError> {
        if self.patches.touch(offset, into.len() as u64) {
            let patches = std::mem::take(&mut self.patches);
            let read = patches.read(offset, into, |offset, between| self.read_at(offset, between));
            self.patches = patches;
            return read;
        }
        if self.ahead.as_ref().is_some_and(|ahead| ahead.read(offset, into)) {
            return Ok(());
        }
        self.read(offset, into)
    }

    fn read_summed(
        &mut self,
        offset: u64,
        into: &mut [u8],
        checksum: &mut Checksum,
    ) -> Result<(), LinkError> {
        let prefetched = self
            .ahead
            .as_ref()
            .and_then(|ahead| ahead.bytes(offset, into.len()));
        if prefetched.is_some() || self.patches.touch(offset, into.len() as u64) {
            return self.read_at(offset, into).map(|()| checksum.update(into));
        }
        if into.len() >= PART_BYTES {
            pages::prefer_large(into);
        }
        if into.len() < LARGE_READ_BYTES {
            return self.read_showing(offset, into, &mut |bytes| checksum.update(bytes));
        }
        let part_bytes = PART_BYTES.max(into.len() / PARTS);
        thread::scope(|scope| {
            let (arrived, parts) = channel::<&[u8]>();
            let before = *checksum;
            let sum = move || parts.iter().fold(before, |sum, part| sum.with(part));
            let Ok(summed) = thread::Builder::new().spawn_scoped(scope, sum) else {
                // Without a thread this only takes longer.
                return self.read_showing(offset, into, &mut |bytes| checksum.update(bytes));
            };
            let mut at = offset;
            for part in into.chunks_mut(part_bytes) {
                self.read(at, part)?;
                at += part.len() as u64;
                // Cannot fail: the thread receives every part that is sent.
                let _ = arrived.send(part);
            }
            drop(arrived);
            *checksum = summed.join().unwrap_or_else(|panic| resume_unwind(panic));
            Ok(())
        })
    }

    /// Has the unit compute checksums of pieces, and joins them.
    fn sum(&mut self, offset: u64, len: u64, checksum: &mut Checksum) -> Result<bool, LinkError> {
        let piece = self.chunk_bytes();
        if len < LEAST_SUMMED_BYTES || self.patches.touch(offset, len) {
            return Ok(false);
        }
        let lengths = (0..len.div_ceil(piece.into())).map(|number| {
            let left = len - number * u64::from(piece);
            u32::try_from(left).map_or(piece, |left| left.min(piece))
        });
        let lengths: Vec<u32> = lengths.collect();
        let mut at = offset;
        let mut sums = Vec::new();
        let mut refused = None;
        for length in &lengths {
            self.endpoint.post_checksum(self.data.key, at, *length)?;
            at += u64::from(*length);
            while self.endpoint.outstanding() >= CHUNKS_IN_FLIGHT {
                self.take_sums(&mut sums, &mut refused)?;
            }
            if refused.is_some() {
                break;
            }
        }
        while self.endpoint.outstanding() > 0 {
            self.take_sums(&mut sums, &mut refused)?;
        }
        match refused {
            Some(refusal @ Refusal::Unreadable(_)) => return Err(LinkError::Refused(refusal)),
            // A read of the range gets the actual error.
            Some(_) => return Ok(false),
            None => {}
        }
        sums.sort_unstable_by_key(|(op, _)| *op);
        for ((_, sum), length) in sums.iter().zip(&lengths) {
            checksum.append(sum, &Behind::new(*length as usize));
        }
        Ok(true)
    }

    /// Compares the unit's checksum with that of zeroes, so the bytes are not transferred.
    fn is_blank(&mut self, offset: u64, len: u64) -> Result<bool, LinkError> {
        if self.patches.touch(offset, len) {
            return Ok(false);
        }
        if let Some(is_blank) = self.ahead.as_ref().and_then(|ahead| ahead.is_blank(offset, len)) {
            return Ok(is_blank);
        }
        let most = u64::from(self.chunk_bytes());
        let Some(short) = u32::try_from(len).ok().filter(|_| len <= most) else {
            return Ok(false);
        };
        self.endpoint.post_checksum(self.data.key, offset, short)?;
        self.endpoint.flush()?;
        let blank = Checksum::of_zeroes(len).value();
        let mut told = None;
        while self.endpoint.outstanding() > 0 {
            told = self.next_completions()?.pop();
        }
        let told = told.map(|completion| completion.result);
        // After a refusal, the caller reads the range, and that read names the bytes concerned.
        Ok(matches!(told, Some(Ok(Outcome::Checksum(sum))) if sum == blank))
    }

    fn read_batch(&mut self, reads: [(u64, u64); 2], blank: (u64, u64)) -> Result<Option<Batch>, LinkError> {
        if self.ahead.is_some() || !self.patches.is_empty() || !self.endpoint.reads_in_order() {
            return Ok(None);
        }
        let read = FirstReads::new(reads, blank).fetch(&mut *self.endpoint, self.data.key)?;
        Ok(read.and_then(|read| read.into_batch()))
    }

    fn read_each(&mut self, ranges: &[(u64, usize)], into: &mut [u8]) -> Result<bool, LinkError> {
        if self.ahead.is_some() || !self.patches.is_empty() {
            return Ok(false);
        }
        let short = |&(offset, len): &(u64, usize)| (offset, u32::try_from(len).expect("a small range"));
        let reads = FirstReads::of(ranges.iter().map(short).collect());
        let read = reads
            .fetch(&mut *self.endpoint, self.data.key)?
            .unwrap_or_default();
        Ok(ranges.iter().all(|&(offset, len)| {
            let from = usize::try_from(offset).expect("an index of the buffer");
            read.read(offset, &mut into[from..][..len])
        }))
    }

    fn is_unreadable(error: &LinkError) -> bool {
        matches!(error, LinkError::Refused(Refusal::Unreadable(_)))
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}
