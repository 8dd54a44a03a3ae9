//! Internal to Outlive: the persistent memory behind a unit. Programs use the `outlive` crate.
//!
//! [`Media`] is the trait that a backend implements; [`Medium`] is what callers use, one backend
//! with shared flushes. A backend is one range of bytes with a declared persistence domain. In a
//! medium, concurrent persists share one flush ([`FlushGroup`]), and a failed flush poisons the
//! medium for all callers. [`Volume`] is a medium with a superblock: identity, geometry,
//! incarnation, manager generation. This crate does not know regions or what their bytes mean. It
//! formats the catalog's region once, which then belongs to the manager.
//!
//! `simulated` is persistent memory that loses power when a test asks for it. Like the simulated
//! fabric it is always built: it needs no dependency, no [`MediaSpec`] selects it, and a feature
//! would build everything twice. [`slowed`] slows down any backend, for rehearsals.
//!
//! Invariants:
//!
//! - *placed* on file media survives the unit's process; *persistent* means that a flush that began
//!   after the bytes were placed has succeeded.
//! - Only [`Medium::store_deferred`] promises less than *placed*.
//! - On DAX media that promise persistence, bytes that this process places are persistent when the
//!   call returns.
//! - After a failed flush nothing is read, written or flushed until the medium is reopened. The
//!   kernel then marks pages as clean that never reached the device, so neither a later flush nor a
//!   read proves anything.
//! - A medium is open at most once for writing.
//! - At every instant at least one copy of the superblock is valid. An incarnation is persistent
//!   before it is used.
//!
//! It fails with [`MediaError`].

mod cache_pages;
pub mod dax;
mod deferred;
pub mod error;
pub mod file;
mod file_system;
pub mod flush;
mod locks;
mod mapping;
pub mod media;
pub mod medium;
pub mod memory;
mod ordering;
mod page_cache;
mod pages;
mod read_ahead;
pub mod redo;
#[doc(hidden)]
pub mod simulated;
pub mod slowed;
pub mod spec;
pub mod superblock;
pub mod volume;

pub use cache_pages::{CachePages, CachedBytes};
pub use dax::{DaxInfo, DaxMedia, DaxOptions, persistent_memory};
pub use error::MediaError;
pub use file::{FileMedia, FileWatch};
pub use file_system::{FileSystem, Trap, file_system};
pub use flush::FlushGroup;
pub use media::{Authority, Media, Persistence};
pub use medium::{Medium, Stored};
pub use memory::MemoryMedia;
#[doc(hidden)]
pub use outlive_layout::bugs;
pub use spec::{MediaSpec, SpecError};
pub use superblock::{Copy, Geometry, Superblock, UnitId};
pub use volume::Volume;
