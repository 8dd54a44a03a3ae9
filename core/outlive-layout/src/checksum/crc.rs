//! Computes CRC-32C (RFC 3720).
//!
//! The crate `crc32c` does it on any processor. This module adds what no library offers
//! (`docs/internals/decisions.md`): it sums memory that others may write meanwhile without a copy,
//! and on x86-64 it uses two units of the processor in parallel.

use std::sync::atomic::{AtomicU64, Ordering};

#[cfg(target_arch = "x86_64")]
use super::x86_64::{append_blocks, append_few};

/// From this length on the library runs several streams, and is faster than one.
#[cfg(target_arch = "x86_64")]
const FEW_BYTES: usize = 768;
/// For the library, shared words are copied in pieces of this many.
const COPIED_WORDS: usize = 768;

/// The checksum of the bytes whose checksum is `crc`, followed by `bytes`. That of no bytes is 0.
#[inline]
pub(super) fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "x86_64")]
    if bytes.len() < FEW_BYTES
        && let Some(crc) = append_few(crc, bytes)
    {
        return crc;
    }
    append_many(crc, bytes)
}

fn append_many(crc: u32, bytes: &[u8]) -> u32 {
    let (crc, summed) = append_blocks(crc, bytes.as_chunks::<8>().0);
    crc32c::crc32c_append(crc, &bytes[8 * summed..])
}

/// Like [`append`], for the bytes of these words as they lie in memory. Each word is read once.
pub(super) fn append_shared(crc: u32, words: &[AtomicU64]) -> u32 {
    let (crc, summed) = append_blocks(crc, words);
    append_copied(crc, &words[summed..])
}

#[cfg(not(target_arch = "x86_64"))]
fn append_blocks<W>(crc: u32, _: &[W]) -> (u32, usize) {
    (crc, 0)
}

fn append_copied(crc: u32, words: &[AtomicU64]) -> u32 {
    let mut copy = [[0; 8]; COPIED_WORDS];
    words.chunks(COPIED_WORDS).fold(crc, |crc, piece| {
        for (bytes, word) in copy.iter_mut().zip(piece) {
            *bytes = u64::from_le(word.load(Ordering::Relaxed)).to_le_bytes();
        }
        crc32c::crc32c_append(crc, copy[..piece.len()].as_flattened())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Enough for two blocks, and for every remainder.
    const LONGEST: usize = 3 * 4096 + 8;

    fn noise(len: usize) -> Vec<u8> {
        let states = std::iter::successors(Some(1_u32), |state| {
            Some(state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223))
        });
        states.map(|state| state.to_be_bytes()[0]).take(len).collect()
    }

    #[test]
    fn agrees_with_the_library_at_every_length_and_alignment() {
        let bytes = noise(LONGEST + 37);
        let mut before = 0;
        for len in 0..=LONGEST {
            let part = &bytes[len % 37..][..len];
            let expected = crc32c::crc32c_append(before, part);
            assert_eq!(append(before, part), expected, "{len} bytes");
            before = expected;
        }
    }

    #[test]
    fn shared_words_have_the_checksum_of_their_bytes() {
        let bytes = noise(LONGEST);
        let word = |bytes: &[u8; 8]| AtomicU64::new(u64::from_le_bytes(*bytes).to_le());
        let words: Vec<_> = bytes.as_chunks().0.iter().map(word).collect();
        for count in 0..=words.len() {
            let expected = crc32c::crc32c_append(7, &bytes[..8 * count]);
            assert_eq!(append_shared(7, &words[..count]), expected, "{count} words");
            assert_eq!(append_copied(7, &words[..count]), expected, "{count} words");
        }
    }
}
