//! A file that is overwritten in place and flushed each time: the usual hand-written way to keep a
//! state through a power loss.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Size of the writes that fill the new file.
const PIECE_BYTES: usize = 1 << 20;

/// A file for durable writes in place.
pub(super) struct InPlace {
    file: File,
    length: u64,
    place: u64,
}

impl InPlace {
    /// Makes a file of `length` bytes in `folder` that is deleted with the process. The file is
    /// filled at first, because writing a block for the first time costs more than overwriting it.
    pub(super) fn new(folder: &Path, length: u64) -> io::Result<Self> {
        let mut file = tempfile::tempfile_in(folder)?;
        let piece = vec![1; PIECE_BYTES];
        let length = length.next_multiple_of(PIECE_BYTES as u64);
        for _ in 0..length / PIECE_BYTES as u64 {
            file.write_all(&piece)?;
        }
        file.sync_all()?;
        Ok(Self {
            file,
            length,
            place: 0,
        })
    }

    /// Writes after the previous write, wrapping at the end of the file, and returns when the bytes
    /// are durable.
    pub(super) fn write_durably(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.place + bytes.len() as u64 > self.length {
            self.place = 0;
        }
        self.file.write_all_at(bytes, self.place)?;
        self.place += bytes.len() as u64;
        self.file.sync_data()
    }
}
