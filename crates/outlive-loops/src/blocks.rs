//! Compresses and hashes the blocks of a backup.

pub use lz4_flex::block::get_maximum_output_size as max_compressed_bytes;

/// Writes `plain` as an LZ4 block, and returns its length. `None` if `into` is too short.
#[inline(never)]
pub fn compress(plain: &[u8], into: &mut [u8]) -> Option<usize> {
    lz4_flex::block::compress_into(plain, into).ok()
}

/// Reads an LZ4 block. `None` if it is malformed, or holds more than `plain_bytes`.
#[inline(never)]
pub fn decompress(block: &[u8], plain_bytes: usize) -> Option<Vec<u8>> {
    lz4_flex::block::decompress(block, plain_bytes).ok()
}

/// The XXH3 hash with 64 bits.
#[inline(never)]
pub fn sum(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}
