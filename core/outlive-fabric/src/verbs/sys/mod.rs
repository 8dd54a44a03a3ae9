//! A safe interface to `libibverbs` and `librdmacm`. The libraries are loaded at first use, and
//! each object is freed once and in the right order.
//!
//! This is the only unsafe code of the provider. Memory that another host accesses is mapped here,
//! and stays mapped for as long as it is registered. For all other memory, see [`pinned`].

pub(super) mod adapter;
pub(super) mod chain;
pub(super) mod cm;
pub(super) mod domain;
mod ffi;
pub(super) mod library;
pub(super) mod pinned;
pub(super) mod queue;

pub(super) use chain::Work;
pub(super) use domain::{Domain, Registration};
pub(super) use library::library;
pub(super) use queue::Queue;

use std::io;

/// The error of a function that returns a null pointer or -1 and sets `errno`.
fn last(what: &str) -> io::Error {
    named(what, &io::Error::last_os_error())
}

/// The error of a function that returns an error number.
fn told(what: &str, code: i32) -> io::Error {
    named(what, &io::Error::from_raw_os_error(code))
}

fn named(what: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{what}: {error}"))
}
