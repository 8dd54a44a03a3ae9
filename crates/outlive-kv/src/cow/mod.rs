//! Copy-on-write collections: a clone shares its parts with the original, and a change first copies
//! the part that it touches.
//!
//! A snapshot is a clone and costs only some reference counts. Later writes copy small parts,
//! whatever the size of the collection. This module has no `unsafe` code and does not depend on
//! Redis. The order of the items depends only on the history of changes, so it is the same in every
//! member of a pair.

mod blob;
mod pages;
mod runs;
mod sums;
mod table;
mod text;

pub(crate) use blob::Blob;
pub(crate) use pages::Pages;
pub(crate) use runs::{Position, Runs};
pub(crate) use table::Table;
pub(crate) use text::Text;
