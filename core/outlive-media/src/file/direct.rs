//! Direct writes to a medium on a full btrfs.
//!
//! A file without copy-on-write needs no free space. Still btrfs looks for some, once for each page
//! that is written through the page cache. On a full disk it commits a transaction before it gives
//! up, so a mebibyte takes seconds. A direct write looks only once, whatever its length. Therefore
//! large writes are direct while the disk is full. Otherwise they are not, since a direct write
//! waits for the device.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use rustix::fs::{OFlags, fstatvfs};

use crate::superblock::BLOCK;

/// With less free space than this, a disk counts as full.
const LITTLE_ROOM: u64 = 64 << 20;
/// Shorter writes are cheaper through the page cache.
const LEAST_BYTES: u64 = 4 * BLOCK;
/// Most bytes in one direct write.
const MOST_BYTES: usize = 1 << 20;
const BLOCK_BYTES: usize = 4096;
const _: () = assert!(BLOCK_BYTES as u64 == BLOCK);

/// The medium's file, opened again for direct writes.
pub(super) struct DirectFile(File);

impl DirectFile {
    pub(super) fn open(file: &File) -> io::Result<Self> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let direct = i32::try_from(OFlags::DIRECT.bits()).map_err(io::Error::other)?;
        let opened = OpenOptions::new().write(true).custom_flags(direct).open(path);
        opened.map(Self)
    }

    /// If the disk is full, writes the whole blocks among these bytes directly, unless they are too
    /// few to be worth it. Returns the range of `bytes` that was written. It is empty after an
    /// error: the caller then writes through the page cache, which reports the problem.
    pub(super) fn write(&self, bytes: &[u8], at: u64) -> Range<usize> {
        let blocks = whole_blocks(at, bytes.len());
        let is_written = self.is_cheaper(blocks.len() as u64)
            && self
                .write_blocks(&bytes[blocks.clone()], at + blocks.start as u64)
                .is_ok();
        if is_written { blocks } else { 0..0 }
    }

    /// Whether a direct write of `len` bytes is cheaper now than one through the page cache.
    pub(super) fn is_cheaper(&self, len: u64) -> bool {
        len >= LEAST_BYTES && free_bytes(&self.0).is_some_and(|free| free < LITTLE_ROOM)
    }

    fn write_blocks(&self, blocks: &[u8], mut at: u64) -> io::Result<()> {
        let mut buffer = vec![0; blocks.len().min(MOST_BYTES) + BLOCK_BYTES];
        let begin = buffer.as_ptr().align_offset(BLOCK_BYTES);
        for piece in blocks.chunks(MOST_BYTES) {
            let aligned = &mut buffer[begin..begin + piece.len()];
            aligned.copy_from_slice(piece);
            self.0.write_all_at(aligned, at)?;
            at += piece.len() as u64;
        }
        Ok(())
    }
}

/// Free bytes that this process may use, or `None` if the file system does not say.
pub(super) fn free_bytes(file: &File) -> Option<u64> {
    let found = fstatvfs(file).ok()?;
    found.f_bavail.checked_mul(found.f_frsize)
}

/// The part of `len` bytes at file offset `at` that fills whole blocks.
fn whole_blocks(at: u64, len: usize) -> Range<usize> {
    let before = usize::try_from(at.next_multiple_of(BLOCK) - at).expect("less than a block");
    match len.checked_sub(before) {
        Some(rest) => before..before + rest / BLOCK_BYTES * BLOCK_BYTES,
        None => 0..0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_blocks_are_written_directly() {
        assert_eq!(whole_blocks(0, 8192), 0..8192);
        assert_eq!(whole_blocks(4095, 8193), 1..8193);
        assert_eq!(whole_blocks(1, 4095), 4095..4095);
        assert!(whole_blocks(1, 100).is_empty() && whole_blocks(0, 4095).is_empty());
    }

    #[test]
    fn what_is_written_directly_is_read_through_the_cache() {
        // The temporary folder may be on a tmpfs, which may not support direct writes.
        let mut named = tempfile::NamedTempFile::new().unwrap();
        io::Write::write_all(&mut named, &[1; 3 << 20]).unwrap();
        let Ok(direct) = DirectFile::open(named.as_file()) else {
            return println!("SKIPPED: the temporary folder's file system has no direct writes");
        };
        let bytes: Vec<u8> = (0..(2 << 20) + 4096).map(|byte| (byte % 251) as u8).collect();
        direct.write_blocks(&bytes, 4096).unwrap();
        let mut found = vec![0; bytes.len()];
        named.as_file().read_exact_at(&mut found, 4096).unwrap();
        assert!(found == bytes);
    }
}
