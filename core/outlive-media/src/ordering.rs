//! Makes accesses to a medium visible to other threads in the order in which they were made.
//!
//! Rule R7 of `docs/internals/mirroring.md` needs that. An owner writes a view to a mirror, and
//! overwrites data there only afterwards. A reader reads data, and then the view. So a reader that
//! has seen a new byte must see the new view, as with a sequence lock. Their two connections have a
//! thread each, and share no lock.
//!
//! x86-64 keeps the order of two stores, and of two loads. Arm keeps neither: the data could become
//! visible before the view, or the load of the view could overtake that of the data. The reader
//! would then accept the bytes of an unfinished resync under the old view.
//!
//! So every store begins with a release fence, and every load ends with an acquire fence. If a load
//! reads a byte of a store, these two fences synchronise. All that preceded the store, such as the
//! view, is then visible to all that follows the load. Neither fence would suffice alone.
//!
//! Copies by the kernel or by assembly code are outside Rust's memory model. They run on the
//! calling thread, though, and Arm's barriers order all accesses of their thread. On x86-64 the
//! fences cost no instruction. No test shows a missing one, because an emulated Arm processor gets
//! the stronger order of its host.

use std::sync::atomic::{Ordering, fence};

/// Keeps the coming store behind all earlier accesses.
#[inline]
pub(crate) fn before_store() {
    fence(Ordering::Release);
}

/// Keeps all later accesses behind the load that has just ended.
#[inline]
pub(crate) fn after_load() {
    fence(Ordering::Acquire);
}
