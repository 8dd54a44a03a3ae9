//! A survey of this host's adapters, for administrators.

use super::memory::Binding;
use super::sys::domain::Window;
use super::sys::{Domain, library};
use super::{VerbsError, sys::adapter::Adapter};

/// An adapter and its features.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdapterInfo {
    /// The system's name for it.
    pub name: String,
    /// Whether it uses iWARP; else InfiniBand or RoCE.
    pub is_iwarp: bool,
    /// How access would be bound to a connection.
    pub binding: Binding,
    /// Whether it supports RDMA FLUSH with persistent placement.
    pub flushes: bool,
    /// Whether it supports atomic writes of 8 bytes (RDMA ATOMIC WRITE).
    pub publishes: bool,
}

/// The adapters of this host.
///
/// # Errors
/// [`VerbsError::NoAdapter`], or the library that is missing.
pub fn adapters() -> Result<Vec<AdapterInfo>, VerbsError> {
    let library = library()?;
    let info = |adapter: Adapter| {
        let domain = Domain::new(adapter).map_err(VerbsError::Adapter)?;
        let capabilities = adapter.capabilities();
        Ok(AdapterInfo {
            name: adapter.name(library),
            is_iwarp: adapter.is_iwarp(),
            binding: match Window::new(&domain) {
                Ok(_) => Binding::Windows,
                Err(_) => Binding::Domain,
            },
            flushes: capabilities.can_flush(),
            publishes: capabilities.can_publish(),
        })
    };
    library.adapters().into_iter().map(info).collect()
}
