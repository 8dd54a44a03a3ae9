//! The correct bytes for the damaged ranges of one mirror.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::index;
use crate::Source;
use crate::geometry::BLOCK_BYTES;

/// Bytes by their offset in the region's data. They never overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patches(BTreeMap<u64, Vec<u8>>);

/// A source whose damaged ranges are read from patches.
#[derive(Debug)]
pub struct Patched<'a, S> {
    source: &'a mut S,
    patches: &'a Patches,
}

impl Patches {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each patch with its offset, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.0.iter().map(|(offset, bytes)| (*offset, &bytes[..]))
    }

    /// Adds a patch. It replaces other patches where they overlap.
    pub fn insert(&mut self, offset: u64, bytes: &[u8]) {
        self.remove(offset..offset + bytes.len() as u64);
        match self.0.range_mut(..offset).next_back() {
            Some((start, before)) if start + before.len() as u64 == offset => before.extend_from_slice(bytes),
            _ if bytes.is_empty() => {}
            _ => drop(self.0.insert(offset, bytes.to_vec())),
        }
    }

    /// Removes the patches within a range.
    pub fn remove(&mut self, range: Range<u64>) {
        let starts: Vec<u64> = self.overlapping(range.clone()).map(|(start, _)| start).collect();
        for start in starts {
            let Some(mut bytes) = self.0.remove(&start) else {
                continue;
            };
            if range.end < start + bytes.len() as u64 {
                self.0
                    .insert(range.end, bytes.split_off(index(range.end - start)));
            }
            if start < range.start {
                bytes.truncate(index(range.start - start));
                self.0.insert(start, bytes);
            }
        }
    }

    /// Takes at most `most` bytes from the end. A patch is cut between two blocks, because a device
    /// can rewrite an unreadable block only as a whole.
    pub fn take_last(&mut self, most: u64) -> Option<(u64, Vec<u8>)> {
        let mut last = self.0.last_entry()?;
        let (start, len) = (*last.key(), last.get().len() as u64);
        if len <= most {
            return Some(last.remove_entry());
        }
        let (from, end) = (start + len - most, start + len);
        let from = Some(from.next_multiple_of(BLOCK_BYTES))
            .filter(|from| *from < end)
            .unwrap_or(from);
        Some((from, last.get_mut().split_off(index(from - start))))
    }

    /// Whether a patch lies in these bytes.
    pub fn touch(&self, offset: u64, len: u64) -> bool {
        self.overlapping(offset..offset + len).next().is_some()
    }

    /// Fills `into` with the bytes from `offset` on. `between` reads what lies between the patches,
    /// so a range that the device cannot read is not requested.
    ///
    /// # Errors
    /// Those of `between`.
    pub fn read<E>(
        &self,
        offset: u64,
        into: &mut [u8],
        mut between: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let end = offset + into.len() as u64;
        let patched = self.overlapping(offset..end);
        let patched = patched.map(|(start, bytes)| start..start + bytes.len() as u64);
        let mut at = offset;
        for patch in patched.chain(std::iter::once(end..end)) {
            if at < patch.start {
                between(at, &mut into[index(at - offset)..index(patch.start - offset)])?;
            }
            at = patch.end;
        }
        self.apply(offset, into);
        Ok(())
    }

    /// Reads `source` through these patches.
    pub fn over<'a, S>(&'a self, source: &'a mut S) -> Patched<'a, S> {
        Patched {
            source,
            patches: self,
        }
    }

    /// Corrects the bytes that were read at `offset`.
    pub(super) fn apply(&self, offset: u64, read: &mut [u8]) {
        let end = offset + read.len() as u64;
        for (start, bytes) in self.overlapping(offset..end) {
            let (from, to) = (start.max(offset), end.min(start + bytes.len() as u64));
            let patch = &bytes[index(from - start)..index(to - start)];
            read[index(from - offset)..index(to - offset)].copy_from_slice(patch);
        }
    }

    fn overlapping(&self, range: Range<u64>) -> impl Iterator<Item = (u64, &[u8])> {
        let before = self.0.range(..range.start).next_back();
        let all = before.into_iter().chain(self.0.range(range.clone()));
        all.map(|(start, bytes)| (*start, &bytes[..]))
            .filter(move |(start, bytes)| !range.is_empty() && start + bytes.len() as u64 > range.start)
    }
}

impl<S: Source> Source for Patched<'_, S> {
    type Error = S::Error;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), Self::Error> {
        let between = |offset, into: &mut [u8]| self.source.read_at(offset, into);
        self.patches.read(offset, into, between)
    }

    fn is_unreadable(error: &Self::Error) -> bool {
        S::is_unreadable(error)
    }

    fn pause(&mut self, time: Duration) {
        self.source.pause(time);
    }
}
