//! A region in memory. Writes to it land in pieces of 8 bytes, in any order, and may be lost.

#![allow(dead_code, reason = "each test file uses a part")]

pub(crate) mod primary;

use outlive_layout::{Geometry, RegionId, Source};

pub(crate) const REGION: RegionId = RegionId([0x5a; 16]);
const GRANULE: usize = 8;

/// The placed bytes, the persistent bytes, and the posted writes that have not landed.
#[derive(Clone)]
pub(crate) struct Region {
    pub(crate) placed: Vec<u8>,
    persistent: Vec<u8>,
    posted: Vec<(usize, Vec<u8>)>,
    random: Random,
    pub(crate) reads: u64,
    pub(crate) bytes_read: u64,
    /// Number of power losses.
    pub(crate) incarnation: u64,
}

impl Region {
    pub(crate) fn new(geometry: &Geometry) -> Self {
        // The initial content must not matter, so every other page holds zeroes and the rest holds
        // garbage.
        let fill = |at: usize| if (at / 4096).is_multiple_of(2) { 0xee } else { 0 };
        let mut placed: Vec<u8> = (0..usize::try_from(geometry.size).expect("small"))
            .map(fill)
            .collect();
        for (offset, bytes) in geometry.format(REGION) {
            let at = usize::try_from(offset).expect("small");
            placed[at..at + bytes.len()].copy_from_slice(&bytes);
        }
        Self {
            persistent: placed.clone(),
            placed,
            posted: Vec::new(),
            random: Random(1),
            reads: 0,
            bytes_read: 0,
            incarnation: 0,
        }
    }

    pub(crate) fn grow(&mut self, size: u64) {
        let size = usize::try_from(size).expect("small");
        self.placed.resize(size, 0xdd);
        self.persistent.resize(size, 0xdd);
    }

    pub(crate) fn post(&mut self, offset: u64, parts: &[&[u8]]) {
        let mut offset = usize::try_from(offset).expect("small");
        let bytes = parts.concat();
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let len = (GRANULE - offset % GRANULE).min(rest.len());
            self.posted.push((offset, rest[..len].to_vec()));
            offset += len;
            rest = &rest[len..];
        }
    }

    /// Lands a random part of the posted writes.
    pub(crate) fn land_some(&mut self, seed: u64) {
        self.random.0 ^= seed | 1;
        for (offset, bytes) in std::mem::take(&mut self.posted) {
            if self.coin() {
                self.placed[offset..offset + bytes.len()].copy_from_slice(&bytes);
            } else {
                self.posted.push((offset, bytes));
            }
        }
    }

    /// Whether some posted writes have not landed.
    pub(crate) fn is_busy(&self) -> bool {
        !self.posted.is_empty()
    }

    /// Lands all posted writes.
    pub(crate) fn land(&mut self) {
        for (offset, bytes) in std::mem::take(&mut self.posted) {
            self.placed[offset..offset + bytes.len()].copy_from_slice(&bytes);
        }
    }

    /// Lands all posted writes and makes them persistent.
    pub(crate) fn commit(&mut self) {
        self.land();
        self.persistent.clone_from(&self.placed);
    }

    /// Fences the writer: posted writes that have not landed are dropped.
    pub(crate) fn fence(&mut self) {
        self.posted.clear();
    }

    /// Keeps a random part of the bytes that were placed but not persistent, and loses the rest.
    pub(crate) fn lose_power(&mut self, seed: u64) {
        self.fence();
        self.incarnation += 1;
        self.random.0 ^= seed | 1;
        for at in (0..self.placed.len()).step_by(GRANULE) {
            let end = (at + GRANULE).min(self.placed.len());
            if self.placed[at..end] != self.persistent[at..end] && self.coin() {
                let old = self.persistent[at..end].to_vec();
                self.placed[at..end].copy_from_slice(&old);
            }
        }
        self.persistent.clone_from(&self.placed);
    }

    fn coin(&mut self) -> bool {
        self.random.number() & 1 == 0
    }
}

/// Xorshift. This sequence stays, because tests have recorded seeds that once failed.
#[derive(Clone)]
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn number(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }
}

impl Source for Region {
    type Error = !;

    fn read_at(&mut self, offset: u64, into: &mut [u8]) -> Result<(), !> {
        let at = usize::try_from(offset).expect("small");
        into.copy_from_slice(&self.placed[at..at + into.len()]);
        self.reads += 1;
        self.bytes_read += into.len() as u64;
        Ok(())
    }

    fn is_blank(&mut self, offset: u64, len: u64) -> Result<bool, !> {
        let at = usize::try_from(offset).expect("small");
        let range = at..at + usize::try_from(len).expect("small");
        Ok(self.placed[range].iter().all(|byte| *byte == 0))
    }
}
