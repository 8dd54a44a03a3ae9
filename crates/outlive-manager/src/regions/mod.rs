//! Administration of regions: create, resize, rename, delete, access lists and number of copies.

pub(crate) mod access_lists;
pub(crate) mod copies;
pub(crate) mod create;
pub(crate) mod creations;
pub(crate) mod rename;
pub(crate) mod resize;
