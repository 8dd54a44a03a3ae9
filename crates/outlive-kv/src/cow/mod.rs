//! Copy-on-write collections: a clone shares its parts with the original, and a change first copies
//! the part that it touches.
//!
//! A snapshot is a clone and costs only some reference counts. Later writes copy small parts,
//! whatever the size of the collection. This module has no `unsafe` code and does not depend on
//! Redis. The order of the items depends only on the history of changes, so it is the same in every
//! member of a pair.
//!
//! Small strings share an allocation ([`Pack`]). Whether they do affects neither order nor
//! equality. Each `heap_bytes` method returns, in constant time, the memory behind a handle.

mod blob;
mod indexed;
mod item;
mod pack;
mod pages;
mod runs;
mod strings;
mod sums;
mod table;
mod text;

pub(crate) use blob::Blob;
pub(crate) use item::{Inline, Item};
pub(crate) use pack::Pack;
pub(crate) use pages::Pages;
pub(crate) use runs::{Position, Runs};
pub(crate) use strings::Strings;
pub(crate) use table::{Packable, Table};
pub(crate) use text::Text;

pub(crate) use crate::memory::block_bytes as allocated;

/// As [`allocated`], for the contents of an `Arc`.
pub(crate) fn shared(bytes: usize) -> usize {
    allocated(2 * size_of::<usize>() + bytes)
}
