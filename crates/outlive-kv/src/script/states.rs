//! Each thread that runs scripts keeps its own Lua state. A state that could move between threads
//! would cost several atomic operations for each value. No script affects a later one, so a state
//! is only a cache of compiled code, and can be dropped between any two scripts.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::interpreter::Interpreter;

/// A thread drops its state if the heaps of all threads are larger than this.
pub(super) const MAX_KEPT_BYTES: usize = 64 << 20;
/// A smaller state is kept in any case, because idle threads cannot drop theirs.
const SMALL_BYTES: usize = 4 << 20;

thread_local! {
    static KEPT: Cell<Option<(Interpreter, Share)>> = const { Cell::new(None) };
}

/// The total size of the states that a member's threads keep.
#[derive(Default)]
pub(super) struct States(Arc<AtomicUsize>);

impl States {
    /// Lends the state of this thread. A panic drops it.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Interpreter) -> T) -> T {
        let (kept, share) = KEPT.take().unzip();
        let mut interpreter = kept.unwrap_or_else(Interpreter::new);
        let result = work(&mut interpreter);
        drop(share);
        let bytes = interpreter.heap_bytes();
        if interpreter.is_reusable() && (bytes < SMALL_BYTES || self.bytes() + bytes <= MAX_KEPT_BYTES) {
            self.0.fetch_add(bytes, Ordering::Relaxed);
            KEPT.set(Some((interpreter, Share(self.0.clone(), bytes))));
        }
        result
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Drops the state of this thread.
pub(super) fn discard() {
    KEPT.set(None);
}

/// A total, and the bytes that one state adds to it.
struct Share(Arc<AtomicUsize>, usize);

impl Drop for Share {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}
