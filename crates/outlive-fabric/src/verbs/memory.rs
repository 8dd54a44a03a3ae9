//! A target's memory, as adapters access it.

use std::fs::File;
use std::io;
use std::sync::Arc;

use super::sys::adapter::Adapter;
use super::sys::domain::{Purpose, Window};
use super::sys::{Domain, Registration};
use crate::mapping::Mapping;
use crate::{RemoteKey, Rights};

/// Memory that adapters may access.
#[derive(Clone, Debug)]
pub struct SharedMemory {
    /// The file that holds the bytes. Its pages stay in place for as long as it is open.
    pub file: Arc<File>,
    /// The usable length of `file` in bytes.
    pub len: u64,
    /// Bytes survive loss of power once they are written back from caches.
    pub flushable: bool,
    /// Bytes survive loss of power as soon as they are placed.
    pub kept: bool,
}

/// A contiguous part of the range that a key exposes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExposedRange {
    /// The key.
    pub key: RemoteKey,
    /// Its offset in the key's address space.
    pub offset: u64,
    /// Its offset in the memory.
    pub at: u64,
    /// The length in bytes; never 0.
    pub len: u64,
    /// The operations that are allowed on it.
    pub rights: Rights,
}

/// How access is bound to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binding {
    /// By memory windows that are valid on the connection's queue pair only.
    Windows,
    /// By a protection domain that only this connection uses.
    Domain,
}

/// The registration of all memory with one adapter. By itself it grants no access.
pub(super) struct Pool {
    pub(super) adapter: Adapter,
    pub(super) mapping: Arc<Mapping>,
    pub(super) domain: Arc<Domain>,
    /// The registration that windows are bound to; `None` for an adapter without windows.
    pub(super) windowed: Option<Registration>,
    /// A registration whose key allows to flush, and nothing else.
    pub(super) flush: Option<Registration>,
    pub(super) kept: bool,
}

impl Pool {
    /// Maps and registers the memory. This pins every page, which takes seconds for a large memory.
    pub(super) fn new(adapter: Adapter, memory: &SharedMemory) -> io::Result<Self> {
        let len = usize::try_from(memory.len).map_err(io::Error::other)?;
        let mapping = Arc::new(Mapping::of_file(&memory.file, len)?);
        let domain = Domain::new(adapter)?;
        let register = |purpose| Registration::new(&domain, &mapping, (0, len), purpose);
        let has_windows = Window::new(&domain).is_ok();
        let windowed = has_windows.then(|| register(Purpose::Windows)).transpose()?;
        // The flush key is valid in this protection domain only. A connection without windows has a
        // domain of its own, so the key would not help it.
        let flush = (has_windows && memory.flushable).then(|| register(Purpose::Flush));
        let flush = flush.transpose().unwrap_or_else(|error| {
            tracing::info!(%error, "the adapter does not flush; the unit does, when it is asked to");
            None
        });
        Ok(Self {
            adapter,
            windowed,
            flush,
            kept: memory.kept,
            domain,
            mapping,
        })
    }

    pub(super) fn binding(&self) -> Binding {
        match self.windowed {
            Some(_) => Binding::Windows,
            None => Binding::Domain,
        }
    }
}
