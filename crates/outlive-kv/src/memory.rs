//! The memory of the state, and its return to the system.
//!
//! The state lies in slabs that all threads share (`slabs.rs`), if the program has installed the
//! [`Allocator`]. One thread frees large values and returns free pages in short steps
//! (`reclaimer.rs`). `docs/internals/kv.md` explains why the system's allocator is not enough.

mod allocator;
mod reclaimer;
mod slabs;

pub use allocator::Allocator;
pub(crate) use allocator::in_slabs;
pub(crate) use reclaimer::{discard, start_reclaimer};
pub(crate) use slabs::block_bytes;
