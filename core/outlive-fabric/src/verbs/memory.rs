//! A target's memory, as adapters access it.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;

use super::sys::adapter::Adapter;
use super::sys::domain::{Purpose, Window};
use super::sys::{Domain, Registration};
use crate::mapping::Mapping;
use crate::{RemoteKey, Rights};

/// The longest memory window. The driver of mlx5 adapters refuses to bind a longer one.
pub(super) const WINDOW_BYTES: NonZeroU64 = NonZeroU64::new(1 << 31).expect("it is not zero");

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

impl ExposedRange {
    /// The same range in pieces of at most `longest` bytes.
    pub(super) fn split(self, longest: NonZeroU64) -> impl Iterator<Item = Self> {
        let starts = (0..self.len.div_ceil(longest.get())).map(move |number| number * longest.get());
        starts.map(move |start| Self {
            offset: self.offset + start,
            at: self.at + start,
            len: (self.len - start).min(longest.get()),
            ..self
        })
    }
}

/// How access is bound to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binding {
    /// By memory windows that are valid on the connection's queue pair only.
    Windows,
    /// By a protection domain that only this connection uses.
    Domain,
}

/// An adapter on which the target accepts connections.
#[derive(Clone)]
pub(super) struct Device {
    pub(super) domain: Arc<Domain>,
    pub(super) binding: Binding,
    pub(super) window_bytes: NonZeroU64,
}

impl Device {
    pub(super) fn new(adapter: Adapter, window_bytes: NonZeroU64) -> io::Result<Self> {
        let domain = Domain::new(adapter)?;
        let binding = Window::new(&domain).map_or(Binding::Domain, |_| Binding::Windows);
        Ok(Self {
            domain,
            binding,
            window_bytes,
        })
    }
}

/// The registration of one memory with one adapter. By itself it grants no access.
pub(super) struct Pool {
    pub(super) mapping: Arc<Mapping>,
    /// The registration that windows are bound to; `None` for an adapter without windows.
    pub(super) windowed: Option<Registration>,
    /// A registration whose key allows to flush, and nothing else.
    pub(super) flush: Option<Registration>,
    pub(super) kept: bool,
}

impl Pool {
    /// Maps and registers the memory. This pins every page, which takes seconds for a large memory.
    pub(super) fn new(device: &Device, memory: &SharedMemory) -> io::Result<Self> {
        let len = usize::try_from(memory.len).map_err(io::Error::other)?;
        let mapping = Arc::new(Mapping::of_file(&memory.file, len)?);
        let pool = Self::over(device, &mapping, len)?;
        // The flush key is valid in this protection domain only. A connection without windows has a
        // domain of its own, so the key would not help it.
        let flush = (pool.windowed.is_some() && memory.flushable)
            .then(|| Registration::new(&device.domain, &mapping, (0, len), Purpose::Flush));
        let flush = flush.transpose().unwrap_or_else(|error| {
            tracing::info!(%error, "the adapter does not flush; the unit does, when it is asked to");
            None
        });
        Ok(Self {
            flush,
            kept: memory.kept,
            ..pool
        })
    }

    /// Registers the first `len` bytes of volatile memory.
    pub(super) fn over(device: &Device, mapping: &Arc<Mapping>, len: usize) -> io::Result<Self> {
        let register = || Registration::new(&device.domain, mapping, (0, len), Purpose::Windows);
        Ok(Self {
            mapping: Arc::clone(mapping),
            windowed: (device.binding == Binding::Windows).then(register).transpose()?,
            flush: None,
            kept: false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_five_gibibytes_needs_three_windows() {
        let range = ExposedRange {
            key: RemoteKey(1),
            offset: 7,
            at: 4096,
            len: 5 << 30,
            rights: Rights::ReadWrite,
        };
        let pieces: Vec<_> = range
            .split(WINDOW_BYTES)
            .map(|it| (it.offset, it.at, it.len))
            .collect();
        let expected = [(0, 2 << 30), (2 << 30, 2 << 30), (4 << 30, 1 << 30)];
        assert_eq!(
            pieces,
            expected.map(|(start, len)| (7 + start, 4096 + start, len))
        );
    }
}
