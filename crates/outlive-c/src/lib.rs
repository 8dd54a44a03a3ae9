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

const _: () = assert!(
    !outlive::CAN_MAKE_MISTAKES || cfg!(debug_assertions),
    "the feature `deliberate-bugs` is for tests alone: build the library by itself (`--package outlive-c`)"
);
