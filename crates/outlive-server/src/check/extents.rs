//! Presents a region's extents as one contiguous range.

use std::sync::Arc;
use std::time::Duration;

use outlive_layout::Source;
use outlive_layout::catalog::Extent;
use outlive_layout::checksum::Checksum;
use outlive_layout::reader::SCRUB_CHUNK_BYTES;
use outlive_media::{MediaError, Medium};

/// Extents of a medium as one range. Offsets start after the first `skip` bytes (the metadata
/// page).
pub(crate) struct Extents {
    medium: Arc<Medium>,
    extents: Vec<Extent>,
    skip: u64,
}

impl Extents {
    pub(crate) fn new(medium: Arc<Medium>, extents: Vec<Extent>) -> Self {
        Self {
            medium,
            extents,
            skip: 0,
        }
    }

    /// Makes offsets start after the first `bytes`.
    pub(crate) fn behind(mut self, bytes: u64) -> Self {
        self.skip = bytes;
        self
    }

    pub(crate) fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), MediaError> {
        self.pieces(offset, bytes.len())?
            .into_iter()
            .try_for_each(|(at, range)| self.medium.store(at, &bytes[range]))
    }

    /// Splits `len` bytes at `offset` into physical pieces: the start of each on the medium, and
    /// its range within the bytes.
    fn pieces(&self, offset: u64, len: usize) -> Result<Vec<(u64, std::ops::Range<usize>)>, MediaError> {
        let outside = || MediaError::OutOfRange {
            at: offset,
            len: len as u64,
            media_len: self.len(),
        };
        let mut at = offset.checked_add(self.skip).ok_or_else(outside)?;
        let mut pieces = Vec::new();
        let mut done = 0;
        for extent in &self.extents {
            if at >= extent.len {
                at -= extent.len;
                continue;
            }
            let here = usize::try_from(extent.len - at)
                .unwrap_or(usize::MAX)
                .min(len - done);
            pieces.push((extent.start + at, done..done + here));
            done += here;
            at = 0;
            if done == len {
                return Ok(pieces);
            }
        }
        if len == 0 { Ok(pieces) } else { Err(outside()) }
    }

    fn len(&self) -> u64 {
        self.extents
            .iter()
            .fold(0, |sum: u64, extent| sum.saturating_add(extent.len))
            .saturating_sub(self.skip)
    }
}

impl Source for Extents {
    type Error = MediaError;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), MediaError> {
        for (at, range) in self.pieces(offset, into.len())? {
            self.medium.load(at, &mut into[range])?;
        }
        Ok(())
    }

    fn sum(&mut self, offset: u64, len: u64, checksum: &mut Checksum) -> Result<bool, MediaError> {
        let mut buffer = vec![0; SCRUB_CHUNK_BYTES];
        for done in (0..len).step_by(SCRUB_CHUNK_BYTES) {
            buffer.truncate(usize::try_from(len - done).unwrap_or(usize::MAX));
            self.read_summed(offset + done, &mut buffer, checksum)?;
        }
        Ok(true)
    }

    fn is_unreadable(error: &MediaError) -> bool {
        error.is_unreadable()
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}

#[cfg(test)]
mod tests {
    use outlive_media::MemoryMedia;

    use super::*;

    fn extents() -> Extents {
        let medium = Arc::new(Medium::new(Box::new(MemoryMedia::new(8 << 20).unwrap())));
        let pieces = [(40_960, 4096), (8192, 8192), (20_480, 4096)];
        Extents::new(medium, pieces.map(|(start, len)| Extent { start, len }).to_vec()).behind(4096)
    }

    #[test]
    fn bytes_cross_the_borders() {
        let mut region = extents();
        let bytes: Vec<u8> = (0..12_288_u32)
            .map(|number| number.to_le_bytes()[0] ^ number.to_le_bytes()[1])
            .collect();
        region.write_at(0, &bytes).unwrap();
        for (offset, len) in [
            (0, 12_288),
            (8191, 2),
            (8192, 1),
            (12_287, 1),
            (1, 12_000),
            (12_288, 0),
        ] {
            let mut found = vec![0; len];
            region.read_at(offset, &mut found).unwrap();
            assert_eq!(
                found,
                bytes[usize::try_from(offset).unwrap()..][..len],
                "{len} bytes at {offset}"
            );
        }
    }

    #[test]
    fn what_lies_outside_is_refused() {
        let mut region = extents();
        for (offset, len) in [(12_288, 1), (12_287, 2), (u64::MAX, 1), (u64::MAX - 4096, 1)] {
            assert!(
                region.read_at(offset, &mut vec![0; len]).is_err(),
                "{len} bytes at {offset}"
            );
        }
    }
}
