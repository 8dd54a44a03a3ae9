//! Outlive for C, C++ and Fortran. `include/outlive.h` is the reference; a test compares it with
//! the exported symbols. This crate has nothing for Rust programs.

mod arguments;
mod commits;
mod failure;
mod groups;
mod handle;
mod heaps;
mod regions;
mod session;
