//! Internal to Outlive: the loops over every byte of heaps and backups. Programs use `outlive`.
//!
//! Debug builds optimise this small crate, so that they need not optimise those two large ones. A
//! generic or inlined function would be compiled as a part of its caller, so there is none here.

#[cfg(feature = "blocks")]
pub mod blocks;
pub mod words;
