//! Memory that a network adapter can pin, for a copy of some of a medium's bytes.
//!
//! An adapter may change these bytes at any time, so they are never lent as a slice.

use std::fs::File;
use std::io;
use std::sync::Arc;

use rustix::fs::{FallocateFlags, fallocate};

use crate::MediaError;
use crate::mapping::Mapping;
use crate::memory::shared_file;

/// The buffer for a backend that can store only slices.
const COPIED_AT_ONCE: usize = 1 << 20;

/// An unnamed file in memory. Dropping this discards its content, also for other mappings.
pub struct CachePages {
    mapping: Mapping,
    file: Arc<File>,
}

/// A range of [`CachePages`].
#[derive(Clone, Copy)]
pub struct CachedBytes<'a> {
    mapping: &'a Mapping,
    at: usize,
    len: usize,
}

impl CachePages {
    /// `len` zero bytes, which are allocated when they are first accessed.
    ///
    /// # Errors
    /// The system's error.
    pub fn new(len: u64) -> io::Result<Self> {
        let (file, mapping) = shared_file("outlive-cache", len)?;
        let file = Arc::new(file);
        Ok(Self { mapping, file })
    }

    /// The file, for the adapter's driver to map.
    pub fn file(&self) -> &Arc<File> {
        &self.file
    }

    /// The `len` bytes at `at`. Using them panics if they lie outside the pages.
    pub fn bytes(&self, at: usize, len: usize) -> CachedBytes<'_> {
        let mapping = &self.mapping;
        CachedBytes { mapping, at, len }
    }
}

impl Drop for CachePages {
    fn drop(&mut self) {
        // Unmapping gigabytes of pages would keep all other threads from mapping memory meanwhile.
        // A hole takes no lock of the process. If it fails, the pages are freed with the file.
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let _ = fallocate(&*self.file, hole, 0, self.mapping.len() as u64);
    }
}

impl CachedBytes<'_> {
    /// Copies them into a buffer. Panics if its length differs.
    pub fn load(self, into: &mut [u8]) {
        assert_eq!(into.len(), self.len);
        self.mapping.load(self.at, into);
    }

    /// Replaces them. Panics if the lengths differ.
    pub fn store(self, bytes: &[u8]) {
        assert_eq!(bytes.len(), self.len);
        self.mapping.store(self.at, bytes);
    }

    pub(crate) fn len(self) -> u64 {
        self.len as u64
    }

    /// Has the kernel copy them to `offset` in `file`.
    pub(crate) fn write_to(self, file: &File, offset: u64) -> io::Result<()> {
        let mut done = 0;
        while done < self.len {
            match self
                .mapping
                .write_to(self.at + done, self.len - done, file, offset + done as u64)
            {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => done += written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Passes copies of them to `store`, each with its offset among these bytes.
    pub(crate) fn copy_to(
        self,
        store: impl Fn(u64, &[u8]) -> Result<(), MediaError>,
    ) -> Result<(), MediaError> {
        let mut buffer = vec![0; self.len.min(COPIED_AT_ONCE)];
        (0..self.len).step_by(COPIED_AT_ONCE).try_for_each(|done| {
            let copy = &mut buffer[..COPIED_AT_ONCE.min(self.len - done)];
            self.mapping.load(self.at + done, copy);
            store(done as u64, copy)
        })
    }
}
