//! Brings a large new medium into the state that it has after some minutes of use.
//!
//! A unit zeroes a new region slowly, in the background. Until then, that work takes a part of the
//! disk, and reads of unwritten space do not reach the disk at all.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags, SeekFrom, seek};
use rustix::io::Errno;

const PIECE_BYTES: usize = 4 << 20;
/// Direct writes need a buffer that is aligned to this.
const PAGE_BYTES: usize = 4096;

/// Writes zeros wherever the file has no data. Its unit must be stopped.
pub(super) fn finish(medium: &Path) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(medium, flags, Mode::empty())?);
    let buffer = vec![0_u8; PIECE_BYTES + PAGE_BYTES];
    let zeros = &buffer[buffer.as_ptr().align_offset(PAGE_BYTES)..][..PIECE_BYTES];
    let length = file.metadata()?.len();
    let find = |what| match seek(&file, what) {
        Err(Errno::NXIO) => Ok(length),
        found => found,
    };
    let mut at = find(SeekFrom::Hole(0))?;
    while at < length {
        let end = find(SeekFrom::Data(at))?;
        for offset in (at..end).step_by(PIECE_BYTES) {
            let left = usize::try_from(end - offset).unwrap_or(PIECE_BYTES);
            file.write_all_at(&zeros[..left.min(PIECE_BYTES)], offset)?;
        }
        at = find(SeekFrom::Hole(end))?;
    }
    file.sync_all()
}
