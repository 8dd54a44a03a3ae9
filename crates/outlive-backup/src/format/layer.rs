//! A layer: some blocks of a stripe, behind a list of their numbers and sums.
//!
//! Blocks are compared by position. An unchanged chunk of a directory keeps its place, so that
//! finds all of them without a table of every chunk in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
pub(crate) use outlive_loops::blocks::sum;

use super::Layer;
use super::frame::{self, Kind};
use crate::Result;

/// Large enough for few requests, and small enough for several to be in memory.
pub(crate) const STRIPE_BYTES: usize = 4 << 20;
/// Bytes of a payload's blocks. The last one is filled up with zeros.
pub(crate) const BLOCK_BYTES: usize = 4 << 10;
/// Bounds the requests for one stripe of a restore.
pub(crate) const MOST_LAYERS: usize = 8;
const ENTRY_BYTES: usize = 10;

/// Numbers of blocks in their stripe, ascending, each with its sum.
pub(crate) type Sums = Vec<(u16, u64)>;

pub(crate) fn blocks_in_stripe(block_bytes: usize) -> usize {
    (STRIPE_BYTES / block_bytes).max(1)
}

pub(crate) fn digest(sums: &[(u16, u64)]) -> u64 {
    sum(&encode_sums(sums))
}

/// How many `layers` stay below a new one, and which of the `wanted` blocks that one needs.
pub(crate) fn plan(layers: &[Sums], wanted: &[(u16, u64)]) -> (usize, Sums) {
    let over = |kept: usize| {
        let present = merged(&layers[..kept]);
        let lacking = wanted
            .iter()
            .filter(|(block, sum)| present.get(block) != Some(sum));
        let lacking: Sums = lacking.copied().collect();
        let stored = lacking.len() + layers[..kept].iter().map(Vec::len).sum::<usize>();
        let has_room = kept < MOST_LAYERS || lacking.is_empty();
        // A restore fetches less than twice what it needs.
        (has_room && stored < 2 * wanted.len()).then_some((kept, lacking))
    };
    let planned = over(layers.len()).or_else(|| over(layers.len().min(1)));
    planned.unwrap_or_else(|| (0, wanted.to_vec()))
}

/// The sum of each block that the layers have.
pub(crate) fn merged(layers: &[Sums]) -> BTreeMap<u16, u64> {
    let mut merged = BTreeMap::new();
    merged.extend(layers.iter().flatten().copied());
    merged
}

pub(crate) fn encode_sums(sums: &[(u16, u64)]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(sums.len() * ENTRY_BYTES);
    for (block, sum) in sums {
        bytes.extend(block.to_le_bytes());
        bytes.extend(sum.to_le_bytes());
    }
    bytes
}

impl Layer {
    /// Length of the object's first frame.
    pub(crate) fn sums_bytes(self) -> usize {
        frame::HEADER_BYTES + usize::from(self.blocks) * ENTRY_BYTES
    }

    /// Decodes the first frame of `object`.
    pub(crate) fn sums(self, object: &Bytes) -> Result<Sums> {
        let first = object.slice(..self.sums_bytes().min(object.len()));
        let plain = frame::open(self.object, Kind::Sums, &first)?;
        let entry = |&[low, high, sum @ ..]: &[u8; ENTRY_BYTES]| {
            (u16::from_le_bytes([low, high]), u64::from_le_bytes(sum))
        };
        Ok(plain.as_chunks().0.iter().map(entry).collect())
    }

    /// Decodes the object, and verifies each block.
    pub(crate) fn open(self, object: &Bytes, block_bytes: usize) -> Result<(Sums, Bytes)> {
        let sums = self.sums(object)?;
        let second = object.slice(self.sums_bytes().min(object.len())..);
        let blocks = frame::open(self.object, Kind::Blocks, &second)?;
        let is_right = |(&(number, wanted), block): (&(u16, u64), &[u8])| {
            usize::from(number) < blocks_in_stripe(block_bytes) && sum(block) == wanted
        };
        if blocks.len() != sums.len() * block_bytes
            || !sums.iter().zip(blocks.chunks(block_bytes)).all(is_right)
        {
            return Err(frame::damaged(
                self.object,
                "has a block that does not match its sum",
            ));
        }
        Ok((sums, blocks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_stay_few_and_small_and_have_every_block() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut layers, mut all): (Vec<Sums>, Sums) = (Vec::new(), (0..100).map(|at| (at, 0)).collect());
        for _ in 0..2000 {
            // Few values, so that blocks return to what a lower layer has.
            (0..random.usize(..9)).for_each(|_| all[random.usize(..100)].1 = random.u64(..3));
            let wanted = &all[..random.usize(60..=100)];
            let (kept, lacking) = plan(&layers, wanted);
            layers.truncate(kept);
            layers.extend((!lacking.is_empty()).then_some(lacking));
            let present = merged(&layers);
            assert!(wanted.iter().all(|(block, sum)| present[block] == *sum));
            assert!(layers.len() <= MOST_LAYERS && layers.concat().len() < 2 * wanted.len());
        }
    }
}
