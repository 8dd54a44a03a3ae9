//! Pinned memory in front of a medium that adapters cannot reach, such as a file on a disk.
//!
//! The target owns the memory and its content. This crate registers it, and tells the target which
//! ranges an initiator has [written](crate::Exposure::written).

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use super::memory::{Device, ExposedRange, Pool, SharedMemory};

/// The memory that caches a part of a region. Dropping it unpins the memory.
pub struct CacheMemory {
    file: Arc<File>,
    len: u64,
    /// One for each adapter through which an initiator has asked for it.
    pools: Mutex<Vec<(Device, Arc<Pool>)>>,
}

/// Registers a memory with the adapter, which pins it. That takes long for a large memory. The
/// error is worded for users.
pub type Pin = Arc<dyn Fn(&CacheMemory) -> io::Result<()> + Send + Sync>;

/// The cache of everything that a connection may reach.
pub struct Cached {
    /// As [`Exposure::ranges`](crate::Exposure::ranges), each with the memory that holds it.
    pub ranges: Vec<(Arc<CacheMemory>, ExposedRange)>,
    /// Is dropped after the connection's last call of [`written`](crate::Exposure::written).
    pub lease: Box<dyn Send + Sync>,
}

/// Why a region is not cached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Uncached {
    /// The target is still reading it from the medium.
    Loading,
    /// The target cannot cache it now, for this reason.
    Refused(String),
}

impl CacheMemory {
    /// The first `len` bytes of `file`, which must be a file in memory. Nothing is pinned yet.
    pub fn new(file: Arc<File>, len: u64) -> Self {
        Self {
            file,
            len,
            pools: Mutex::default(),
        }
    }

    /// The file that holds the bytes.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Its registration with `device`, which is made at the first call.
    pub(super) fn pool(&self, device: &Device) -> io::Result<Arc<Pool>> {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, pool)) = pools
            .iter()
            .find(|(known, _)| Arc::ptr_eq(&known.domain, &device.domain))
        {
            return Ok(Arc::clone(pool));
        }
        let memory = SharedMemory {
            file: Arc::clone(&self.file),
            len: self.len,
            flushable: false,
            kept: false,
        };
        let pool = Arc::new(Pool::new(device, &memory)?);
        pools.push((device.clone(), Arc::clone(&pool)));
        Ok(pool)
    }
}

impl std::fmt::Debug for CacheMemory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CacheMemory({} bytes)", self.len)
    }
}
