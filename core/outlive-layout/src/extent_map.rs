//! Translates the addresses of a region's geometry to offsets in its data.
//!
//! In a [`Geometry`](crate::Geometry), each slot, the ring and the raw part is one range of
//! *addresses*. An [expansion](crate::expansion) inserts new space between them without moving a
//! byte, so their extents then lie in the data in another order. Until the first expansion, every
//! address is its own offset. That remains true for the head, and beyond the map's end.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::Source;
use crate::checksum::Checksum;

/// An extent that a source does not sum is read in pieces of this size.
const SUM_BUFFER_BYTES: u64 = 1 << 20;

/// See the module. The default maps each address to itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExtentMap(Arc<[Extent]>);

/// The extents of a map are ordered by address, and cover each address and each offset below the
/// map's end exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Extent {
    addresses: Range<u64>,
    offset: u64,
}

/// A source that is read by address.
#[derive(Debug)]
pub struct Mapped<'a, S> {
    source: &'a mut S,
    map: &'a ExtentMap,
}

impl ExtentMap {
    /// The map in which these ranges of offsets follow each other.
    pub(crate) fn of(ranges: impl IntoIterator<Item = Range<u64>>) -> Self {
        let mut extents: Vec<Extent> = Vec::new();
        let (mut address, mut next_offset) = (0, 0);
        for range in ranges {
            let addresses = address..address + (range.end - range.start);
            address = addresses.end;
            match extents.last_mut() {
                Some(last) if range.start == next_offset => last.addresses.end = address,
                _ => extents.push(Extent {
                    addresses,
                    offset: range.start,
                }),
            }
            next_offset = range.end;
        }
        match extents.len() {
            0 | 1 => Self::default(),
            _ => Self(extents.into()),
        }
    }

    /// The inverse of [`starts`](Self::starts) and [`end`](Self::end). Each extent reaches to the
    /// next higher start, so none can overlap. `None` unless the starts are distinct and below
    /// `end`, and the first is 0.
    pub(crate) fn from_starts(starts: &[u64], end: u64) -> Option<Self> {
        let mut borders = starts.to_vec();
        borders.sort_unstable();
        borders.push(end);
        let is_valid = starts.first() == Some(&0) && borders.is_sorted_by(|one, next| one < next);
        let range = |start: &u64| *start..borders[borders.partition_point(|border| border <= start)];
        is_valid.then(|| Self::of(starts.iter().map(range)))
    }

    /// The offset of each extent, in the order of their addresses.
    pub(crate) fn starts(&self) -> impl ExactSizeIterator<Item = u64> {
        self.0.iter().map(|extent| extent.offset)
    }

    /// The end of the last extent; 0 for the default.
    pub(crate) fn end(&self) -> u64 {
        self.0.last().map_or(0, |extent| extent.addresses.end)
    }

    /// The offset of the byte with this address.
    pub fn offset(&self, address: u64) -> u64 {
        self.locate(address, 0).0
    }

    /// The offset of `address`, and how many of the `len` bytes from there on are adjacent.
    #[inline]
    pub fn locate(&self, address: u64, len: u64) -> (u64, u64) {
        let index = self.0.partition_point(|extent| extent.addresses.end <= address);
        self.0
            .get(index)
            .map_or((address, len), |Extent { addresses, offset }| {
                (
                    offset + (address - addresses.start),
                    len.min(addresses.end - address),
                )
            })
    }

    /// The ranges of offsets that hold these addresses, in the order of the addresses.
    pub fn ranges(&self, mut addresses: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        std::iter::from_fn(move || {
            let left = addresses.end.saturating_sub(addresses.start);
            let (offset, len) = self.locate(addresses.start, left);
            addresses.start += len;
            (len > 0).then(|| offset..offset + len)
        })
    }

    /// Splits a buffer of `len` bytes at `address`. Returns each part's offset and indices.
    pub fn split(&self, address: u64, len: usize) -> impl Iterator<Item = (u64, Range<usize>)> {
        self.ranges(address..address + len as u64).scan(0, |done, range| {
            let from = *done;
            *done += index(range.end - range.start);
            Some((range.start, from..*done))
        })
    }

    /// Reads `source` by address.
    pub fn over<'a, S>(&'a self, source: &'a mut S) -> Mapped<'a, S> {
        Mapped { source, map: self }
    }
}

impl<S: Source> Source for Mapped<'_, S> {
    type Error = S::Error;

    fn read_at(&mut self, address: u64, into: &mut [u8]) -> Result<(), S::Error> {
        let mut parts = self.map.split(address, into.len());
        parts.try_for_each(|(offset, part)| self.source.read_at(offset, &mut into[part]))
    }

    fn read_summed(
        &mut self,
        address: u64,
        into: &mut [u8],
        checksum: &mut Checksum,
    ) -> Result<(), S::Error> {
        let mut parts = self.map.split(address, into.len());
        parts.try_for_each(|(offset, part)| self.source.read_summed(offset, &mut into[part], checksum))
    }

    fn sum(&mut self, address: u64, len: u64, checksum: &mut Checksum) -> Result<bool, S::Error> {
        let (offset, adjacent) = self.map.locate(address, len);
        if adjacent == len {
            return self.source.sum(offset, len, checksum);
        }
        // A source may decline a short extent. That must not make the caller read all others.
        for Range { start, end } in self.map.ranges(address..address + len) {
            if !self.source.sum(start, end - start, checksum)? {
                for at in (start..end).step_by(index(SUM_BUFFER_BYTES)) {
                    let mut buffer = vec![0; index(SUM_BUFFER_BYTES.min(end - at))];
                    self.source.read_summed(at, &mut buffer, checksum)?;
                }
            }
        }
        Ok(true)
    }

    fn is_blank(&mut self, address: u64, len: u64) -> Result<bool, S::Error> {
        let (offset, adjacent) = self.map.locate(address, len);
        Ok(adjacent == len && self.source.is_blank(offset, len)?)
    }

    fn is_unreadable(error: &S::Error) -> bool {
        S::is_unreadable(error)
    }

    fn pause(&mut self, time: Duration) {
        self.source.pause(time);
    }
}

fn index(bytes: u64) -> usize {
    usize::try_from(bytes).expect("64 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_where_its_extents_are_not_adjacent() {
        let map = ExtentMap::of([0..10, 10..20, 50..60, 20..50]);
        assert_eq!(
            map.ranges(5..70).collect::<Vec<_>>(),
            [5..20, 50..60, 20..50, 60..70]
        );
        assert_eq!(map.split(18, 4).collect::<Vec<_>>(), [(18, 0..2), (50, 2..4)]);
        assert_eq!(ExtentMap::from_starts(&[0, 50, 20], 60), Some(map));
    }

    #[test]
    fn stored_starts_that_would_overlap_or_leave_a_hole_are_refused() {
        for starts in [&[][..], &[10, 20], &[0, 20, 20], &[0, 60], &[0, u64::MAX]] {
            assert_eq!(ExtentMap::from_starts(starts, 60), None, "{starts:?}");
        }
    }
}
