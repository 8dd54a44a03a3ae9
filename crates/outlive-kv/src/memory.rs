//! The memory of the state: its limit, and its return to the system.
//!
//! The state lies in slabs that all threads share (`slabs.rs`), if the program has installed the
//! [`Allocator`]. One thread frees large values and returns free pages in short steps
//! (`reclaimer.rs`). `docs/internals/kv.md` explains why the system's allocator is not enough.
//!
//! A request asks before it takes much memory (`checks.rs`). The answer comes from an allowance
//! (`gauge.rs`), which follows the limits of the system (`limits.rs`).

mod allocator;
mod checks;
mod gauge;
mod limits;
mod reclaimer;
mod slabs;

pub use allocator::Allocator;
pub(crate) use allocator::in_slabs;
pub(crate) use checks::{
    Meter, Share, afford, afford_reply, afford_write, build, checked, has_refused, has_room, is_checked,
    note_write, refuse, take_refusal, write_bytes,
};
#[cfg(test)]
pub(crate) use gauge::PRETENDED;
pub(crate) use gauge::{Data, forget_allowance, measure, shortage};
pub(crate) use reclaimer::{discard, release_state, start_reclaimer};
pub(crate) use slabs::block_bytes;

/// A request that is made of small parts asks whenever they have taken this much.
const LARGE_BYTES: usize = 256 << 10;
