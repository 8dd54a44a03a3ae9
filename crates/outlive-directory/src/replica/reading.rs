//! Reads for the program. The kernel takes a short answer for the end of the file, and a disk
//! answers short up to a block that it cannot read.

use std::io;

use rustix::buffer::spare_capacity;
use rustix::io::{Errno, pread};

use super::Replica;
use super::stamps::{ALTERED, UNREADABLE};
use crate::change::FileId;

impl Replica {
    /// Fewer than `length` bytes only at the end of the file.
    pub fn read(&self, file: FileId, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let handle = self.handle(file)?;
        let mut bytes = Vec::with_capacity(length);
        let mut alone = None;
        while bytes.len() < length {
            let at = offset + bytes.len() as u64;
            let more = pread(&handle, spare_capacity(&mut bytes), at);
            let more = more.map_err(|error| self.failed_to_read(file, error.into()))?;
            if bytes.len() == length || at + more as u64 >= self.tree().node(file)?.size() {
                break;
            }
            if more == 0 {
                // The program may be changing the size just now.
                if alone.is_some() {
                    return Err(self.spoil_contents(file, ALTERED));
                }
                alone = Some(self.lock_contents(file));
            }
        }
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Gives a file up that the disk cannot read, so that it is fetched again.
    pub(crate) fn failed_to_read(&self, file: FileId, error: io::Error) -> io::Error {
        match Errno::from_io_error(&error) {
            Some(Errno::IO) => self.spoil_contents(file, UNREADABLE),
            _ => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_read_is_short_only_at_the_end_that_the_program_knows() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, [7; 9000]).unwrap();
        let replica = Replica::open(dir.path(), 4096).unwrap();
        replica.scan().unwrap();
        let read = |offset| replica.read(FileId(2), offset, 4096);
        assert_eq!(
            [0, 8192, 12_288].map(|at| read(at).unwrap().len()),
            [4096, 808, 0]
        );
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(5000)
            .unwrap();
        assert_eq!(Errno::from_io_error(&read(4096).unwrap_err()), Some(Errno::IO));
        assert!(replica.damage().is_some());
    }
}
