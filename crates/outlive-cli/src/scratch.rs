//! Holds bytes that may be more than memory takes, until all of them are known to be good.
//!
//! The newest bytes are in memory, and the others in a file. Each block of the file has a checksum
//! in memory, so a read returns what was pushed, or fails.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt;

use outlive_backup::{scratch_file, scratch_folder};
use outlive_layout::checksum::Checksum;

use crate::output::Output;

/// Fewer bytes need no file.
const MEMORY_BYTES: usize = 32 << 20;
/// Bytes of the file that one checksum covers.
const BLOCK_BYTES: usize = 512 << 10;

pub(crate) struct Scratch {
    file: Option<File>,
    overflow: Overflow,
    /// The checksum of each block in the file.
    sums: Vec<u32>,
    /// The bytes after those blocks.
    tail: Vec<u8>,
    /// The block that was read last, and its number.
    cached: (Vec<u8>, Option<usize>),
}

/// What becomes of the bytes beyond [`MEMORY_BYTES`].
#[derive(Clone, Copy)]
enum Overflow {
    /// They are written to a temporary file. The output is warned if that fails.
    Written(Output),
    /// They are dropped, since they were read from the file.
    Dropped,
    /// They stay in memory, since the temporary file has failed.
    Kept,
}

impl Scratch {
    pub(crate) fn new(output: Output) -> Self {
        Self::with(None, Overflow::Written(output))
    }

    /// For the bytes of this file, from its beginning. They need no temporary copy.
    pub(crate) fn of_file(file: File) -> Self {
        Self::with(Some(file), Overflow::Dropped)
    }

    fn with(file: Option<File>, overflow: Overflow) -> Self {
        Self {
            file,
            overflow,
            sums: Vec::new(),
            tail: Vec::new(),
            cached: Default::default(),
        }
    }

    pub(crate) fn len(&self) -> u64 {
        (self.sums.len() * BLOCK_BYTES + self.tail.len()) as u64
    }

    /// Adds all of a stream, and returns the new length.
    pub(crate) fn append(&mut self, input: &mut dyn Read) -> io::Result<u64> {
        let mut room = Vec::new();
        let block = aligned_block(&mut room);
        loop {
            match input.read(block) {
                Ok(0) => return Ok(self.len()),
                Ok(bytes) => self.write_all(&block[..bytes])?,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes all bytes out, if they are in memory.
    pub(crate) fn take_small(&mut self) -> Option<Vec<u8>> {
        self.sums.is_empty().then(|| std::mem::take(&mut self.tail))
    }

    /// Forgets the bytes from this offset on.
    pub(crate) fn truncate(&mut self, len: u64) -> io::Result<()> {
        let blocks = self.sums.len().min(index(len) / BLOCK_BYTES);
        if blocks < self.sums.len() {
            self.tail = self.block(blocks)?.to_vec();
            self.sums.truncate(blocks);
            self.cached.1 = None;
        }
        self.tail.truncate(index(len) - blocks * BLOCK_BYTES);
        Ok(())
    }

    /// Fills the buffer with the bytes that were pushed at this offset.
    pub(crate) fn read(&mut self, offset: u64, mut into: &mut [u8]) -> io::Result<()> {
        let (mut at, in_file) = (index(offset), self.sums.len() * BLOCK_BYTES);
        while at < in_file && !into.is_empty() {
            at += into.write(&self.block(at / BLOCK_BYTES)?[at % BLOCK_BYTES..])?;
        }
        let len = into.len();
        into.copy_from_slice(&self.tail[at.saturating_sub(in_file)..][..len]);
        Ok(())
    }

    fn block(&mut self, number: usize) -> io::Result<&[u8]> {
        let (room, cached) = &mut self.cached;
        let bytes = aligned_block(room);
        if *cached != Some(number) {
            *cached = None;
            let file = self
                .file
                .as_ref()
                .expect("only blocks of the file have checksums");
            match file.read_exact_at(bytes, (number * BLOCK_BYTES) as u64) {
                Ok(()) if sum(bytes) == self.sums[number] => *cached = Some(number),
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error),
                _ => return Err(io::Error::other("it was changed meanwhile")),
            }
        }
        Ok(bytes)
    }

    /// Moves the whole blocks out of memory.
    fn spill(&mut self) {
        let len = self.tail.len() / BLOCK_BYTES * BLOCK_BYTES;
        if let Overflow::Written(output) = self.overflow
            && let Err(error) = self.write_blocks(len)
        {
            output.warn(&format!(
                "cannot write a temporary file in {} ({error}), so the rest of the data stays in memory: name another folder in TMPDIR",
                scratch_folder().display()
            ));
            self.overflow = Overflow::Kept;
        }
        if !matches!(self.overflow, Overflow::Kept) {
            self.sums.extend(self.tail[..len].chunks(BLOCK_BYTES).map(sum));
            self.tail.drain(..len);
        }
    }

    fn write_blocks(&mut self, len: usize) -> io::Result<()> {
        let file = self.file.take().map_or_else(scratch_file, Ok)?;
        let (file, end) = (self.file.insert(file), (self.sums.len() * BLOCK_BYTES) as u64);
        // A partial write would take the last free space from other processes.
        file.write_all_at(&self.tail[..len], end)
            .inspect_err(|_| drop(file.set_len(end)))
    }
}

impl Write for Scratch {
    /// Fails only for lack of memory.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(BLOCK_BYTES)];
        // Once there is a file, the bytes go there while the processor's cache still has them.
        let most = if self.sums.is_empty() {
            MEMORY_BYTES
        } else {
            BLOCK_BYTES
        };
        if self.tail.len() + bytes.len() > most {
            self.spill();
        }
        self.tail.try_reserve(bytes.len())?;
        self.tail.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A buffer of zeros, or an error if there is no memory for it.
pub(crate) fn buffer(len: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(index(len))?;
    while bytes.len() < index(len) {
        const ZEROS: &[u8] = &[0; 4096];
        bytes.extend_from_slice(&ZEROS[..ZEROS.len().min(index(len) - bytes.len())]);
    }
    Ok(bytes)
}

/// A length as an index. Outlive builds only where those have 64 bits.
pub(crate) fn index(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

/// A block that begins at a cache line. On AMD's processors, a read from a file takes three times
/// as long into a plain `Vec`.
fn aligned_block(room: &mut Vec<u8>) -> &mut [u8] {
    const LINE_BYTES: usize = 64;
    room.resize(BLOCK_BYTES + LINE_BYTES, 0);
    let start = room.as_ptr().align_offset(LINE_BYTES);
    &mut room[start..][..BLOCK_BYTES]
}

fn sum(block: &[u8]) -> u32 {
    Checksum::unseeded().with(block).value()
}
