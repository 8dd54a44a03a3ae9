//! CRC-32C by the instruction `crc32` and by carry-less multiplication, side by side.
//!
//! Either sums about 8 bytes in a cycle, on a unit of its own. So a block is split. Its first half
//! is *folded* into four vectors: each is multiplied to move it past the next 128 bytes, and those
//! are added. The second half is four *streams* of `crc32`, whose latency needs several. At the end
//! each part is moved past the parts behind it, and all are added.
//!
//! `unsafe` is needed only to call code for instructions that not every x86-64 has.

#![allow(unsafe_code)]

use std::arch::x86_64::{
    __m256i, _MM_HINT_T0, _mm_clmulepi64_si128, _mm_crc32_u8, _mm_crc32_u32, _mm_crc32_u64,
    _mm_cvtsi64_si128, _mm_cvtsi128_si64, _mm_prefetch, _mm256_clmulepi64_epi128, _mm256_extract_epi64,
    _mm256_setr_epi64x, _mm256_setzero_si256, _mm256_xor_si256,
};
use std::sync::atomic::{AtomicU64, Ordering};

use super::polynomial::{X, power};

/// Words of a block: 4 KiB, beside which joining its parts costs little.
const BLOCK_WORDS: usize = 512;
/// A step takes four words for each vector, and four for each stream.
const STEPS: usize = BLOCK_WORDS / 32;
const STREAM_BITS: usize = STEPS * 4 * 64;

/// Eight bytes to be summed.
pub(super) trait Word {
    /// With the first byte as the lowest one.
    fn get(&self) -> u64;
}

impl Word for [u8; 8] {
    #[inline]
    fn get(&self) -> u64 {
        u64::from_le_bytes(*self)
    }
}

impl Word for AtomicU64 {
    #[inline]
    fn get(&self) -> u64 {
        self.load(Ordering::Relaxed)
    }
}

/// Appends a few bytes by one stream, if the processor has the instruction. For a set's header this
/// takes two thirds of the library's time.
#[inline]
pub(super) fn append_few(crc: u32, bytes: &[u8]) -> Option<u32> {
    // SAFETY: the function asks only for this feature, and the processor has it.
    is_x86_feature_detected!("sse4.2").then(|| !unsafe { sum_few(!crc, bytes) })
}

#[target_feature(enable = "sse4.2")]
#[expect(clippy::cast_possible_truncation, reason = "the upper half is zero")]
fn sum_few(state: u32, bytes: &[u8]) -> u32 {
    let (words, mut rest) = bytes.as_chunks::<8>();
    // The state stays in 64 bits, since to narrow it can add a cycle to the three of a word.
    let words = words
        .iter()
        .fold(state.into(), |state, word| _mm_crc32_u64(state, word.get()));
    let mut state = words as u32;
    if let Some((four, behind)) = rest.split_first_chunk() {
        (state, rest) = (_mm_crc32_u32(state, u32::from_le_bytes(*four)), behind);
    }
    rest.iter().fold(state, |state, byte| _mm_crc32_u8(state, *byte))
}

/// Appends all whole blocks, if the processor has the instructions. Also returns how many words
/// that were.
pub(super) fn append_blocks<W: Word>(crc: u32, words: &[W]) -> (u32, usize) {
    let (blocks, _) = words.as_chunks();
    if blocks.is_empty() || !is_x86_feature_detected!("avx2") || !is_x86_feature_detected!("vpclmulqdq") {
        return (crc, 0);
    }
    // SAFETY: the function asks only for these two features, and the processor has them.
    (!unsafe { sum(!crc, blocks) }, blocks.len() * BLOCK_WORDS)
}

#[target_feature(enable = "avx2,vpclmulqdq")]
fn sum<W: Word>(mut state: u32, blocks: &[[W; BLOCK_WORDS]]) -> u32 {
    for block in blocks {
        let (folded, streamed) = block.as_chunks::<4>().0.split_at(4 * STEPS);
        let mut vectors = [_mm256_setzero_si256(); 4];
        let mut streams = [0; 4];
        for step in 0..STEPS {
            for part in 0..4 {
                // Five streams of a block are read in parallel, which the hardware prefetcher does
                // not predict. So each pass prefetches a cache line of the next block.
                let ahead = BLOCK_WORDS + 8 * (4 * step + part);
                _mm_prefetch::<_MM_HINT_T0>(block.as_ptr().wrapping_add(ahead).cast());
                vectors[part] = fold::<128>(vectors[part], vector(&folded[4 * step + part]));
                for word in &streamed[part * STEPS + step] {
                    streams[part] = crc32(streams[part], word.get());
                }
            }
        }
        let [a, b, c, d] = vectors;
        let first_half = reduce(fold::<64>(fold::<32>(a, b), fold::<32>(c, d)));
        let moved = past::<8>(state)
            ^ past::<4>(first_half)
            ^ past::<3>(streams[0])
            ^ past::<2>(streams[1])
            ^ past::<1>(streams[2]);
        state = crc32(0, moved) ^ streams[3];
    }
    state
}

#[inline]
#[target_feature(enable = "sse4.2")]
#[expect(clippy::cast_possible_truncation, reason = "the upper half is zero")]
fn crc32(state: u32, word: u64) -> u32 {
    _mm_crc32_u64(state.into(), word) as u32
}

#[inline]
#[target_feature(enable = "avx2,vpclmulqdq")]
fn vector<W: Word>([a, b, c, d]: &[W; 4]) -> __m256i {
    let signed = |word: &W| word.get().cast_signed();
    _mm256_setr_epi64x(signed(a), signed(b), signed(c), signed(d))
}

/// The multiplier that moves a value past `bits`. A carry-less product of reversed bits brings one
/// factor x itself, and the place of the multiplier in its word 32 more.
const fn multiplier(bits: usize) -> i64 {
    power(X, bits as u64 - 33) as i64
}

/// Moves `earlier` past this many bytes, and adds `later`.
#[inline]
#[target_feature(enable = "avx2,vpclmulqdq")]
fn fold<const BYTES: usize>(earlier: __m256i, later: __m256i) -> __m256i {
    let (first, second) = const { (multiplier(8 * BYTES + 64), multiplier(8 * BYTES)) };
    let multipliers = _mm256_setr_epi64x(first, second, first, second);
    let firsts = _mm256_clmulepi64_epi128::<0x00>(earlier, multipliers);
    let seconds = _mm256_clmulepi64_epi128::<0x11>(earlier, multipliers);
    _mm256_xor_si256(_mm256_xor_si256(firsts, later), seconds)
}

/// The state behind a vector's 32 bytes.
#[inline]
#[target_feature(enable = "avx2,vpclmulqdq")]
fn reduce(vector: __m256i) -> u32 {
    let words = [
        _mm256_extract_epi64::<0>(vector),
        _mm256_extract_epi64::<1>(vector),
        _mm256_extract_epi64::<2>(vector),
        _mm256_extract_epi64::<3>(vector),
    ];
    let words = words.into_iter().map(i64::cast_unsigned);
    words.fold(0, |state, word| crc32(state, word))
}

/// Moves a state past this many streams, of which each is an eighth of a block. `crc32` reduces the
/// product.
#[inline]
#[target_feature(enable = "avx2,vpclmulqdq")]
fn past<const STREAMS: usize>(state: u32) -> u64 {
    let multiplier = _mm_cvtsi64_si128(const { multiplier(STREAMS * STREAM_BITS) });
    let product = _mm_clmulepi64_si128::<0x00>(_mm_cvtsi64_si128(state.into()), multiplier);
    _mm_cvtsi128_si64(product).cast_unsigned()
}
