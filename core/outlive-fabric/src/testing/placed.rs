//! The bytes of a test's memory: private to the process, or shared with adapters.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

use crate::verbs::CacheMemory;

/// The current content.
pub(super) enum Placed {
    /// Only this process can access them.
    Own(Vec<u8>),
    /// An adapter can access them, too.
    Shared { file: Arc<File>, len: usize },
}

impl Placed {
    pub(super) fn own(len: usize) -> Self {
        Self::Own(vec![0; len])
    }

    pub(super) fn shared(len: usize) -> Self {
        Self::Shared {
            file: Self::new_file(len),
            len,
        }
    }

    /// A copy that an adapter can access.
    pub(super) fn to_cache(&self) -> CacheMemory {
        let file = Self::new_file(self.len());
        file.write_all_at(&self.to_vec(0..self.len()), 0)
            .expect("it is memory");
        CacheMemory::new(file, self.len() as u64)
    }

    fn new_file(len: usize) -> Arc<File> {
        let file = memfd_create("outlive-test", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)
            .expect("memory can be had");
        let file = File::from(file);
        file.set_len(len as u64).expect("memory can be had");
        fcntl_add_seals(&file, SealFlags::SHRINK).expect("it allows seals");
        Arc::new(file)
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Own(bytes) => bytes.len(),
            Self::Shared { len, .. } => *len,
        }
    }

    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        match self {
            Self::Own(placed) => placed[at..at + bytes.len()].copy_from_slice(bytes),
            Self::Shared { file, .. } => file.write_all_at(bytes, at as u64).expect("it is memory"),
        }
    }

    pub(super) fn read(&self, at: usize, into: &mut [u8]) {
        match self {
            Self::Own(placed) => into.copy_from_slice(&placed[at..at + into.len()]),
            Self::Shared { file, .. } => file.read_exact_at(into, at as u64).expect("it is memory"),
        }
    }

    pub(super) fn to_vec(&self, range: Range<usize>) -> Vec<u8> {
        let mut bytes = vec![0; range.len()];
        self.read(range.start, &mut bytes);
        bytes
    }
}
